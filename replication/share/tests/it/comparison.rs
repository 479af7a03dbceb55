//! Runs random operations on a share-partition and on the model, and compares all results.

use std::time::Duration;

use rng::Rng;
use share::{Acknowledgement, AcquireMode, Batch, Limits, Read, SharePartition, Snapshot, Ticket};
use types::{Monotonic, Offset};

use crate::model::Model;
use crate::support::{
    ACCEPT, GAP, LIMITS, REJECT, RELEASE, RENEW, batch, offset, open, range, store, want,
};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const LOG_END: i64 = 400;

struct Run {
    rng: Rng,
    now: Monotonic,
    limits: Limits,
    log: Vec<Batch>,
    partition: SharePartition,
    model: Model,
    /// The counts since the start.
    counts: share::Counts,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut run = Self {
            rng: Rng::new(seed),
            now: Monotonic::ZERO,
            limits: LIMITS,
            log: Vec::new(),
            partition: open(Snapshot::starting_at(Offset::ZERO, None)),
            model: Model::default(),
            counts: share::Counts::default(),
        };
        let mut start = 0;
        while start < LOG_END {
            let end = start + 1 + run.number(12);
            let is_skipped = run.rng.percent(10);
            run.log.push(Batch {
                is_skipped,
                ..batch(start, end)
            });
            start = end;
        }
        run.configure();
        run
    }

    fn number(&mut self, limit: u64) -> i64 {
        self.rng.within(0..limit).cast_signed()
    }

    fn configure(&mut self) {
        self.limits.delivery_limit = self.rng.choose(&[2, 3, 4, 5, 10]);
        self.limits.locks_max = self.rng.choose(&[5, 20, 100]);
        self.limits.may_renew = self.rng.percent(90);
    }

    fn step(&mut self) {
        let member = self.rng.choose(&MEMBERS);
        match self.rng.below(106) {
            0..40 => self.acquire(member),
            40..82 => self.acknowledge(member),
            82..90 => {
                self.now = self.now.after(Duration::from_secs(self.rng.between(1, 15)));
                self.partition.expire(self.now, &self.limits);
                self.model.expire(self.now, &self.limits);
            }
            90..94 => {
                self.partition.end_session(self.now, &self.limits, member);
                self.model.end_session(&self.limits, member);
            }
            94..96 => {
                let log_start = (self.model.start() + self.number(20) - 5).max(0);
                self.partition.set_log_start(self.now, offset(log_start));
                self.model.set_log_start(log_start);
            }
            96..98 => {
                // Compaction removes a batch.
                let index = self.rng.below(self.log.len());
                self.log.remove(index);
            }
            98 => self.configure(),
            100.. => {
                let opened = self.rng.choose(&[Monotonic::ZERO, self.now]);
                (self.partition).close_session(self.now, &self.limits, member, opened);
                (self.model).close_session(self.now, &self.limits, member, opened);
            }
            _ => {
                self.partition = open(store(&mut self.partition, self.now));
                self.model.change_leader();
            }
        }
        self.compare();
    }

    fn acquire(&mut self, member: &str) {
        let room = self.rng.choose(&[0, 3, u32::MAX, u32::MAX, u32::MAX]);
        let (now, limits, gate) = (self.now, self.limits, (Ticket::default(), room));
        let next = self.model.next_offset(&limits, room);
        assert_eq!(
            self.partition.next_offset(now, &limits, gate),
            next.map(offset)
        );
        // Some reads start too late, as they do if a record is released meanwhile.
        let start = (next.unwrap_or(0) + self.number(10) - 8).max(0);
        let offsets = range(start, start + self.number(60));
        let overlaps =
            |it: &&Batch| it.offsets.end > offsets.start && it.offsets.start < offsets.end;
        let batches: Vec<Batch> = self.log.iter().filter(overlaps).copied().collect();
        let read = Read {
            offsets,
            batches: &batches,
        };
        let mode = (self.rng).choose(&[AcquireMode::BatchOptimized, AcquireMode::RecordLimit]);
        let mut wanted = want(member, mode, self.rng.choose(&[0, 1, 4, 15, 500]));
        wanted.bytes = self.rng.choose(&[0, 250, usize::MAX]);
        wanted.is_empty = self.rng.percent(80);
        let mut left = wanted.clone();
        let got = (self.partition).acquire(now, &limits, gate, &mut left, &read);
        let each = got.deliveries.iter().flat_map(|it| {
            (it.offsets.start.get()..it.offsets.end.get()).map(|offset| (offset, it.count))
        });
        let expected = self.model.acquire(now, &limits, room, &mut wanted, &read);
        assert_eq!((each.collect(), got.batches.clone()), expected);
        assert_eq!(
            (left.records, left.bytes, left.is_empty),
            (wanted.records, wanted.bytes, wanted.is_empty)
        );
    }

    fn acknowledge(&mut self, member: &str) {
        let kinds = [ACCEPT, RELEASE, RELEASE, RELEASE, REJECT, GAP, RENEW];
        let mut ranges: Vec<(i64, i64, Vec<i8>)> = Vec::new();
        for held in (self.model.held_by(member)).chunk_by(|left, right| left + 1 == *right) {
            let held = &held[self.rng.below(held.len()) * self.rng.below(2)..];
            let count = self.rng.choose(&[1, 1, held.len()]);
            let types = (0..count).map(|_| self.rng.choose(&kinds)).collect();
            ranges.push((held[0], held[held.len() - 1], types));
        }
        if self.rng.percent(20) {
            let first = self.model.start() + self.number(30) - 10;
            let types = (0..self.rng.choose(&[0, 1, 1, 1, 2])).map(|_| self.rng.choose(&[1, 2, 5]));
            let types = types.collect();
            let at = self.rng.below(ranges.len() + 1);
            ranges.insert(at, (first, first + self.number(4) - 1, types));
        }
        let acks = ranges.iter().map(|(first, last, types)| Acknowledgement {
            first: *first,
            last: *last,
            types,
        });
        let acks: Vec<_> = acks.collect();
        let got = (self.partition).acknowledge(self.now, &self.limits, member, &acks);
        let expected = (self.model).acknowledge(self.now, &self.limits, member, &acks);
        let waits = ranges.iter().flat_map(|it| &it.2).any(|it| *it != RENEW);
        assert_eq!(got.map(|it| it.is_some()), expected.map(|()| waits));
    }

    fn compare(&mut self) {
        let (partition, model) = (&mut self.partition, &self.model);
        let snapshot = store(partition, self.now);
        let runs = snapshot.runs().into_iter();
        let each = runs
            .flat_map(|(it, failed)| (it.start.get()..it.end.get()).map(move |at| (at, failed)));
        assert!(each.eq(model.records.iter().map(|(at, it)| (*at, it.failed))));
        assert_eq!(
            (snapshot.start().get(), snapshot.end().get()),
            (model.start(), model.end)
        );
        assert_eq!(Snapshot::from_bytes(snapshot.as_bytes()), Ok(snapshot));
        let deadlines = model
            .records
            .values()
            .filter_map(|it| Some(it.lock.as_ref()?.1));
        assert_eq!(partition.locked() as usize, deadlines.clone().count());
        assert_eq!(partition.is_idle(), partition.locked() == 0);
        assert_eq!(partition.deadline(), deadlines.min());
        assert_eq!(partition.unfinished() as usize, model.records.len());
        self.counts += partition.take_counts();
        assert_eq!(self.counts, model.counts);
    }
}

