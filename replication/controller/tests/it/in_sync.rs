//! Tests for ISR changes proposed by leaders.

use controller::image::PartitionEpoch;
use controller::request::IsrProposal;
use controller::{DecideError, Reply, Request};
use types::{LeaderEpoch, NodeId};

use crate::cluster::{P0, cluster};

#[test]
fn replicas_that_fall_behind_are_eligible_below_the_minimum_only() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.set_min_isr(2);
    machine.set_isr(0, &[1, 2]);
    assert_eq!(machine.shown(0), "1@0 1i 2i 3o");
    machine.set_isr(0, &[1]);
    assert_eq!(machine.shown(0), "1@0 1i 2e 3o");
    machine.set_isr(0, &[1, 3]);
    assert_eq!(machine.shown(0), "1@0 1i 2o 3i");
}

/// An eligible replica may miss records that are committed under the lower minimum.
#[test]
fn a_lower_minimum_that_is_reached_ends_eligibility_and_a_higher_one_does_not() {
    let mut machine = cluster(3, &[&[1, 2, 3], &[1, 2, 3]]);
    machine.set_min_isr(2);
    machine.set_isr(0, &[1]);
    assert_eq!(machine.shown(0), "1@0 1i 2e 3e");
    machine.set_min_isr(3);
    assert_eq!(machine.shown(0), "1@0 1i 2e 3e");
    assert_eq!(machine.partition(P0).partition_epoch, PartitionEpoch(1));
    machine.set_min_isr(1);
    assert_eq!(machine.shown(0), "1@0 1i 2o 3o");
    assert_eq!(machine.shown(1), "1@0 1i 2i 3i");
}

#[test]
fn a_proposal_is_a_compare_and_set_on_both_epochs() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    let early = machine.proposal(0, &[1]);
    machine.set_isr(0, &[1, 2]);
    let (have, got) = (PartitionEpoch(1), PartitionEpoch(0));
    let stale = DecideError::StalePartitionEpoch { have, got };
    assert_eq!(machine.propose(early.clone()), Err(stale));
    machine.restart(1);
    assert_eq!(machine.shown(0), "2@1 1i 2i 3o");
    let (have, got) = (LeaderEpoch::ZERO.next(), LeaderEpoch::ZERO);
    let fenced = DecideError::FencedLeaderEpoch { have, got };
    assert_eq!(machine.propose(early), Err(fenced));
    let present = machine.proposal(0, &[1, 2, 3]);
    for ahead in [
        IsrProposal {
            leader_epoch: present.leader_epoch.next(),
            ..present.clone()
        },
        IsrProposal {
            partition_epoch: PartitionEpoch(present.partition_epoch.0 + 1),
            ..present.clone()
        },
    ] {
        assert_eq!(machine.propose(ahead), Err(DecideError::ControllerBehind));
    }
    assert_eq!(machine.propose(present), Ok("2@1 1i 2i 3i".to_owned()));
}

#[test]
fn only_the_leader_proposes_and_only_sets_of_replicas_with_itself() {
    let mut machine = cluster(4, &[&[1, 2, 3]]);
    for isr in [&[2, 3][..], &[], &[1, 4], &[1, 2, 2]] {
        let proposal = machine.proposal(0, isr);
        assert_eq!(
            machine.propose(proposal),
            Err(DecideError::InvalidIsr),
            "{isr:?}"
        );
    }
    let follower = Request::AlterPartitions {
        node: NodeId(2),
        epoch: machine.epoch(2),
        proposals: vec![machine.proposal(0, &[1, 2])],
    };
    let refusal = DecideError::NotLeader { node: NodeId(2) };
    let answered = Ok(Reply::AlterPartitions(vec![Err(refusal)]));
    assert_eq!(machine.commit(&follower), answered);
    assert_eq!(machine.partition(P0).partition_epoch, PartitionEpoch(0));
}

#[test]
fn a_member_that_started_again_is_refused_and_a_late_copy_of_the_proposal_too() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.set_isr(0, &[1]);
    let proposal = machine.proposal(0, &[1, 2]);
    machine.restart(2);
    let before = machine.partition(P0).partition_epoch;
    assert_eq!(proposal.partition_epoch, before);
    let refusal = DecideError::IneligibleReplica { node: NodeId(2) };
    assert_eq!(machine.propose(proposal.clone()), Err(refusal));
    assert_eq!(machine.shown(0), "1@0 1i 2o 3o");
    let (have, got) = (PartitionEpoch(before.0 + 1), before);
    let late = DecideError::StalePartitionEpoch { have, got };
    assert_eq!(machine.propose(proposal), Err(late));
}

#[test]
fn fenced_members_are_refused() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.fence(&[3]);
    assert_eq!(machine.shown(0), "1@0 1i 2i 3o");
    let proposal = machine.proposal(0, &[1, 2, 3]);
    let refusal = DecideError::IneligibleReplica { node: NodeId(3) };
    assert_eq!(machine.propose(proposal), Err(refusal));
}

/// The leader retries until it sees the partition epoch change.
#[test]
fn a_proposal_of_the_present_set_counts_the_partition_epoch_up() {
    let mut machine = cluster(2, &[&[1, 2]]);
    machine.set_isr(0, &[1, 2]);
    assert_eq!(machine.partition(P0).partition_epoch, PartitionEpoch(1));
}

#[test]
fn proposals_of_a_former_process_are_refused_as_a_whole() {
    let mut machine = cluster(2, &[&[1, 2]]);
    let node = NodeId(1);
    let request = Request::AlterPartitions {
        node,
        epoch: machine.epoch(1),
        proposals: vec![machine.proposal(0, &[1])],
    };
    machine.restart(1);
    let present = Some(machine.epoch(1));
    let stale = DecideError::StaleBrokerEpoch { node, present };
    assert_eq!(machine.commit(&request), Err(stale));
}

#[test]
fn of_two_proposals_for_one_partition_none_is_taken() {
    let mut machine = cluster(3, &[&[1, 2, 3], &[1, 2, 3]]);
    let first = machine.proposal(0, &[1, 2]);
    let second = IsrProposal {
        partition_epoch: PartitionEpoch(first.partition_epoch.0 + 1),
        ..machine.proposal(0, &[1])
    };
    let request = Request::AlterPartitions {
        node: NodeId(1),
        epoch: machine.epoch(1),
        proposals: vec![first, machine.proposal(1, &[1]), second],
    };
    let Ok(Reply::AlterPartitions(results)) = machine.commit(&request) else {
        panic!("the request was refused as a whole");
    };
    let name = P0.to_string();
    let twice = Err(DecideError::DuplicateItem { name });
    assert_eq!((&results[0], &results[2]), (&twice, &twice));
    assert_eq!(machine.shown(0), "1@0 1i 2i 3i");
    assert_eq!(machine.shown(1), "1@0 1i 2o 3o");
}
