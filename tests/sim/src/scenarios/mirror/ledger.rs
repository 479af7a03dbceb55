//! What was written to each cluster and how far each log has come. It judges every observation of
//! the target against that.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::{Committed, PartitionKey};
use mirror::Side;
use types::{NodeId, TopicId, TransactionResult};

use super::logs::{Content, Entry, Found, Log};
use crate::checkers::{Checked, Violation, fail};

/// The checkers, by the name that their violations have.
pub(super) const RECORDS: &str = "records";
pub(super) const TRANSACTIONS: &str = "transactions";
pub(super) const OFFSETS: &str = "offsets";
pub(super) const PROMOTION: &str = "promotion";

/// Something that a client has seen.
#[derive(Debug)]
pub(super) enum Observation {
    /// A fetch from the target.
    Fetched(Log, Vec<Found>),
    /// A group's offset in the target.
    Offset(&'static str, Log, Committed),
    /// The target has acknowledged the record with this number at this offset.
    Acknowledged(Log, i64, usize),
    Violation(Violation),
}

/// The highest offsets that any replica of a log has ever had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) start: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
    pub(super) end: i64,
}

impl Bounds {
    pub(super) fn raise(&mut self, other: Self) {
        self.start = self.start.max(other.start);
        self.last_stable = self.last_stable.max(other.last_stable);
        self.high_watermark = self.high_watermark.max(other.high_watermark);
        self.end = self.end.max(other.end);
    }
}

/// A topic of the target that was created as a mirror.
#[derive(Clone, Debug)]
pub(super) struct Mirror {
    pub(super) name: String,
    pub(super) source: TopicId,
    pub(super) is_promoted: bool,
    /// The end of each partition when the command that promoted it had finished.
    pub(super) sealed: Option<Vec<i64>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) side: Side,
    pub(super) transaction: Option<usize>,
}

/// An offset that a group has tried to commit. Its metadata is its index in the ledger.
#[derive(Clone, Debug)]
pub(super) struct Commit {
    pub(super) side: Side,
    pub(super) group: &'static str,
    pub(super) log: Log,
    pub(super) offset: i64,
    /// The last offset that the group had written to each partition by then.
    pub(super) outputs: BTreeMap<PartitionKey, i64>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By record number.
    pub(super) written: Vec<Written>,
    /// For each transaction, whether its producer has asked to commit it.
    pub(super) may_commit: Vec<bool>,
    pub(super) commits: Vec<Commit>,
    /// The source's topics in the order of their creation.
    pub(super) incarnations: Vec<TopicId>,
    /// By the ID in the target.
    pub(super) mirrors: BTreeMap<TopicId, Mirror>,
    pub(super) reached: BTreeMap<Log, Bounds>,
    /// The topics of which the source may have lost committed records.
    pub(super) lossy: BTreeSet<String>,
    /// The topics whose mirror has been marked in a run in which a copier can miss markers.
    pub(super) forgetful: BTreeSet<String>,
    /// The topics whose mirror an operator has deleted.
    pub(super) restarted: BTreeSet<String>,
    /// The number of each record that the source has acknowledged with `acks=all`.
    pub(super) replicated: BTreeMap<(PartitionKey, i64), usize>,
    /// The transactions whose commit was acknowledged.
    pub(super) committed: BTreeSet<usize>,
    /// The mirrors that had an open transaction when the source's log start passed their end.
    pub(super) overtaken: BTreeSet<TopicId>,
    /// The outputs that the source has acknowledged with `acks=1`, with the leader and the epoch
    /// that each was sent to. That is `None` after an election, which may have lost the output.
    pub(super) unreplicated: BTreeMap<(PartitionKey, i64), Option<(NodeId, i32)>>,
    /// The number of each record that the target has acknowledged.
    pub(super) acknowledged: BTreeMap<(Log, i64), usize>,
    /// What the source has shown to the copiers, with each leader epoch in which it was written.
    shown: BTreeMap<(Log, i64), Vec<(Entry, i32)>>,
    /// What the target has shown to anyone.
    stored: BTreeMap<(Log, i64), Entry>,
    pub(super) reads: u64,
    pub(super) batches: u64,
}

impl Ledger {
    pub(super) fn bounds(&self, log: Log) -> Bounds {
        self.reached.get(&log).copied().unwrap_or_default()
    }

    /// Records what the source has returned to a copier.
    pub(super) fn show(&mut self, log: Log, found: &[Found]) {
        for it in found {
            let versions = self.shown.entry((log, it.offset)).or_default();
            if !versions.contains(&(it.entry, it.leader_epoch)) {
                versions.push((it.entry, it.leader_epoch));
            }
        }
    }

    /// Returns whether the source has committed an offset that it has never shown to a copier.
    pub(super) fn has_unshown(&self, log: Log) -> bool {
        let mut offsets = 0..self.bounds(log).high_watermark;
        offsets.any(|it| !self.shown.contains_key(&(log, it)))
    }

