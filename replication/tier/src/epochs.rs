//! The leader epochs that decide whether a tiered replica may take its role. Only the methods of
//! [`Epochs`] change them.
//!
//! A leader whose log lacks or contradicts tiered records would give their offsets to new records.
//! The replica is therefore *held*, and has no role, unless its tier is verified and both of these
//! are true:
//!
//! ```text
//!   elected is None   or   admitted == elected      the leader's log matches the tier
//!   unclean is None   or   compared == unclean      the log is not from another history
//! ```
//!
//! | transition | when | sets |
//! |---|---|---|
//! | [`Epochs::follow`] | the metadata is applied | `elected`, `unclean`, `sole` |
//! | [`Epochs::revoke_admission`] | the tier changes before the node has registered | `admitted` |
//! | [`Epochs::admit_by_offsets`] | the log's records cannot matter | `admitted`, `compared` |
//! | [`Epochs::admit`] | a [`Comparison`] has read the log, and keeps it | `admitted`, `compared` |
//! | [`Epochs::admit_offline`] | the log is offline | `admitted`, `compared` |
//!
//! A log that does not match is not admitted. It restarts at the tiered end, and then matches by
//! its offsets.

use types::{LeaderEpoch, OffsetRange};

use crate::local::{Admission, LocalLog};
use crate::pointer::Tier;

/// The epochs of one replica of one tier. They are not stored, so a node that starts compares its
/// logs again.
///
/// Invariant: `unclean` is at most `elected`, if this node is the leader. Results are tested for
/// equality, so nothing depends on the order in which the epochs arrive.
#[derive(Debug, Default)]
pub struct Epochs {
    /// The leader epoch, if the metadata names this node as the leader.
    elected: Option<LeaderEpoch>,
    /// The leader epoch for which the log is known to match the tier.
    admitted: Option<LeaderEpoch>,
    /// The epoch of the latest election or recovery that may have lost records.
    unclean: Option<LeaderEpoch>,
    /// The unclean epoch for which the log is no longer suspect.
    compared: Option<LeaderEpoch>,
    /// The value of `elected` when this was last the only replica.
    sole: Option<LeaderEpoch>,
}

/// What the committed metadata says about a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The leader epoch, if this node is the leader.
    pub elected: Option<LeaderEpoch>,
    /// The epoch of the latest unclean election or recovery.
    pub unclean: Option<LeaderEpoch>,
    pub is_sole_replica: bool,
}

/// What is known about a log without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBounds {
    pub offsets: OffsetRange,
    pub latest_epoch: LeaderEpoch,
    /// Whether a step of replication is running, which may still change the log.
    pub is_busy: bool,
}

/// A comparison of a held log with one tier. The metadata may change while the log is read.
#[derive(Debug)]
pub struct Comparison {
    tier: Tier,
    awaited: Awaited,
    leads: bool,
    is_suspect: bool,
}

/// The epochs for which a log is held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Awaited {
    elected: Option<LeaderEpoch>,
    unclean: Option<LeaderEpoch>,
}

impl Epochs {
    /// Returns the leader epoch if the metadata names this node as the leader, even while it is held.
    pub fn elected(&self) -> Option<LeaderEpoch> {
        self.elected
    }

    /// Returns the epoch of the latest election or recovery that may have lost records.
    pub fn unclean(&self) -> Option<LeaderEpoch> {
        self.unclean
    }

    /// Returns whether the replica must take no role and serve nothing.
    pub fn is_held(&self, tier: &Tier) -> bool {
        !tier.is_verified || self.awaited() != Awaited::default()
    }

    /// Returns whether the replica is held until its log is compared. An unverified tier must be
    /// adopted first.
    pub fn needs_comparison(&self, tier: &Tier) -> bool {
        tier.is_verified && self.is_held(tier)
    }

    /// Returns whether a log with this latest epoch may have records that an unclean election or a
    /// recovery has replaced. A comparison does not change that, because it may keep such a log.
    pub fn may_differ(&self, latest_epoch: LeaderEpoch) -> bool {
        Some(latest_epoch) < self.unclean
    }

    /// Returns whether this node has been the leader and the only replica in `epoch`.
    pub fn was_sole_replica_in(&self, epoch: LeaderEpoch) -> bool {
        self.sole == Some(epoch)
    }

