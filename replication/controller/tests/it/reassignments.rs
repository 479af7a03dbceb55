//! Tests for partition reassignment.

use controller::image::{MinIsr, Reassignment};
use controller::request::{
    LogCondition, NewTopic, PartitionName, ReplicaAssignment, TopicReference,
};
use controller::{DecideError, Reply, Request, Settings, raise_replication_factor};
use types::NodeId;

use crate::cluster::{P0, cluster};
use crate::support::{Harness, name, registration, topic};

fn request(replicas: Option<&[i32]>, allow_replication_factor_change: bool) -> Request {
    let nodes = |nodes: &[i32]| nodes.iter().map(|&node| NodeId(node)).collect();
    let partition = PartitionName {
        topic: name("t0"),
        index: 0,
    };
    let replicas = replicas.map(nodes);
    Request::AlterPartitionReassignments {
        assignments: vec![ReplicaAssignment {
            partition,
            replicas,
        }],
        allow_replication_factor_change,
    }
}

fn alter(harness: &mut Harness, replicas: Option<&[i32]>) -> Result<String, DecideError> {
    match harness.commit(&request(replicas, true))? {
        Reply::AlterPartitionReassignments(mut results) => {
            results.pop().unwrap().map(|()| harness.summary(0))
        }
        other => unreachable!("{other:?}"),
    }
}

#[test]
fn old_replicas_are_removed_once_all_targets_are_in_sync() {
    let mut harness = cluster(5, &[&[1, 2, 3]]);
    let next = harness.image().next_incarnation();
    let begun = alter(&mut harness, Some(&[4, 5, 3]));
    assert_eq!(begun.unwrap(), "1@0 4o+ 5o+ 3i 1i- 2i-");
    let listed: Vec<_> = harness.image().reassignments().collect();
    assert_eq!(listed.len(), 1);
    let (topic, index, partition) = listed[0];
    assert_eq!((topic.name.as_str(), index.get()), ("t0", 0));
    let adding = partition.reassigned(Reassignment::Adding);
    assert!(adding.eq([NodeId(4), NodeId(5)]));
    let removing = partition.reassigned(Reassignment::Removing);
    assert!(removing.eq([NodeId(1), NodeId(2)]));
    let placed = harness.partition(P0).replicas.iter();
    let placed: Vec<u64> = placed.map(|it| it.incarnation.0).collect();
    assert_eq!(placed, [next.0, next.0 + 1, 2, 0, 1]);
    harness.set_isr(0, &[1, 2, 3, 4]);
    assert_eq!(harness.summary(0), "1@0 4i+ 5o+ 3i 1i- 2i-");
    // The response shows the old leader that it no longer leads.
    let last = harness.proposal(0, &[1, 2, 3, 4, 5]);
    assert_eq!(harness.propose(last).unwrap(), "4@1 4i 5i 3i");
    assert_eq!(harness.image().reassignments().count(), 0);
}

#[test]
fn reordering_replicas_completes_immediately() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    assert_eq!(
        alter(&mut harness, Some(&[3, 1, 2])).unwrap(),
        "1@0 3i 1i 2i"
    );
    let length = harness.log.len();
    assert_eq!(
        alter(&mut harness, Some(&[3, 1, 2])).unwrap(),
        "1@0 3i 1i 2i"
    );
    assert_eq!(harness.log.len(), length);
    assert_eq!(alter(&mut harness, Some(&[3, 2])).unwrap(), "3@1 3i 2i");
}

#[test]
fn a_reassignment_can_be_cancelled() {
    let mut harness = cluster(4, &[&[1, 2]]);
    let idle = Err(DecideError::NoReassignmentInProgress);
    assert_eq!(alter(&mut harness, None), idle);
    alter(&mut harness, Some(&[3, 4])).unwrap();
    harness.set_isr(0, &[1, 2, 3]);
    assert_eq!(alter(&mut harness, None).unwrap(), "1@0 1i 2i");
    assert_eq!(alter(&mut harness, None), idle);
}

