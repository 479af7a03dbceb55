//! Group commit. A round collects the pending data of all logs into one chunk, writes and syncs it,
//! and then wakes the waiters.
//!
//! A shard has only one round in flight at a time. Appends that arrive meanwhile form the next round.
//! If another shard of the directory is about to write, small chunks join its round instead
//! (`disk::exchange`).

use std::io;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Synced, Wakeup};
use types::size::block_floor;
use types::{ByteCount, Monotonic};

use super::copies;
use super::draft::{Draft, Staged};
use super::encode::{self, Built, Chunk, Logs, chunk_size_max, empty_chunk, small_file_room};
use super::grow::want_size;
use super::guard::Guard;
use super::head::head_size;
use super::offered::{self, Offered};
use super::pause::is_chunk_due;
use super::ring::{ChunkPosition, Journal, Upkeep};
use super::seal::Seal;
use crate::disk::{Demand, Load, OFFER_SIZE_MAX, Offer, Step, Turn, Urgency, fs};
use crate::error::Offline;
use crate::mutants::{self, Mutant};
use crate::scheduling::{
    GATHERING_MAX, LINGER_BYTES_MAX, Linger, Pacer, Patience, Round, STALL_MIN,
};
use crate::shared::Shared;

/// The interval at which a shard that waits for the owners of its copies looks again.
const RELEASE_INTERVAL: Duration = Duration::from_millis(10);

/// Small appends go on in one part in this many of a file while the others wait for a checkpoint.
const KEPT_PARTS: u64 = 8;

/// Runs the rounds of a shard until its store is closed. Fails if the store goes offline.
pub(crate) async fn run_rounds(shared: Rc<Shared>, journal: Rc<Journal>) -> Result<(), Offline> {
    let mut rounds = Rounds {
        held_size_max: (journal.live_size() > 0).then(|| held_size_max(&shared, &journal)),
        shared: Rc::clone(&shared),
        journal,
        offered: Offered::default(),
        guard: Guard::new(),
        seal: Seal::new(),
        wakeup: Wakeup::default(),
        has_remainder: false,
        cpu_wait: (Duration::ZERO, 0),
        has_repeated: false,
        is_limited: false,
        pacer: Pacer::default(),
        last_round: (runtime::coarse_now(), runtime::busy_time()),
    };
    (shared.layout).exchange(|it| it.join(shared.shard, rounds.wakeup.waker()));
    loop {
        rounds.wait().await;
        shared.check_online()?;
        if rounds.offered.is_empty()
            && let Some(upkeep) = rounds.journal.take_upkeep()
        {
            Box::pin(rounds.keep_up(upkeep)).await?;
        }
        if shared.queues.pending.is_empty() && !rounds.has_offers_to_finish() {
            if shared.is_drained() && rounds.offered.is_empty() {
                rounds.finish_seal().await;
                let removed = Box::pin(rounds.guard.remove(&shared)).await;
                return removed.map_err(|error| shared.fail("journal guard", &error));
            }
            continue;
        }
        if let Some(turn) = rounds.next_turn().await? {
            rounds.round(turn).await?;
        }
        runtime::yield_briefly_if_due().await;
    }
}

/// Waits until no replay needs the copies in a store's journal. Returns `false` if one of their
/// owners has failed or hangs.
pub(crate) async fn release_copies(shared: &Shared) -> bool {
    let deadline = runtime::now().after(offered::AGE_MAX * 2);
    while !held_copies(shared).is_empty() && !mutants::is_on(Mutant::ClosingHeadDropsCopies) {
        if runtime::now() >= deadline {
            return false;
        }
        runtime::sleep(RELEASE_INTERVAL).await;
    }
    true
}

fn held_copies(shared: &Shared) -> Vec<Offer> {
    shared.layout.exchange(|it| it.held(shared.shard))
}

/// Returns the size of the copies that any file of the ring has room to repeat.
fn held_size_max(shared: &Shared, journal: &Journal) -> u64 {
    let room = (journal.file_size_min()).saturating_sub(head_size(shared.logs.count()));
    room.min(shared.options.journal_file_size.0) / 4
}

