//! The leader's rules, including those for lost records, which the simulation does not have.

use transaction::Protocol::{V1, V2};
use transaction::{Admission, Confirmation, Confirmations, Producer, ProducerView};
use types::TransactionResult::{Abort, Commit};
use types::{Marker, ProducerEpoch, ProducerId};

use crate::support::{claim, location};

fn producer() -> Producer {
    Producer::new(7, 2)
}

fn marker(offset: usize) -> Marker {
    Marker {
        producer: ProducerId(7),
        epoch: ProducerEpoch(2),
        result: Commit,
        decision: Some(location(0, offset)),
    }
}

fn log(open: Option<i16>, last_decision: Option<usize>) -> ProducerView {
    ProducerView {
        epoch: open.map(ProducerEpoch),
        open: open.map(ProducerEpoch),
        last_decision: last_decision.map(|offset| location(0, offset)),
    }
}

/// Offers a confirmation from offset 10.
fn offer(held: &mut Confirmations, previous: Option<Marker>, log: ProducerView) -> Admission {
    let at = location(0, 10);
    held.offer(&claim(producer(), V1), Confirmation { at, previous }, log)
}

#[test]
fn a_confirmation_holds_for_its_epoch_and_protocol_until_the_next_marker() {
    let (mut held, log) = (Confirmations::default(), log(None, None));
    assert!(!held.admits_batch(producer(), V1, log));
    assert_eq!(offer(&mut held, None, log), Admission::Confirmed);
    assert!(held.admits_batch(producer(), V1, log));
    assert!(!held.admits_batch(producer(), V2, log));
    assert!(!held.admits_batch(Producer::new(7, 3), V1, log));
    held.marker_appended(&marker(11));
    assert!(!held.admits_batch(producer(), V1, log));
}

#[test]
fn a_later_marker_or_epoch_refuses_a_confirmation() {
    let held = &mut Confirmations::default();
    assert_eq!(offer(held, None, log(None, Some(11))), Admission::Stale);
    assert_eq!(offer(held, None, log(Some(3), None)), Admission::Fenced);
}

#[test]
fn late_and_repeated_markers_are_not_appended() {
    let mut held = Confirmations::default();
    assert!(held.admits_marker(&marker(9), log(Some(2), Some(8))));
    assert!(!held.admits_marker(&marker(9), log(Some(2), Some(9))));
    assert!(!held.admits_marker(&marker(9), log(Some(3), None)));
    offer(&mut held, None, log(None, None));
    assert!(!held.admits_marker(&marker(9), log(Some(2), None)));
    assert!(held.admits_marker(&marker(11), log(Some(2), None)));
}

#[test]
fn lost_markers_are_replaced_before_the_next_transaction_starts() {
    let (held, previous) = (&mut Confirmations::default(), marker(9));
    let admission = offer(held, Some(previous), log(Some(2), Some(5)));
    assert_eq!(admission, Admission::AppendFirst(previous));
    let abort = Marker {
        result: Abort,
        decision: None,
        ..previous
    };
    let admission = offer(held, None, log(Some(1), Some(5)));
    assert_eq!(admission, Admission::AppendFirst(abort));
}

#[test]
fn an_expired_producer_state_does_not_commit_the_current_transaction() {
    // A new leader has the transaction's first batch, but has forgotten the marker before it.
    let (held, previous) = (&mut Confirmations::default(), Some(marker(9)));
    let admission = offer(held, previous, log(Some(2), None));
    assert_eq!(admission, Admission::Confirmed);

    // If the state expires before the first batch, the marker is restored first.
    let held = &mut Confirmations::default();
    offer(held, previous, log(None, Some(9)));
    assert!(!held.admits_batch(producer(), V1, log(None, None)));
}
