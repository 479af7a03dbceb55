//! When a leader can be sure that there is no newer one.

use std::collections::BTreeSet;
use std::time::Duration;

use replica::Leader;
use types::NodeId;

use crate::support::{Committed, at, broker, fetch, log, offset};

/// Returns whether responses from the replicas in `confirmed_by` are enough to confirm the
/// leadership.
fn is_sure(committed: &Committed, loyal: &[i32]) -> bool {
    let partition = committed.partition();
    let lag = Duration::from_secs(30);
    let leader = Leader::new(NodeId(0), &partition, log(100, 100), offset(90), lag, at(0));
    let loyal: BTreeSet<NodeId> = loyal.iter().copied().map(NodeId).collect();
    leader.unwrap().rivals().are_ruled_out(&loyal)
}

#[test]
pub(crate) fn a_leader_is_sure_when_no_newer_one_can_have_committed_anything() {
    // Any in-sync replica may have been elected, and may commit with followers that this leader
    // does not know about.
    let all_in_sync = Committed::new(3, 3, 2);
    assert!(!is_sure(&all_in_sync, &[]));
    assert!(!is_sure(&all_in_sync, &[2]));
    assert!(is_sure(&all_in_sync, &[1, 2]));
    // Replicas outside the ISR cannot be elected.
    assert!(is_sure(&Committed::new(3, 2, 1), &[1]));
    assert!(is_sure(&Committed::new(3, 1, 1), &[]));
    // Below `min.insync.replicas`, former ISR members can be elected too.
    assert!(!is_sure(&Committed::new(3, 1, 2), &[]));
    assert!(is_sure(&Committed::new(1, 1, 1), &[]));
}

#[test]
fn a_replica_that_may_have_joined_can_lead() {
    let committed = Committed::new(3, 2, 1);
    let partition = committed.partition();
    let lag = Duration::from_secs(30);
    let leader = Leader::new(NodeId(0), &partition, log(100, 100), offset(90), lag, at(0));
    let mut leader = leader.unwrap();
    let matching = replica::Fetch {
        last_epoch: None,
        ..fetch(100, 100)
    };
    leader.fetched(broker(2), &matching, None, at(1)).unwrap();
    assert!(leader.poll(at(2)).is_some(), "it is proposed");
    let loyal = |nodes: &[i32]| nodes.iter().copied().map(NodeId).collect();
    assert!(!leader.rivals().are_ruled_out(&loyal(&[1])));
    assert!(leader.rivals().are_ruled_out(&loyal(&[1, 2])));
}