    /// Returns the leader epochs in which the source has had this entry at this offset.
    pub(super) fn epochs_of(&self, log: Log, found: &Found) -> Vec<i32> {
        let versions = self.shown.get(&(log, found.offset)).into_iter().flatten();
        let equal = versions.filter(|it| it.0 == found.entry);
        equal.map(|it| it.1).collect()
    }

    pub(super) fn judge(&mut self, observation: Observation) -> Checked {
        match observation {
            Observation::Fetched(log, found) => found.iter().try_for_each(|it| {
                self.reads += 1;
                self.check_origin(log, it)?;
                self.check_outcome(log, it)
            }),
            Observation::Offset(group, log, committed) => self.check_offset(group, log, &committed),
            Observation::Acknowledged(log, offset, number) => {
                let place = self.place(log, offset);
                if self.mirrors.get(&log.0).is_some_and(|it| !it.is_promoted) {
                    return fail(RECORDS, format!("a producer has written to {place}"));
                }
                match self.acknowledged.insert((log, offset), number) {
                    Some(other) => fail(
                        PROMOTION,
                        format!("records {other} and {number} were acknowledged at {place}"),
                    ),
                    None => Ok(()),
                }
            }
            Observation::Violation(violation) => Err(violation),
        }
    }

    /// Checks that an entry of the target never changes, and that it was at this offset in the
    /// source unless the target may have written it.
    fn check_origin(&mut self, log: Log, found: &Found) -> Checked {
        let (offset, entry) = (found.offset, found.entry);
        match self.stored.insert((log, offset), entry) {
            Some(before) if before == entry => return Ok(()),
            Some(before) => {
                let place = self.place(log, offset);
                return fail(RECORDS, format!("{place} had {before:?}, then {entry:?}"));
            }
            None => {}
        }
        let place = self.place(log, offset);
        let mirror = self.mirrors.get(&log.0);
        if let Some(mirror) = mirror
            && !self.epochs_of((mirror.source, log.1), found).is_empty()
        {
            let ends = mirror.sealed.as_ref();
            let end = ends.map(|it| it.get(index_of(log)).copied().unwrap_or(0));
            // Markers have no unique number, so both clusters may write equal ones at the same time.
            let is_own = found.has_local_producer && matches!(entry.content, Content::Marker(_));
            if end.is_some_and(|end| offset >= end) && !is_own {
                return fail(PROMOTION, format!("{place} was copied after the promotion"));
            }
            return Ok(());
        }
        let is_writable = mirror.is_none_or(|it| it.is_promoted);
        let is_skipped = mirror.is_some_and(|it| offset < self.bounds((it.source, log.1)).start);
        let is_justified = match entry.content {
            Content::Record { number, .. } => {
                is_writable && self.written[number].side == Side::Target
            }
            Content::Marker(TransactionResult::Abort) => is_writable || is_skipped,
            Content::Marker(TransactionResult::Commit) => is_writable,
        };
        if is_justified {
            return Ok(());
        }
        let what = format!("{place} has {entry:?}, which its source never had there");
        fail(RECORDS, what)
    }

    /// Checks that `read_committed` returns only what a producer has tried to commit.
    fn check_outcome(&self, log: Log, found: &Found) -> Checked {
        let is_unreliable =
            |it: &Mirror| self.lossy.contains(&it.name) || self.forgetful.contains(&it.name);
        if found.is_committed
            && let Content::Record { number, .. } = found.entry.content
            && let Some(transaction) = self.written[number].transaction
            && !self.may_commit[transaction]
            && !self.mirrors.get(&log.0).is_some_and(is_unreliable)
        {
            let place = self.place(log, found.offset);
            let what = format!("{place} is visible, but its transaction was never committed");
            return fail(TRANSACTIONS, what);
        }
        Ok(())
    }

    /// Checks that a copied offset was committed in the source, and that the target has the records
    /// before it and those that the group had written by then.
    fn check_offset(&self, group: &str, log: Log, committed: &Committed) -> Checked {
        let offset = committed.offset.get();
        let wrong = |what: &str| {
            let place = self.place(log, offset);
            fail(OFFSETS, format!("{group} is at {place}, {what}"))
        };
        // A group whose offsets must wait gets the log start, from which it can skip nothing.
        if ["", mirror::STAND_IN_METADATA].contains(&committed.metadata.as_str())
            && self.mirrors.contains_key(&log.0)
            && offset <= self.bounds(log).start
            && self
                .commits
                .iter()
                .any(|it| it.group == group && it.log.1 == log.1)
        {
            return Ok(());
        }
        let number = committed.metadata.parse::<usize>().ok();
        let Some(commit) = number.and_then(|it| self.commits.get(it)) else {
            return wrong("without the metadata of a commit");
        };
        if commit.side == Side::Target {
            return Ok(());
        }
        let Some(mirror) = self.mirrors.get(&log.0) else {
            return wrong("which is not a mirror");
        };
        // Offsets are committed by name, so a late commit can reach the next topic of that name.
        let age = |topic| self.incarnations.iter().position(|it| *it == topic);
        if (commit.group, commit.log.1) != (group, log.1)
            || offset > commit.offset
            || age(commit.log.0) > age(mirror.source)
        {
            return wrong(&format!("but the source got {commit:?}"));
        }
        if committed.leader_epoch.is_some() {
            return wrong("with a leader epoch of the source");
        }
        let bounds = self.bounds(log);
        if offset > bounds.high_watermark {
            return wrong(&format!("ahead of its input, which has {bounds:?}"));
        }
        match commit
            .outputs
            .iter()
            .find(|(key, it)| self.lacks(key, **it))
        {
            Some(output) => wrong(&format!("ahead of its output at {output:?}")),
            None => Ok(()),
        }
    }