struct Rounds {
    shared: Rc<Shared>,
    journal: Rc<Journal>,
    offered: Offered,
    guard: Guard,
    seal: Seal,
    wakeup: Wakeup,
    /// `None` if a full disk has delayed the journal's first head. The `ends` file then does not list
    /// the journal, so other shards must not rely on it.
    held_size_max: Option<u64>,
    /// Whether the last chunk had no room for some appends, which the backlog no longer counts.
    has_remainder: bool,
    /// Whether the current file begins with repeated copies.
    has_repeated: bool,
    /// Whether the disk had a limit on operations or syncs at the last write.
    is_limited: bool,
    /// Spaces out this shard's rounds while the disk has no such limit.
    pacer: Pacer,
    /// The end of the last round, and the shard's total busy time at that point.
    last_round: (Monotonic, Duration),
    /// The last reading of the shard's total wait for a CPU, and the number of rounds since.
    cpu_wait: (Duration, u32),
}

impl Rounds {
    /// Waits until there is work, or the offered chunks are due.
    async fn wait(&self) {
        let is_ending = self.shared.is_drained() || self.shared.check_online().is_err();
        let has_upkeep = self.offered.is_empty() && self.journal.has_upkeep();
        if is_ending || has_upkeep || self.has_offers_to_finish() {
            return;
        }
        let work = self.shared.queues.pending.wait();
        match self.offered.due() {
            None => work.await,
            Some(due) => {
                runtime::race(work, runtime::sleep_until(due)).await;
            }
        }
    }

    fn has_offers_to_finish(&self) -> bool {
        self.offered.has_unsynced() || self.must_write_offered()
    }

    /// Returns whether the offered chunks cannot wait for a later round of this shard.
    fn must_write_offered(&self) -> bool {
        let is_due = |due| self.has_remainder || self.shared.is_closing() || runtime::now() >= due;
        self.offered.due().is_some_and(is_due)
    }

    /// Waits until the shard may write. Returns `None` if other shards have synced all its work.
    async fn next_turn(&mut self) -> Result<Option<Turn>, Offline> {
        let shared = Rc::clone(&self.shared);
        let mut due = None;
        if !self.has_offers_to_finish() {
            let backlog = &shared.queues.backlog;
            if backlog.is_unfinished() && !self.has_remainder {
                runtime::race(backlog.until_finished(), runtime::sleep(GATHERING_MAX)).await;
            }
            self.linger_for_direct_writes().await;
            due = self.linger_under_load().await;
        }
        let mut offer = None;
        loop {
            shared.check_online()?;
            let now = runtime::now();
            let demand = self.demand(now);
            let (step, synced) = shared.layout.exchange(|exchange| {
                if let Some((offer, urgency)) = offer.take() {
                    exchange.offer(offer, urgency);
                }
                let budget = |waiting| {
                    let budget = shared.layout.budget();
                    budget
                        .linger(now, waiting)
                        .filter(|_| budget.limits_rounds())
                };
                let step = exchange.step(shared.shard, now, demand, budget);
                (step, exchange.synced(shared.shard))
            });
            self.complete_offers(synced);
            match step {
                Step::Write(mut turn) => {
                    turn.due = turn.due.or(due);
                    return Ok(Some(turn));
                }
                Step::Offer => offer = self.offer().map(|it| (it, demand.urgency)),
                Step::Wait(linger) => self.linger(linger, self.wakeup.wait()).await,
                Step::Idle => return Ok(None),
            }
        }
    }

    fn demand(&self, now: Monotonic) -> Demand {
        let backlog = &self.shared.queues.backlog;
        let must_write = self.must_write_offered();
        let load = Load {
            appends: backlog.count(),
            size: backlog.size(),
        };
        Demand {
            pending: (must_write || !self.shared.queues.pending.is_empty()).then_some(load),
            urgency: self.urgency(),
            may_offer: !must_write
                && self.seal.is_done()
                && !self.offered.is_full()
                && self.guard.is_available(&self.shared, now),
            wants_turn: self.offered.is_due_soon(now),
            is_limited: self.is_limited,
            room: self.room().saturating_sub(copies::OVERHEAD),
            held_size_max: self.held_size_max.unwrap_or(0),
        }
    }

    fn urgency(&self) -> Urgency {
        let backlog = &self.shared.queues.backlog;
        if self.shared.is_closing() || self.has_remainder || backlog.size() >= LINGER_BYTES_MAX {
            Urgency::Now
        } else if backlog.is_urgent() {
            Urgency::Soon
        } else {
            Urgency::Normal
        }
    }

    /// Returns the space for the next chunk in the current file.
    fn room(&self) -> u64 {
        block_floor(self.journal.remaining())
    }

