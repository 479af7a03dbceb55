//! Tests for partition reassignment.

use controller::image::Reassignment;
use controller::request::{NewTopic, PartitionName, ReplicaAssignment, TopicReference};
use controller::{DecideError, Reply, Request, Settings, raise_replication_factor};
use types::NodeId;

use crate::cluster::{P0, cluster};
use crate::support::{Machine, name, registration, topic};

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

fn alter(machine: &mut Machine, replicas: Option<&[i32]>) -> Result<String, DecideError> {
    match machine.commit(&request(replicas, true))? {
        Reply::AlterPartitionReassignments(mut results) => {
            results.pop().unwrap().map(|()| machine.shown(0))
        }
        other => unreachable!("{other:?}"),
    }
}

#[test]
fn replicas_go_once_all_that_stay_are_in_sync() {
    let mut machine = cluster(5, &[&[1, 2, 3]]);
    let next = machine.image().next_incarnation();
    let begun = alter(&mut machine, Some(&[4, 5, 3]));
    assert_eq!(begun.unwrap(), "1@0 4o+ 5o+ 3i 1i- 2i-");
    let listed: Vec<_> = machine.image().reassignments().collect();
    assert_eq!(listed.len(), 1);
    let (topic, index, partition) = listed[0];
    assert_eq!((topic.name.as_str(), index.get()), ("t0", 0));
    let adding = partition.reassigned(Reassignment::Adding);
    assert!(adding.eq([NodeId(4), NodeId(5)]));
    let removing = partition.reassigned(Reassignment::Removing);
    assert!(removing.eq([NodeId(1), NodeId(2)]));
    let placed = machine.partition(P0).replicas.iter();
    let placed: Vec<u64> = placed.map(|it| it.incarnation.0).collect();
    assert_eq!(placed, [next.0, next.0 + 1, 2, 0, 1]);
    machine.set_isr(0, &[1, 2, 3, 4]);
    assert_eq!(machine.shown(0), "1@0 4i+ 5o+ 3i 1i- 2i-");
    // The response shows the old leader that it no longer leads.
    let last = machine.proposal(0, &[1, 2, 3, 4, 5]);
    assert_eq!(machine.propose(last).unwrap(), "4@1 4i 5i 3i");
    assert_eq!(machine.image().reassignments().count(), 0);
}

#[test]
fn an_order_of_replicas_alone_changes_at_once() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    assert_eq!(
        alter(&mut machine, Some(&[3, 1, 2])).unwrap(),
        "1@0 3i 1i 2i"
    );
    let length = machine.log.len();
    assert_eq!(
        alter(&mut machine, Some(&[3, 1, 2])).unwrap(),
        "1@0 3i 1i 2i"
    );
    assert_eq!(machine.log.len(), length);
    assert_eq!(alter(&mut machine, Some(&[3, 2])).unwrap(), "3@1 3i 2i");
}

#[test]
fn a_reassignment_is_called_off() {
    let mut machine = cluster(4, &[&[1, 2]]);
    let idle = Err(DecideError::NoReassignmentInProgress);
    assert_eq!(alter(&mut machine, None), idle);
    alter(&mut machine, Some(&[3, 4])).unwrap();
    machine.set_isr(0, &[1, 2, 3]);
    assert_eq!(alter(&mut machine, None).unwrap(), "1@0 1i 2i");
    assert_eq!(alter(&mut machine, None), idle);
}

#[test]
fn another_target_keeps_what_is_being_copied_and_still_wanted() {
    let mut machine = cluster(5, &[&[1, 2]]);
    alter(&mut machine, Some(&[3, 4])).unwrap();
    let copied = machine
        .partition(P0)
        .replica(NodeId(4))
        .unwrap()
        .incarnation;
    let again = alter(&mut machine, Some(&[4, 5, 1]));
    assert_eq!(again.unwrap(), "1@0 4o+ 5o+ 1i 2i-");
    let partition = machine.partition(P0);
    assert_eq!(partition.replica(NodeId(4)).unwrap().incarnation, copied);
    // A replica that is assigned to the same broker again gets a new incarnation.
    alter(&mut machine, None).unwrap();
    alter(&mut machine, Some(&[4, 1])).unwrap();
    let placed = machine
        .partition(P0)
        .replica(NodeId(4))
        .unwrap()
        .incarnation;
    assert!(placed > copied);
}

/// Only the replica that would be dropped has all records.
#[test]
fn the_last_copy_of_the_records_is_not_dropped() {
    let mut machine = cluster(3, &[&[1]]);
    alter(&mut machine, Some(&[2, 3])).unwrap();
    machine.set_isr(0, &[1, 2]);
    machine.set_isr(0, &[1, 2]);
    machine.fence(&[1]);
    assert_eq!(machine.shown(0), "2@1 2i+ 3o+ 1o-");
    let refusal = Err(DecideError::ReassignmentLosesRecords { have: 0, want: 1 });
    assert_eq!(alter(&mut machine, None), refusal);
    assert_eq!(alter(&mut machine, Some(&[1, 3])), refusal);
    assert_eq!(machine.shown(0), "2@1 2i+ 3o+ 1o-");
    machine.unfence(1);
    machine.set_isr(0, &[1, 2]);
    assert_eq!(alter(&mut machine, None).unwrap(), "1@2 1i");
}

