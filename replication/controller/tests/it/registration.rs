//! Tests for the monotonic counters: broker epochs, metadata levels, incarnations and producer IDs.

use std::sync::Arc;

use controller::image::{BrokerEpoch, Endpoint, LEVEL_NEWEST};
use controller::record::ProducerIdsAllocated;
use controller::request::{Mode, ProducerIdBlock, Registration};
use controller::{
    ApplyError, Controller, DecideError, Image, Record, Reply, Request, Settings, snapshot,
};
use types::{Incarnation, NodeId, ProducerId};

use crate::support::{Harness, NODE, NOW, Schema, id, registration, topic};

#[test]
fn nothing_is_decided_before_a_broker_registers() {
    let mut harness = Harness::empty(Settings::default());
    let request = Request::CreateTopics {
        topics: vec![topic(1, "a")],
        mode: Mode::Commit,
    };
    assert_eq!(harness.commit(&request), Err(DecideError::NoBroker));
    harness.register(registration(1)).unwrap();
    assert!(harness.commit(&request).is_ok());
}

#[test]
fn the_first_registration_sets_the_level_and_each_gets_a_new_epoch() {
    let mut harness = Harness::empty(Settings::default());
    let request = Registration {
        rack: Some("r1".to_owned()),
        endpoints: vec![Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
        }],
        ..registration(1)
    };
    let first = harness.register(request.clone());
    assert_eq!(first, Ok(BrokerEpoch(0)));
    assert_eq!(harness.image().level(), LEVEL_NEWEST);
    assert_eq!(harness.log.len(), 2);
    let second = harness.register(request);
    assert_eq!(second, Ok(BrokerEpoch(1)));
    assert_eq!(harness.log.len(), 3);
    let broker = harness.image().broker(NODE).unwrap();
    assert_eq!(broker.epoch, BrokerEpoch(1));
    assert_eq!(broker.rack.as_deref(), Some("r1"));
    assert_eq!(broker.endpoints[0].port, 9092);
    assert_eq!(harness.image().revision(), 3);
}

/// The metadata log has lost its last records, so the disk has logs that the metadata does not
/// know.
#[test]
fn incarnations_missing_from_the_metadata_are_never_reused() {
    let mut harness = Harness::new();
    harness.create(topic(1, "a")).unwrap();
    let next = harness.image().next_incarnation();
    let with_log = |newest_log: u64| Registration {
        newest_log: Some(Incarnation(newest_log)),
        ..registration(1)
    };
    // Known incarnations have no effect, nor do values beyond the counter's limit.
    for known in [0, next.0 - 1, 1 << 62, u64::MAX] {
        harness.register(with_log(known)).unwrap();
        assert_eq!(harness.image().next_incarnation(), next, "{known}");
    }
    harness.register(with_log(next.0 + 4)).unwrap();
    harness.create(topic(2, "b")).unwrap();
    let image = snapshot::decode(&snapshot::encode(harness.image())).unwrap();
    let first = &image.topic_named("b").unwrap().partitions[0];
    assert_eq!(first.replicas[0].incarnation, Incarnation(next.0 + 5));
    let unused: Vec<_> = image.unused_incarnations().collect();
    assert_eq!(unused[0], next..Incarnation(next.0 + 5));
    assert_eq!(unused[1].start, image.next_incarnation());
}

#[test]
fn producer_id_blocks_never_overlap_even_if_one_is_lost() {
    let mut harness = Harness::new();
    let request = Request::AllocateProducerIds(NODE);
    let block = |first| {
        Ok(Reply::AllocateProducerIds(ProducerIdBlock {
            first: ProducerId(first),
            count: 1_000,
        }))
    };
    assert_eq!(harness.commit(&request), block(0));
    // The record is written, but the node dies before using the block. Replay still treats it as
    // allocated.
    let lost = harness.controller.decide(NOW, &request).unwrap();
    harness.log.push(lost.records[0].encode());
    let mut replayed = Image::empty();
    for bytes in &harness.log {
        replayed.apply(&Record::decode(bytes).unwrap()).unwrap();
    }
    assert_eq!(replayed.next_producer_id(), ProducerId(2_000));
    assert_eq!(
        harness.commit(&Request::AllocateProducerIds(NodeId(9))),
        Err(DecideError::UnknownBroker { node: NodeId(9) })
    );
}