    /// Returns the end of the current file that is kept for small appends, because no other file is free.
    fn kept_room(&self) -> u64 {
        // The first chunk of a file may need all of it, and a full disk may never get another.
        let is_needed = self.journal.active_logs() == 0 || self.shared.space.is_full();
        if is_needed || self.journal.has_free() {
            return 0;
        }
        block_floor(self.journal.current().0.size / KEPT_PARTS)
    }

    /// On a saturated disk, lets the frames of several direct writes share a chunk.
    async fn linger_for_direct_writes(&self) {
        let backlog = &self.shared.queues.backlog;
        if backlog.size() == 0
            && self.urgency() == Urgency::Normal
            && self.shared.writes.expects_direct_frames()
        {
            let linger = Linger::for_direct_writes(runtime::now());
            backlog.wake_for_payload();
            self.linger(linger, std::future::pending()).await;
            backlog.hurry();
        }
    }

    /// Without a limit, a shard lingers for its own load only, so that busy shards do not wait for each
    /// other. Returns the deadline.
    async fn linger_under_load(&self) -> Option<Monotonic> {
        if self.is_limited || self.urgency() != Urgency::Normal {
            return None;
        }
        let waiting = self.shared.queues.backlog.count();
        let linger = self.pacer.linger(runtime::now(), waiting, false)?;
        self.linger(linger, std::future::pending()).await;
        Some(linger.until)
    }

    async fn linger(&self, linger: Linger, woken: impl Future<Output = ()>) {
        let backlog = &self.shared.queues.backlog;
        let began = (backlog.count() > 0).then(runtime::now);
        let news = runtime::race(woken, backlog.until_enough(linger.count));
        runtime::race(news, runtime::sleep_until(linger.until)).await;
        if let Some(began) = began {
            let waited = runtime::now().since(began);
            self.shared.count(|counters| counters.linger_time += waited);
        }
    }

    /// Turns the pending work into a chunk for another shard's write, if that is possible now.
    fn offer(&mut self) -> Option<Offer> {
        if !self.guard.ensure(&self.shared) {
            return None;
        }
        let appends = self.shared.queues.backlog.take();
        // The backlog counts neither headers nor the batches that have waited for a direct write.
        let chunk = self.collect(self.room().min(2 * OFFER_SIZE_MAX), Logs::All);
        let shard = self.shared.shard;
        (!chunk.drafts.is_empty()).then(|| self.offered.add(&self.journal, shard, chunk, appends))
    }

    /// Completes the offered chunks up to the counter `synced`.
    fn complete_offers(&mut self, synced: u64) {
        while let Some(staged) = self.offered.pop_synced(synced) {
            if mutants::is_on(Mutant::CopyCountsAsWritten) {
                self.journal.mark_synced(synced);
            }
            self.shared.count(|counters| counters.shared_chunks += 1);
            self.complete(staged);
        }
    }

    fn collect(&mut self, room: u64, logs: Logs) -> Chunk {
        let chunk = encode::collect(&self.shared, &self.journal, room, logs);
        self.has_remainder = !self.shared.queues.pending.is_empty();
        (self.shared).count(|counters| counters.journal_payload_bytes += chunk.payload_size());
        chunk
    }

    async fn round(&mut self, mut turn: Turn) -> Result<(), Offline> {
        turn.load.appends += self.shared.queues.backlog.take();
        let copies = copies::frame_of(&turn.copies);
        let reserved = ByteCount::from(copies.as_ref().map_or(0, Draft::size)).0;
        let kept_room = self.kept_room();
        let room = (self.room() - reserved).saturating_sub(kept_room);
        let mut chunk = self.collect(room, Logs::All);
        turn.load.size += chunk.payload_size();
        chunk.drafts.extend(copies);
        if !chunk.drafts.is_empty() || turn.has_withdrawn || self.must_write_offered() {
            return self.commit(chunk, &turn).await;
        }
        if turn.shared_since.is_some() {
            let now = runtime::now();
            (self.shared.layout).exchange(|it| it.cancel_turn(self.shared.shard, now));
        }
        if self.has_remainder {
            Box::pin(self.next_file(kept_room > 0)).await?;
        }
        Ok(())
    }