/// Records were acknowledged by one old and one new replica while the other old one was fenced.
#[test]
fn a_copy_that_counted_for_the_minimum_is_not_dropped() {
    let mut machine = cluster(4, &[&[1, 2]]);
    machine.set_min_isr(2);
    machine.fence(&[2]);
    alter(&mut machine, Some(&[1, 2, 3])).unwrap();
    machine.set_isr(0, &[1, 3]);
    assert_eq!(machine.shown(0), "1@0 1i 2o 3i+");
    let refusal = Err(DecideError::ReassignmentLosesRecords { have: 1, want: 2 });
    for target in [None, Some(&[1, 2][..]), Some(&[1, 4])] {
        assert_eq!(alter(&mut machine, target), refusal);
    }
    let kept = alter(&mut machine, Some(&[1, 3, 4]));
    assert_eq!(kept.unwrap(), "1@0 1i 3i+ 4o+ 2o-");
    machine.unfence(2);
    machine.set_isr(0, &[1, 2, 3]);
    assert_eq!(alter(&mut machine, None).unwrap(), "1@0 1i 2i");
}

#[test]
fn targets_are_checked() {
    let mut machine = cluster(3, &[&[1, 2]]);
    let node = NodeId(1);
    let repeats = DecideError::AssignmentRepeats { node };
    assert_eq!(alter(&mut machine, Some(&[1, 1])), Err(repeats));
    let empty = DecideError::AssignmentEmpty;
    assert_eq!(alter(&mut machine, Some(&[])), Err(empty));
    for node in [9, -1] {
        let node = NodeId(node);
        let unknown = DecideError::AssignmentUnknownBroker { node };
        assert_eq!(alter(&mut machine, Some(&[1, node.0])), Err(unknown));
    }
    let answered = |have, want| {
        let refusal = DecideError::ReplicationFactorChanged { have, want };
        Ok(Reply::AlterPartitionReassignments(vec![Err(refusal)]))
    };
    let wider = request(Some(&[1, 2, 3]), false);
    assert_eq!(machine.commit(&wider), answered(2, 3));
    alter(&mut machine, Some(&[3])).unwrap();
    let wider = request(Some(&[1, 2]), false);
    assert_eq!(machine.commit(&wider), answered(1, 2));
}

/// The minimum is capped at the replica count before and after the reassignment, not at their
/// union.
#[test]
fn a_reassignment_does_not_stop_writes() {
    let mut machine = cluster(2, &[&[1]]);
    machine.set_min_isr(2);
    assert_eq!(machine.partition(P0).min_isr(2), 1);
    alter(&mut machine, Some(&[2])).unwrap();
    assert_eq!(machine.partition(P0).min_isr(2), 1);
    machine.set_isr(0, &[1, 2]);
    assert_eq!(machine.shown(0), "2@1 2i");
}

/// A replica on a broker that was unregistered still counts until it is removed.
#[test]
fn a_partition_has_no_more_replicas_than_there_may_be_brokers() {
    let mut machine = cluster(64, &[&[1]]);
    machine.fence(&[1]);
    machine
        .commit(&Request::UnregisterBroker(NodeId(1)))
        .unwrap();
    machine.register(registration(65)).unwrap();
    let all: Vec<i32> = (2..=65).collect();
    let (factor, max) = (65, 64);
    let refusal = DecideError::TooManyReplicas { factor, max };
    assert_eq!(alter(&mut machine, Some(&all)), Err(refusal));
    alter(&mut machine, Some(&all[1..])).unwrap();
}

#[test]
fn the_replicas_of_a_cluster_are_bounded() {
    let settings = Settings {
        replicas_max: 7,
        ..Settings::default()
    };
    let mut machine = Machine::with_brokers(settings, &[1, 2, 3]);
    let new = |number, text| NewTopic {
        partition_count: 3,
        replication_factor: 2,
        ..topic(number, text)
    };
    machine.create(new(1, "t0")).unwrap();
    let full = |add| {
        let (have, max) = (6, 7);
        Err(DecideError::ClusterReplicas { have, add, max })
    };
    assert_eq!(machine.create(new(2, "t1")), full(6));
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
    let answered = Reply::AlterPartitionReassignments(vec![Ok(()), full(2)]);
    assert_eq!(machine.commit(&request), Ok(answered));
    assert_eq!(machine.image().replica_count(), 7);
    let gone = vec![TopicReference::Name(name("t0"))];
    machine.commit(&Request::DeleteTopics(gone)).unwrap();
    assert_eq!(machine.image().replica_count(), 0);
    machine.create(new(2, "t1")).unwrap();
}

#[test]
fn a_topic_gets_further_replicas_once_there_are_enough_brokers() {
    let mut machine = cluster(1, &[]);
    let six = NewTopic {
        partition_count: 6,
        ..topic(1, "t0")
    };
    machine.create(six).unwrap();
    let raise = |machine: &Machine| {
        let image = machine.image();
        raise_replication_factor(image, image.topic_named("t0").unwrap(), 3)
    };
    machine.register(registration(2)).unwrap();
    assert_eq!(raise(&machine), None);
    for node in [3, 4] {
        machine.register(registration(node)).unwrap();
    }
    // An operator's ongoing reassignment is left alone.
    alter(&mut machine, Some(&[2])).unwrap();
    machine.commit(&raise(&machine).unwrap()).unwrap();
    assert_eq!(machine.shown(0), "1@0 2o+ 1i-");
    let mut counts = [0; 4];
    for partition in &machine.image().topic_named("t0").unwrap().partitions[1..] {
        assert_eq!(
            (partition.replicas.len(), partition.replicas[0].node),
            (3, NodeId(1))
        );
        for replica in &partition.replicas {
            counts[usize::try_from(replica.node.0).unwrap() - 1] += 1;
        }
    }
    assert_eq!(counts, [5, 2, 4, 4], "broker 2 gets the moved one, too");
    assert_eq!(raise(&machine), None);
}
