//! Tests for ISR changes proposed by leaders.

use controller::image::PartitionEpoch;
use controller::request::IsrProposal;
use controller::{DecideError, Reply, Request};
use types::{LeaderEpoch, NodeId};

use crate::cluster::{P0, cluster};

#[test]
fn lagging_replicas_are_eligible_only_below_min_isr() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.set_min_isr(2);
    harness.set_isr(0, &[1, 2]);
    assert_eq!(harness.summary(0), "1@0 1i 2i 3o");
    harness.set_isr(0, &[1]);
    assert_eq!(harness.summary(0), "1@0 1i 2e 3o");
    harness.set_isr(0, &[1, 3]);
    assert_eq!(harness.summary(0), "1@0 1i 2o 3i");
}

/// An eligible replica may miss records that are committed under the lower minimum.
#[test]
fn lowering_min_isr_ends_eligibility_and_raising_it_does_not() {
    let mut harness = cluster(3, &[&[1, 2, 3], &[1, 2, 3]]);
    harness.set_min_isr(2);
    harness.set_isr(0, &[1]);
    assert_eq!(harness.summary(0), "1@0 1i 2e 3e");
    harness.set_min_isr(3);
    assert_eq!(harness.summary(0), "1@0 1i 2e 3e");
    assert_eq!(harness.partition(P0).partition_epoch, PartitionEpoch(1));
    harness.set_min_isr(1);
    assert_eq!(harness.summary(0), "1@0 1i 2o 3o");
    assert_eq!(harness.summary(1), "1@0 1i 2i 3i");
}

#[test]
fn a_proposal_is_a_compare_and_set_on_both_epochs() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let early = harness.proposal(0, &[1]);
    harness.set_isr(0, &[1, 2]);
    let (have, got) = (PartitionEpoch(1), PartitionEpoch(0));
    let stale = DecideError::StalePartitionEpoch { have, got };
    assert_eq!(harness.propose(early.clone()), Err(stale));
    harness.restart(1);
    assert_eq!(harness.summary(0), "2@1 1i 2i 3o");
    let (have, got) = (LeaderEpoch::ZERO.next(), LeaderEpoch::ZERO);
    let fenced = DecideError::FencedLeaderEpoch { have, got };
    assert_eq!(harness.propose(early), Err(fenced));
    let current = harness.proposal(0, &[1, 2, 3]);
    for ahead in [
        IsrProposal {
            leader_epoch: current.leader_epoch.next(),
            ..current.clone()
        },
        IsrProposal {
            partition_epoch: PartitionEpoch(current.partition_epoch.0 + 1),
            ..current.clone()
        },
    ] {
        assert_eq!(harness.propose(ahead), Err(DecideError::ControllerBehind));
    }
    assert_eq!(harness.propose(current), Ok("2@1 1i 2i 3i".to_owned()));
}

#[test]
fn a_proposal_must_come_from_the_leader_and_have_a_valid_isr() {
    let mut harness = cluster(4, &[&[1, 2, 3]]);
    for isr in [&[2, 3][..], &[], &[1, 4], &[1, 2, 2]] {
        let proposal = harness.proposal(0, isr);
        assert_eq!(
            harness.propose(proposal),
            Err(DecideError::InvalidIsr),
            "{isr:?}"
        );
    }
    let follower = Request::AlterPartitions {
        node: NodeId(2),
        epoch: harness.epoch(2),
        proposals: vec![harness.proposal(0, &[1, 2])],
    };
    let refusal = DecideError::NotLeader { node: NodeId(2) };
    let expected = Ok(Reply::AlterPartitions(vec![Err(refusal)]));
    assert_eq!(harness.commit(&follower), expected);
    assert_eq!(harness.partition(P0).partition_epoch, PartitionEpoch(0));
}

#[test]
fn a_proposal_with_a_restarted_member_and_its_late_copy_are_rejected() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.set_isr(0, &[1]);
    let proposal = harness.proposal(0, &[1, 2]);
    harness.restart(2);
    let before = harness.partition(P0).partition_epoch;
    assert_eq!(proposal.partition_epoch, before);
    let refusal = DecideError::IneligibleReplica { node: NodeId(2) };
    assert_eq!(harness.propose(proposal.clone()), Err(refusal));
    assert_eq!(harness.summary(0), "1@0 1i 2o 3o");
    let (have, got) = (PartitionEpoch(before.0 + 1), before);
    let late = DecideError::StalePartitionEpoch { have, got };
    assert_eq!(harness.propose(proposal), Err(late));
}

#[test]
fn fenced_members_are_rejected() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.fence(&[3]);
    assert_eq!(harness.summary(0), "1@0 1i 2i 3o");
    let proposal = harness.proposal(0, &[1, 2, 3]);
    let refusal = DecideError::IneligibleReplica { node: NodeId(3) };
    assert_eq!(harness.propose(proposal), Err(refusal));
}

/// The leader retries until it sees the partition epoch change.
#[test]
fn proposing_the_current_isr_bumps_the_partition_epoch() {
    let mut harness = cluster(2, &[&[1, 2]]);
    harness.set_isr(0, &[1, 2]);
    assert_eq!(harness.partition(P0).partition_epoch, PartitionEpoch(1));
}

#[test]
fn a_stale_broker_epoch_fails_the_whole_request() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let node = NodeId(1);
    let request = Request::AlterPartitions {
        node,
        epoch: harness.epoch(1),
        proposals: vec![harness.proposal(0, &[1])],
    };
    harness.restart(1);
    let current = Some(harness.epoch(1));
    let stale = DecideError::StaleBrokerEpoch { node, current };
    assert_eq!(harness.commit(&request), Err(stale));
}

#[test]
fn duplicate_proposals_for_a_partition_are_both_rejected() {
    let mut harness = cluster(3, &[&[1, 2, 3], &[1, 2, 3]]);
    let first = harness.proposal(0, &[1, 2]);
    let second = IsrProposal {
        partition_epoch: PartitionEpoch(first.partition_epoch.0 + 1),
        ..harness.proposal(0, &[1])
    };
    let request = Request::AlterPartitions {
        node: NodeId(1),
        epoch: harness.epoch(1),
        proposals: vec![first, harness.proposal(1, &[1]), second],
    };
    let Ok(Reply::AlterPartitions(results)) = harness.commit(&request) else {
        panic!("the request was refused as a whole");
    };
    let name = P0.to_string();
    let repeated = Err(DecideError::DuplicateItem { name });
    assert_eq!((&results[0], &results[2]), (&repeated, &repeated));
    assert_eq!(harness.summary(0), "1@0 1i 2i 3i");
    assert_eq!(harness.summary(1), "1@0 1i 2o 3o");
}
