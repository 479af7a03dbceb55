//! Compares the records that were read with those that were sent. This module uses no sockets.
//!
//! Reading only collects what was seen. [`Checker::judge`] decides after the run, when it is known
//! which batches were acknowledged and which were sent more than once.

use std::collections::BTreeMap;
use std::ops::Range;

use perf::statistics::Random;
use record::{Batch, BatchHeader, DECOMPRESSED_SIZE_MAX, Record, Records, TimestampType};
use types::{LeaderEpoch, TimestampMs};

use super::cluster::PartitionKey;
use super::compaction::{LastBatches, Survivors};
use super::marks::MarkChecker;
use super::ranges::Ranges;
use super::shape::RecordShape;
use super::stamp::{BatchId, Decoded, Layout, Stamps, may_replace_times};
use super::template::BatchTemplate;
use crate::topic_configs::{Removal, UNPROVEN};
use crate::units;
use crate::verification::Verification;

/// The outcomes of one flow's sends, by sequence number.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlowLog {
    /// With acks=0, these are all records that were sent.
    pub(crate) acked: Ranges,
    /// Records that the producer itself may have repeated or reordered.
    pub(crate) resent: Ranges,
    /// The number of records that were sent, counting each attempt.
    pub(crate) sent: u64,
    pub(crate) last: LastBatches,
    /// The offsets in the acknowledgements.
    pub(crate) placement: Digest,
    pub(crate) timestamps: Digest,
    /// The timestamps in the acknowledgements, if the broker assigns them.
    pub(crate) append_times: Digest,
    /// The line of a payload file that each acknowledged offset has.
    pub(crate) lines: Digest,
}

impl FlowLog {
    /// Enters the offset in a batch's acknowledgement. A negative one is unknown.
    pub(crate) fn place(&mut self, shape: &RecordShape, id: BatchId, records: u64, offset: i64) {
        self.placement.add(id.batch, offset);
        if offset >= 0 {
            let lines = (0..records).map_while(|it| Some((it, shape.line(id.number(), it)?)));
            for (index, line) in lines {
                self.lines
                    .add(units::count(line), offset.saturating_add_unsigned(index));
            }
        }
    }
}

/// A checksum of the offsets or timestamps of a flow's batches, which does not depend on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    batches: u64,
    sum: u64,
}

impl Digest {
    /// Adds the value of a batch. A negative one is unknown.
    pub(crate) fn add(&mut self, batch: u64, value: i64) {
        if let Ok(value) = u64::try_from(value) {
            self.batches += 1;
            self.sum ^= Random(Random(batch).bits() ^ value).bits();
        }
    }

    fn merged(self, other: Self) -> Self {
        Self {
            batches: self.batches + other.batches,
            sum: self.sum ^ other.sum,
        }
    }

    fn contradicts(self, other: Self) -> bool {
        self.batches == other.batches && self.sum != other.sum
    }
}

/// The records that one consumer has read of one flow.
#[derive(Debug, Default)]
struct Seen {
    all: Ranges,
    repeated: Ranges,
    /// Records that first appeared after one with a higher sequence number.
    late: Ranges,
    placement: Digest,
    timestamps: Digest,
    append_times: Digest,
}

/// Consecutive records of one sent batch.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) stamp: Decoded,
    /// Their indexes in that batch.
    pub(crate) records: Range<u64>,
}

/// The records that one consumer has read of one partition.
#[derive(Debug)]
pub(crate) struct Checker {
    pub(crate) consumer: usize,
    pub(crate) partition: PartitionKey,
    /// The offset after the last batch that was read.
    pub(crate) next: i64,
    /// The highest offset that reading has reached. A consumer that resets its position reads
    /// offsets again, which repeats nothing in the log.
    read_end: i64,
    /// The first offset after the expired ones, and the size of the batches that were read since.
    pub(super) kept_start: i64,
    pub(super) kept_bytes: u64,
    /// Absent until an offset has no record, so that a log without gaps costs nothing.
    survivors: Option<Survivors>,
    flows: BTreeMap<usize, Seen>,
    /// The line of a payload file that each offset has.
    lines: Digest,
    /// The last stamp and its offset. The rest of its batch may follow in another fetched batch,
    /// because a broker need not keep the boundaries.
    last_stamp: Option<(Decoded, i64)>,
    /// The timestamp of the record with that stamp, which the rest of its batch shares.
    create_time: Option<TimestampMs>,
    append_time: Option<TimestampMs>,
    /// Records whose timestamp the broker has replaced with its own time.
    append_timed: u64,
    leader_epoch: Option<LeaderEpoch>,
    /// The highest offset that a response has named as one of the log's bounds.
    pub(super) claimed_end: i64,
    /// The failed rounds of a read-back. Each counts in only one of its checkers.
    pub(super) retries: u64,
    /// Takes the place of all other checks if the producers are in other processes.
    pub(super) marks: MarkChecker,
    /// The offset after the last record of this run.
    attributed_end: i64,
    checked: u64,
    changed: u64,
    /// Offsets without a record that can be attributed, from the first gap on.
    unattributed: u64,
    /// Records that cannot be attributed, before the first gap. After one, they may be the rest of
    /// a batch whose stamp was removed.
    foreign: u64,
    /// Records with a stamp that the run has sent to another partition.
    misplaced: u64,
    /// Offsets that were below the log start offset before they were read.
    expired: u64,
}