fn run(seed: u64) -> share::Counts {
    let mut run = Run::new(seed);
    (0..300).for_each(|_| run.step());
    run.counts
}

#[test]
fn runs_behave_like_one_state_for_each_offset() {
    let is_full = std::env::var_os("RIVERRUN_FULL").is_some();
    let mut counts = share::Counts::default();
    for seed in 0..if is_full { 3_000 } else { 200 } {
        counts += run(seed);
    }
    let all = [
        counts.accepted,
        counts.released,
        counts.rejected,
        counts.expired,
        counts.given_up,
        counts.deleted,
    ];
    assert!(all.iter().all(|it| *it > 500), "{counts:?}");
}

mod mutants {
    use share::mutants::{Mutant, choose};

    /// The coordinator's simulation catches the mutants that concern calls.
    #[test]
    fn the_mutants_of_the_window_are_caught() {
        for mutant in [
            Mutant::SnapshotOmitsAcquired,
            Mutant::OldDeadlineEndsNewLock,
            Mutant::PartialAcknowledgement,
            Mutant::AcquiredAfterStaleRead,
            Mutant::RetentionEndsLock,
        ] {
            choose(Some(mutant));
            let is_caught = (0..99).any(|it| std::panic::catch_unwind(|| super::run(it)).is_err());
            choose(None);
            assert!(is_caught, "{mutant:?} was not caught");
        }
    }
}
