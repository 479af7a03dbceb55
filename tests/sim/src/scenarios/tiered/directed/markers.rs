//! Unclean elections that lose the marker of a transaction whose records are tiered.

use super::{Fixture, tiered};

/// Tiers three of a transaction's five records, and elects a follower that has only `copied` of them.
fn lose_marker(copied: u8, is_committed: bool) -> Fixture {
    let mut run = tiered(3);
    let [first, second] = run.pair();
    run.begin_transaction();
    run.write(copied);
    run.heal();
    run.kill(second);
    run.write(5 - copied);
    run.end_transaction(is_committed);
    run.eventually(|it| it.tier().end().get() == 3);
    run.replace(first, second);
    run.heal();
    run
}

#[test]
fn tiered_records_keep_their_result_on_every_replica_if_their_marker_is_lost() {
    for (copied, is_committed) in [(1, false), (1, true), (4, false), (4, true)] {
        let mut run = lose_marker(copied, is_committed);
        run.transaction = run.next_transaction;
        let later = run.write(1);
        run.end_transaction(!is_committed);
        for node in run.pair() {
            assert_eq!(run.shows(node, later), !is_committed, "{copied}");
            assert_eq!(run.shows(node, 2), is_committed, "{copied}");
        }
    }
}

#[test]
fn tiered_records_keep_their_result_if_a_new_instance_follows_their_lost_marker() {
    let mut run = lose_marker(4, true);
    run.begin_transaction();
    let later = run.write(1);
    run.end_transaction(true);
    // The instance has a new producer ID, so only the leader's check ends the old transaction.
    run.pass(125);
    for node in run.pair() {
        assert!(run.shows(node, later) && run.shows(node, 2));
    }
}

#[test]
fn a_lost_marker_does_not_hold_back_the_returning_replica() {
    let mut run = lose_marker(1, true);
    let later = run.write(1);
    for node in run.pair() {
        assert!(run.shows(node, later));
    }
}

#[test]
fn a_lost_marker_does_not_hold_back_a_follower_that_matches_beyond_the_tiered_end() {
    for is_committed in [false, true] {
        let mut run = tiered(3);
        let [first, second] = run.pair();
        run.begin_transaction();
        run.write(3);
        let open = run.transaction.take();
        let untiered = run.write(1);
        run.transaction = open;
        run.kill(second);
        run.eventually(|it| it.state().isr().count() == 1);
        run.end_transaction(is_committed);
        run.eventually(|it| it.tier().end().get() == 3);
        // The coordinator must finish, or it would send the marker again.
        run.pass(2);
        run.replace(first, second);
        run.heal();
        run.eventually(|it| it.local_start(first) == untiered);
        assert!(run.shows(first, untiered));
        assert_eq!(run.shows(first, 2), is_committed);
        assert_eq!(run.replica(second).log().open_transaction_count(), 1);
    }
}