/// The facts that can explain why records are missing or in surplus.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Circumstances {
    /// The log end offset after the run.
    pub(crate) end: i64,
    pub(crate) compaction: Removal,
    pub(crate) retention: Removal,
    /// Set if the log may have records beyond those that were read, of any producer.
    pub(crate) may_have_more: bool,
    pub(crate) is_acks_0: bool,
    /// Set if other programs' records could have been taken for those of the run.
    pub(crate) may_have_lookalikes: bool,
    /// Set if nothing but the run has written to the topic since it started.
    pub(crate) is_exclusive: bool,
    /// The topic's `message.timestamp.type`, if it is known.
    pub(crate) timestamp_type: Option<TimestampType>,
}

/// The expected contents of the records, for the checkers of one thread.
#[derive(Debug)]
pub(crate) struct Expected<'a> {
    pub(crate) stamps: &'a Stamps,
    pub(crate) template: BatchTemplate,
    pub(crate) is_transactional: bool,
}

impl Checker {
    pub(crate) fn new(consumer: usize, partition: PartitionKey, start: i64) -> Self {
        Self {
            consumer,
            partition,
            next: start,
            read_end: start,
            kept_start: start,
            kept_bytes: 0,
            survivors: None,
            flows: BTreeMap::new(),
            lines: Digest::default(),
            last_stamp: None,
            create_time: None,
            append_time: None,
            retries: 0,
            append_timed: 0,
            leader_epoch: None,
            claimed_end: start,
            marks: MarkChecker::default(),
            attributed_end: start,
            checked: 0,
            changed: 0,
            unattributed: 0,
            foreign: 0,
            misplaced: 0,
            expired: 0,
        }
    }

    /// Skips the offsets below the log start offset.
    pub(crate) fn expire_before(&mut self, start: i64) {
        if start > self.next {
            self.survivors
                .get_or_insert_with(|| Survivors::new(self.next));
            self.expired += distance(self.next, start);
            self.next = start;
            self.kept_start = start;
            self.kept_bytes = 0;
        }
    }

