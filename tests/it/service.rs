//! Tests of the readiness and watchdog notifications to systemd.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::support::{DEADLINE, Node, Scratch};

/// Ten times the watchdog timeout.
const SILENCE: Duration = Duration::from_secs(2);
const WATCHDOG_USEC: &str = "200000";

/// A node and its notification socket.
struct Service {
    node: Node,
    manager: UnixDatagram,
}

impl Service {
    fn start(scratch: &Scratch) -> Self {
        let data = scratch.path().join("data");
        let name = format!("riverrun-service-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        let node = Node::serve()
            .set("listen=127.0.0.1:0")
            .set(&format!("data.dir={}", data.display()))
            .env("NOTIFY_SOCKET", format!("@{name}"))
            .env("WATCHDOG_USEC", WATCHDOG_USEC)
            .env_remove("WATCHDOG_PID")
            .spawn();
        Self { node, manager }
    }

    /// Returns the next notification, or `None` after a timeout.
    fn receive(&self, timeout: Duration) -> Option<String> {
        self.manager.set_read_timeout(Some(timeout)).unwrap();
        let mut buffer = [0; 64];
        let length = self.manager.recv(&mut buffer).ok()?;
        Some(String::from_utf8(buffer[..length].to_vec()).unwrap())
    }
}

#[test]
fn only_a_running_node_notifies_the_watchdog() {
    let scratch = Scratch::new("service");
    let mut service = Service::start(&scratch);
    assert_eq!(service.receive(DEADLINE).as_deref(), Some("READY=1"));
    for _ in 0..5 {
        assert_eq!(service.receive(DEADLINE).as_deref(), Some("WATCHDOG=1"));
    }

    service.node.signal("-STOP");
    // A few notifications may still be queued in the socket.
    let late = (0..5).take_while(|_| service.receive(SILENCE).is_some());
    assert!(
        late.count() < 5,
        "a paused node must not notify the watchdog"
    );
    service.node.signal("-CONT");
    assert_eq!(service.receive(DEADLINE).as_deref(), Some("WATCHDOG=1"));

    service.node.signal("-TERM");
    let status = service.node.await_exit();
    assert_eq!(status.code(), Some(0));
    let mut last = None;
    while let Some(state) = service.receive(Duration::from_millis(1)) {
        last = Some(state);
    }
    assert_eq!(last.as_deref(), Some("STOPPING=1"), "nothing follows it");
}
