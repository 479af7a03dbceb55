//! Checks what the shipped producer and consumer have reported against the logs.
//!
//! - Every record gets exactly one outcome, and fails only with a cause.
//! - A delivered record is at its offset, and one that is reported as unwritten is absent.
//! - An idempotent producer's records are stored once. All records are stored in order, except
//!   those that the producer has given up with an unknown outcome.
//! - From each position, the consumer returns exactly the records that its isolation level allows.

use std::collections::{BTreeMap, BTreeSet};

use client::consumer::Isolation;
use types::ErrorCode;

use super::violation::{Checked, fail};
use crate::history::{Fingerprint, RecordId, Seen, StreamId};

pub(crate) const CLAIMS: &str = "claims";

/// The records of each partition, without markers.
pub(crate) type Logs = BTreeMap<i32, Vec<Seen>>;

/// A record that a producer has accepted.
#[derive(Clone, Debug)]
pub(crate) struct Pushed {
    /// The partition, unless the choice was left to the producer.
    pub(crate) partition: Option<i32>,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) is_idempotent: bool,
    pub(crate) transaction: Option<usize>,
    pub(crate) claims: Vec<Claim>,
}

/// The outcome of one record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Claim {
    Delivered {
        partition: i32,
        offset: Option<i64>,
    },
    Failed {
        code: i16,
        is_ambiguous: bool,
        /// Whether the session has had a fault that no retry can mend.
        has_excuse: bool,
    },
}

/// The records that the consumer has returned from one position on.
#[derive(Clone, Debug)]
pub(crate) struct Pass {
    pub(crate) partition: i32,
    pub(crate) from: i64,
    pub(crate) isolation: Isolation,
    pub(crate) records: Vec<Seen>,
}

impl Pass {
    /// Returns the offset after the last record.
    pub(crate) fn next(&self) -> i64 {
        self.records.last().map_or(self.from, |it| it.offset + 1)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    pub(crate) records: BTreeMap<RecordId, Pushed>,
    pub(crate) passes: Vec<Pass>,
    /// Whether each transaction is committed.
    transactions: Vec<bool>,
}

impl Claims {
    /// Returns the number of a new transaction, which counts as aborted until [`Self::commit`].
    pub(crate) fn begin(&mut self) -> usize {
        self.transactions.push(false);
        self.transactions.len() - 1
    }

    pub(crate) fn commit(&mut self, transaction: usize) {
        self.transactions[transaction] = true;
    }

    /// Returns whether a pass has reached the last delivered record that it can see.
    pub(crate) fn is_complete(&self, pass: &Pass) -> bool {
        let visible = self
            .records
            .values()
            .filter(|it| self.is_visible(it, pass.isolation));
        !visible.flat_map(|it| &it.claims).any(|claim| {
            matches!(*claim, Claim::Delivered { partition, offset }
                if partition == pass.partition && offset >= Some(pass.next()))
        })
    }

    fn is_visible(&self, pushed: &Pushed, isolation: Isolation) -> bool {
        isolation == Isolation::ReadUncommitted
            || pushed.transaction.is_none_or(|it| self.transactions[it])
    }

    /// Returns the first violation.
    pub(crate) fn check(&self, logs: &Logs) -> Checked {
        let mut places: BTreeMap<RecordId, Vec<(i32, i64)>> = BTreeMap::new();
        for (&partition, log) in logs {
            for seen in log {
                let pushed = seen.record.and_then(|id| self.records.get_key_value(&id));
                let Some((&id, _)) = pushed.filter(|(_, it)| {
                    it.fingerprint == seen.fingerprint
                        && it.partition.is_none_or(|it| it == partition)
                }) else {
                    return fail(
                        CLAIMS,
                        format!("{seen:?} was not sent to partition {partition}"),
                    );
                };
                places.entry(id).or_default().push((partition, seen.offset));
            }
        }
        for (id, pushed) in &self.records {
            let places = places.get(id).map_or(&[][..], Vec::as_slice);
            if let Some(what) = judge(pushed, places) {
                return fail(
                    CLAIMS,
                    format!("{id} {what}; the logs have it at {places:?}"),
                );
            }
        }
        logs.values().try_for_each(|it| self.check_order(it))?;
        self.passes
            .iter()
            .try_for_each(|it| self.check_pass(it, &logs[&it.partition]))
    }

    fn check_order(&self, log: &[Seen]) -> Checked {
        let mut latest: BTreeMap<StreamId, RecordId> = BTreeMap::new();
        let mut stored = BTreeSet::new();
        for id in log.iter().filter_map(|it| it.record) {
            // A request that the producer has given up can still arrive at any time.
            let is_delivered = matches!(self.records[&id].claims[..], [Claim::Delivered { .. }]);
            if is_delivered
                && stored.insert(id)
                && let Some(later) = latest.insert(id.stream, id).filter(|&it| it > id)
            {
                return fail(CLAIMS, format!("{id} is stored after {later}"));
            }
        }
        Ok(())
    }

