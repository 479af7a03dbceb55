//! A slow or missing reader of the log cannot stop a node.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::admin::{get, sample};
use crate::support::{Port, Scratch};

/// A `riverrun serve` process whose standard error is controlled by the test.
struct Node {
    child: Child,
    client: Port,
    admin: Port,
}

impl Node {
    fn start(scratch: &Scratch, stderr: Stdio) -> Self {
        let (client, admin) = (Port::reserve(), Port::reserve());
        let file = scratch.path().join("node.toml");
        let data = scratch.path().join("data");
        let text = format!(
            "listen = \"{}\"\nadmin.listen = \"{}\"\ndata.dir = \"{}\"\ncores = 1\n",
            client.address(),
            admin.address(),
            data.display()
        );
        std::fs::write(&file, text).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_riverrun"))
            .args(["serve", "--config"])
            .arg(&file)
            .stderr(stderr)
            .spawn()
            .unwrap();
        let node = Self {
            child,
            client,
            admin,
        };
        node.await_ready();
        node
    }

    fn await_ready(&self) {
        let started = Instant::now();
        while std::net::TcpStream::connect(self.admin.address()).is_err()
            || get(self.admin.address(), "/readyz").0 != 200
        {
            assert!(started.elapsed() < Duration::from_secs(30), "not ready");
        }
    }

    /// Produces a record and consumes it.
    fn round_trip(&self) {
        let address = self.client.address().to_string();
        let topic = format!("t{}", std::process::id());
        for subcommand in ["produce", "consume"] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun"));
            command.args([subcommand, &topic, "-b", &address]);
            if subcommand == "consume" {
                command.arg("--exit");
            }
            let hostname = File::open("/etc/hostname").unwrap();
            let output = command.stdin(hostname).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }

    fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        assert!(
            Command::new("kill")
                .args([name, &pid])
                .status()
                .unwrap()
                .success()
        );
    }

    fn lost(&self) -> f64 {
        let (_, page) = get(self.admin.address(), "/metrics");
        sample(&page, "riverrun_log_lines_lost_total")
    }

    fn stop(mut self) {
        self.signal("-TERM");
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _already_exited = self.child.kill();
        let _already_reaped = self.child.wait();
    }
}

#[test]
fn a_node_survives_a_closed_log_pipe_and_reports_the_lost_lines() {
    let scratch = Scratch::new("log-gone");
    let pipe = scratch.path().join("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    // Opening a FIFO for both reading and writing does not block.
    let reader = File::options().read(true).write(true).open(&pipe).unwrap();
    let writer = File::options().write(true).open(&pipe).unwrap();
    let mut probe = writer.try_clone().unwrap();
    let node = Node::start(&scratch, writer.into());
    drop(reader);
    // A process that another test is starting may still hold a copy of the reader.
    let dropped = Instant::now();
    while probe.write(b"\n").is_ok() {
        assert!(
            dropped.elapsed() < Duration::from_secs(20),
            "the pipe still has a reader"
        );
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(probe);
    node.signal("-HUP");
    let started = Instant::now();
    while node.lost() < 1.0 {
        assert!(
            started.elapsed() < Duration::from_secs(20),
            "nothing is lost"
        );
    }
    node.round_trip();
    let mut lines = BufReader::new(File::open(&pipe).unwrap()).lines();
    node.signal("-HUP");
    let mut next = || lines.next().unwrap().unwrap();
    // Skip the unread lines that are still in the pipe.
    while !next().contains("SIGHUP") {}
    // On a busy machine, the node may log other lines first.
    let warning = loop {
        let line = next();
        if line.contains("log lines were lost") {
            break line;
        }
    };
    let lost = format!("lost={}", node.lost());
    assert!(warning.contains(&lost), "{warning}, not {lost}");
    node.stop();
    assert!(scratch.path().join("data/clean").exists());
}

#[test]
fn a_node_does_not_wait_for_the_reader_of_its_log() {
    let scratch = Scratch::new("log-unread");
    let (_reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b'x'; 1024]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    let node = Node::start(&scratch, OwnedFd::from(writer).into());
    node.round_trip();
    node.stop();
    assert!(scratch.path().join("data/clean").exists());
}

#[test]
fn sighup_is_logged_once() {
    let scratch = Scratch::new("sighup");
    let mut node = Node::start(&scratch, Stdio::piped());
    node.signal("-HUP");
    node.round_trip();
    let mut stderr = node.child.stderr.take().unwrap();
    node.stop();
    let mut log = String::new();
    stderr.read_to_string(&mut log).unwrap();
    assert_eq!(log.matches("SIGHUP").count(), 1, "{log}");
}