    /// Writes a chunk, and syncs it with all earlier ones. After a failure, the other shards find the
    /// turn overdue.
    async fn commit(&mut self, chunk: Chunk, turn: &Turn) -> Result<(), Offline> {
        let shared = Rc::clone(&self.shared);
        let began = runtime::now();
        let is_awaited = chunk.is_awaited() || turn.has_withdrawn || !turn.copies.is_empty();
        let built = self.build(chunk.drafts);
        let offered = self.offered.take();
        let in_flight = (shared.layout.budget()).begin_round(began, built.buffer.size().0);
        if mutants::is_on(Mutant::AcknowledgeBeforeSync) {
            for staged in offered.iter().chain(&chunk.staged) {
                (staged.core).journaled(staged.end, staged.truncations, Synced::Yes);
            }
        }
        if mutants::is_on(Mutant::CopyAcknowledgedBeforeSync) {
            (shared.layout).exchange(|it| it.end_turn(shared.shard, began, turn));
        }
        let (_, counter) = self.journal.current();
        self.write(built).await?;
        self.wait_for_seal().await?;
        let ended = runtime::now();
        self.journal.record_write(ended);
        let (awake, asleep) = self.take_activity(ended);
        let round = Round {
            due: turn.due,
            began,
            ended,
            size: turn.load.size,
            carried: turn.load.appends,
            arrived: shared.queues.backlog.count(),
            awake,
            asleep,
            is_awaited,
            cpu_wait: self.take_cpu_wait(ended.since(turn.due.map_or(began, |it| it.min(began)))),
        };
        shared.layout.exchange(|exchange| {
            exchange.record_written(shared.shard, counter);
            let arrived = round.arrived + exchange.end_turn(shared.shard, ended, turn);
            // The next writer must see this round in the budget.
            let mut budget = shared.layout.budget();
            budget.end_round(in_flight, Round { arrived, ..round });
            self.is_limited = budget.limits_rounds();
        });
        let copied: u64 = turn.copies.iter().map(|it| it.load.appends).sum();
        let carried = round.carried - copied;
        self.pacer.end(Round { carried, ..round }, Duration::ZERO);
        if !offered.is_empty() {
            self.complete(offered);
        }
        self.end_sync(counter, ended.since(began), chunk.staged);
        Ok(())
    }

    /// Returns the times for which the shard has been awake and asleep since the last round.
    fn take_activity(&mut self, now: Monotonic) -> (Duration, Duration) {
        let busy_time = runtime::busy_time();
        let (then, before) = std::mem::replace(&mut self.last_round, (now, busy_time));
        let awake = busy_time.saturating_sub(before);
        (awake, now.since(then).saturating_sub(awake))
    }

    /// Returns the shard's wait for a CPU during its last few rounds, if this round was slow.
    fn take_cpu_wait(&mut self, took: Duration) -> Duration {
        /// A reading costs several system calls. With rare ones, many short waits would add up to excuse a stall.
        const ROUNDS_PER_READING: u32 = 32;
        let (before, rounds) = &mut self.cpu_wait;
        *rounds += 1;
        if took < STALL_MIN && *rounds < ROUNDS_PER_READING {
            return Duration::ZERO;
        }
        *rounds = 0;
        let total = runtime::cpu_wait_time();
        total.saturating_sub(std::mem::replace(before, total))
    }

    /// Encodes one write, which begins with the offered chunks.
    fn build(&self, drafts: Vec<Draft>) -> Built {
        let (start, before) = if self.offered.is_empty() {
            (ChunkPosition::NextBlock, &[][..])
        } else {
            (ChunkPosition::Adjacent, &self.offered.bytes[..])
        };
        let built = if drafts.is_empty() {
            Built {
                position: self.offered.position,
                buffer: fs::padded(before).into(),
            }
        } else {
            encode::build(&self.shared, &self.journal, drafts, start, before)
        };
        self.shared.count(|counters| {
            counters.rounds += 1;
            counters.journal_written_bytes += built.buffer.size().0;
            counters.copied_bytes += built.buffer.copied_size().0;
        });
        built
    }

    async fn write(&self, built: Built) -> Result<(), Offline> {
        let should_abort = || self.shared.is_closing();
        let (current, _) = self.journal.current();
        let space = &self.shared.space;
        let written = space.write(
            should_abort,
            &current.file,
            built.buffer,
            built.position,
            Synced::Yes,
        );
        self.check(self.shared.writes.awaited(written).await)
    }

    async fn wait_for_seal(&self) -> Result<(), Offline> {
        if self.seal.is_done() {
            return Ok(());
        }
        self.check(self.shared.writes.awaited(self.seal.wait()).await)
    }

    fn check(&self, result: io::Result<()>) -> Result<(), Offline> {
        result.map_err(|error| self.shared.fail("journal write or sync", &error))
    }