    /// Checks the records of a batch from offset `from` on, and passes those of this run to
    /// `on_span`.
    pub(crate) fn read(
        &mut self,
        expected: &mut Expected<'_>,
        from: i64,
        batch: &Batch<'_>,
        mut on_span: impl FnMut(&Span),
    ) {
        let (header, stamps) = (batch.header(), expected.stamps);
        let base = header.base_offset().get();
        let count = u64::from(header.record_count().unsigned_abs());
        self.next = base.saturating_add(i64::from(header.last_offset_delta()) + 1);
        self.kept_bytes += units::count(batch.bytes().len());
        if distance(base.min(from), self.next) > count {
            self.survivors.get_or_insert_with(|| Survivors::new(from));
        }
        let needs_keys = self.survivors.is_some() && expected.template.is_keyed();
        let checked_before = self.checked;
        let is_sound = self.follow_epoch(header)
            && header.attributes().is_transactional() == expected.is_transactional;
        let mut see = |checker: &mut Self, span: Span, timestamp, is_intact| {
            let has_timestamp = checker.follow_time(stamps, &span, header, timestamp);
            checker.see(stamps, &span, is_intact && is_sound && has_timestamp);
            on_span(&span);
        };
        match record::decompress(batch, DECOMPRESSED_SIZE_MAX) {
            _ if header.attributes().is_control() || count == 0 => {
                self.changed += u64::from(batch.check_crc().is_err());
            }
            Err(_) => self.changed += count,
            Ok(body) => {
                let is_whole = !needs_keys && base >= from && distance(base, self.next) == count;
                let whole = is_whole.then(|| expected.whole(batch, &body, self.partition));
                if let Some((stamp, timestamp)) = whole.flatten() {
                    self.last_stamp = Some((stamp, base));
                    let records = 0..count;
                    see(
                        self,
                        Span { stamp, records },
                        timestamp,
                        timestamp == header.max_timestamp(),
                    );
                } else {
                    let is_intact = batch.check_crc().is_ok();
                    for record in Records::new(header, &body) {
                        let Ok(record) = record else {
                            self.changed += 1;
                            break;
                        };
                        if record.offset.get() < from {
                            continue;
                        }
                        let found = self.attribute(expected, &record, base.max(from));
                        if needs_keys && let Some(survivors) = &mut self.survivors {
                            survivors.add(&record, found.is_some());
                        }
                        match found {
                            Some((span, is_same)) => {
                                see(self, span, record.timestamp, is_same && is_intact);
                            }
                            None if is_intact => self.see_foreign(stamps, &record),
                            None => self.changed += 1,
                        }
                    }
                }
            }
        }
        if needs_keys {
            let offsets = distance(from.max(self.read_end), self.next);
            self.unattributed += offsets.saturating_sub(self.checked - checked_before);
        }
        self.read_end = self.read_end.max(self.next);
    }

    /// Returns false if the leader epoch has decreased, which a consumer takes for a truncation.
    fn follow_epoch(&mut self, header: &BatchHeader) -> bool {
        let Some(epoch) = header.leader_epoch().filter(|_| self.next > self.read_end) else {
            return true;
        };
        self.leader_epoch.replace(epoch) <= Some(epoch)
    }

    /// Returns whether records can have this timestamp. [`Self::judge`] compares it exactly.
    fn follow_time(
        &mut self,
        stamps: &Stamps,
        span: &Span,
        header: &BatchHeader,
        timestamp: TimestampMs,
    ) -> bool {
        if header.attributes().timestamp_type() == TimestampType::LogAppendTime {
            self.append_timed += span.records.end - span.records.start;
            self.create_time = None;
            self.append_time = Some(timestamp);
            return stamps.is_append_time(timestamp);
        }
        self.append_time = None;
        // Without a stamp, the start of a batch is unknown.
        if span.records.start > 0 && stamps.layout != Layout::Empty {
            return self.create_time == Some(timestamp);
        }
        self.create_time = Some(timestamp);
        stamps.is_create_time(&span.stamp, timestamp)
    }

    /// Finds out which sent record this is, and whether it is unchanged. `base` is the first offset
    /// of the fetched batch.
    fn attribute(
        &mut self,
        expected: &Expected<'_>,
        record: &Record<'_>,
        base: i64,
    ) -> Option<(Span, bool)> {
        let offset = record.offset.get();
        let span = |stamp, index| Span {
            stamp,
            records: index..index + 1,
        };
        if let Some(lines) = expected.template.shape().lines() {
            let is_plain = record.key.is_none() && record.headers.clone().next().is_none();
            let line = lines.find(record.value.filter(|_| is_plain)?)?;
            if offset >= self.read_end {
                self.lines.add(units::count(line), offset);
            }
            let stamp = expected.stamps.decode(&[], self.partition)?;
            self.last_stamp = Some((stamp, offset));
            return Some((span(stamp, 0), true));
        }
        let following = self.last_stamp.map(|it| (it.0, distance(it.1, offset)));
        let following = following.filter(|it| it.1 > 0 && it.1 < expected.template.records());
        let is_in_same_batch = self.last_stamp.is_some_and(|it| it.1 >= base);
        if let Some((stamp, index)) = following
            && (is_in_same_batch || self.attributed_end == offset)
            && expected.is_record(record, &stamp, index)
        {
            return Some((span(stamp, index), true));
        }
        if let Some(stamp) = expected.stamp_of(record, self.partition) {
            self.last_stamp = Some((stamp, offset));
            return Some((span(stamp, 0), expected.is_record(record, &stamp, 0)));
        }
        let changed = following.filter(|_| is_in_same_batch);
        if changed.is_none() {
            self.last_stamp = None;
        }
        changed.map(|(stamp, index)| (span(stamp, index), false))
    }

