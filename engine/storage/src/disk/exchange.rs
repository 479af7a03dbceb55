//! Decides which shard of a data directory writes next, and whose chunks its write includes
//! (decision 0072). It does no I/O, and all shards use it under one lock.
//!
//! The first shard that has to wait for the disk is the *next writer*. The others *offer* copies of
//! their small chunks, which it puts into its own journal. They acknowledge once that write is synced,
//! and write the chunks to their own journals later.
//!
//! 1. A chunk counts as synced only if all earlier chunks of its shard do.
//! 2. A shard holds a copy until the owner's journal has that chunk.
//! 3. Every wait for another shard has a deadline, after which the waiter does the work itself. That
//!    is always safe, because each file has one writer and a chunk may have any number of copies.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use types::{Monotonic, ShardId};

use crate::mutants::{self, Mutant};
use crate::scheduling::Linger;

/// The number of shared writes in flight, unless the budget delays them. With one, an append would
/// wait for another shard's write even on a disk that is nearly idle.
const WRITES_MAX: usize = 2;

/// The most that a shard offers for one write. For more, the copy would cost a cloud volume more than
/// the operation that it saves.
pub(crate) const OFFER_SIZE_MAX: u64 = 16 * 1024;

/// A disk that can sync this fast has operations to spare, so it gets a quarter of that.
const FAST_WRITE_TIME: Duration = Duration::from_micros(100);

/// A shard is overdue after this time and that of two usual writes.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// That time doubles with each overdue write, because repeating them would prolong a stall of the disk.
const DOUBLINGS_MAX: u32 = 6;

/// The copy of a chunk.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) owner: ShardId,
    pub(crate) counter: u64,
    /// A counter up to which the owner's chunks are synced. Recovery must find them all.
    pub(crate) acknowledged: u64,
    pub(crate) bytes: Arc<[u8]>,
    pub(crate) load: Load,
}

impl Offer {
    pub(crate) fn size(&self) -> u64 {
        self.bytes.len() as u64
    }
}

/// A number of appends, and the bytes of their batches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    pub(crate) appends: u64,
    pub(crate) size: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Urgency {
    #[default]
    Normal,
    /// The work may share a write, which must not linger.
    Soon,
    /// The shard writes alone and at once.
    Now,
}

/// What a shard needs from the disk, and what it can do for others.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    /// The work that it has not offered.
    pub(crate) pending: Option<Load>,
    pub(crate) urgency: Urgency,
    pub(crate) may_offer: bool,
    /// Whether it must soon write its own journal, which costs no extra sync as the next writer.
    pub(crate) wants_turn: bool,
    /// Whether the disk has a limit on operations or syncs.
    pub(crate) is_limited: bool,
    /// The bytes of copies that fit into its next write, and that it can hold in total.
    pub(crate) room: u64,
    pub(crate) held_size_max: u64,
}

/// What a shard does next. After an offer or a wait, it asks again.
#[derive(Debug)]
pub(crate) enum Step {
    /// It writes its own journal, and then calls [`Exchange::end_turn`].
    Write(Turn),
    Offer,
    /// It waits for these conditions or for its waker. The count is that of its own pending appends.
    Wait(Linger),
    Idle,
}

/// The permission for one write.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    /// The chunks of other shards that the write must include.
    pub(crate) copies: Vec<Offer>,
    /// Whether the shard has taken back offers, which only this write will now sync.
    pub(crate) has_withdrawn: bool,
    /// The load of both kinds of chunks.
    pub(crate) load: Load,
    /// The deadline of its linger.
    pub(crate) due: Option<Monotonic>,
    /// The start of the write, if other shards may wait for it.
    pub(crate) shared_since: Option<Monotonic>,
}

