//! Stand-ins for what the product's files import. None of them takes part in a protocol.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardId(pub u16);

impl ShardId {
    pub fn index(self) -> usize {
        self.0.into()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Monotonic(Duration);

impl Monotonic {
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    pub fn after(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

pub mod scheduling {
    #[derive(Clone, Copy, Debug)]
    pub struct Linger {
        pub until: super::Monotonic,
        pub count: u64,
    }
}

pub mod mutants {
    #[derive(Clone, Copy)]
    pub enum Mutant {
        CopiesAcknowledgedOutOfOrder,
        HungWriterAwaited,
    }

    pub fn is_on(_: Mutant) -> bool {
        false
    }
}

pub mod limits {
    pub const SHARDS_MAX: u16 = 3;
}

pub mod contract {
    #[derive(Debug, PartialEq, Eq)]
    pub struct PeerGone;
}

pub mod load {
    #[derive(Debug, Default)]
    pub struct Load(bool);

    impl Load {
        pub fn has_capacity(&self) -> bool {
            self.0
        }

        pub fn try_admit(&self) -> bool {
            self.0
        }
    }
}

#[expect(clippy::unnecessary_wraps, reason = "the real functions can fail")]
pub mod sys {
    use std::io;
    use std::os::fd::{BorrowedFd, OwnedFd};

    pub fn event_fd(_initial: u32, _flags: i32) -> io::Result<OwnedFd> {
        Ok(OwnedFd::default())
    }

    pub fn event_add(fd: BorrowedFd<'_>, _count: u64) -> io::Result<()> {
        fd.signal();
        Ok(())
    }
}

#[expect(clippy::unnecessary_wraps, reason = "the real functions can fail")]
pub mod poller {
    use std::cell::OnceCell;
    use std::io;
    use std::os::fd::{BorrowedFd, OwnedFd};

    #[derive(Default)]
    pub struct Poller(OnceCell<OwnedFd>);

    impl Poller {
        pub fn watch(&self, fd: BorrowedFd<'_>) -> io::Result<()> {
            self.0.set(fd.clone()).unwrap();
            Ok(())
        }

        pub fn sleep(&self) {
            self.0.get().unwrap().wait();
        }
    }
}