    fn see_foreign(&mut self, stamps: &Stamps, record: &Record<'_>) {
        if record.offset.get() >= self.read_end {
            self.foreign += u64::from(self.survivors.is_none());
            self.misplaced += u64::from(record.value.is_some_and(|it| stamps.is_numbered(it)));
        }
    }

    fn see(&mut self, stamps: &Stamps, span: &Span, is_intact: bool) {
        let count = span.records.end - span.records.start;
        let stamp_offset = self.last_stamp.map_or(0, |it| it.1);
        self.attributed_end = stamp_offset.saturating_add_unsigned(span.records.end);
        let is_new = self.attributed_end > self.read_end;
        self.checked += if is_new { count } else { 0 };
        self.changed += if is_intact { 0 } else { count };
        let Some(id) = span.stamp.id else { return };
        let range = stamps.sequences(id.batch, span.records.clone());
        let seen = self.flows.entry(id.flow).or_default();
        // A consumer that was reset can find batches at offsets that it had passed before.
        if span.records.start == 0 && seen.all.within(range.clone()).next().is_none() {
            seen.placement.add(id.batch, stamp_offset);
            seen.timestamps
                .add(id.batch, self.create_time.map_or(-1, |it| it.0));
            seen.append_times
                .add(id.batch, self.append_time.map_or(-1, |it| it.0));
        }
        let behind = range.start..range.end.min(seen.all.end());
        if is_new && !behind.is_empty() {
            for part in seen.all.within(behind.clone()) {
                seen.repeated.insert(part);
            }
            seen.late.insert_except(behind, &seen.all);
        }
        seen.all.insert(range);
    }

    /// Returns the number of the run's records that were read.
    pub(crate) fn checked(&self) -> u64 {
        self.checked
    }

    pub(crate) fn has_foreign_records(&self) -> bool {
        self.foreign > 0
    }

    pub(crate) fn has_append_times(&self) -> bool {
        self.append_timed > 0
    }

    /// Returns whether the verdict depends on the topic's retention and compaction.
    pub(crate) fn has_holes(&self) -> bool {
        self.expired + self.unattributed > 0
    }

    /// Compares what was read with the logs of the flows that wrote to the partition.
    pub(crate) fn judge(
        &self,
        expected: &Expected<'_>,
        logs: &[(usize, &FlowLog)],
        facts: Circumstances,
    ) -> Verification {
        let mut it = Verification {
            checked: self.checked,
            changed: self.changed,
            ..Verification::default()
        };
        let (mut missing, nothing) = (0, Seen::default());
        let sent: u64 = logs.iter().map(|it| it.1.sent).sum();
        if expected.stamps.layout.is_numbered() {
            let mut displaced = 0;
            let mut retimed = 0;
            for (flow, log) in logs {
                let seen = self.flows.get(flow).unwrap_or(&nothing);
                missing += log.acked.without(&seen.all).count();
                it.repeated += seen.repeated.without(&log.resent).count();
                it.reordered += seen.late.without(&log.resent).count();
                retimed +=
                    u64::from(seen.all == log.acked && log.timestamps.contradicts(seen.timestamps));
                // A batch that was sent twice has no single offset.
                let is_exact = log.sent == log.acked.count() && seen.repeated.count() == 0;
                displaced += u64::from(is_exact && log.placement.contradicts(seen.placement));
                let has_times = is_exact && seen.all == log.acked && log.append_times.batches > 0;
                retimed += u64::from(has_times && log.append_times != seen.append_times);
            }
            it.changed = it.changed.max(retimed);
            if missing == 0 {
                it.reordered = it.reordered.max(displaced);
            }
        } else {
            let acked: u64 = logs.iter().map(|it| it.1.acked.count()).sum();
            missing = acked.saturating_sub(self.checked);
            let lines = logs
                .iter()
                .map(|it| it.1.lines)
                .fold(Digest::default(), Digest::merged);
            // Only a log with exactly the acknowledged records has the same checksum.
            let is_exact = [acked, self.checked] == [lines.batches; 2]
                && !self.has_holes()
                && self.next >= facts.end;
            it.unnumbered = if is_exact { 0 } else { self.checked };
            it.reordered = u64::from(is_exact && lines.contradicts(self.lines));
        }
        if !may_replace_times(facts.timestamp_type, self.append_timed, self.checked) {
            it.changed = it.changed.max(self.append_timed);
        }
        if !facts.may_have_lookalikes {
            // Resending explains only one copy for each attempt.
            it.repeated = it.repeated.max(self.checked.saturating_sub(sent));
        }
        // The records of a batch with a damaged stamp are already missing.
        let surplus = self.foreign.saturating_sub(missing);
        if facts.is_exclusive {
            it.repeated += surplus.max(self.misplaced);
        } else {
            it.repeated += self.misplaced;
            it.foreign = surplus.saturating_sub(self.misplaced);
        }
        it.add(&self.explain(missing, expected, logs, facts));
        it
    }