    /// Applies the metadata. A new leader epoch of this node, or a new unclean epoch, holds the log.
    ///
    /// Panics if the unclean epoch is above the leader epoch, which a metadata image never allows.
    pub fn follow(&mut self, assignment: Assignment) {
        assert!(assignment.elected.is_none() || assignment.unclean <= assignment.elected);
        self.elected = assignment.elected;
        self.unclean = assignment.unclean;
        if assignment.is_sole_replica {
            self.sole = assignment.elected;
        }
    }

    /// Holds a leader again, because the tier has a commit that did not come from this run.
    pub fn revoke_admission(&mut self) {
        self.admitted = None;
    }

    /// Admits a log as far as that needs no read, so that the replica need not pause.
    pub fn admit_by_offsets(&mut self, tier: &Tier, log: &LogBounds) {
        if !tier.is_verified {
            return;
        }
        let unread = LocalLog {
            start: log.offsets.start,
            end: log.offsets.end,
            epoch: None,
            crc: None,
            may_differ: true,
        };
        if self.awaited().elected.is_some() && !log.is_busy && tier.matches(&unread) {
            self.admitted = self.elected;
        }
        if !self.is_suspect(tier, log) {
            self.compared = self.unclean;
        }
    }

    /// Admits an offline log. It serves nothing anyway, and clients should get its error.
    pub fn admit_offline(&mut self) {
        self.admitted = self.elected.or(self.admitted);
        self.compared = self.unclean;
    }

    /// Starts to compare a log with the current tier.
    ///
    /// Panics unless the replica [needs that](Self::needs_comparison), or if the log is busy.
    pub fn begin_comparison(&self, tier: Tier, log: &LogBounds) -> Comparison {
        assert!(self.needs_comparison(&tier));
        assert!(!log.is_busy, "a log does not change while it is compared");
        Comparison {
            tier,
            awaited: self.awaited(),
            leads: self.elected.is_some(),
            is_suspect: self.is_suspect(&tier, log),
        }
    }

    /// Returns whether a comparison must start again. `tier` is the current one.
    pub fn is_outdated(&self, comparison: &Comparison, tier: &Tier) -> bool {
        // Any committed tier will do for a follower, which the leader's uploads would outrun.
        self.awaited() != comparison.awaited
            || self.elected.is_some() != comparison.leads
            || (comparison.leads && *tier != comparison.tier)
    }

    /// Admits a log that a comparison keeps. `tier` is the current one.
    ///
    /// Panics if the comparison [is outdated](Self::is_outdated), or if the log must restart.
    pub fn admit(&mut self, comparison: &Comparison, tier: &Tier, log: &LocalLog) {
        assert!(!self.is_outdated(comparison, tier));
        assert_ne!(comparison.admission(log), Admission::Restart);
        self.admitted = self.elected;
        self.compared = self.unclean;
    }

    fn awaited(&self) -> Awaited {
        Awaited {
            elected: self.elected.filter(|_| self.admitted != self.elected),
            unclean: self.unclean.filter(|_| self.compared != self.unclean),
        }
    }

    fn is_suspect(&self, tier: &Tier, log: &LogBounds) -> bool {
        tier.is_suspect(log.offsets, log.latest_epoch, self.awaited().unclean)
    }
}

