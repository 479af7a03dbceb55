//! Tests that records and requests wait for the metadata level that supports them.

use controller::image::{Broker, BrokerEpoch, Endpoint, LEVEL_MIRRORS, LEVEL_NEWEST, Run};
use controller::request::{BrokerStep, Mode, NewTopic, Registration};
use controller::{DecideError, Record, Reply, Request, Settings, snapshot};
use types::NodeId;
use types::mirror::SOURCE_KEY;

use crate::support::{Harness, NODE, registration, topic};

/// Creates a single broker from a release that supports only level 1.
fn single_broker() -> Harness {
    let mut harness = Harness::empty(Settings::default());
    let first = Registration {
        level_max: 1,
        ..registration(1)
    };
    harness.register(first).unwrap();
    assert_eq!(harness.image().level(), 1);
    harness
}

fn raise(level: i16) -> Request {
    let mode = Mode::Commit;
    Request::UpdateFeatures { level, mode }
}

#[test]
fn a_newer_release_writes_only_level_1_records_at_level_1() {
    let mut harness = single_broker();
    harness.create(topic(1, "t0")).unwrap();
    // A newer release starts on the same directory.
    let again = Registration {
        internal_endpoints: Vec::new(),
        ..registration(1)
    };
    harness.register(again).unwrap();
    let records = harness
        .log
        .iter()
        .map(|bytes| Record::decode(bytes).unwrap());
    assert!(records.into_iter().all(|record| record.level() == 1));
    assert_eq!(harness.summary(0), "1@0 1i");
    // Snapshots also keep the level 1 format.
    assert_eq!(snapshot::encode(harness.image())[8], 3);
}

#[test]
fn a_second_broker_needs_level_2() {
    let mut harness = single_broker();
    let (have, want) = (1, 2);
    let refusal = DecideError::LevelTooLow { have, want };
    assert_eq!(harness.register(registration(2)), Err(refusal.clone()));
    let fence = Request::ChangeBroker {
        node: NODE,
        epoch: BrokerEpoch(0),
        step: BrokerStep::Fence,
    };
    assert_eq!(harness.commit(&fence), Err(refusal));
    assert_eq!(harness.commit(&raise(2)), Ok(Reply::UpdateFeatures));
    assert_eq!(harness.image().level(), 2);
    assert_eq!(harness.register(registration(2)), Ok(BrokerEpoch(1)));
    // Any process may replace a level 1 registration, which does not identify its process.
    let again = Request::RegisterBroker(Registration {
        run: Run::default(),
        replaces: Some(BrokerEpoch(0)),
        ..registration(1)
    });
    let registered = Ok(Reply::RegisterBroker(BrokerEpoch(2)));
    assert_eq!(harness.commit(&again), registered);
}

#[test]
fn the_level_rises_only_as_far_as_all_brokers_support() {
    let mut harness = single_broker();
    let newest = LEVEL_NEWEST;
    for level in [LEVEL_NEWEST.cast_signed() + 1, -1, i16::MAX] {
        let refusal = DecideError::LevelUnsupported { level, newest };
        assert_eq!(harness.commit(&raise(level)), Err(refusal));
    }
    harness.commit(&raise(2)).unwrap();
    let length = harness.log.len();
    assert_eq!(harness.commit(&raise(2)), Ok(Reply::UpdateFeatures));
    assert_eq!(harness.log.len(), length);
    let lowered = DecideError::LevelLowered { have: 2, level: 1 };
    assert_eq!(harness.commit(&raise(1)), Err(lowered));
    let old = Registration {
        level_max: 1,
        ..registration(2)
    };
    let node = NodeId(2);
    let refusal = DecideError::LevelUnsupportedByBroker { node, newest: 1 };
    assert_eq!(harness.register(old), Err(refusal));
}

#[test]
fn a_dedicated_controller_raises_the_level_and_waits_for_older_releases() {
    let mut harness = Harness::empty(Settings::default());
    let older = |node| Registration {
        level_max: 3,
        ..registration(node)
    };
    harness.register(older(1)).unwrap();
    let dedicated = || Registration {
        internal_endpoints: vec![Endpoint {
            listener: Broker::CONTROLLER_LISTENER.to_owned(),
            host: "controller".to_owned(),
            port: 9093,
        }],
        ..registration(2)
    };
    let refusal = |node| {
        Err(DecideError::LevelUnsupportedByBroker {
            node: NodeId(node),
            newest: 3,
        })
    };
    assert_eq!(harness.register(dedicated()), refusal(1));
    harness.restart(1);
    harness.register(dedicated()).unwrap();
    assert_eq!(harness.image().level(), 5);
    assert_eq!(harness.register(older(3)), refusal(3));
}

#[test]
fn a_mirror_waits_for_its_level_but_an_empty_source_does_not() {
    let with_source = |number, name, source: &str| NewTopic {
        configs: vec![(SOURCE_KEY.to_owned(), source.to_owned())],
        ..topic(number, name)
    };
    let mut harness = single_broker();
    harness.register(registration(1)).unwrap();
    let (have, want) = (LEVEL_MIRRORS - 1, LEVEL_MIRRORS);
    harness.commit(&raise(have.cast_signed())).unwrap();
    let refused = harness.create(with_source(1, "copy", "a/b"));
    assert_eq!(refused, Err(DecideError::LevelTooLow { have, want }));
    harness.create(with_source(2, "plain", "")).unwrap();
    assert!(!harness.image().topic_named("plain").unwrap().is_mirror());

    let mut lower = harness.image().clone();
    harness.commit(&raise(want.cast_signed())).unwrap();
    harness.create(with_source(1, "copy", "a/b")).unwrap();
    assert!(harness.image().topic_named("copy").unwrap().is_mirror());
    let created = Record::decode(harness.log.last().unwrap()).unwrap();
    assert_eq!(created.level(), LEVEL_MIRRORS);
    assert!(lower.apply(&created).is_err());
}