/// Allocating this many IDs is impractical, so the test patches the counter in a snapshot.
#[test]
fn producer_ids_end_below_two_to_the_63() {
    let mut harness = Harness::new();
    let count = 0x1234_5678;
    let record = Record::ProducerIdsAllocated(ProducerIdsAllocated {
        node: NODE,
        first: ProducerId(0),
        count,
    });
    harness.controller.apply(&record).unwrap();
    let mut bytes = snapshot::encode(harness.image());
    let current = i64::from(count).to_le_bytes();
    let position = bytes.windows(8).position(|window| window == current);
    let position = position.unwrap();
    let next = i64::MAX - 1_000;
    bytes[position..position + 8].copy_from_slice(&next.to_le_bytes());
    let image = snapshot::decode(&bytes).unwrap();
    assert_eq!(image.next_producer_id(), ProducerId(next));

    let mut controller = Controller::new(Settings::default(), Box::new(Schema), image);
    let request = Request::AllocateProducerIds(NODE);
    let last = controller.decide(NOW, &request).unwrap();
    controller.apply(&last.records[0]).unwrap();
    assert_eq!(
        controller.decide(NOW, &request),
        Err(DecideError::ProducerIdsExhausted {
            next: ProducerId(i64::MAX)
        })
    );
}

#[test]
fn brokers_and_their_addresses_are_bounded() {
    let nodes: Vec<i32> = (1..=64).collect();
    let mut harness = Harness::with_brokers(Settings::default(), &nodes);
    assert_eq!(
        harness.register(registration(65)),
        Err(DecideError::RegistrationTooLarge { max: 64 })
    );
    harness.register(registration(64)).unwrap();
    let endpoint = Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: "localhost".to_owned(),
        port: 9092,
    };
    let (length, max) = (1_025, 1_024);
    let long = Registration {
        rack: Some("r".repeat(length)),
        ..registration(1)
    };
    let refusal = DecideError::RegistrationTextTooLong { length, max };
    assert_eq!(harness.register(long), Err(refusal));
    let request = Registration {
        endpoints: vec![endpoint; 17],
        ..registration(1)
    };
    assert_eq!(
        harness.register(request),
        Err(DecideError::RegistrationTooLarge { max: 16 })
    );
}

#[test]
fn inconsistent_records_leave_the_image_unchanged() {
    let mut harness = Harness::new();
    harness.create(topic(1, "a")).unwrap();
    let before = harness.image().clone();
    let broker = before.broker(NODE).unwrap().clone();
    let mut refuse = |record: Record, want: ApplyError| {
        assert_eq!(harness.controller.apply(&record), Err(want));
        assert_eq!(harness.image(), &before);
    };
    refuse(
        Record::LevelRaised {
            level: LEVEL_NEWEST + 1,
        },
        ApplyError::LevelTooNew {
            level: LEVEL_NEWEST + 1,
            newest: LEVEL_NEWEST,
        },
    );
    refuse(
        Record::LevelRaised {
            level: LEVEL_NEWEST,
        },
        ApplyError::LevelNotRaised {
            have: LEVEL_NEWEST,
            level: LEVEL_NEWEST,
        },
    );
    refuse(
        Record::BrokerRegistered {
            node: NODE,
            broker: Arc::new(broker),
        },
        ApplyError::BrokerEpochOrder {
            want: BrokerEpoch(1),
            got: BrokerEpoch(0),
        },
    );
    refuse(
        Record::TopicDeleted { topic: id(9) },
        ApplyError::UnknownTopic { id: id(9) },
    );
    refuse(
        Record::ProducerIdsAllocated(ProducerIdsAllocated {
            node: NODE,
            first: ProducerId(5),
            count: 1,
        }),
        ApplyError::ProducerIdOrder {
            want: ProducerId(0),
            got: ProducerId(5),
        },
    );
    let early = Image::empty().apply(&Record::TopicDeleted { topic: id(1) });
    assert_eq!(early, Err(ApplyError::LevelMissing));
}