#[test]
fn a_new_target_keeps_the_added_replicas_that_it_includes() {
    let mut harness = cluster(5, &[&[1, 2]]);
    alter(&mut harness, Some(&[3, 4])).unwrap();
    let copied = harness
        .partition(P0)
        .replica(NodeId(4))
        .unwrap()
        .incarnation;
    let again = alter(&mut harness, Some(&[4, 5, 1]));
    assert_eq!(again.unwrap(), "1@0 4o+ 5o+ 1i 2i-");
    let partition = harness.partition(P0);
    assert_eq!(partition.replica(NodeId(4)).unwrap().incarnation, copied);
    // A replica that is assigned to the same broker again gets a new incarnation.
    alter(&mut harness, None).unwrap();
    alter(&mut harness, Some(&[4, 1])).unwrap();
    let placed = harness
        .partition(P0)
        .replica(NodeId(4))
        .unwrap()
        .incarnation;
    assert!(placed > copied);
}

/// Only the replica that would be dropped has all records.
#[test]
fn the_last_copy_of_the_records_is_not_dropped() {
    let mut harness = cluster(3, &[&[1]]);
    alter(&mut harness, Some(&[2, 3])).unwrap();
    harness.set_isr(0, &[1, 2]);
    harness.set_isr(0, &[1, 2]);
    harness.fence(&[1]);
    assert_eq!(harness.summary(0), "2@1 2i+ 3o+ 1o-");
    let refusal = Err(DecideError::ReassignmentLosesRecords { have: 0, want: 1 });
    assert_eq!(alter(&mut harness, None), refusal);
    assert_eq!(alter(&mut harness, Some(&[1, 3])), refusal);
    assert_eq!(harness.summary(0), "2@1 2i+ 3o+ 1o-");
    harness.unfence(1);
    harness.set_isr(0, &[1, 2]);
    assert_eq!(alter(&mut harness, None).unwrap(), "1@2 1i");
}

/// Records were acknowledged by one old and one new replica while the other old one was fenced.
#[test]
fn a_copy_that_counted_for_the_minimum_is_not_dropped() {
    let mut harness = cluster(4, &[&[1, 2]]);
    harness.set_min_isr(2);
    harness.fence(&[2]);
    alter(&mut harness, Some(&[1, 2, 3])).unwrap();
    harness.set_isr(0, &[1, 3]);
    assert_eq!(harness.summary(0), "1@0 1i 2o 3i+");
    let refusal = Err(DecideError::ReassignmentLosesRecords { have: 1, want: 2 });
    for target in [None, Some(&[1, 2][..]), Some(&[1, 4])] {
        assert_eq!(alter(&mut harness, target), refusal);
    }
    let kept = alter(&mut harness, Some(&[1, 3, 4]));
    assert_eq!(kept.unwrap(), "1@0 1i 3i+ 4o+ 2o-");
    harness.unfence(2);
    harness.set_isr(0, &[1, 2, 3]);
    assert_eq!(alter(&mut harness, None).unwrap(), "1@0 1i 2i");
}

/// Both replicas crashed, and the original one may have been restored from a backup.
#[test]
fn a_copy_that_may_be_the_only_complete_one_is_not_dropped() {
    let mut harness = cluster(4, &[&[1, 2]]);
    harness.set_min_isr(2);
    harness.fence(&[2]);
    alter(&mut harness, Some(&[1, 2, 3])).unwrap();
    harness.set_isr(0, &[1, 3]);
    harness.fence(&[3]);
    harness.fence(&[1]);
    for node in [1, 3] {
        let mut restarted = registration(node);
        restarted.logs.others = LogCondition::Unsynced;
        harness.register(restarted).unwrap();
    }
    assert_eq!(harness.summary(0), "-@1 1k 2o 3k+");
    let refusal = Err(DecideError::ReassignmentLosesRecords { have: 1, want: 2 });
    assert_eq!(alter(&mut harness, None), refusal);
    assert_eq!(alter(&mut harness, Some(&[1, 4])), refusal);
}

#[test]
fn targets_are_checked() {
    let mut harness = cluster(3, &[&[1, 2]]);
    let node = NodeId(1);
    let repeats = DecideError::AssignmentRepeats { node };
    assert_eq!(alter(&mut harness, Some(&[1, 1])), Err(repeats));
    let empty = DecideError::AssignmentEmpty;
    assert_eq!(alter(&mut harness, Some(&[])), Err(empty));
    for node in [9, -1] {
        let node = NodeId(node);
        let unknown = DecideError::AssignmentUnknownBroker { node };
        assert_eq!(alter(&mut harness, Some(&[1, node.0])), Err(unknown));
    }
    let expected = |have, want| {
        let refusal = DecideError::ReplicationFactorChanged { have, want };
        Ok(Reply::AlterPartitionReassignments(vec![Err(refusal)]))
    };
    let wider = request(Some(&[1, 2, 3]), false);
    assert_eq!(harness.commit(&wider), expected(2, 3));
    alter(&mut harness, Some(&[3])).unwrap();
    let wider = request(Some(&[1, 2]), false);
    assert_eq!(harness.commit(&wider), expected(1, 2));
}

