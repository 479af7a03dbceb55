//! Tells a shard which of its peers have news for it, and wakes its thread if it sleeps.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use types::ShardId;
use types::limits::SHARDS_MAX;

use crate::uring::load::Load;
use crate::uring::sys;

/// The reason why a peer wakes a shard.
#[derive(Clone, Copy, Debug)]
pub(super) enum News {
    Requests,
    /// Anything that concerns the calls to the peer: responses, space in its queue, or its end.
    Responses,
}

/// The part of a shard's state that other threads can access. No two share a cache line.
#[derive(Debug)]
#[repr(align(128))]
pub(in crate::uring) struct Doorbell {
    requests: PeerSet,
    responses: PeerSet,
    /// Set while the thread sleeps or is about to, until the first peer rings.
    asleep: AtomicBool,
    pub(super) closed: AtomicBool,
    gone: AtomicBool,
    bell: OwnedFd,
    pub(super) load: Arc<Load>,
}

impl Doorbell {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            requests: PeerSet::default(),
            responses: PeerSet::default(),
            asleep: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            gone: AtomicBool::new(false),
            bell: sys::event_fd(0, 0)?,
            load: Arc::default(),
        })
    }

    /// Returns the eventfd to register with epoll. Its events are edge-triggered, so each write
    /// causes one although the counter is never read.
    pub(super) fn eventfd(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }

    /// Announces news, which the caller must have published. This costs a system call only if the
    /// shard sleeps and nobody else has woken it.
    pub(super) fn ring(&self, from: ShardId, news: News) {
        self.peers_with(news).insert(from);
        if self.asleep.load(Ordering::SeqCst) && self.asleep.swap(false, Ordering::SeqCst) {
            self.kick();
        }
    }

    /// Visits the peers that have announced news since the last call.
    pub(super) fn take(&self, news: News, visit: impl FnMut(ShardId)) {
        self.peers_with(news).take(visit);
    }

    /// Makes peers signal the eventfd until the result is dropped. Returns `None` if there is news
    /// already, in which case the shard must not sleep.
    pub(in crate::uring) fn fall_asleep(&self) -> Option<Asleep<'_>> {
        self.asleep.store(true, Ordering::SeqCst);
        let asleep = Asleep(self);
        (!self.has_news()).then_some(asleep)
    }

    #[inline]
    pub(super) fn has_news(&self) -> bool {
        !(self.requests.is_empty() && self.responses.is_empty())
    }

    /// Wakes the shard unconditionally.
    pub(in crate::uring) fn kick(&self) {
        let rung = sys::event_add(self.bell.as_fd(), 1);
        rung.expect("writing to an open eventfd cannot fail");
    }

    /// Returns whether the shard has stopped.
    pub(in crate::uring) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::SeqCst)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    fn peers_with(&self, news: News) -> &PeerSet {
        match news {
            News::Requests => &self.requests,
            News::Responses => &self.responses,
        }
    }
}

/// Marks a shard as awake again on drop.
#[must_use]
pub(in crate::uring) struct Asleep<'a>(&'a Doorbell);

impl Drop for Asleep<'_> {
    fn drop(&mut self) {
        self.0.asleep.store(false, Ordering::SeqCst);
    }
}

/// The number of shards in one word of a [`PeerSet`].
const WORD_BITS: u16 = 64;

/// A set of shards that any thread adds to and one thread empties.
#[derive(Debug, Default)]
struct PeerSet([AtomicU64; SHARDS_MAX.div_ceil(WORD_BITS) as usize]);

impl PeerSet {
    /// Writes even if the bit is set, because only the write publishes the caller's news.
    fn insert(&self, shard: ShardId) {
        let word = self.0.get(usize::from(shard.0 / WORD_BITS));
        let word = word.expect("the launcher has checked the shard count");
        word.fetch_or(1 << (shard.0 % WORD_BITS), Ordering::SeqCst);
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.0.iter().all(|word| word.load(Ordering::SeqCst) == 0)
    }

    fn take(&self, mut visit: impl FnMut(ShardId)) {
        for (index, word) in (0..).zip(&self.0) {
            if word.load(Ordering::SeqCst) == 0 {
                continue;
            }
            let mut bits = word.swap(0, Ordering::SeqCst);
            while bits != 0 {
                let bit = u16::try_from(bits.trailing_zeros()).expect("a word has 64 bits");
                visit(ShardId(index * WORD_BITS + bit));
                bits &= bits - 1;
            }
        }
    }
}

/// Notifies the other shards on drop that this shard has stopped.
pub(in crate::uring) struct ExitGuard {
    pub(super) id: ShardId,
    pub(super) doorbells: Arc<[Doorbell]>,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        let own = self.doorbells.get(self.id.index());
        let own = own.expect("every shard has its doorbell");
        own.closed.store(true, Ordering::SeqCst);
        own.gone.store(true, Ordering::SeqCst);
        for doorbell in &*self.doorbells {
            doorbell.ring(self.id, News::Responses);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(doorbell: &Doorbell, news: News) -> Vec<u16> {
        let mut peers = Vec::new();
        doorbell.take(news, |peer| peers.push(peer.0));
        peers
    }

    /// Returns the number of writes to the eventfd since the last call.
    fn kicks(doorbell: &Doorbell) -> u64 {
        // Reading a counter of zero would block.
        doorbell.kick();
        let mut counter = [0; 8];
        sys::read(doorbell.eventfd(), &mut counter).unwrap();
        u64::from_ne_bytes(counter) - 1
    }

    #[test]
    fn each_peer_with_news_is_visited_once() {
        let doorbell = Doorbell::new().unwrap();
        for peer in [255, 0, 64, 63, 0] {
            doorbell.ring(ShardId(peer), News::Requests);
        }
        doorbell.ring(ShardId(7), News::Responses);
        assert_eq!(taken(&doorbell, News::Requests), [0, 63, 64, 255]);
        assert!(taken(&doorbell, News::Requests).is_empty());
        assert_eq!(taken(&doorbell, News::Responses), [7]);
    }

    #[test]
    fn only_the_first_ring_of_a_sleep_costs_a_system_call() {
        let doorbell = Doorbell::new().unwrap();
        drop(doorbell.fall_asleep().unwrap());
        doorbell.ring(ShardId(1), News::Requests);
        assert_eq!(kicks(&doorbell), 0, "the shard is awake");
        taken(&doorbell, News::Requests);
        let _asleep = doorbell.fall_asleep().unwrap();
        doorbell.ring(ShardId(1), News::Requests);
        doorbell.ring(ShardId(2), News::Responses);
        assert_eq!(kicks(&doorbell), 1);
    }

    #[test]
    fn a_shard_with_news_stays_awake() {
        for news in [News::Requests, News::Responses] {
            let doorbell = Doorbell::new().unwrap();
            doorbell.ring(ShardId(200), news);
            assert!(doorbell.fall_asleep().is_none());
            doorbell.ring(ShardId(1), news);
            assert_eq!(kicks(&doorbell), 0);
        }
    }
}
