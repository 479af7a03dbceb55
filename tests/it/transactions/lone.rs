//! Transactions on a single node with two shards.

use std::net::SocketAddr;

use types::{ErrorCode, Sequence};
use wire::messages as m;

use crate::support::librdkafka::init_transactions;
use crate::support::requests::{commit, create_topic, fetch_request};
use crate::support::transactions::{GROUP, PROTOCOLS, Producer, Protocol, TOPIC, call, check};
use crate::support::{Caller, Node, Port, Scratch, equal, wait_for};

const SETTINGS: &[&str] = &[
    "--cores",
    "2",
    "--set",
    "offsets.topic.num.partitions=1",
    "--set",
    "transaction.state.log.num.partitions=1",
    "--set",
    "transactional.ids.max=3",
];

/// A node with the topic, which keeps its port and its data across restarts.
struct Fixture {
    broker: Node,
    port: Port,
    scratch: Scratch,
}

impl Fixture {
    fn start(name: &str) -> Self {
        let (port, scratch) = (Port::reserve(), Scratch::new(name));
        let broker = Node::dev(scratch.path()).port(&port).args(SETTINGS).start();
        create_topic(&mut Caller::new(port.address(), "admin"), TOPIC, 2);
        Self {
            broker,
            port,
            scratch,
        }
    }

    fn kill_and_restart(self) -> Self {
        self.broker.kill();
        let broker = Node::dev(self.scratch.path())
            .port(&self.port)
            .args(SETTINGS)
            .start();
        Self { broker, ..self }
    }

    fn address(&self) -> [SocketAddr; 1] {
        [self.port.address()]
    }

    fn caller(&self) -> Caller {
        Caller::new(self.port.address(), "client")
    }

    fn producer(&self, name: &str, protocol: Protocol) -> Producer {
        Producer::start(&self.address(), name, protocol)
    }
}

#[test]
fn consumers_see_committed_transactions_and_nothing_behind_an_open_one() {
    for protocol in PROTOCOLS {
        let node = Fixture::start("txn-visibility");
        let (mut slow, mut quick) = (
            node.producer("slow", protocol),
            node.producer("quick", protocol),
        );
        assert_eq!(
            (slow.epoch, slow.describe().transaction_state.as_str()),
            (0, "Empty")
        );
        slow.send(0, "slow").unwrap();
        for (value, commits) in [("one", true), ("aborted", false), ("two", true)] {
            quick.send(0, value).unwrap();
            quick.send(1, value).unwrap();
            if commits {
                quick.commit()
            } else {
                quick.abort()
            }
            .unwrap();
        }
        quick.await_state("CompleteCommit");
        assert_eq!(quick.epoch, if protocol == Protocol::V2 { 3 } else { 0 });
        assert_eq!(quick.ends(0), [0, 7]);
        assert_eq!(quick.visible(0), [""; 0]);
        assert_eq!(quick.visible(1), ["one", "two"]);

        let mut waiting = node.caller();
        let fetch = m::fetch::Request {
            isolation_level: 1,
            min_bytes: 1,
            max_wait_ms: 600_000,
            ..fetch_request(TOPIC, 1 << 20)
        };
        waiting.send(&fetch, 12);
        slow.commit().unwrap();
        let mut fetched = waiting.receive::<m::fetch::Request>(12);
        let fetched = fetched.responses.remove(0).partitions.remove(0);
        let aborted = fetched.aborted_transactions.unwrap();
        let aborted: Vec<_> = aborted
            .iter()
            .map(|it| (it.producer_id, it.first_offset))
            .collect();
        assert_eq!(
            (fetched.last_stable_offset, aborted),
            (8, vec![(quick.id, 3)])
        );
        assert_eq!(slow.visible(0), ["slow", "one", "two"]);
    }
}

