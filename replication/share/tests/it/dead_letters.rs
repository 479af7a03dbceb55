//! Records that wait for their copy in a dead-letter topic.

use rng::Rng;
use share::mutants::{Mutant, choose};
use share::{
    AckError, Acknowledgement, AcquireMode, Cause, Fate, Limits, Opened, Read, Refusal,
    SharePartition, Snapshot, Ticket, Token,
};
use types::{Monotonic, Offset};

use crate::support::{ACCEPT, LIMITS, REJECT, RELEASE, batch, offset, open, range, store, want};

const NOW: Monotonic = Monotonic::ZERO;

const KEEPING: Limits = Limits {
    delivery_limit: 2,
    has_dead_letter_topic: true,
    ..LIMITS
};

/// The epoch 7, the end offset 3, a rejected offset 0, and an offset 1 that has failed twice.
const GOLDEN: &[u8] = include_bytes!("../golden/dead_letters.snapshot");

/// Returns the number of deliveries from a log of three records.
fn take(partition: &mut SharePartition) -> usize {
    acquire(partition).deliveries.len()
}

fn acquire(partition: &mut SharePartition) -> share::Acquired {
    let read = Read {
        offsets: range(0, 3),
        batches: &[batch(0, 3)],
    };
    let mut want = want("a", AcquireMode::RecordLimit, 3);
    partition.acquire(NOW, &KEEPING, (Ticket::default(), 10), &mut want, &read)
}

fn marked() -> SharePartition {
    let mut partition = open(Snapshot::starting_at(Offset::ZERO, None));
    assert_eq!(take(&mut partition), 1);
    let ack = Acknowledgement {
        first: 0,
        last: 2,
        types: &[REJECT, RELEASE, ACCEPT],
    };
    partition.acknowledge(NOW, &KEEPING, "a", &[ack]).unwrap();
    assert_eq!(take(&mut partition), 1);
    partition.expire(NOW.after(KEEPING.lock_duration), &KEEPING);
    partition
}

fn letters(partition: &SharePartition) -> Vec<(i64, Cause, u8)> {
    let all = partition.dead_letters();
    all.map(|it| (it.offset.get(), it.cause, it.delivery_count))
        .collect()
}

#[test]
fn marks_are_stored_count_as_lag_and_are_never_delivered() {
    let snapshot = store(&mut marked(), NOW);
    assert_eq!(snapshot.as_bytes(), GOLDEN);
    assert_eq!(snapshot.lag(offset(3)), 2);
    let mut partition = open(Snapshot::from_bytes(GOLDEN).unwrap());
    assert_eq!(
        letters(&partition),
        [(0, Cause::Rejected, 1), (1, Cause::DeliveryLimit, 2)]
    );
    assert_eq!((take(&mut partition), partition.is_idle()), (0, false));

    let ticket = partition.begin_copy(NOW);
    partition.finish_copy(
        NOW,
        ticket,
        &[(offset(0), Fate::Copied), (offset(1), Fate::GivenUp)],
    );
    assert!(!store(&mut partition, NOW).has_dead_letters() && partition.is_idle());
    let counts = partition.take_counts();
    assert_eq!((counts.copied, counts.given_up), (1, 1));
}

#[test]
fn a_mark_with_two_causes_is_refused() {
    let mut bytes = GOLDEN.to_vec();
    *bytes.last_mut().unwrap() |= 0x40;
    assert!(Snapshot::from_bytes(&bytes).is_err());
}

#[test]
fn retention_leaves_the_marks_and_needs_no_store() {
    let mut partition = open(Snapshot::from_bytes(GOLDEN).unwrap());
    partition.set_log_start(NOW, offset(3));
    assert!(!partition.is_call_due());
    partition.set_log_start(NOW, offset(5));
    assert_eq!(
        (letters(&partition).len(), partition.take_counts().deleted),
        (2, 2)
    );
}

fn reject(partition: &mut SharePartition, offset: i64) -> Result<(), AckError> {
    let ack = Acknowledgement {
        first: offset,
        last: offset,
        types: &[REJECT],
    };
    partition.acknowledge(NOW, &KEEPING, "a", &[ack]).map(drop)
}

#[test]
fn a_reject_leaves_a_mark_or_fails_whenever_the_log_deletes_the_record() {
    let mut partition = open(Snapshot::starting_at(Offset::ZERO, None));
    assert_eq!(take(&mut partition), 1);
    partition.set_log_start(NOW, offset(3));
    assert!(!partition.is_call_due());
    assert_eq!(reject(&mut partition, 0), Ok(()));
    assert_eq!(reject(&mut partition, 0), Ok(()));
    partition.expire(NOW.after(KEEPING.lock_duration), &KEEPING);
    partition.set_log_start(NOW, offset(3));
    assert_eq!(reject(&mut partition, 1), Err(AckError::NotHeld));
    assert_eq!(letters(&partition), [(0, Cause::Rejected, 1)]);
    assert_eq!(partition.take_counts().deleted, 2);
}

/// Returns whether the holder's Reject always succeeds, and each success leaves a mark.
fn keeps_promises(seed: u64) -> bool {
    let mut rng = Rng::new(seed);
    let mut partition = open(Snapshot::starting_at(Offset::ZERO, None));
    let (mut log_start, mut held) = (0, Vec::new());
    for _ in 0..12 {
        let chosen = rng.within(0..3).cast_signed();
        match rng.below(5) {
            0 => log_start = log_start.max(chosen + 1),
            1 => {
                partition.expire(NOW.after(KEEPING.lock_duration), &KEEPING);
                held.clear();
            }
            2 => {
                for delivery in acquire(&mut partition).deliveries {
                    held.extend(delivery.offsets.start.get()..delivery.offsets.end.get());
                }
            }
            _ => {
                let has_succeeded = reject(&mut partition, chosen).is_ok();
                let is_marked = letters(&partition).iter().any(|it| it.0 == chosen);
                if (has_succeeded && !is_marked) || (!has_succeeded && held.contains(&chosen)) {
                    return false;
                }
                held.retain(|it| *it != chosen);
            }
        }
        partition.set_log_start(NOW, offset(log_start));
    }
    true
}

#[test]
fn no_reject_succeeds_without_a_mark_and_its_mutants_are_caught() {
    assert_eq!((0..500).find(|&it| !keeps_promises(it)), None);
    for mutant in [Mutant::RetentionEndsLock, Mutant::LateRejectSucceeds] {
        choose(Some(mutant));
        let is_caught = !(0..500).all(keeps_promises);
        choose(None);
        assert!(is_caught, "{mutant:?} was not caught");
    }
}

#[test]
fn the_last_of_many_closes_leaves_a_mark() {
    let mut partition = open(Snapshot::starting_at(offset(2), None));
    let mut now = NOW;
    while take(&mut partition) > 0 {
        now = now.after(std::time::Duration::from_millis(1));
        partition.close_session(now, &KEEPING, "a", now);
    }
    assert_eq!(letters(&partition), [(2, Cause::DeliveryLimit, 2)]);
}

#[test]
fn a_copy_finishes_nothing_in_a_later_window() {
    let mut partition = marked();
    let ticket = partition.begin_copy(NOW);
    let (_, stored) = partition.start_store().unwrap();
    partition.failed(Refusal::Fenced);
    partition.start_open(None).unwrap();
    let opened = Opened {
        token: Token(2),
        snapshot: stored.snapshot,
    };
    partition.opened(NOW, &opened, None);
    partition.finish_copy(NOW, ticket, &[(offset(0), Fate::Copied)]);
    assert_eq!(letters(&partition).len(), 2);
}
