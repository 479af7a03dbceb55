//! Mirror topics on a single node with two shards.

use record::{BatchBuilder, Batches, Compression, check_stored, empty_batch};
use serde_json::{Value, json};
use types::TransactionResult::{Abort, Commit};
use types::mirror::SOURCE_KEY;
use types::{ErrorCode, LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId};
use wire::messages as m;
use wire::messages::mirror_append::{ANY_END, Partition};

use crate::support::mirror::{
    Mirror, SOURCE, TIME, TOPIC, at, build, check, marker, mirror_creation, of_producer, part,
    plain, transactional,
};
use crate::support::requests::{await_coordinators, creation, msg, one, produce_request};
use crate::support::tiered;
use crate::support::{Node, Scratch, equal, riverrun, such_that, wait_for};

const SETTINGS: [[&str; 2]; 6] = [
    ["--cores", "2"],
    ["--set", "offsets.topic.num.partitions=1"],
    ["--set", "log.retention.ms=-1"],
    ["--set", "log.cleaner.backoff.ms=50"],
    ["--set", "log.retention.check.interval.ms=50"],
    ["--set", tiered::TASK_INTERVAL],
];

fn start(name: &str, configs: &[(&str, &str)]) -> (Scratch, Node, Mirror) {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path())
        .args(SETTINGS.as_flattened())
        .start();
    let mirror = Mirror::create(broker.address(), configs);
    (scratch, broker, mirror)
}

fn restart(scratch: &Scratch, broker: Node, mirror: &mut Mirror) -> Node {
    broker.kill();
    let broker = Node::dev(scratch.path())
        .args(SETTINGS.as_flattened())
        .start();
    *mirror = Mirror::at(broker.address(), mirror.id);
    broker
}

#[test]
fn a_tiered_mirror_keeps_its_gaps_and_transactions_and_follows_the_log_start() {
    let (_scratch, broker, mut mirror) = start("mirror-tiered", &tiered::CONFIGS);
    let batches = [
        plain(5, 2),
        transactional(9, 1),
        marker(11, 1, Abort),
        plain(20, 1),
    ];
    assert_eq!(mirror.append(0, &batches), Ok(21));
    tiered::await_eviction(broker.address(), TOPIC);
    assert_eq!(mirror.offsets(), Ok([0, 21, 21]));
    assert_eq!(mirror.visible(), [5, 6, 20]);
    let raised = mirror.call(Partition {
        log_start_offset: 6,
        ..part(21, &[])
    });
    assert_eq!((raised.error_code, raised.log_start_offset), (0, 6));
    assert_eq!(mirror.visible(), [6, 20]);

    // No tiered record stands in for the newest one while its transaction is open.
    assert_eq!(mirror.append(21, &[transactional(21, 2)]), Ok(22));
    let newest = m::list_offsets::MAX_TIMESTAMP;
    let newest = |level| tiered::offset_at_level(broker.address(), TOPIC, newest, level);
    assert_eq!([0, 1].map(newest), [21, -1]);
}

#[test]
fn batches_keep_their_offsets_gaps_and_transactions_across_a_crash() {
    let (scratch, broker, mut mirror) = start("mirror-batches", &[]);
    let far = 1 << 40;
    let batches = [
        plain(5, 2),
        transactional(7, 1),
        transactional(10, 2),
        marker(11, 1, Abort),
        marker(12, 2, Commit),
        plain(far, 1),
        transactional(far + 1, 1),
    ];
    assert_eq!(mirror.append(0, &batches), Ok(far + 2));
    assert_eq!(mirror.offsets(), Ok([0, far + 1, far + 2]));
    assert_eq!(mirror.visible(), [5, 6, 10, far]);
    let _broker = restart(&scratch, broker, &mut mirror);
    assert_eq!(mirror.offsets(), Ok([0, far + 1, far + 2]));
    let commit = marker(far + 2, 1, Commit);
    assert_eq!(mirror.append(far + 2, &[commit]), Ok(far + 3));
    assert_eq!(mirror.visible(), [5, 6, 10, far, far + 1]);
    let in_gap = mirror.fetch(1 << 35);
    let first = Batches::new(&in_gap).next().unwrap().unwrap();
    assert_eq!(first.header().base_offset().get(), far);
}

