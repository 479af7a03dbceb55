//! A wrapper around epoll that waits for sockets until a deadline.

use std::io;
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::os::fd::OwnedFd;

use rustix::event::{Timespec, epoll};
use rustix::io::Errno;
use types::Monotonic;

use crate::clock;
use crate::error::Error;

/// The maximum number of events per wait. Any others are returned by the next wait.
const EVENTS_MAX: usize = 256;

/// One thread's epoll instance.
#[derive(Debug)]
pub(crate) struct Poller {
    epoll: OwnedFd,
}

impl Poller {
    pub(crate) fn new() -> Result<Self, Error> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).map_err(io::Error::from)?;
        Ok(Self { epoll })
    }

    /// Registers a socket. Its `token` is reported for as long as the socket is readable.
    pub(crate) fn add(&self, socket: &TcpStream, token: usize) -> Result<(), Error> {
        let token = u64::try_from(token).expect("usize fits in u64");
        let data = epoll::EventData::new_u64(token);
        let added = epoll::add(&self.epoll, socket, data, epoll::EventFlags::IN);
        Ok(added.map_err(io::Error::from)?)
    }

    /// Enables or disables notifications for writability.
    pub(crate) fn watch_writes(
        &self,
        socket: &TcpStream,
        token: usize,
        watch: bool,
    ) -> Result<(), Error> {
        let token = u64::try_from(token).expect("usize fits in u64");
        let data = epoll::EventData::new_u64(token);
        let flags = if watch {
            epoll::EventFlags::IN | epoll::EventFlags::OUT
        } else {
            epoll::EventFlags::IN
        };
        let changed = epoll::modify(&self.epoll, socket, data, flags);
        Ok(changed.map_err(io::Error::from)?)
    }

    /// Waits until a socket is ready or `until` passes. Fills `ready` with the tokens of the ready
    /// sockets, so it is empty after a timeout.
    pub(crate) fn wait(&self, until: Monotonic, ready: &mut Vec<usize>) -> Result<(), Error> {
        ready.clear();
        let left = until.since(clock::now());
        let left = Timespec::try_from(left).expect("the timeout fits in a timespec");
        let mut events = [const { MaybeUninit::uninit() }; EVENTS_MAX];
        let ready_events = match epoll::wait(&self.epoll, &mut events, Some(&left)) {
            Ok((ready_events, _)) => ready_events,
            Err(Errno::INTR) => return Ok(()),
            Err(error) => return Err(io::Error::from(error).into()),
        };
        let tokens = ready_events.iter().map(|event| event.data.u64());
        ready.extend(tokens.map(|token| usize::try_from(token).expect("tokens are usize values")));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;

    #[test]
    fn wait_reports_only_readable_sockets_and_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let poller = Poller::new().unwrap();
        let mut pairs = Vec::new();
        for token in 0..3 {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (server, _) = listener.accept().unwrap();
            poller.add(&client, token).unwrap();
            pairs.push((client, server));
        }
        let mut ready = vec![7];
        poller.wait(clock::now(), &mut ready).unwrap();
        assert!(ready.is_empty());
        pairs[1].1.write_all(b"x").unwrap();
        let later = clock::now().after(Duration::from_mins(1));
        poller.wait(later, &mut ready).unwrap();
        assert_eq!(ready, [1]);
        pairs[1].0.read_exact(&mut [0]).unwrap();
        poller.wait(clock::now(), &mut ready).unwrap();
        assert!(ready.is_empty());
    }
}