#[derive(Debug, Default)]
struct Member {
    waker: Option<Waker>,
    is_woken: bool,
    /// The offers that it waits for, and whether each has a synced copy.
    open: BTreeMap<u64, bool>,
    /// The last counter that is synced in any journal, and in its own.
    synced: u64,
    written: u64,
    /// The size of its offers in the queue.
    queued_size: u64,
    /// The first deadline that the budget has given it. Later writes of others do not move it.
    lingers_until: Option<Monotonic>,
    /// The copies in its journal, by owner.
    held: BTreeMap<ShardId, VecDeque<Offer>>,
    held_size: u64,
}

#[derive(Clone, Copy, Debug)]
struct NextWriter {
    shard: ShardId,
    /// Its pending appends.
    appends: u64,
    /// What it waits for. The count covers all shards.
    wait: Linger,
    waits_for_write: bool,
    wants_turn: bool,
}

/// A shared write in flight.
#[derive(Debug)]
struct Write {
    shard: ShardId,
    overdue_at: Monotonic,
    copies: Vec<Offer>,
}

#[derive(Debug, Default)]
pub(crate) struct Exchange {
    members: Vec<Member>,
    /// The offers that are in no write. Each shard has a limited size of them.
    queue: Vec<Offer>,
    queued_appends: u64,
    is_urgent: bool,
    next: Option<NextWriter>,
    writes: Vec<Write>,
    /// The shard that made the last shared write, unless another has taken part in it or since.
    sole_writer: Option<ShardId>,
    usual_time: Duration,
    /// The writes that have become overdue since one has ended. More than one suggests a stalled disk.
    overdue_count: u32,
    is_fast: bool,
    woken: Vec<Waker>,
}

impl Exchange {
    pub(crate) fn join(&mut self, shard: ShardId, waker: Waker) {
        self.member(shard).waker = Some(waker);
    }