#[test]
fn the_rules_for_produced_batches_do_not_change_or_refuse_a_copied_one() {
    let configs = [
        ("max.message.bytes", "100"),
        ("message.timestamp.type", "LogAppendTime"),
        ("compression.type", "gzip"),
    ];
    let (_scratch, _broker, mut mirror) = start("mirror-unchanged", &configs);
    let large = BatchBuilder::new(Compression::None);
    let mut appended = plain(2, 1).to_vec();
    record::stamp_log_append_time(&mut appended, TimestampMs(TIME.0 + 9));
    let batches = [
        build(of_producer(3), 0, &["a"], b"small"),
        build(large, 1, &["b"], &vec![7; 3 << 20]),
        appended.into(),
        // This one comes from a mirror.
        build(
            of_producer(ProducerId(4).copied().0),
            3,
            &["c"],
            &vec![7; 3 << 20],
        ),
    ];
    assert_eq!(mirror.append(0, &batches), Ok(4));
    let producers = [Some(3), None, None, Some(4)];
    for (offset, (source, producer)) in (0..).zip(batches.iter().zip(producers)) {
        let stored = mirror.fetch(offset);
        let copy = check_stored(Batches::new(&stored).next().unwrap().unwrap()).unwrap();
        let producer = producer.map(|id| ProducerId(id).copied());
        assert_eq!(copy.header().producer_id(), producer);
        assert_eq!(copy.header().leader_epoch(), Some(LeaderEpoch::ZERO));
        for range in [0..12, 21..43, 51..source.len()] {
            assert!(copy.bytes()[range.clone()] == source[range], "{offset}");
        }
    }
}

