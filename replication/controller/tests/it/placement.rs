//! Tests for placing new partitions while brokers are down.

use controller::request::{ConfigOperation, ConfigResource, Mode, MorePartitions, NewTopic};
use controller::{DecideError, Reply, Request};
use types::NodeId;

use crate::cluster::{cluster, shown};
use crate::support::{Machine, name, topic};

fn create(machine: &mut Machine, count: i32, factor: i16) -> Result<(), DecideError> {
    machine.create(NewTopic {
        partition_count: count,
        replication_factor: factor,
        ..topic(9, "new")
    })
}

#[test]
fn a_fenced_broker_gets_replicas_if_the_active_ones_are_too_few_but_leads_nothing() {
    let mut machine = cluster(3, &[]);
    machine.fence(&[1]);
    create(&mut machine, 6, 3).unwrap();
    let partitions = &machine.image().topic_named("new").unwrap().partitions;
    let mut found: Vec<String> = partitions.iter().map(shown).collect();
    found.sort();
    assert_eq!(found[..3], ["2@0 2i 3i 1o"; 3]);
    assert_eq!(found[3..], ["3@0 3i 2i 1o"; 3]);
}

#[test]
fn partitions_are_added_while_a_broker_is_down() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.fence(&[3]);
    let topics = vec![MorePartitions {
        topic: name("t0"),
        partition_count: 2,
        assignments: None,
    }];
    let mode = Mode::Commit;
    let added = machine.commit(&Request::CreatePartitions { topics, mode });
    assert_eq!(added, Ok(Reply::CreatePartitions(vec![Ok(())])));
    let partitions = &machine.image().topic_named("t0").unwrap().partitions;
    assert_eq!(shown(&partitions[1]), "2@0 2i 1i 3o");
}

#[test]
fn a_partition_needs_an_active_broker_and_never_gets_a_drained_one() {
    let mut machine = cluster(3, &[]);
    let drained = ConfigOperation::Set("true".to_owned());
    let broker = ConfigResource::Broker(NodeId(3));
    machine.edit(broker, "broker.drained", drained).unwrap();
    machine.fence(&[1]);
    let too_few = |factor, brokers| Err(DecideError::TooFewBrokers { factor, brokers });
    assert_eq!(create(&mut machine, 1, 3), too_few(3, 2));
    machine.fence(&[2]);
    assert_eq!(create(&mut machine, 1, 1), too_few(1, 0));
}