    /// Returns the wakers to call once the lock is released.
    pub(crate) fn take_woken(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.woken)
    }

    /// Returns the counter up to which a shard may acknowledge its offers.
    pub(crate) fn synced(&mut self, shard: ShardId) -> u64 {
        self.member(shard).synced
    }

    /// Queues a chunk. All earlier ones of its shard must be synced or offered.
    pub(crate) fn offer(&mut self, offer: Offer, urgency: Urgency) {
        let owner = self.member(offer.owner);
        owner.open.insert(offer.counter, false);
        owner.lingers_until = None;
        self.is_urgent |= urgency != Urgency::Normal;
        self.sole_writer = None;
        self.enqueue(offer);
    }

    /// Decides a shard's next step. `budget` returns the linger for a number of waiting appends.
    pub(crate) fn step(
        &mut self,
        shard: ShardId,
        now: Monotonic,
        demand: Demand,
        budget: impl FnOnce(u64) -> Option<Linger>,
    ) -> Step {
        self.expire(now);
        self.member(shard).is_woken = false;
        let queued_size = self.member(shard).queued_size;
        if demand.pending.is_none() && queued_size == 0 {
            self.member(shard).lingers_until = None;
            self.resign(shard);
            if self.member(shard).open.is_empty() {
                return Step::Idle;
            }
            return Step::Wait(wait_until(self.first_overdue(now), 1));
        }
        let is_roomy = self.is_fast && !demand.is_limited;
        let size_max = OFFER_SIZE_MAX / if is_roomy { 4 } else { 1 };
        let fits = |load: Load| demand.may_offer && queued_size + load.size <= size_max;
        let can_follow = demand.pending.is_none_or(fits);
        match self.next {
            _ if demand.urgency == Urgency::Now => self.go_alone(shard, now, demand, budget),
            Some(next) if next.shard == shard => self.lead(shard, now, demand, budget),
            Some(next) if demand.wants_turn && !next.wants_turn && now < next.wait.until => {
                self.member(shard).lingers_until = self.member(next.shard).lingers_until;
                self.next = None;
                self.wake(next.shard);
                self.lead(shard, now, demand, budget)
            }
            Some(_) if can_follow && demand.pending.is_some() => Step::Offer,
            Some(next) if can_follow => Step::Wait(self.follow(next, now)),
            None if can_follow || self.writes.len() < WRITES_MAX => {
                self.lead(shard, now, demand, budget)
            }
            _ => self.go_alone(shard, now, demand, budget),
        }
    }

    /// Ends a turn whose write is synced. Returns the appends that other shards have waiting.
    pub(crate) fn end_turn(&mut self, shard: ShardId, now: Monotonic, turn: &Turn) -> u64 {
        let Some(began) = turn.shared_since else {
            return 0;
        };
        self.overdue_count = 0;
        // One stall must hardly change the timeout.
        let took = now.since(began).min(self.timeout() * 2);
        self.usual_time = (self.usual_time * 7 + took) / 8;
        self.is_fast |= took < FAST_WRITE_TIME;
        let is_overdue = self.writes.iter().all(|it| it.shard != shard);
        self.cancel_turn(shard, now);
        for copy in &turn.copies {
            let holder = self.member(shard);
            holder.held_size += copy.size();
            let held = holder.held.entry(copy.owner).or_default();
            held.push_back(copy.clone());
            if self.member(copy.owner).record_copy(copy.counter) {
                self.wake(copy.owner);
            }
        }
        if is_overdue {
            // Its copies have been queued again.
            self.dequeue(|this, offer| !this.needs_copy(offer));
        }
        self.queued_appends + self.next.map_or(0, |it| it.appends)
    }

    /// Ends a turn without copies that has needed no sync.
    pub(crate) fn cancel_turn(&mut self, shard: ShardId, now: Monotonic) {
        self.writes.retain(|it| it.shard != shard);
        if self.next.is_some_and(|it| it.waits_for_write) {
            self.wake_next(now);
        }
    }

    /// Records that a shard's own journal is synced up to `counter`, which covers all its offers.
    pub(crate) fn record_written(&mut self, shard: ShardId, counter: u64) {
        let member = self.member(shard);
        member.written = counter;
        member.open.clear();
        if member.queued_size > 0 {
            self.dequeue(|_, offer| offer.owner == shard);
        }
    }

    /// Returns the counter up to which each shard's own journal is synced, or 0 if it has none.
    pub(crate) fn written(&self) -> Vec<u64> {
        self.members.iter().map(|it| it.written).collect()
    }

    /// Returns the copies in a shard's journal that a replay may still need (rule 2).
    pub(crate) fn held(&mut self, shard: ShardId) -> Vec<Offer> {
        self.release_written(shard);
        let held = self.member(shard).held.values();
        held.flatten().cloned().collect()
    }

    /// Takes the work away from shards that are overdue (rule 3).
    fn expire(&mut self, now: Monotonic) {
        let timeout = self.timeout();
        self.next.take_if(|it| now >= it.wait.until.after(timeout));
        while let Some(index) = self.writes.iter().position(|it| now >= it.overdue_at) {
            self.overdue_count += 1;
            for copy in self.writes.remove(index).copies {
                if self.needs_copy(&copy) {
                    self.enqueue(copy);
                }
            }
        }
    }

    /// Starts a shared write, or makes the shard the next writer.
    fn lead(
        &mut self,
        shard: ShardId,
        now: Monotonic,
        demand: Demand,
        budget: impl FnOnce(u64) -> Option<Linger>,
    ) -> Step {
        let appends = demand.pending.map_or(0, |it| it.appends);
        let may_linger = demand.urgency == Urgency::Normal && !self.is_urgent;
        let linger = may_linger.then(|| budget(self.queued_appends + appends));
        let linger = self.member(shard).linger(now, linger.flatten());
        // A shard cannot offer during its own write, so an overlap would leave it out of a rare sync.
        let has_lingered = self.member(shard).lingers_until.is_some();
        let is_blocked = self.writes.len() >= if has_lingered { 1 } else { WRITES_MAX };
        let blocked = is_blocked.then(|| wait_until(self.first_overdue(now), u64::MAX));
        let Some(mut wait) = linger.or(blocked) else {
            return Step::Write(self.begin_shared(shard, now, demand));
        };
        self.next = Some(NextWriter {
            shard,
            appends,
            wait,
            waits_for_write: linger.is_none(),
            wants_turn: demand.wants_turn,
        });
        if self.sole_writer != Some(shard) {
            // The other shards need its count.
            wait.count = appends + 1;
        }
        Step::Wait(wait)
    }

    /// Returns the wait of a shard that has offered all its work.
    fn follow(&mut self, next: NextWriter, now: Monotonic) -> Linger {
        let mut due = next.wait.until;
        let is_enough = self.is_urgent || self.queued_appends + next.appends >= next.wait.count;
        if now < due && !next.waits_for_write && is_enough {
            self.wake_next(now);
            due = now;
        }
        wait_until(due.after(self.timeout()), 1)
    }

    /// Lets a shard write in parallel with the others, as soon as the budget allows.
    fn go_alone(
        &mut self,
        shard: ShardId,
        now: Monotonic,
        demand: Demand,
        budget: impl FnOnce(u64) -> Option<Linger>,
    ) -> Step {
        let appends = demand.pending.map_or(0, |it| it.appends);
        let linger = (demand.urgency == Urgency::Normal).then(|| budget(appends));
        if let Some(linger) = self.member(shard).linger(now, linger.flatten()) {
            return Step::Wait(linger);
        }
        Step::Write(self.begin(shard, 0))
    }

    fn begin_shared(&mut self, shard: ShardId, now: Monotonic, demand: Demand) -> Turn {
        self.release_written(shard);
        let spare = (demand.held_size_max).saturating_sub(self.member(shard).held_size);
        let mut turn = self.begin(shard, demand.room.min(spare));
        turn.shared_since = Some(now);
        self.is_urgent = false;
        self.sole_writer = (turn.copies.is_empty() && self.writes.is_empty()).then_some(shard);
        self.writes.push(Write {
            shard,
            overdue_at: now.after(self.timeout()),
            copies: turn.copies.clone(),
        });
        turn
    }

    /// Takes a shard's own offers out of the queue, and up to `room` bytes of the others.
    fn begin(&mut self, shard: ShardId, mut room: u64) -> Turn {
        let member = self.member(shard);
        let mut turn = Turn {
            due: member.lingers_until.take(),
            has_withdrawn: member.queued_size > 0,
            ..Turn::default()
        };
        if room > 0 || turn.has_withdrawn {
            turn.copies = self.dequeue(|_, offer| {
                let is_copied = offer.owner != shard && offer.size() <= room;
                room -= if is_copied { offer.size() } else { 0 };
                is_copied || offer.owner == shard
            });
        }
        for offer in &mut turn.copies {
            offer.acknowledged = offer.acknowledged.max(self.synced(offer.owner));
            turn.load.appends += offer.load.appends;
            turn.load.size += offer.load.size;
        }
        turn.copies.retain(|it| it.owner != shard);
        self.resign(shard);
        turn
    }

    /// Makes sure that the shard is not the next writer, and that the queue will get one.
    fn resign(&mut self, shard: ShardId) {
        self.next.take_if(|it| it.shard == shard);
        // The owner of the latest offer is the least likely to be hung.
        if self.next.is_none()
            && let Some(offer) = self.queue.last()
        {
            self.wake(offer.owner);
        }
    }

    fn release_written(&mut self, shard: ShardId) {
        let mut held = std::mem::take(&mut self.member(shard).held);
        held.retain(|&owner, copies| {
            let written = self.member(owner).written;
            while let Some(copy) = copies.front().filter(|it| it.counter <= written) {
                self.member(shard).held_size -= copy.size();
                copies.pop_front();
            }
            !copies.is_empty()
        });
        self.member(shard).held = held;
    }

    fn enqueue(&mut self, offer: Offer) {
        self.member(offer.owner).queued_size += offer.size();
        self.queued_appends += offer.load.appends;
        self.queue.push(offer);
    }

    fn dequeue(&mut self, mut is_taken: impl FnMut(&Self, &Offer) -> bool) -> Vec<Offer> {
        let mut queue = std::mem::take(&mut self.queue);
        let taken: Vec<Offer> = queue.extract_if(.., |it| is_taken(self, it)).collect();
        self.queue = queue;
        for offer in &taken {
            self.member(offer.owner).queued_size -= offer.size();
            self.queued_appends -= offer.load.appends;
        }
        taken
    }

    fn needs_copy(&self, offer: &Offer) -> bool {
        let owner = self.members.get(offer.owner.index());
        owner.is_some_and(|it| it.open.get(&offer.counter) == Some(&false))
    }

    fn wake_next(&mut self, now: Monotonic) {
        if let Some(next) = &mut self.next {
            next.wait.until = next.wait.until.min(now);
            next.waits_for_write = false;
            let shard = next.shard;
            self.wake(shard);
        }
    }

    /// Wakes a shard, unless it has been woken since its last step.
    fn wake(&mut self, shard: ShardId) {
        let member = self.member(shard);
        if !std::mem::replace(&mut member.is_woken, true) {
            let waker = member.waker.clone();
            self.woken.extend(waker);
        }
    }

    fn timeout(&self) -> Duration {
        if mutants::is_on(Mutant::HungWriterAwaited) {
            return Duration::from_hours(1);
        }
        (TIMEOUT_MIN + self.usual_time * 2) * (1 << self.overdue_count.min(DOUBLINGS_MAX))
    }

    fn first_overdue(&self, now: Monotonic) -> Monotonic {
        let first = self.writes.iter().map(|it| it.overdue_at).min();
        first.unwrap_or_else(|| now.after(self.timeout()))
    }

    fn member(&mut self, shard: ShardId) -> &mut Member {
        if self.members.len() <= shard.index() {
            self.members.resize_with(shard.index() + 1, Member::default);
        }
        (self.members.get_mut(shard.index())).expect("the list was just extended")
    }
}