impl Comparison {
    /// Returns whether the log may be from another history, even if its epochs agree with the tier.
    pub fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    /// Decides about the log, once it has been read.
    pub fn admission(&self, log: &LocalLog) -> Admission {
        self.tier.admission(log, self.leads, self.is_suspect)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use types::{ByteCount, Offset, TimestampMs};

    use super::*;
    use crate::names::{Key, TierId};
    use crate::pointer::{Head, LastBatch};

    const CRC: u32 = 99;

    fn at(offset: i64) -> Offset {
        Offset::new(offset).unwrap()
    }

    fn epoch(epoch: i32) -> LeaderEpoch {
        LeaderEpoch::new(epoch).unwrap()
    }

    /// Returns a tier whose last batch is from epoch 2 and ends at `end`.
    fn tier(end: i64) -> Tier {
        let head = Head {
            key: Key {
                epoch: epoch(2),
                sequence: 1,
                end: at(end),
                nonce: 1,
                previous: 0,
            },
            last_batch: Some(LastBatch {
                epoch: epoch(2),
                crc: CRC,
            }),
            size: ByteCount(100),
            max_timestamp: TimestampMs(0),
            is_empty: false,
        };
        Tier {
            start: Some(Offset::ZERO),
            head: Some(head),
            ..Tier::new(TierId(7))
        }
    }

    /// Returns the bounds of an idle log whose latest epoch is 2.
    fn bounds(start: i64, end: i64) -> LogBounds {
        LogBounds {
            offsets: OffsetRange {
                start: at(start),
                end: at(end),
            },
            latest_epoch: epoch(2),
            is_busy: false,
        }
    }

    fn busy(log: LogBounds) -> LogBounds {
        LogBounds {
            is_busy: true,
            ..log
        }
    }

    /// Returns the log from 0 to 30, whose batch before the tiered end has this checksum.
    fn read(crc: u32) -> LocalLog {
        LocalLog {
            start: at(0),
            end: at(30),
            epoch: Some(epoch(2)),
            crc: Some(crc),
            may_differ: true,
        }
    }

    fn assignment(elected: Option<i32>, unclean: Option<i32>) -> Assignment {
        Assignment {
            elected: elected.map(epoch),
            unclean: unclean.map(epoch),
            is_sole_replica: false,
        }
    }

    fn assigned(elected: Option<i32>, unclean: Option<i32>) -> Epochs {
        let mut epochs = Epochs::default();
        epochs.follow(assignment(elected, unclean));
        epochs
    }

    /// Compares the log from 0 to 30 with the tier that ends at 20.
    fn begin(epochs: &Epochs) -> Comparison {
        epochs.begin_comparison(tier(20), &bounds(0, 30))
    }

    #[test]
    fn a_leader_is_held_in_each_epoch_until_its_log_matches() {
        let mut epochs = assigned(None, None);
        assert!(!epochs.is_held(&tier(20)));
        for elected in [3, 5] {
            epochs.follow(assignment(Some(elected), None));
            assert_eq!(epochs.elected(), Some(epoch(elected)));
            assert!(epochs.needs_comparison(&tier(20)));
            let comparison = begin(&epochs);
            assert!(!comparison.is_suspect());
            assert_eq!(comparison.admission(&read(CRC + 1)), Admission::Restart);
            epochs.admit(&comparison, &tier(20), &read(CRC));
            epochs.follow(assignment(Some(elected), None));
            assert!(!epochs.is_held(&tier(20)));
        }
    }

    #[test]
    fn offsets_admit_only_an_idle_leader_that_starts_at_the_tiered_end_or_later() {
        let is_admitted = |log| {
            let mut epochs = assigned(Some(3), None);
            epochs.admit_by_offsets(&tier(20), &log);
            !epochs.is_held(&tier(20))
        };
        assert!(is_admitted(bounds(20, 20)));
        assert!(is_admitted(bounds(20, 30)));
        assert!(!is_admitted(busy(bounds(20, 30))));
        assert!(!is_admitted(bounds(19, 30)));
        assert!(!is_admitted(bounds(0, 0)));
    }

    #[test]
    fn a_suspect_follower_is_compared_once_for_each_unclean_epoch() {
        let mut epochs = Epochs::default();
        for unclean in [3, 5] {
            epochs.follow(assignment(None, Some(unclean)));
            epochs.admit_by_offsets(&tier(20), &bounds(0, 30));
            let comparison = begin(&epochs);
            assert!(comparison.is_suspect());
            assert_eq!(comparison.admission(&read(CRC + 1)), Admission::Restart);
            assert_eq!(comparison.admission(&read(0)), Admission::Copy);
            epochs.admit(&comparison, &tier(20), &read(0));
            epochs.follow(assignment(None, Some(unclean)));
            assert!(!epochs.is_held(&tier(20)));
            assert!(epochs.may_differ(epoch(unclean - 1)));
            assert!(!epochs.may_differ(epoch(unclean)));
        }
    }

    #[test]
    fn a_follower_that_is_not_suspect_needs_no_read() {
        for (unclean, log) in [(2, bounds(0, 30)), (3, bounds(20, 30)), (3, bounds(0, 0))] {
            let mut epochs = assigned(None, Some(unclean));
            assert!(epochs.is_held(&tier(20)));
            epochs.admit_by_offsets(&tier(20), &log);
            assert!(!epochs.is_held(&tier(20)), "{unclean} {log:?}");
        }
    }

    #[test]
    fn a_suspect_leader_is_held_although_its_offsets_match() {
        let deleted = Tier {
            start: Some(at(20)),
            ..tier(20)
        };
        let mut epochs = assigned(Some(3), Some(3));
        epochs.admit_by_offsets(&deleted, &bounds(0, 30));
        let comparison = epochs.begin_comparison(deleted, &bounds(0, 30));
        assert_eq!(comparison.admission(&read(CRC)), Admission::Copy);
    }

    #[test]
    fn an_unverified_tier_holds_every_replica_and_admits_none() {
        let unverified = tier(20).recovered();
        assert!(assigned(None, None).is_held(&unverified));
        for mut epochs in [assigned(Some(3), None), assigned(None, Some(3))] {
            epochs.admit_by_offsets(&unverified, &bounds(20, 30));
            assert!(!epochs.needs_comparison(&unverified));
            assert!(epochs.needs_comparison(&tier(40)));
        }
    }

    #[test]
    fn an_offline_log_is_not_held() {
        let mut epochs = assigned(Some(3), Some(3));
        epochs.admit_offline();
        assert!(!epochs.is_held(&tier(20)));
    }

    #[test]
    fn a_revoked_leader_is_compared_again() {
        let mut epochs = assigned(Some(3), None);
        epochs.admit(&begin(&epochs), &tier(20), &read(CRC));
        epochs.revoke_admission();
        assert!(epochs.needs_comparison(&tier(40)));
    }

    #[test]
    fn a_new_tier_outdates_only_the_comparison_of_a_leader() {
        for (elected, is_outdated) in [(Some(3), true), (None, false)] {
            let epochs = assigned(elected, Some(3));
            let comparison = begin(&epochs);
            assert!(!epochs.is_outdated(&comparison, &tier(20)));
            assert_eq!(epochs.is_outdated(&comparison, &tier(40)), is_outdated);
        }
    }

    #[test]
    fn an_election_outdates_a_comparison() {
        let changes = [
            (Some(3), assignment(Some(5), Some(3))),
            (Some(3), assignment(None, Some(3))),
            (None, assignment(Some(4), Some(3))),
            (None, assignment(None, Some(4))),
        ];
        for (elected, next) in changes {
            let mut epochs = assigned(elected, Some(3));
            let comparison = begin(&epochs);
            epochs.follow(next);
            assert!(epochs.is_outdated(&comparison, &tier(20)), "{next:?}");
        }
    }

    /// The follower's restart would otherwise put the new leader's log below the log start offset.
    #[test]
    fn an_election_outdates_a_comparison_even_if_the_offsets_admit_the_leader() {
        let mut epochs = assigned(None, Some(3));
        let comparison = begin(&epochs);
        let deleted = Tier {
            start: Some(at(25)),
            ..tier(20)
        };
        epochs.follow(assignment(Some(4), Some(3)));
        epochs.admit_by_offsets(&deleted, &bounds(0, 30));
        assert!(epochs.is_outdated(&comparison, &deleted));
    }

    #[test]
    fn a_sole_leader_is_remembered_when_replicas_are_added() {
        let mut epochs = Epochs::default();
        epochs.follow(Assignment {
            is_sole_replica: true,
            ..assignment(Some(3), None)
        });
        epochs.follow(assignment(Some(3), None));
        assert!(epochs.was_sole_replica_in(epoch(3)));
        epochs.follow(assignment(Some(5), None));
        assert!(!epochs.was_sole_replica_in(epoch(5)));
    }

    #[test]
    fn a_transition_without_its_evidence_panics() {
        let transitions: [fn(&mut Epochs); 7] = [
            |it| it.follow(assignment(Some(3), Some(4))),
            |it| _ = it.begin_comparison(tier(20).recovered(), &bounds(0, 30)),
            |it| _ = it.begin_comparison(tier(20), &busy(bounds(0, 30))),
            |it| {
                it.admit_offline();
                begin(it);
            },
            |it| it.admit(&begin(it), &tier(20), &read(CRC + 1)),
            |it| it.admit(&begin(it), &tier(40), &read(CRC)),
            |it| {
                let comparison = begin(it);
                it.follow(assignment(Some(5), None));
                it.admit(&comparison, &tier(20), &read(CRC));
            },
        ];
        for (number, wrong) in transitions.into_iter().enumerate() {
            let outcome = catch_unwind(|| wrong(&mut assigned(Some(3), None)));
            assert!(outcome.is_err(), "{number}");
        }
    }
}
