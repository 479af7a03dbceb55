//! One end of a simulated connection. It is `Send`, because an accepted socket can move between
//! shards.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::pipe::Pipe;

/// A socket, shared by its read and write halves.
///
/// Dropping it closes the connection gracefully if writing was shut down and all incoming data was
/// read. Otherwise it resets the connection.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) incoming: Pipe,
    pub(crate) outgoing: Pipe,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    finished: AtomicBool,
}

impl Socket {
    /// Creates both ends of a connection from `near` to `far`.
    pub(crate) fn pair(near: SocketAddr, far: SocketAddr, window: usize) -> (Arc<Self>, Arc<Self>) {
        let (forward, backward) = (Pipe::new(window), Pipe::new(window));
        let connecting = Self {
            incoming: backward.clone(),
            outgoing: forward.clone(),
            peer: far,
            local: near,
            finished: AtomicBool::new(false),
        };
        let accepting = Self {
            incoming: forward,
            outgoing: backward,
            peer: near,
            local: far,
            finished: AtomicBool::new(false),
        };
        (Arc::new(connecting), Arc::new(accepting))
    }

    /// Shuts down writing, and returns the time at which the peer sees EOF.
    pub(crate) fn finish(&self, now: Duration, latency: Duration) -> Duration {
        self.finished.store(true, Ordering::Relaxed);
        self.outgoing.finish(now, latency)
    }

    /// Resets both directions, discarding data in transit.
    pub(crate) fn reset(&self) {
        self.incoming.reset();
        self.outgoing.reset();
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.finished.load(Ordering::Relaxed) && !self.incoming.has_unread() {
            self.incoming.close_reader();
        } else {
            self.reset();
        }
    }
}