impl Member {
    /// Returns what remains of a linger.
    fn linger(&mut self, now: Monotonic, linger: Option<Linger>) -> Option<Linger> {
        let linger = linger?;
        let until = linger
            .until
            .min(*self.lingers_until.get_or_insert(linger.until));
        (now < until).then_some(Linger { until, ..linger })
    }

    /// Records a synced copy, and returns whether the shard can acknowledge more (rule 1).
    fn record_copy(&mut self, counter: u64) -> bool {
        let before = self.synced;
        if let Some(is_synced) = self.open.get_mut(&counter) {
            *is_synced = true;
        }
        if mutants::is_on(Mutant::CopiesAcknowledgedOutOfOrder) {
            self.open.retain(|&it, _| it >= counter);
        }
        while let Some(first) = self.open.first_entry().filter(|it| *it.get()) {
            self.synced = first.remove_entry().0;
        }
        self.synced > before
    }
}

fn wait_until(until: Monotonic, count: u64) -> Linger {
    Linger { until, count }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(us: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_micros(us))
    }

    /// Asks for a shard's step, with an append of `size` bytes, on a disk without a limit.
    fn step(exchange: &mut Exchange, shard: u16, us: u64, size: Option<u64>) -> Step {
        let demand = Demand {
            pending: size.map(|size| Load { appends: 1, size }),
            may_offer: true,
            room: 1_000,
            held_size_max: 1_000,
            ..Demand::default()
        };
        exchange.step(ShardId(shard), at(us), demand, |_| None)
    }

    fn write(exchange: &mut Exchange, shard: u16, us: u64) -> Turn {
        match step(exchange, shard, us, Some(1)) {
            Step::Write(turn) => turn,
            other => panic!("{other:?}"),
        }
    }

    const OWNER: ShardId = ShardId(9);

    fn offer(exchange: &mut Exchange, counter: u64) {
        let offer = Offer {
            owner: OWNER,
            counter,
            acknowledged: 1,
            bytes: vec![0; 600].into(),
            load: Load::default(),
        };
        exchange.offer(offer, Urgency::Normal);
    }

    #[test]
    fn small_appends_share_the_third_write_and_large_ones_do_not_wait() {
        let exchange = &mut Exchange::default();
        write(exchange, 0, 0);
        write(exchange, 1, 0);
        assert!(matches!(step(exchange, 2, 0, Some(1)), Step::Wait(_)));
        assert!(matches!(
            step(exchange, 3, 0, Some(OFFER_SIZE_MAX)),
            Step::Offer
        ));
        assert!(matches!(
            step(exchange, 4, 0, Some(OFFER_SIZE_MAX + 1)),
            Step::Write(_)
        ));
    }

    #[test]
    fn a_write_that_overtakes_another_acknowledges_nothing_before_it() {
        let exchange = &mut Exchange::default();
        offer(exchange, 2);
        let first = write(exchange, 0, 0);
        offer(exchange, 3);
        let second = write(exchange, 1, 0);
        exchange.end_turn(ShardId(1), at(200), &second);
        assert_eq!(exchange.synced(OWNER), 0);
        exchange.end_turn(ShardId(0), at(300), &first);
        assert_eq!(exchange.synced(OWNER), 3);
    }

    #[test]
    fn a_copy_vouches_for_the_chunks_that_were_synced_before_its_write() {
        for (has_ended, acknowledged) in [(false, 1), (true, 2)] {
            let exchange = &mut Exchange::default();
            offer(exchange, 2);
            let first = write(exchange, 0, 0);
            offer(exchange, 3);
            if has_ended {
                exchange.end_turn(ShardId(0), at(200), &first);
            }
            assert_eq!(write(exchange, 1, 200).copies[0].acknowledged, acknowledged);
        }
    }

    #[test]
    fn the_owner_takes_its_chunk_back_from_a_writer_that_hangs() {
        let exchange = &mut Exchange::default();
        offer(exchange, 2);
        write(exchange, 0, 0);
        assert!(
            matches!(step(exchange, OWNER.0, 999, None), Step::Wait(it) if it.until == at(1_000))
        );
        assert!(
            matches!(step(exchange, OWNER.0, 1_000, None), Step::Write(it) if it.has_withdrawn)
        );
    }

    #[test]
    fn a_stall_of_the_disk_causes_few_further_writes() {
        let exchange = &mut Exchange::default();
        let mut shard = 0;
        for ms in 0..100 {
            let next = step(exchange, shard, ms * 1_000, Some(1));
            shard += u16::from(matches!(next, Step::Write(_)));
        }
        assert!((3..=10).contains(&shard), "{shard} writes");
    }

    #[test]
    fn a_shard_that_must_soon_write_becomes_the_next_writer() {
        let exchange = &mut Exchange::default();
        for shard in 0..3 {
            step(exchange, shard, 0, Some(1));
        }
        let demand = Demand {
            pending: Some(Load::default()),
            may_offer: true,
            wants_turn: true,
            ..Demand::default()
        };
        let steps = [3, 4].map(|it| exchange.step(ShardId(it), at(0), demand, |_| None));
        assert!(matches!(steps, [Step::Wait(_), Step::Offer]));
        assert!(matches!(step(exchange, 2, 0, Some(1)), Step::Offer));
    }

    #[test]
    fn a_shard_takes_no_more_copies_than_it_can_hold_until_their_owner_has_written() {
        let exchange = &mut Exchange::default();
        for (counter, taken) in [(2, 1), (3, 0)] {
            offer(exchange, counter);
            let turn = write(exchange, 0, 0);
            assert_eq!(turn.copies.len(), taken);
            exchange.end_turn(ShardId(0), at(200), &turn);
        }
        assert_eq!(exchange.held(ShardId(0)).len(), 1);
        exchange.record_written(OWNER, 3);
        assert!(exchange.held(ShardId(0)).is_empty());
        offer(exchange, 4);
        assert_eq!(write(exchange, 0, 300).copies.len(), 1);
    }
}
