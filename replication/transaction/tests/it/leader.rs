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
        ..ProducerView::default()
    }
}

/// Offers a confirmation from offset 10.
fn offer(held: &mut Confirmations, log: ProducerView) -> Admission {
    let at = location(0, 10);
    held.offer(&claim(producer(), V1), Confirmation { at }, log)
}

#[test]
fn a_confirmation_holds_for_its_epoch_and_protocol_until_the_next_marker() {
    let (mut held, log) = (Confirmations::default(), log(None, None));
    assert!(!held.admits_batch(producer(), V1));
    assert_eq!(offer(&mut held, log), Admission::Confirmed);
    assert!(held.admits_batch(producer(), V1));
    assert!(!held.admits_batch(producer(), V2));
    assert!(!held.admits_batch(Producer::new(7, 3), V1));
    held.marker_appended(&marker(11));
    assert!(!held.admits_batch(producer(), V1));
}

#[test]
fn a_later_marker_or_epoch_refuses_a_confirmation() {
    let held = &mut Confirmations::default();
    assert_eq!(offer(held, log(None, Some(11))), Admission::Stale);
    assert_eq!(offer(held, log(Some(3), None)), Admission::Fenced);
}

#[test]
fn late_and_repeated_markers_are_not_appended() {
    let mut held = Confirmations::default();
    assert!(held.admits_marker(&marker(9), log(Some(2), Some(8))));
    assert!(!held.admits_marker(&marker(9), log(Some(2), Some(9))));
    assert!(!held.admits_marker(&marker(9), log(Some(3), None)));
    offer(&mut held, log(None, None));
    assert!(!held.admits_marker(&marker(9), log(Some(2), None)));
    assert!(held.admits_marker(&marker(11), log(Some(2), None)));
}

#[test]
fn a_transaction_that_has_lost_its_marker_is_aborted_before_the_next_epoch_starts() {
    let abort = Marker {
        result: Abort,
        decision: None,
        ..marker(9)
    };
    let admission = offer(&mut Confirmations::default(), log(Some(1), Some(5)));
    assert_eq!(admission, Admission::AbortFirst(abort));
}

#[test]
fn a_marker_refuses_the_confirmations_in_flight_even_if_the_log_forgets_it() {
    for (decision, admission) in [(9, Admission::Confirmed), (11, Admission::Stale)] {
        let mut held = Confirmations::default();
        held.begin_request(producer().id);
        held.marker_appended(&marker(decision));
        assert_eq!(offer(&mut held, log(None, None)), admission);
    }
}

#[test]
fn a_flood_of_confirmations_does_not_expose_a_transaction_to_an_old_marker() {
    let mut held = Confirmations::default();
    offer(&mut held, log(None, None));
    let admissions = (100..20_100).map(|id| {
        let (claim, at) = (claim(Producer::new(id, 0), V1), location(0, 10));
        held.offer(&claim, Confirmation { at }, log(None, None))
    });
    assert_eq!(admissions.filter(|&it| it == Admission::Full).count(), 1);
    assert!(!held.admits_marker(&marker(9), log(Some(2), None)));
}