    /// Divides the missing records among their causes. Those without one are lost.
    fn explain(
        &self,
        mut missing: u64,
        expected: &Expected<'_>,
        logs: &[(usize, &FlowLog)],
        facts: Circumstances,
    ) -> Verification {
        let mut compaction = facts.compaction;
        if !facts.is_acks_0 && logs.iter().all(|it| it.1.last.is_empty()) {
            // Without acknowledged offsets, the last record of a key is unknown.
            compaction = compaction.min(Removal::Unproven);
        }
        // Compaction may also advance the log start offset, past segments that it has emptied.
        let is_expired = facts.retention >= compaction;
        let mut last = Verification::default();
        if let Some(survivors) = &self.survivors
            && compaction != Removal::Forbidden
        {
            let flows = logs.iter().map(|it| (it.0, &it.1.last));
            let start = if is_expired { self.kept_start } else { 0 };
            last = survivors.check(
                flows,
                expected.stamps,
                &expected.template,
                &(start..self.next),
            );
        }
        let is_doubtful = facts.may_have_more
            || (!is_expired && self.expired > 0 && facts.retention == Removal::Unproven);
        let mut it = Verification {
            changed: last.changed,
            ..Verification::default()
        };
        let gone = last.lost.min(missing);
        missing -= gone;
        if is_doubtful {
            it.unchecked = gone;
        } else {
            it.lost = gone;
        }
        for (count, removal) in [
            (self.expired, facts.retention.max(compaction)),
            (self.unattributed, compaction),
        ] {
            let count = count.min(missing);
            match removal {
                Removal::Allowed => it.removed += count,
                Removal::Unproven => it.unchecked += count,
                Removal::Forbidden => continue,
            }
            missing -= count;
        }
        it.error = (it.unchecked > 0).then(|| UNPROVEN.to_owned());
        let unread = missing.min(distance(self.next, facts.end));
        it.unchecked += unread;
        it.lost += missing - unread;
        if facts.is_acks_0 {
            it.dropped = std::mem::take(&mut it.lost);
        }
        it
    }
}

impl Expected<'_> {
    /// Returns the stamp and timestamp of a batch whose records are exactly as they were sent.
    fn whole(
        &mut self,
        batch: &Batch<'_>,
        body: &[u8],
        at: PartitionKey,
    ) -> Option<(Decoded, TimestampMs)> {
        if self.template.shape().lines().is_some() {
            return None;
        }
        let first = Records::new(batch.header(), body).next()?.ok()?;
        let stamp = self.stamps.decode(first.value?, at)?;
        let is_same = self.template.matches(self.stamps, &stamp, batch, body);
        is_same.then_some((stamp, first.timestamp))
    }

    fn stamp_of(&self, record: &Record<'_>, at: PartitionKey) -> Option<Decoded> {
        let stamp = self.stamps.decode(record.value?, at)?;
        // Without a stamp, only the contents tell the run's records from others.
        let is_own = self.stamps.layout != Layout::Empty || self.is_record(record, &stamp, 0);
        is_own.then_some(stamp)
    }

    /// Returns whether a record has the contents that were sent at `index` of the stamp's batch.
    fn is_record(&self, record: &Record<'_>, stamp: &Decoded, index: u64) -> bool {
        self.template
            .with_record(self.stamps, stamp, index, |sent| {
                let has_key = match stamp.id {
                    Some(_) => record.key == sent.key,
                    None => record.key.is_some() == sent.key.is_some(),
                };
                has_key
                    && record.value == sent.value
                    && record.headers.clone().eq(sent.headers.clone())
            })
    }
}

/// Returns the number of offsets from `from` up to `to`, or 0 if `to` is lower.
fn distance(from: i64, to: i64) -> u64 {
    to.saturating_sub(from).max(0).unsigned_abs()
}