#[test]
fn a_new_instance_aborts_the_open_transaction_and_fences_the_old_one() {
    for protocol in PROTOCOLS {
        let node = Fixture::start("txn-fencing");
        let mut old = node.producer("payments", protocol);
        old.send(0, "old").unwrap();
        let mut new = node.producer("payments", protocol);
        assert_eq!((new.id, new.epoch), (old.id, 2));
        assert_eq!(old.write(0, "late"), Err(ErrorCode::InvalidProducerEpoch));
        assert_eq!(old.write(1, "late"), Err(ErrorCode::InvalidProducerEpoch));
        assert_eq!(old.commit(), Err(ErrorCode::ProducerFenced));
        new.send(0, "new").unwrap();
        assert_eq!(old.abort(), Err(ErrorCode::ProducerFenced));
        new.commit().unwrap();
        assert_eq!(new.settled(0), ["new"]);
    }
}

#[test]
fn a_transaction_is_aborted_at_its_timeout() {
    let node = Fixture::start("txn-timeout");
    for protocol in PROTOCOLS {
        let mut producer = Producer::with_timeout(&node.address(), "idle", protocol, 300).unwrap();
        // On a busy machine, the timeout can pass before the record is written.
        let _maybe_fenced = producer.send(0, "abandoned");
        producer.await_state("CompleteAbort");
        assert_eq!(producer.commit(), Err(ErrorCode::ProducerFenced));
        assert_eq!(producer.settled(0), [""; 0]);
    }
}

#[test]
fn offsets_take_effect_only_with_their_transaction() {
    for protocol in PROTOCOLS {
        let mut node = Fixture::start("txn-offsets");
        let mut producer = node.producer("copier", protocol);
        let stable = |producer: &Producer| wait_for("a stable offset", || producer.stable_offset());
        producer.send_offset(4).unwrap();
        producer.send_offset(5).unwrap();
        assert_eq!(
            producer.stable_offset(),
            Err(ErrorCode::UnstableOffsetCommit)
        );
        producer.commit().unwrap();
        assert_eq!(stable(&producer), 5);
        producer.send_offset(6).unwrap();
        producer.abort().unwrap();
        assert_eq!(stable(&producer), 5);

        producer.send_offset(7).unwrap();
        node = node.kill_and_restart();
        assert_eq!(
            producer.stable_offset(),
            Err(ErrorCode::UnstableOffsetCommit)
        );
        producer.commit().unwrap();
        assert_eq!(stable(&producer), 7);

        // The record that is later in the log wins, although its commit came first.
        producer.send_offset(8).unwrap();
        commit(&mut node.caller(), GROUP, TOPIC, 0, 2);
        producer.commit().unwrap();
        assert_eq!(stable(&producer), 2);
        let _restarted = node.kill_and_restart();
        assert_eq!(stable(&producer), 2);
    }
}

#[test]
fn decided_and_open_transactions_survive_a_kill() {
    for protocol in PROTOCOLS {
        let node = Fixture::start("txn-restart");
        let (mut open, mut done) = (
            node.producer("open", protocol),
            node.producer("done", protocol),
        );
        done.send(0, "aborted").unwrap();
        done.abort().unwrap();
        done.send(0, "committed").unwrap();
        open.send(0, "before").unwrap();
        let mut repeating = done.clone();
        done.commit().unwrap();
        let _restarted = node.kill_and_restart();
        assert_eq!(repeating.commit(), Ok(()));
        assert_eq!((repeating.id, repeating.epoch), (done.id, done.epoch));
        done.await_state("CompleteCommit");
        assert_eq!(done.visible(0), ["committed"]);
        open.send(0, "after").unwrap();
        open.commit().unwrap();
        assert_eq!(open.settled(0), ["committed", "before", "after"]);
    }
}

