//! The first batch in a log that has no sequences of its producer.

use transaction::FirstBatch::{Accepted, MustBeRepeated, OutOfOrder};
use transaction::Protocol::{V1, V2};
use transaction::{Producer, ProducerView, RefusedSequences};
use types::{LeaderEpoch, ProducerEpoch, Sequence};

fn batch(epoch: i16, sequence: i32) -> (Producer, Sequence) {
    (Producer::new(7, epoch), Sequence::new(sequence).unwrap())
}

#[test]
fn the_lowest_refused_sequence_of_an_epoch_comes_first() {
    let (mut refused, log) = (RefusedSequences::default(), ProducerView::default());
    assert_eq!(refused.check(batch(0, 0), V1, log), Accepted);
    refused.refused(batch(0, i32::MAX), log);
    refused.refused(batch(0, 0), log);
    let batches = [batch(0, i32::MAX), batch(0, 0), batch(0, 1), batch(1, 1)];
    assert_eq!(
        batches.map(|it| refused.check(it, V1, log)),
        [Accepted, OutOfOrder, OutOfOrder, Accepted]
    );
    refused.appended(Producer::new(7, 0));
    assert_eq!(refused.check(batch(0, 1), V1, log), Accepted);
}

#[test]
fn only_the_refusal_of_a_new_batch_outlasts_the_producers_state() {
    let (mut refused, forgotten) = (RefusedSequences::default(), ProducerView::default());
    let known = ProducerView {
        last_batch: Some((ProducerEpoch(0), batch(0, 8).1)),
        ..forgotten
    };
    refused.refused(batch(0, 5), known);
    assert_eq!(refused.check(batch(0, 9), V1, forgotten), Accepted);
    refused.refused(batch(0, 9), known);
    assert_eq!(refused.check(batch(0, 10), V1, forgotten), OutOfOrder);
}

#[test]
fn version_2_continues_after_forgotten_batches_once_the_client_repeats_itself() {
    for epoch in [None, Some(ProducerEpoch(0))] {
        let mut refused = RefusedSequences::default();
        let log = ProducerView {
            epoch,
            ..ProducerView::default()
        };
        assert_eq!(refused.check(batch(0, 5), V2, log), MustBeRepeated);
        refused.refused(batch(0, 5), log);
        assert_eq!(refused.check(batch(0, 6), V2, log), MustBeRepeated);
        assert_eq!(refused.check(batch(0, 5), V2, log), Accepted);
        let known = ProducerView {
            last_batch: Some((ProducerEpoch(0), Sequence::ZERO)),
            ..log
        };
        assert_eq!(refused.check(batch(0, 5), V2, known), OutOfOrder);
    }
}

#[test]
fn a_refusal_lasts_until_another_node_may_have_led() {
    let epoch = |number| LeaderEpoch::new(number).unwrap();
    let mut refused = RefusedSequences::default();
    assert!(refused.enter(epoch(3)));
    refused.refused(batch(0, 5), ProducerView::default());
    let is_behind =
        [3, 4, 5, 7].map(|it| refused.enter(epoch(it)) && refused.is_behind(batch(0, 6)));
    assert_eq!(is_behind, [true, true, true, false]);
    assert_eq!([6, 5].map(|it| refused.enter(epoch(it))), [true, false]);
}

#[test]
fn producers_that_never_returned_do_not_displace_a_new_refusal() {
    let (mut refused, log) = (RefusedSequences::default(), ProducerView::default());
    for id in 100..2_000 {
        refused.refused((Producer::new(id, 0), Sequence::ZERO), log);
    }
    refused.refused(batch(0, 5), log);
    refused.refused((Producer::new(2_000, 0), Sequence::ZERO), log);
    assert_eq!(refused.check(batch(0, 5), V2, log), Accepted);
    assert_eq!(refused.len(), 1_024);
}
