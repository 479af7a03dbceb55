//! Transactions of this cluster's producers on a mirror, and after its promotion.

use types::ErrorCode;
use wire::messages as m;

use crate::support::mirror::{Mirror, transactional};
use crate::support::requests::{call, create_topic};
use crate::support::transactions::{PROTOCOLS, Producer, Protocol, TOPIC};
use crate::support::{Caller, Node, Scratch};

fn start(name: &str) -> (Scratch, Node) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path())
        .set("offsets.topic.num.partitions=1")
        .set("transaction.state.log.num.partitions=1")
        .start();
    (scratch, broker)
}

#[test]
fn a_mirror_cannot_join_a_transaction() {
    let (_scratch, broker) = start("txn-mirror");
    Mirror::create(broker.address(), &[]);
    for protocol in PROTOCOLS {
        let mut producer = Producer::start(&[broker.address()], "payments", protocol);
        assert_eq!(producer.send(0, "a"), Err(ErrorCode::PolicyViolation));
        assert_eq!(producer.write(0, "a"), Err(ErrorCode::PolicyViolation));
        assert_eq!(producer.describe().topics, []);
    }
}

#[test]
fn a_marker_for_a_deleted_topic_takes_no_offset_in_a_mirror_of_the_same_name() {
    let (_scratch, broker) = start("txn-mirror-marker");
    create_topic(&mut Caller::new(broker.address(), "admin"), TOPIC, 1);
    let mut producer = Producer::start(&[broker.address()], "payments", Protocol::V2);
    producer.send(0, "a").unwrap();
    let deletion = m::delete_topics::Request {
        topic_names: vec![TOPIC.to_owned()],
        ..Default::default()
    };
    assert_eq!(call(&broker, 5, &deletion).responses[0].error_code, 0);
    Mirror::create(broker.address(), &[]);
    producer.commit().unwrap();
    producer.await_state("CompleteCommit");
    assert_eq!(producer.ends(0), [0, 0]);
}

/// In a mirror of this topic, both producers would have the same ID.
#[test]
fn a_transaction_first_aborts_a_copied_one_whose_producer_had_the_same_id() {
    let (_scratch, broker) = start("txn-mirror-namesake");
    let mut mirror = Mirror::create(broker.address(), &[]);
    let mut producer = Producer::start(&[broker.address()], "payments", Protocol::V2);
    assert_eq!(mirror.append(0, &[transactional(0, producer.id)]), Ok(1));
    mirror.promote();
    producer.send(0, "new").unwrap();
    producer.commit().unwrap();
    assert_eq!(producer.settled(0), ["new"]);
    assert_eq!(mirror.visible(), [2]);
}

#[test]
fn a_marker_without_batches_also_aborts_the_copied_transaction_first() {
    let (_scratch, broker) = start("txn-mirror-empty");
    let mut mirror = Mirror::create(broker.address(), &[]);
    let mut producer = Producer::start(&[broker.address()], "payments", Protocol::V1);
    assert_eq!(mirror.append(0, &[transactional(0, producer.id)]), Ok(1));
    mirror.promote();
    call(&broker, 3, &producer.add_request(0));
    producer.commit().unwrap();
    producer.await_state("CompleteCommit");
    assert_eq!(producer.ends(0), [3, 3]);
    assert!(mirror.visible().is_empty());
}