    /// Returns whether a mirror is not stable at an offset, although the record cannot be lost.
    fn lacks(&self, key: &PartitionKey, offset: i64) -> bool {
        let (name, index) = key;
        let may_be_lost = self.unreplicated.get(&(key.clone(), offset)) == Some(&None);
        if may_be_lost || self.lossy.contains(name) || self.restarted.contains(name) {
            return false;
        }
        let mirror = self.mirrors.iter().find(|(_, it)| it.name == *name);
        mirror.is_none_or(|(id, mirror)| {
            !mirror.is_promoted && self.bounds((*id, *index)).last_stable <= offset
        })
    }

    fn place(&self, (topic, index): Log, offset: i64) -> String {
        match self.mirrors.get(&topic) {
            Some(mirror) => format!("offset {offset} of {}-{index}", mirror.name),
            None => format!("offset {offset} of {topic}-{index}"),
        }
    }
}

pub(super) fn index_of(log: Log) -> usize {
    usize::try_from(log.1).expect("partitions are numbered from 0")
}

#[cfg(test)]
mod tests {
    use types::Offset;

    use super::*;
    use crate::history::Fingerprint;

    const SOURCE: Log = (TopicId([1; 16]), 0);
    const COPY: Log = (TopicId([2; 16]), 0);

    fn record(offset: i64) -> Found {
        let content = Content::Record {
            number: 0,
            key: 0,
            is_tombstone: false,
        };
        Found {
            offset,
            entry: Entry {
                content,
                fingerprint: Fingerprint(0),
                producer: None,
            },
            leader_epoch: 0,
            is_committed: true,
            has_local_producer: false,
        }
    }

    /// Returns a ledger in which the source has shown one transactional record at offset 3.
    fn ledger(may_commit: bool, sealed: Option<i64>) -> Ledger {
        let mirror = Mirror {
            name: "t".to_owned(),
            source: SOURCE.0,
            is_promoted: sealed.is_some(),
            sealed: sealed.map(|end| vec![end]),
        };
        let mut ledger = Ledger {
            written: vec![Written {
                side: Side::Source,
                transaction: Some(0),
            }],
            may_commit: vec![may_commit],
            mirrors: BTreeMap::from([(COPY.0, mirror)]),
            ..Ledger::default()
        };
        ledger.show(SOURCE, &[record(3)]);
        ledger
    }

    #[test]
    fn a_record_must_be_in_its_place_committed_and_copied_in_time() {
        let checker = |mut ledger: Ledger, offset| {
            let judged = ledger.judge(Observation::Fetched(COPY, vec![record(offset)]));
            judged.err().map(|it| it.checker)
        };
        assert_eq!(checker(ledger(true, None), 3), None);
        assert_eq!(checker(ledger(true, Some(4)), 3), None);
        assert_eq!(checker(ledger(true, None), 4), Some(RECORDS));
        assert_eq!(checker(ledger(false, None), 3), Some(TRANSACTIONS));
        assert_eq!(checker(ledger(true, Some(3)), 3), Some(PROMOTION));
    }

    #[test]
    fn a_marker_after_a_promotion_may_equal_the_source_only_with_a_local_producer() {
        let checker = |has_local_producer| {
            let mut marker = record(4);
            marker.entry.content = Content::Marker(TransactionResult::Commit);
            marker.has_local_producer = has_local_producer;
            let mut ledger = ledger(true, Some(4));
            ledger.show(SOURCE, &[marker]);
            ledger
                .check_origin(COPY, &marker)
                .err()
                .map(|it| it.checker)
        };
        assert_eq!(checker(true), None);
        assert_eq!(checker(false), Some(PROMOTION));
    }

    #[test]
    fn an_offset_needs_its_input_and_a_stable_output() {
        let is_accepted = |high_watermark, last_stable| {
            let mut ledger = ledger(true, None);
            ledger.commits.push(Commit {
                side: Side::Source,
                group: "g",
                log: SOURCE,
                offset: 5,
                outputs: BTreeMap::from([(("t".to_owned(), 0), 3)]),
            });
            let bounds = ledger.reached.entry(COPY).or_default();
            (bounds.high_watermark, bounds.last_stable) = (high_watermark, last_stable);
            let committed = Committed {
                metadata: "0".to_owned(),
                ..Committed::at(Offset::ZERO.advance(5))
            };
            let offset = Observation::Offset("g", COPY, committed);
            ledger.judge(offset).is_ok()
        };
        assert!(is_accepted(5, 4));
        assert!(!is_accepted(4, 4));
        assert!(!is_accepted(5, 3));
    }
}
