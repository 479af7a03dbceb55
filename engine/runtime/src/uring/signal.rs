//! Receives signals through a signalfd.

use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use super::poller::{Poller, Registration};
use super::sys;
use crate::contract::Signal;

/// The size of `struct signalfd_siginfo`, whose first four bytes are the signal number.
const RECORD_SIZE: usize = 128;

/// The signalfd through which shard 0 receives signals.
pub(super) struct Signals {
    descriptor: OwnedFd,
    registration: Registration,
}

impl Signals {
    /// Opens the signalfd. The launcher has already blocked the signals.
    pub(super) fn open(poller: &Rc<Poller>) -> io::Result<Self> {
        let descriptor = sys::signal_fd()?;
        Ok(Self {
            registration: Registration::new(poller, &descriptor)?,
            descriptor,
        })
    }

    pub(super) async fn next(&self) -> io::Result<Signal> {
        let mut record = [0; RECORD_SIZE];
        loop {
            match sys::read(self.descriptor.as_fd(), &mut record) {
                Ok(_) => {
                    if let Some(signal) = parse(&record) {
                        return Ok(signal);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.registration.read_blocked();
                    poll_fn(|context| self.registration.poll_readable(context)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn parse(record: &[u8]) -> Option<Signal> {
    let number = record.first_chunk().copied().map(i32::from_ne_bytes)?;
    match number {
        libc::SIGTERM => Some(Signal::Terminate),
        libc::SIGINT => Some(Signal::Interrupt),
        libc::SIGHUP => Some(Signal::HangUp),
        _ => None,
    }
}