#[test]
fn invalid_and_late_requests_do_not_affect_a_transaction() {
    let node = Fixture::start("txn-invalid");
    for timeout_ms in [0, 900_001] {
        let refused = Producer::with_timeout(&node.address(), "a", Protocol::V1, timeout_ms);
        assert_eq!(refused.unwrap_err(), ErrorCode::InvalidTransactionTimeout);
    }
    let unnamed = Producer::with_timeout(&node.address(), "", Protocol::V1, 1_000);
    assert_eq!(unnamed.unwrap_err(), ErrorCode::InvalidRequest);
    let mut producer = node.producer("a", Protocol::V1);
    let mut abandoned = node.caller();
    assert_eq!(producer.commit(), Err(ErrorCode::InvalidTxnState));
    assert_eq!(
        producer.write(0, "not added"),
        Err(ErrorCode::TransactionAbortable)
    );
    producer.send(0, "first").unwrap();
    producer.commit().unwrap();
    assert_eq!(producer.abort(), Err(ErrorCode::InvalidTxnState));
    producer.await_state("CompleteCommit");
    assert_eq!(
        producer.write(0, "late"),
        Err(ErrorCode::TransactionAbortable)
    );

    producer.send(0, "second").unwrap();
    assert!(abandoned.try_call(&producer.end_request(true), 4).is_none());
    let mut stranger = Producer {
        id: producer.id + 1,
        ..producer.clone()
    };
    assert_eq!(stranger.commit(), Err(ErrorCode::InvalidProducerIdMapping));
    let mut unknown = producer.add_request(1);
    unknown.v3_and_below_topics[0].partitions.push(9);
    let added = node
        .caller()
        .call(&unknown, 3)
        .results_by_topic_v3_and_below
        .remove(0);
    let codes = added
        .results_by_partition
        .iter()
        .map(|it| check(it.partition_error_code));
    let want = [
        ErrorCode::OperationNotAttempted,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(codes.collect::<Vec<_>>(), want.map(Err));
    assert_eq!(producer.describe().transaction_state, "Ongoing");
    producer.abort().unwrap();
    assert_eq!(producer.settled(0), ["first"]);

    let _at_the_limit = ["b", "c"].map(|name| node.producer(name, Protocol::V2));
    let request = m::init_producer_id::Request {
        transactional_id: Some("d".to_owned()),
        transaction_timeout_ms: 1_000,
        ..Default::default()
    };
    let refused = node.caller().call(&request, 5).error_code;
    assert_eq!(check(refused), Err(ErrorCode::CoordinatorNotAvailable));
}

#[test]
fn a_forgotten_producer_continues_at_any_sequence_but_in_order() {
    let node = Fixture::start("txn-forgotten");
    let mut producer = node.producer("idle", Protocol::V1);
    let mut write = |partition: u8, sequence, value: &str| {
        producer.sequences[usize::from(partition)] = Sequence::new(sequence).unwrap();
        producer.send(partition, value)
    };
    let too_large = "x".repeat(2 << 20);
    assert_eq!(write(0, 100, &too_large), Err(ErrorCode::MessageTooLarge));
    assert_eq!(
        write(0, 101, "second"),
        Err(ErrorCode::OutOfOrderSequenceNumber)
    );
    assert_eq!(write(0, 100, "first"), Ok(()));
    assert_eq!(write(0, 101, "second"), Ok(()));

    // Partition 1 gets a marker, but no batch.
    node.caller().call(&producer.add_request(1), 3);
    producer.commit().unwrap();
    producer.sequences[1] = Sequence::new(100).unwrap();
    producer.send(1, "continued").unwrap();
    producer.commit().unwrap();
    assert_eq!(producer.settled(0), ["first", "second"]);
    assert_eq!(producer.settled(1), ["continued"]);
}

#[test]
fn a_forgotten_producer_continues_version_2_writes_after_a_version_1_commit() {
    let node = Fixture::start("txn-mixed");
    let mut producer = node.producer("mixed", Protocol::V2);
    // Partition 0 knows nothing of the producer, and partition 1 has only its marker.
    node.caller().call(&producer.add_request(1), 3);
    assert_eq!(
        node.caller()
            .call(&producer.end_request(true), 4)
            .error_code,
        0
    );
    for partition in [0, 1] {
        producer.sequences[usize::from(partition)] = Sequence::new(100).unwrap();
        producer.write(partition, "continued").unwrap();
    }
    producer.commit().unwrap();
    assert_eq!([0, 1].map(|it| producer.settled(it)), [["continued"]; 2]);
}

#[test]
fn a_standby_commits_on_a_connection_that_is_older_than_its_predecessor() {
    let node = Fixture::start("txn-standby");
    let mut connection = node.caller();
    connection.call(&m::api_versions::Request::default(), 0);
    let mut first = node.producer("shared", Protocol::V1);
    first.send(0, "first").unwrap();
    first.commit().unwrap();
    let mut standby = node.producer("shared", Protocol::V1);
    connection.call(&standby.add_request(0), 3);
    standby.write(0, "standby").unwrap();
    assert_eq!(connection.call(&standby.end_request(true), 4).error_code, 0);
    assert_eq!(standby.settled(0), ["first", "standby"]);
}

#[test]
fn an_operator_finds_a_transaction_and_can_only_abort_all_of_it() {
    let node = Fixture::start("txn-admin");
    init_transactions(&node.broker.bootstrap()).unwrap();
    let mut producer = node.producer("stuck", Protocol::V2);
    producer.send(0, "a").unwrap();
    producer.send(1, "b").unwrap();
    let list = |request: m::list_transactions::Request| {
        let listed = call(&node.address(), &request, 2, |it| it.error_code)?;
        let ids = listed
            .transaction_states
            .into_iter()
            .map(|it| it.transactional_id);
        Ok(ids.collect::<Vec<_>>().join(" "))
    };
    let all = m::list_transactions::Request::default;
    let matching = |pattern: &str| m::list_transactions::Request {
        transactional_id_pattern: Some(pattern.to_owned()),
        ..all()
    };
    assert_eq!(list(all()).unwrap(), "any stuck");
    let ongoing = m::list_transactions::Request {
        state_filters: vec!["Ongoing".to_owned()],
        ..all()
    };
    assert_eq!(list(ongoing).unwrap(), "stuck");
    assert_eq!(list(matching("a.*")).unwrap(), "any");
    assert_eq!(
        list(matching("(")),
        Err(ErrorCode::InvalidRegularExpression)
    );
    assert_eq!(producer.describe().topics[0].partitions, [0, 1]);

    let end = |transaction_result| {
        let markers = vec![m::write_txn_markers::Marker {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            transaction_result,
            topics: vec![m::write_txn_markers::Topic {
                name: TOPIC.to_owned(),
                partition_indexes: vec![0],
            }],
            ..Default::default()
        }];
        let response = node
            .caller()
            .call(&m::write_txn_markers::Request { markers }, 1);
        check(response.markers[0].topics[0].partitions[0].error_code)
    };
    assert_eq!(end(true), Err(ErrorCode::InvalidRequest));
    assert_eq!(producer.ends(0), [0, 1]);
    assert_eq!(end(false), Ok(()));
    assert_eq!(producer.settled(1), [""; 0]);
    assert_eq!(producer.commit(), Err(ErrorCode::ProducerFenced));
}

#[test]
fn a_full_response_after_a_restart_has_every_last_stable_offset() {
    const PARTITIONS: u8 = 16;
    let (port, scratch) = (Port::reserve(), Scratch::new("txn-stable"));
    let broker = Node::dev(scratch.path()).port(&port).args(SETTINGS).start();
    let mut admin = Caller::new(port.address(), "admin");
    create_topic(&mut admin, TOPIC, PARTITIONS.into());
    let mut producer = Producer::start(&[port.address()], "writer", PROTOCOLS[0]);
    for partition in 0..PARTITIONS {
        producer.send(partition, "committed").unwrap();
    }
    producer.commit().unwrap();
    for partition in 0..PARTITIONS {
        wait_for("the marker", || equal(&producer.ends(partition), &[2, 2]));
    }
    broker.kill();
    let _restarted = Node::dev(scratch.path()).port(&port).args(SETTINGS).start();
    // The first batch fills the response.
    let mut request = fetch_request(TOPIC, 1);
    request.isolation_level = 1;
    let wanted = |partition: u8| m::fetch::Partition {
        partition: partition.into(),
        partition_max_bytes: 1,
        ..Default::default()
    };
    request.topics[0].partitions = (0..PARTITIONS).map(wanted).collect();
    let response = call(&[port.address()], &request, 11, |it| {
        it.responses[0].partitions[0].error_code
    });
    let response = response.unwrap();
    let partitions = response.responses[0].partitions.iter();
    let stable: Vec<i64> = partitions.map(|it| it.last_stable_offset).collect();
    assert_eq!(stable, [2; PARTITIONS as usize]);
}