    /// Completes the chunks up to `counter` after a sync.
    fn end_sync(&self, counter: u64, took: Duration, staged: Vec<Staged>) {
        self.journal.mark_synced(counter);
        self.shared.count(|counters| {
            counters.syncs += 1;
            counters.sync_latencies.record(took);
        });
        self.complete(staged);
    }

    /// Waits until the previous file is sealed.
    async fn finish_seal(&mut self) {
        self.shared.writes.awaited(self.seal.finish()).await;
    }

    /// Completes a synced round: advances each log's durable end and wakes the waiters for control
    /// entries.
    fn complete(&self, staged: Vec<Staged>) {
        let queues = &self.shared.queues;
        let now = runtime::coarse_now();
        for staged in staged {
            (staged.core).journaled(staged.end, staged.truncations, Synced::Yes);
            {
                let state = &mut *staged.core.state.borrow_mut();
                state.spooled.barriers -= staged.barriers;
                state.direct.in_flight = (staged.size + state.unstaged_size(), now);
            }
            queues.spool.settle(&staged.core);
            self.shared.tails.enqueue_by_size(queues, &staged.core);
            for done in staged.done {
                if done.send(()).is_err() {
                    tracing::trace!("a control entry has no waiter");
                }
            }
        }
        self.shared.tails.relieve_pressure(queues);
        self.shared.set_ring_patience(self.journal.patience());
    }

    /// Makes the write that a quiet journal needs, if that is possible without a wait.
    async fn keep_up(&mut self, upkeep: Upkeep) -> Result<(), Offline> {
        if self.shared.space.is_full() || self.shared.is_closing() {
            return Ok(());
        }
        self.finish_seal().await;
        self.shared.check_online()?;
        if upkeep == Upkeep::Chunk {
            if !self.shared.queues.pending.is_empty() || !is_chunk_due(&self.journal) {
                return Ok(());
            }
            if self.room() > 0 {
                return self.write_blank().await;
            }
        }
        if !self.journal.has_free() {
            self.free_retired().await?;
        }
        if self.journal.has_free() {
            let held = held_copies(&self.shared);
            let chunk_size = self.room_needed(copies::room_for(&held), false);
            self.begin_file(chunk_size, &held).await?;
        }
        Ok(())
    }

    /// Writes a chunk without records, and returns `true`, if that frees a checkpointed file.
    async fn free_retired(&mut self) -> Result<bool, Offline> {
        if self.room() > 0 && self.journal.has_usable_retired() {
            return self.write_blank().await.map(|()| true);
        }
        let Some(slot) = self.journal.allocate_last_block() else {
            return Ok(false);
        };
        self.write(empty_chunk(&slot)).await?;
        self.journal.mark_synced(slot.sequence.counter);
        Ok(true)
    }

    /// Writes a chunk without records. It is no round, because no append waits for it.
    async fn write_blank(&mut self) -> Result<(), Offline> {
        assert!(self.offered.is_empty());
        let (shared, journal) = (&self.shared, &self.journal);
        // A replay would take a cut after a chunk without frames for the end of a full file.
        let frames = vec![copies::blank_frame()];
        let built = encode::build(shared, journal, frames, ChunkPosition::NextBlock, &[]);
        journal.needs_chunk.set(false);
        (shared.layout.budget()).add_synced_write(runtime::now(), built.buffer.size().0);
        self.write(built).await?;
        self.wait_for_seal().await?;
        let (_, counter) = journal.current();
        (shared.layout).exchange(|it| it.record_written(shared.shard, counter));
        journal.mark_synced(counter);
        shared.set_ring_patience(journal.patience());
        Ok(())
    }

    /// Switches to a file with room for `chunk_size` bytes. Returns `false` if none is free.
    async fn begin_file(&mut self, chunk_size: u64, held: &[Offer]) -> Result<bool, Offline> {
        let previous = self.journal.current_header();
        let begun = self.journal.begin_file(&self.shared, chunk_size);
        let begun = self.shared.writes.awaited(begun).await;
        if !begun.map_err(|error| self.shared.fail("journal head", &error))? {
            return Ok(false);
        }
        if let Some((file, header)) = previous {
            let (_, next) = self.journal.current();
            (self.seal).begin(Rc::clone(&self.shared), file, &header, next);
        }
        self.repeat_copies(held).await.map(|()| true)
    }

