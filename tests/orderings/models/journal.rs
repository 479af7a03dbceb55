//! Models of shards that hand their chunks to each other. The clock stands still unless a shard hangs,
//! so no deadline makes up for a lost wake-up, which loom reports as a deadlock.

#[path = "../../../engine/storage/src/disk/exchange.rs"]
mod exchange;

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

use exchange::{Demand, Exchange, Load, Offer, Step, Turn, Urgency};

use crate::{Monotonic, ShardId};

const STACK_WORDS: usize = 16 * 1024;

/// The shards of a model. Each appends so many chunks, one after another without waiting.
const CHUNKS: [u64; 3] = [2, 1, 3];

pub fn every_chunk_is_synced_before_it_is_acknowledged() {
    run(2, None);
}

pub fn a_chunk_that_does_not_fit_gets_another_writer() {
    run(0, None);
}

pub fn a_hung_shard_stops_no_other() {
    run(2, Some(Hang::Waiting));
}

pub fn a_hung_write_gives_up_its_copies() {
    run(2, Some(Hang::Writing));
}

/// Who stops for ever: shard 1 when it waits, or any shard when it writes for others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hang {
    Waiting,
    Writing,
}

struct Directory {
    exchange: loom::sync::Mutex<Exchange>,
    /// The synced chunks. Loom does not see this lock, so it orders nothing.
    disk: Mutex<BTreeSet<(ShardId, u64)>>,
    /// The number of copies that fit into a write.
    room: u64,
    hung: Option<Hang>,
}

struct Bell(OwnedFd);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.0.signal();
    }
}

fn run(room: u64, hung: Option<Hang>) {
    let mut exchange = Exchange::default();
    // A write that does not end leaves room for only one more, so that three shards have to share.
    let demand = Demand {
        pending: Some(Load::default()),
        ..Demand::default()
    };
    exchange.step(ShardId(3), Monotonic::default(), demand, |_| None);
    let bells = CHUNKS.map(|_| OwnedFd::default());
    for (shard, bell) in (0..).zip(&bells) {
        exchange.join(ShardId(shard), Waker::from(Arc::new(Bell(bell.clone()))));
    }
    let directory = Arc::new(Directory {
        exchange: loom::sync::Mutex::new(exchange),
        disk: Mutex::default(),
        room,
        hung,
    });
    for (shard, bell) in (0..).zip(bells) {
        let directory = Arc::clone(&directory);
        let builder = loom::thread::Builder::new().stack_size(STACK_WORDS);
        builder
            .spawn(move || directory.rounds(ShardId(shard), &bell))
            .unwrap();
    }
}

impl Directory {
    /// Takes the steps of `journal/round.rs`.
    fn rounds(&self, shard: ShardId, bell: &OwnedFd) {
        let total = CHUNKS[shard.index()];
        let mut now = Monotonic::default();
        let mut built = 0;
        let mut offer = None;
        loop {
            let demand = Demand {
                pending: (built < total).then(Load::default),
                may_offer: true,
                room: self.room,
                held_size_max: u64::MAX,
                ..Demand::default()
            };
            let (step, synced) = self.locked(|exchange| {
                if let Some(offer) = offer.take() {
                    exchange.offer(offer, Urgency::Normal);
                }
                (
                    exchange.step(shard, now, demand, |_| None),
                    exchange.synced(shard),
                )
            });
            self.acknowledge(shard, synced);
            match step {
                Step::Idle => return self.acknowledge(shard, total),
                Step::Offer => {
                    built += 1;
                    offer = Some(Offer {
                        owner: shard,
                        counter: built,
                        acknowledged: synced,
                        bytes: Arc::new([0]),
                        load: Load::default(),
                    });
                }
                Step::Wait(_) if self.hung == Some(Hang::Waiting) && shard == ShardId(1) => return,
                Step::Write(turn)
                    if self.hung == Some(Hang::Writing) && !turn.copies.is_empty() =>
                {
                    return;
                }
                Step::Wait(linger) if self.hung.is_some() => {
                    loom::thread::yield_now();
                    now = linger.until;
                }
                Step::Wait(_) => bell.wait(),
                Step::Write(turn) => {
                    built = total.min(built + 1);
                    self.write(shard, built, now, &turn);
                    if built == total {
                        return;
                    }
                }
            }
        }
    }

    fn write(&self, shard: ShardId, built: u64, now: Monotonic, turn: &Turn) {
        for copy in &turn.copies {
            self.acknowledge(copy.owner, copy.acknowledged);
        }
        loom::thread::yield_now();
        self.locked(|exchange| {
            // This is the latest moment at which the write can reach the disk.
            let mut disk = self.disk.lock().unwrap();
            disk.extend((1..=built).map(|counter| (shard, counter)));
            disk.extend(turn.copies.iter().map(|it| (it.owner, it.counter)));
            exchange.record_written(shard, built);
            exchange.end_turn(shard, now, turn);
        });
    }

    fn acknowledge(&self, shard: ShardId, last: u64) {
        let disk = self.disk.lock().unwrap();
        assert!((1..=last).all(|counter| disk.contains(&(shard, counter))));
    }

    /// Does the same as `Layout::exchange`.
    fn locked<T>(&self, work: impl FnOnce(&mut Exchange) -> T) -> T {
        let mut exchange = self.exchange.lock().unwrap();
        let result = work(&mut exchange);
        let woken = exchange.take_woken();
        drop(exchange);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}