#[test]
fn only_the_expected_end_and_leader_epoch_are_accepted() {
    let (_scratch, _broker, mut mirror) = start("mirror-fence", &[]);
    assert_eq!(mirror.append(0, &[plain(0, 3)]), Ok(3));
    for end in [0, 2, 4] {
        let refused = mirror.call(Partition {
            log_start_offset: 1,
            ..part(end, &[plain(9, 1)])
        });
        assert_eq!(check(refused.error_code), Err(ErrorCode::OffsetOutOfRange));
        assert_eq!(refused.log_end_offset, 3);
    }
    let refused = mirror.call(Partition {
        current_leader_epoch: 5,
        ..part(3, &[plain(3, 1)])
    });
    assert_eq!(refused.error_code, ErrorCode::UnknownLeaderEpoch.code());
    for end in [ANY_END, -2] {
        let unfenced = mirror.append(end, &[plain(3, 1)]);
        assert_eq!(unfenced, Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(mirror.offsets(), Ok([0, 3, 3]));
}

#[test]
fn each_partition_of_pipelined_requests_has_its_own_result() {
    let (_scratch, broker, _) = start("mirror-wide", &[]);
    let mut wide = mirror_creation("wide", &[]);
    wide.topics[0].num_partitions = 100;
    let mut mirror = Mirror::create_with(broker.address(), &wide);
    for end in 0..3 {
        let partition = |partition_index| Partition {
            partition_index,
            log_start_offset: end,
            ..part(end, &[plain(end, 1)])
        };
        let mut request = mirror.request((0..=100).map(partition).collect());
        request.topics.push(m::mirror_append::Topic {
            topic_id: TopicId([9; 16]),
            partitions: one(),
        });
        mirror.caller.send(&request, 0);
    }
    for end in 0..3 {
        let response = mirror.caller.receive::<m::mirror_append::Request>(0);
        let (unknown, known) = response.topics[0].partitions.split_last().unwrap();
        for (index, it) in (0..).zip(known) {
            assert_eq!((it.partition_index, it.error_code), (index, 0));
            assert_eq!((it.log_start_offset, it.log_end_offset), (end, end + 1));
        }
        let codes = [unknown, &response.topics[1].partitions[0]].map(|it| check(it.error_code));
        let want = [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
        ];
        assert_eq!(codes, want.map(Err));
    }
}

#[test]
fn bad_batches_are_refused_with_a_reason() {
    let (_scratch, _broker, mut mirror) = start("mirror-bad", &[]);
    assert_eq!(mirror.append(0, &[plain(0, 3)]), Ok(3));
    let good = build(of_producer(1), 3, &["a", "b"], b"value");
    let with = |position: usize, byte| {
        let mut bytes = good.to_vec();
        bytes[position] = byte;
        vec![bytes::Bytes::from(bytes)]
    };
    let mut garbled = with(70, !good[70])[0].to_vec();
    garbled[61] ^= 0xff;
    // This gives the batch a valid checksum.
    record::stamp_max_timestamp(&mut garbled, TIME);
    let invalid = ErrorCode::InvalidRecord;
    for (batches, code, reason) in [
        (with(70, !good[70]), ErrorCode::CorruptMessage, "checksum"),
        (vec![garbled.into()], invalid, "malformed"),
        (with(16, 1), invalid, "format version 1"),
        (with(0, 0xff), invalid, "negative"),
        (vec![good.slice(..70)], invalid, "truncated"),
        (vec![good.clone(), good.slice(..9)], invalid, "too short"),
        (vec![plain(2, 2)], invalid, "begins before 3"),
        (vec![good.clone(), plain(4, 1)], invalid, "begins before 5"),
        (vec![plain(i64::MAX - 1, 1)], invalid, "ends beyond"),
        (vec![plain(i64::MAX, 1)], invalid, "inconsistent"),
    ] {
        let refused = mirror.call(part(3, &batches));
        assert_eq!(refused.error_code, code.code(), "{refused:?}");
        let message = refused.error_message.unwrap();
        assert!(message.contains(reason), "{message}");
    }
    assert_eq!(mirror.offsets(), Ok([0, 3, 3]));
}

#[test]
fn the_log_start_follows_the_source_and_retention_waits_for_the_promotion() {
    let configs = [("retention.ms", "1"), ("segment.ms", "1")];
    let (scratch, broker, mut mirror) = start("mirror-start", &configs);
    let mut raise = |end, log_start_offset, batches: &[_]| {
        let result = mirror.call(Partition {
            log_start_offset,
            ..part(end, batches)
        });
        check(result.error_code).map(|()| (result.log_start_offset, result.log_end_offset))
    };
    let first = 1 << 33;
    let empty = empty_batch(Offset::ZERO, 1, LeaderEpoch::ZERO);
    assert_eq!(
        raise(0, first, &[at(first - 1, &empty)]),
        Ok((first, first))
    );
    let batches = [plain(first, 4), plain(first + 9, 1)];
    assert_eq!(raise(first, 0, &batches), Ok((first, first + 10)));
    assert_eq!(
        raise(first + 10, first + 3, &[]),
        Ok((first + 3, first + 10))
    );
    let _broker = restart(&scratch, broker, &mut mirror);

    // Retention has run once it has emptied an ordinary topic, twice to be sure of a whole round.
    let mut ordinary = mirror_creation("ordinary", &configs);
    ordinary.topics[0].configs.remove(0);
    mirror.caller.call(&ordinary, 7);
    for _ in 0..2 {
        mirror.caller.call(&produce_request("ordinary", b"old"), 9);
        let read = crate::support::librdkafka::read_partition;
        wait_for("retention", || {
            such_that(
                read(&mirror.address.to_string(), "ordinary", 0),
                Vec::is_empty,
            )
        });
    }
    assert_eq!(mirror.visible(), [first + 3, first + 9]);
    mirror.promote();
    wait_for("retention", || such_that(mirror.visible(), Vec::is_empty));
}

#[test]
fn a_mirror_is_compacted_up_to_its_open_transaction() {
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let (scratch, broker, mut mirror) = start("mirror-compacted", &configs);
    let far = 1 << 40;
    let batches = [
        plain(0, 3),
        transactional(20, 1),
        marker(30, 1, Abort),
        plain(far + 8, 2),
        transactional(far + 10, 2),
        plain(far + 20, 1),
    ];
    assert_eq!(mirror.append(0, &batches), Ok(far + 21));
    wait_for("a compaction", || equal(&mirror.visible(), &[far + 9]));
    let _broker = restart(&scratch, broker, &mut mirror);
    assert_eq!(mirror.offsets(), Ok([0, far + 10, far + 21]));
    let last = [marker(far + 30, 2, Commit), plain(far + 40, 1)];
    assert_eq!(mirror.append(far + 21, &last), Ok(far + 41));
    wait_for("a compaction", || equal(&mirror.visible(), &[far + 40]));
}

fn abort(mirror: &mut Mirror, producer: ProducerId) -> Result<(), ErrorCode> {
    let markers = vec![msg!(write_txn_markers::Marker {
        producer_id: producer.0,
        topics: vec![m::write_txn_markers::Topic {
            name: TOPIC.to_owned(),
            partition_indexes: vec![0],
        }],
    })];
    let request = m::write_txn_markers::Request { markers };
    let response = mirror.caller.call(&request, 1);
    check(response.markers[0].topics[0].partitions[0].error_code)
}

#[test]
fn a_mirror_has_no_other_writer_until_its_promotion() {
    let (_scratch, _broker, mut mirror) = start("mirror-writers", &[]);
    let idempotent = |first| build(of_producer(0), first, &["key"], b"value");
    assert_eq!(
        mirror.append(0, &[idempotent(0), transactional(1, 5)]),
        Ok(2)
    );
    let mut produce = produce_request(TOPIC, b"");
    produce.topic_data[0].partition_data[0].records = Some(idempotent(0));
    let response = mirror.caller.call(&produce, 9);
    let refused = &response.responses[0].partition_responses[0];
    assert_eq!(refused.error_code, ErrorCode::PolicyViolation.code());
    let reason = refused.error_message.as_deref().unwrap();
    assert!(reason.contains("riverrun mirror promote"), "{reason}");
    let topics = vec![m::delete_records::Topic {
        name: TOPIC.to_owned(),
        partitions: vec![msg!(delete_records::Partition { offset: 1 })],
    }];
    let deletion = msg!(delete_records::Request { topics });
    let refused = mirror.caller.call(&deletion, 2).topics[0].partitions[0].error_code;
    assert_eq!(check(refused), Err(ErrorCode::PolicyViolation));
    let open = ProducerId(5).copied();
    assert_eq!(abort(&mut mirror, open), Err(ErrorCode::PolicyViolation));
    assert_eq!(mirror.offsets(), Ok([0, 1, 2]));

    mirror.promote();
    let late = mirror.append(2, &[plain(2, 1)]);
    assert_eq!(late, Err(ErrorCode::PolicyViolation));
    assert_eq!(abort(&mut mirror, open), Ok(()));
    // The same ID and sequence as a copied batch do not make this one a duplicate.
    let response = mirror.caller.call(&produce, 9);
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 3);
    assert_eq!(mirror.visible(), [0, 3]);
}

#[test]
fn a_promotion_fences_a_copiers_commits_partitions_and_configs() {
    let (_scratch, _broker, mut mirror) = start("mirror-late", &[]);
    await_coordinators(&mut mirror.caller);
    let commit = msg!(offset_commit::Request {
        group_id: "billing".to_owned(),
        topics: vec![msg!(offset_commit::Topic {
            name: TOPIC.to_owned(),
            partitions: one()
        })],
        only_mirrors: true,
    });
    let attempt = |mirror: &mut Mirror, count| {
        let more = msg!(create_partitions::Request {
            topics: vec![msg!(create_partitions::Topic {
                name: TOPIC.to_owned(),
                count
            })],
            only_mirrors: true,
        });
        [
            check(mirror.caller.call(&commit, 8).topics[0].partitions[0].error_code),
            check(mirror.caller.call(&more, 2).results[0].error_code),
            mirror.alter(SOURCE_KEY, Some(SOURCE)),
        ]
    };
    assert_eq!(attempt(&mut mirror, 2), [Ok(()); 3]);
    mirror.promote();
    let late = Err(ErrorCode::PolicyViolation);
    let want = [late, late, Err(ErrorCode::InvalidConfig)];
    wait_for("the promotion to fence the copier", || {
        equal(&attempt(&mut mirror, 3), &want)
    });
}

#[test]
fn no_copied_batch_follows_a_produced_one_when_a_promotion_races_with_both() {
    let (_scratch, _broker, mut mirror) = start("mirror-race", &[]);
    let (mut copier, mut producer) = (
        Mirror::at(mirror.address, mirror.id),
        Mirror::at(mirror.address, mirror.id),
    );
    let (copied, produced) = std::thread::scope(|scope| {
        let copying = scope.spawn(|| {
            let refused = |&end: &i64| {
                let result = copier.append(end, &[plain(end, 1)]);
                assert!([Ok(end + 1), Err(ErrorCode::PolicyViolation)].contains(&result));
                result.is_err()
            };
            (0..1_000_000).find(refused)
        });
        let producing = scope.spawn(|| (0..1_000_000).find_map(|_| producer.produce("new").ok()));
        wait_for("20 copied batches", || {
            such_that(mirror.offsets().unwrap(), |it| it[2] >= 20)
        });
        mirror.promote();
        (copying.join().unwrap(), producing.join().unwrap())
    });
    assert_eq!(copied, produced);
    let all: Vec<i64> = (0..=copied.unwrap()).collect();
    assert_eq!(mirror.visible(), all);
}

fn described(broker: &Node, format: &str) -> String {
    let output = riverrun("topic describe")
        .args([TOPIC, "-o", format])
        .args(["-b", &broker.bootstrap()])
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[test]
fn only_an_empty_source_promotes_and_a_mirror_is_described_as_one() {
    let (_scratch, broker, mut mirror) = start("mirror-config", &[("retention.ms", "5")]);
    for value in [None, Some("other/AAECAwQFBgcICQoLDA0ODw"), Some("x")] {
        assert_eq!(
            mirror.alter(SOURCE_KEY, value),
            Err(ErrorCode::InvalidConfig)
        );
    }
    let resources = vec![msg!(alter_configs::Resource {
        resource_type: 2,
        resource_name: TOPIC.to_owned()
    })];
    let replace = msg!(alter_configs::Request { resources });
    assert_eq!(mirror.caller.call(&replace, 2).responses[0].error_code, 0);
    let resources = vec![msg!(describe_configs::Resource {
        resource_type: 2,
        resource_name: TOPIC.to_owned()
    })];
    let describe = msg!(describe_configs::Request { resources });
    let mut own = mirror.caller.call(&describe, 4).results.remove(0).configs;
    own.retain(|it| it.config_source == m::describe_configs::SOURCE_TOPIC);
    assert_eq!(own.len(), 1, "{own:?}");
    assert_eq!(own[0].value.as_deref(), Some(SOURCE));
    assert!(own[0].read_only);

    let json = || serde_json::from_str::<Value>(&described(&broker, "json")).unwrap();
    let source = json!({ "cluster_id": "source-cluster", "topic_id": "AAECAwQFBgcICQoLDA0ODw" });
    assert_eq!(json()["mirror_of"], source);
    let text = described(&broker, "text");
    assert!(text.contains("\nmirror of topic AAECAwQF"), "{text}");
    mirror.promote();
    mirror.promote();
    wait_for("the promotion", || {
        such_that(json(), |it| it["mirror_of"].is_null())
    });
    assert!(json()["configs"].get(SOURCE_KEY).is_none());
}

#[test]
fn a_new_topic_is_a_mirror_only_with_a_valid_source_and_an_ordinary_name() {
    let (_scratch, broker, mut mirror) = start("mirror-creation", &[]);
    let mut create = |name, source| {
        let request = mirror_creation(name, &[(SOURCE_KEY, source)]);
        check(mirror.caller.call(&request, 7).topics[0].error_code)
    };
    assert_eq!(create("bad", "nonsense"), Err(ErrorCode::InvalidConfig));
    for internal in ["__consumer_offsets", "__transaction_state"] {
        assert_eq!(create(internal, SOURCE), Err(ErrorCode::InvalidTopic));
    }
    let empty = mirror_creation("empty", &[(SOURCE_KEY, " ")]);
    for request in [empty, creation("plain")] {
        let mut ordinary = Mirror::create_with(broker.address(), &request);
        let refused = ordinary.append(0, &[plain(0, 1)]);
        assert_eq!(refused, Err(ErrorCode::PolicyViolation));
    }
}

#[test]
fn the_console_marks_mirrors() {
    let scratch = Scratch::new("mirror-console");
    let broker = Node::dev(scratch.path()).admin().start();
    let mut mirror = Mirror::create(broker.address(), &[]);
    mirror.caller.call(&creation("plain"), 7);
    let page = |path: &str| {
        let mut stream = std::net::TcpStream::connect(broker.admin()).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        std::io::Write::write_all(&mut stream, request.as_bytes()).unwrap();
        let text = std::io::read_to_string(stream).unwrap();
        serde_json::from_str::<Value>(text.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    let topics = page("/api/topics");
    assert_eq!([&topics[0]["mirror"], &topics[1]["mirror"]], [true, false]);
    let topic = page(&format!("/api/topic?name={TOPIC}"));
    assert_eq!(topic["mirror_of"]["cluster_id"], "source-cluster");
}
