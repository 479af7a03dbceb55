//! Tests of the readiness and watchdog notifications to systemd.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Child, Command};
use std::time::Duration;

use crate::support::Scratch;

/// Ten times the watchdog timeout.
const SILENCE: Duration = Duration::from_secs(2);
const WATCHDOG_USEC: &str = "200000";

/// A node and its notification socket. The node is killed on drop.
struct Service {
    node: Child,
    manager: UnixDatagram,
}

impl Service {
    fn start(scratch: &Scratch) -> Self {
        let file = scratch.path().join("node.toml");
        let data = scratch.path().join("data");
        let text = format!(
            "listen = \"127.0.0.1:0\"\ndata.dir = \"{}\"\n",
            data.display()
        );
        std::fs::write(&file, text).unwrap();
        let name = format!("riverrun-service-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        let node = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(["serve", "--config"])
            .arg(file)
            .env("NOTIFY_SOCKET", format!("@{name}"))
            .env("WATCHDOG_USEC", WATCHDOG_USEC)
            .env_remove("WATCHDOG_PID")
            .spawn()
            .unwrap();
        Self { node, manager }
    }

    /// Returns the next notification, or `None` after a timeout.
    fn receive(&self, timeout: Duration) -> Option<String> {
        self.manager.set_read_timeout(Some(timeout)).unwrap();
        let mut buffer = [0; 64];
        let length = self.manager.recv(&mut buffer).ok()?;
        Some(String::from_utf8(buffer[..length].to_vec()).unwrap())
    }

    fn send(&self, signal: &str) {
        let pid = self.node.id().to_string();
        let sent = Command::new("kill").args([signal, &pid]).status().unwrap();
        assert!(sent.success(), "{signal} to {pid}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _already_exited = self.node.kill();
        let _already_reaped = self.node.wait();
    }
}

#[test]
fn only_a_running_node_notifies_the_watchdog() {
    const START: Duration = Duration::from_mins(1);
    let scratch = Scratch::new("service");
    let mut service = Service::start(&scratch);
    assert_eq!(service.receive(START).as_deref(), Some("READY=1"));
    for _ in 0..5 {
        assert_eq!(service.receive(START).as_deref(), Some("WATCHDOG=1"));
    }

    service.send("-STOP");
    // A few notifications may still be queued in the socket.
    let late = (0..5).take_while(|_| service.receive(SILENCE).is_some());
    assert!(
        late.count() < 5,
        "a paused node must not notify the watchdog"
    );
    service.send("-CONT");
    assert_eq!(service.receive(START).as_deref(), Some("WATCHDOG=1"));

    service.send("-TERM");
    let status = service.node.wait().unwrap();
    assert_eq!(status.code(), Some(0));
    let mut last = None;
    while let Some(state) = service.receive(Duration::from_millis(1)) {
        last = Some(state);
    }
    assert_eq!(last.as_deref(), Some("STOPPING=1"), "nothing follows it");
}