    fn check_pass(&self, pass: &Pass, log: &[Seen]) -> Checked {
        let is_visible = |id| self.is_visible(&self.records[&id], pass.isolation);
        let is_due = |it: &&Seen| it.offset >= pass.from && it.record.is_some_and(is_visible);
        let mut due = log.iter().filter(is_due);
        for seen in &pass.records {
            let next = due.next();
            if next != Some(seen) {
                let Pass {
                    partition,
                    from,
                    isolation,
                    ..
                } = pass;
                let place = format!("partition {partition} from offset {from} with {isolation:?}");
                return fail(
                    CLAIMS,
                    format!("a consumer of {place} got {seen:?} instead of {next:?}"),
                );
            }
        }
        Ok(())
    }
}

/// Describes what is wrong with a record that is stored at these partitions and offsets.
fn judge(pushed: &Pushed, places: &[(i32, i64)]) -> Option<String> {
    let [claim] = pushed.claims[..] else {
        return Some(format!("has {} outcomes", pushed.claims.len()));
    };
    match claim {
        _ if pushed.is_idempotent && places.len() > 1 => Some("is duplicated".to_owned()),
        Claim::Delivered { partition, offset } => {
            let is_claimed =
                |it: &(i32, i64)| it.0 == partition && offset.is_none_or(|at| at == it.1);
            (!places.iter().any(is_claimed)).then(|| format!("is reported as {claim:?}"))
        }
        Claim::Failed {
            is_ambiguous: false,
            ..
        } if !places.is_empty() => Some("is reported as unwritten".to_owned()),
        Claim::Failed {
            code, has_excuse, ..
        } => {
            let code = ErrorCode::from_wire(code);
            (!has_excuse).then(|| format!("has failed without a cause, with {code:?}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNWRITTEN: Claim = failed(false, true);

    const fn failed(is_ambiguous: bool, has_excuse: bool) -> Claim {
        Claim::Failed {
            code: 10,
            is_ambiguous,
            has_excuse,
        }
    }

    fn delivered(offset: i64) -> Claim {
        Claim::Delivered {
            partition: 0,
            offset: Some(offset),
        }
    }

    fn id(number: u32) -> RecordId {
        RecordId {
            stream: StreamId(0),
            number,
        }
    }

    /// Checks records that have these outcomes, a log that has the numbered records, and a consumer
    /// that has read these offsets. The third record belongs to an aborted transaction.
    fn check(outcomes: &[&[Claim]], stored: &[u32], read: &[usize]) -> String {
        let mut claims = Claims::default();
        let aborted = claims.begin();
        for (number, outcomes) in (0..).zip(outcomes) {
            let pushed = Pushed {
                partition: Some(0),
                fingerprint: Fingerprint(number.into()),
                is_idempotent: true,
                transaction: (number == 2).then_some(aborted),
                claims: outcomes.to_vec(),
            };
            claims.records.insert(id(number), pushed);
        }
        let seen = |(offset, &number): (i64, &u32)| Seen {
            offset,
            record: Some(id(number)),
            fingerprint: Fingerprint(number.into()),
        };
        let log: Vec<Seen> = (0..).zip(stored).map(seen).collect();
        claims.passes.push(Pass {
            partition: 0,
            from: 0,
            isolation: Isolation::ReadCommitted,
            records: read.iter().map(|&it| log[it]).collect(),
        });
        let checked = claims.check(&Logs::from([(0, log)]));
        checked.err().map_or_default(|it| it.what)
    }

    #[test]
    fn true_claims_pass() {
        let unknown = [failed(true, true)];
        let outcomes: [&[Claim]; 5] = [
            &unknown,
            &[delivered(0)],
            &[delivered(1)],
            &[UNWRITTEN],
            &unknown,
        ];
        assert_eq!(check(&outcomes, &[1, 2, 0], &[0, 2]), "");
    }

    #[test]
    fn every_false_claim_of_the_producer_is_found() {
        for (found, want) in [
            (check(&[&[]], &[], &[]), "has 0 outcomes"),
            (
                check(&[&[UNWRITTEN, UNWRITTEN]], &[], &[]),
                "has 2 outcomes",
            ),
            (
                check(&[&[delivered(0)]], &[], &[]),
                "is reported as Delivered",
            ),
            (
                check(&[&[delivered(1)]], &[0], &[]),
                "is reported as Delivered",
            ),
            (
                check(&[&[UNWRITTEN]], &[0], &[]),
                "is reported as unwritten",
            ),
            (check(&[&[delivered(0)]], &[0, 0], &[]), "is duplicated"),
            (
                check(&[&[failed(true, false)]], &[], &[]),
                "without a cause",
            ),
            (
                check(&[&[delivered(1)], &[delivered(0)]], &[1, 0], &[]),
                "is stored after",
            ),
            (check(&[], &[0], &[]), "was not sent"),
        ] {
            assert!(found.contains(want), "{want}: {found}");
        }
    }

    #[test]
    fn a_skipped_a_repeated_and_an_aborted_record_of_the_consumer_are_found() {
        let outcomes: [&[Claim]; 3] = [&[delivered(0)], &[delivered(1)], &[delivered(2)]];
        for read in [&[1][..], &[0, 0], &[0, 1, 2]] {
            assert!(
                check(&outcomes, &[0, 1, 2], read).contains("instead of"),
                "{read:?}"
            );
        }
    }
}