/// The minimum is capped at the replica count before and after the reassignment, not at their
/// union.
#[test]
fn a_reassignment_does_not_stop_writes() {
    let mut harness = cluster(2, &[&[1]]);
    harness.set_min_isr(2);
    assert_eq!(harness.partition(P0).min_isr(MinIsr::Fixed(2)), 1);
    alter(&mut harness, Some(&[2])).unwrap();
    assert_eq!(harness.partition(P0).min_isr(MinIsr::Fixed(2)), 1);
    harness.set_isr(0, &[1, 2]);
    assert_eq!(harness.summary(0), "2@1 2i");
}

/// A replica on a broker that was unregistered still counts until it is removed.
#[test]
fn the_replicas_of_a_partition_cannot_exceed_the_broker_limit() {
    let mut harness = cluster(64, &[&[1]]);
    harness.fence(&[1]);
    harness
        .commit(&Request::UnregisterBroker(NodeId(1)))
        .unwrap();
    harness.register(registration(65)).unwrap();
    let all: Vec<i32> = (2..=65).collect();
    let (factor, max) = (65, 64);
    let refusal = DecideError::TooManyReplicas { factor, max };
    assert_eq!(alter(&mut harness, Some(&all)), Err(refusal));
    alter(&mut harness, Some(&all[1..])).unwrap();
}

#[test]
fn the_replicas_of_a_cluster_are_bounded() {
    let settings = Settings {
        replicas_max: 7,
        ..Settings::default()
    };
    let mut harness = Harness::with_brokers(settings, &[1, 2, 3]);
    let new = |number, text| NewTopic {
        partition_count: 3,
        replication_factor: 2,
        ..topic(number, text)
    };
    harness.create(new(1, "t0")).unwrap();
    let full = |add| {
        let (have, max) = (6, 7);
        Err(DecideError::ClusterReplicas { have, add, max })
    };
    assert_eq!(harness.create(new(2, "t1")), full(6));
    let wider = |index| ReplicaAssignment {
        partition: PartitionName {
            topic: name("t0"),
            index,
        },
        replicas: Some(vec![NodeId(1), NodeId(2), NodeId(3)]),
    };
    let request = Request::AlterPartitionReassignments {
        assignments: vec![wider(0), wider(1)],
        allow_replication_factor_change: true,
    };
    let expected = Reply::AlterPartitionReassignments(vec![Ok(()), full(2)]);
    assert_eq!(harness.commit(&request), Ok(expected));
    assert_eq!(harness.image().replica_count(), 7);
    let gone = vec![TopicReference::Name(name("t0"))];
    harness.commit(&Request::DeleteTopics(gone)).unwrap();
    assert_eq!(harness.image().replica_count(), 0);
    harness.create(new(2, "t1")).unwrap();
}

#[test]
fn the_replication_factor_is_raised_once_there_are_enough_brokers() {
    let mut harness = cluster(1, &[]);
    let six = NewTopic {
        partition_count: 6,
        ..topic(1, "t0")
    };
    harness.create(six).unwrap();
    let raise = |harness: &Harness| {
        let image = harness.image();
        raise_replication_factor(image, image.topic_named("t0").unwrap(), 3)
    };
    harness.register(registration(2)).unwrap();
    assert_eq!(raise(&harness), None);
    for node in [3, 4] {
        harness.register(registration(node)).unwrap();
    }
    // An operator's ongoing reassignment is left alone.
    alter(&mut harness, Some(&[2])).unwrap();
    harness.commit(&raise(&harness).unwrap()).unwrap();
    assert_eq!(harness.summary(0), "1@0 2o+ 1i-");
    let mut counts = [0; 4];
    for partition in &harness.image().topic_named("t0").unwrap().partitions[1..] {
        assert_eq!(
            (partition.replicas.len(), partition.replicas[0].node),
            (3, NodeId(1))
        );
        for replica in &partition.replicas {
            counts[usize::try_from(replica.node.0).unwrap() - 1] += 1;
        }
    }
    assert_eq!(counts, [5, 2, 4, 4], "broker 2 gets the moved one, too");
    assert_eq!(raise(&harness), None);
}