    /// Switches to the next file, waiting for one if none is free. With `has_kept_room`, the batches may
    /// still fit the current file once the disk is full.
    async fn next_file(&mut self, has_kept_room: bool) -> Result<(), Offline> {
        self.finish_seal().await;
        want_size(&self.shared, &self.journal, 0);
        let mut is_too_small = self.journal.active_logs() == 0;
        if is_too_small && self.has_repeated && self.shared.space.is_full() {
            // There is no space for a larger file, but the batch may fit once the copies are gone.
            is_too_small = !release_copies(&self.shared).await;
        }
        let mut chunk_size = u64::MAX;
        let mut has_stalled = false;
        let journal = Rc::clone(&self.journal);
        loop {
            self.shared.check_online()?;
            let changed = journal.changed.changed();
            let held = held_copies(&self.shared);
            // The ring shrinks during the wait if it keeps files for an offline log.
            chunk_size = chunk_size.min(self.room_needed(copies::room_for(&held), is_too_small));
            if self.begin_file(chunk_size, &held).await? {
                return Ok(());
            }
            if self.free_retired().await? {
                continue;
            }
            self.shared.set_ring_patience(Patience::NONE);
            if !has_stalled {
                has_stalled = true;
                self.shared.count(|counters| counters.journal_stalls += 1);
                let (size, _, _) = self.journal.sizes();
                want_size(&self.shared, &self.journal, size);
            }
            if has_kept_room && self.shared.space.is_full() {
                return Ok(());
            }
            if self.serve_small().await? {
                continue;
            }
            let _stalled = self.shared.writes.stall();
            let stopped = runtime::race(self.shared.until_offline(), self.until_stuck_in_close());
            let appended = self.until_room_is_wanted(has_kept_room);
            let news = runtime::race(changed, runtime::race(stopped, appended));
            if held.is_empty() {
                news.await;
            } else {
                // A smaller file may do once the copies are released.
                runtime::race(news, runtime::sleep(offered::AGE_MAX)).await;
            }
        }
    }

    /// Writes the small appends to the rest of the current file. Returns whether there were any.
    async fn serve_small(&mut self) -> Result<bool, Offline> {
        let mut turn = Turn::default();
        self.shared.queues.backlog.take();
        let for_tiny = block_floor(self.kept_room() / 2);
        let mut chunk = self.collect(self.room().saturating_sub(for_tiny), Logs::Small);
        if chunk.drafts.is_empty() {
            chunk = self.collect(self.room(), Logs::Tiny);
        }
        if chunk.drafts.is_empty() {
            return Ok(false);
        }
        turn.load.appends = ByteCount::from(chunk.staged.len()).0;
        turn.load.size = chunk.payload_size();
        self.commit(chunk, &turn).await.map(|()| true)
    }

    /// Waits for an append that may fit the current file, or until a full disk needs its kept room.
    async fn until_room_is_wanted(&self, has_kept_room: bool) {
        if self.room() == 0 {
            return std::future::pending().await;
        }
        let full = async {
            self.shared.space.until_full().await;
            if !has_kept_room {
                std::future::pending::<()>().await;
            }
        };
        runtime::race(self.shared.queues.backlog.until_any(), full).await;
    }

    /// Writes the first chunk of a file, if other shards still need copies from the last one (rule 6).
    async fn repeat_copies(&mut self, held: &[Offer]) -> Result<(), Offline> {
        if let Some(size) = &mut self.held_size_max {
            *size = held_size_max(&self.shared, &self.journal);
        }
        self.has_repeated = !held.is_empty();
        match copies::frame_of(held) {
            Some(frame) if !mutants::is_on(Mutant::CopiesNotRepeated) => {
                self.commit(Chunk::of(frame), &Turn::default()).await
            }
            _ => Ok(()),
        }
    }

    /// Returns the space for chunks that the next file must have. A ring keeps using small files until it
    /// has two usual ones, or until a batch does not even fit an empty file.
    fn room_needed(&self, for_copies: u64, is_too_small: bool) -> u64 {
        let file_size = self.shared.options.journal_file_size;
        if is_too_small {
            chunk_size_max(file_size) + for_copies
        } else if self.journal.sizes().0 < 2 * file_size.0 {
            // The other half lets the head grow.
            for_copies.max(small_file_room(file_size) / 2)
        } else {
            for_copies.max(chunk_size_max(file_size))
        }
    }

    /// Takes a closing store offline if its last rounds wait for a file that the disk has no space for.
    async fn until_stuck_in_close(&self) {
        let shared = &self.shared;
        while !(shared.is_closing() && shared.space.is_full()) || self.journal.has_other() {
            shared.unblocked().await;
        }
        shared.fail("journal growth", &io::ErrorKind::StorageFull.into());
    }
}
