//! Runs `consume` in the background.

use std::io::{BufRead as _, BufReader};
use std::process::Child;
use std::sync::mpsc;

use super::bench::{Bench, ended, signal};
use crate::support::librdkafka::PATIENCE;

/// A running `consume` command that waits for new records.
pub(super) struct Following {
    pub(super) child: Child,
    lines: mpsc::Receiver<String>,
}

/// Starts consuming a topic, which must exist.
pub(super) fn following(bench: &Bench, typed: &str) -> Following {
    let mut child = bench.command(&format!("consume {typed}")).spawn().unwrap();
    let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
    let (sender, lines) = mpsc::channel();
    let reader = std::thread::Builder::new();
    let forward = move || {
        stdout
            .lines()
            .try_for_each(|line| sender.send(line.unwrap()))
    };
    reader.spawn(forward).expect("a thread can be had");
    Following { child, lines }
}

impl Following {
    pub(super) fn line(&mut self) -> String {
        self.lines.recv_timeout(PATIENCE).expect("a line comes")
    }

    /// Sends SIGINT, and asserts that the command exits cleanly without further output.
    pub(super) fn interrupt(self) {
        signal(&self.child, "-INT");
        assert_eq!(ended(self.child).code(), Some(0));
        assert_eq!(self.lines.recv(), Err(mpsc::RecvError));
    }
}
