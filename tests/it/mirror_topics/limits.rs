//! The quotas and the memory budget that apply to a copier.

use bytes::Bytes;
use record::{BatchBuilder, Compression};
use types::ErrorCode;
use wire::messages as m;
use wire::primitive::Float64;

use crate::support::admin::{get, sample};
use crate::support::mirror::{Mirror, build, part, plain, transactional};
use crate::support::requests::msg;
use crate::support::{Node, Scratch, such_that, wait_for};

fn large(first: i64) -> Bytes {
    let builder = BatchBuilder::new(Compression::None);
    build(builder, first, &["key"], &vec![7; 200 << 10])
}

#[test]
fn copied_bytes_count_against_the_producer_quota_unless_it_is_a_default() {
    assert!(throttle_time_ms("mirror-quota", Some("copier")) > 0);
    assert_eq!(throttle_time_ms("mirror-default-quota", None), 0);
}

/// Appends more than the quota of a client ID allows.
fn throttle_time_ms(name: &str, client_id: Option<&str>) -> i32 {
    let scratch = Scratch::new(name);
    let broker = Node::dev(scratch.path()).start();
    let entries = vec![m::alter_client_quotas::Entry {
        entity: vec![m::alter_client_quotas::EntityPart {
            entity_type: "client-id".to_owned(),
            entity_name: client_id.map(str::to_owned),
        }],
        ops: vec![msg!(alter_client_quotas::Change {
            key: "producer_byte_rate".to_owned(),
            value: Float64(1_000.0)
        })],
    }];
    let quota = msg!(alter_client_quotas::Request { entries });
    crate::support::requests::call(&broker, 1, &quota);
    let mut mirror = Mirror::create(broker.address(), &[]);
    assert_eq!(mirror.offsets(), Ok([0; 3]));
    let request = mirror.request(vec![part(0, &[large(0)])]);
    let response = mirror.caller.call(&request, 0);
    assert_eq!(response.topics[0].partitions[0].log_end_offset, 1);
    response.throttle_time_ms
}

#[test]
fn requests_larger_than_the_memory_budget_are_served_and_release_it() {
    let scratch = Scratch::new("mirror-memory");
    let broker = Node::dev(scratch.path())
        .cores(1)
        .admin()
        .set("memory.max.bytes=256MiB")
        .set("request.memory.max.bytes=4MiB")
        .start();
    let mut mirror = Mirror::create(broker.address(), &[]);
    for end in [0, 100, 200] {
        let batches: Vec<Bytes> = (end..end + 100).map(large).collect();
        let request = mirror.request(vec![part(end, &batches)]);
        mirror.caller.send(&request, 0);
    }
    for end in [100, 200, 300] {
        let response = mirror.caller.receive::<m::mirror_append::Request>(0);
        assert_eq!(response.topics[0].partitions[0].log_end_offset, end);
    }
    let tiny: Vec<Bytes> = (300..10_300).map(|first| plain(first, 1)).collect();
    assert_eq!(mirror.append(300, &tiny), Ok(10_300));

    let repeated = mirror.request(vec![part(0, &[]); 20_000]);
    let results = mirror.caller.call(&repeated, 0).topics.remove(0).partitions;
    assert!(results.iter().all(|it| it.log_end_offset == 10_300));
    let messages = results.iter().filter(|it| it.error_message.is_some());
    assert_eq!((results.len(), messages.count()), (20_000, 1_000));
    let held = || {
        sample(
            &get(broker.admin(), "/metrics").1,
            "riverrun_request_memory_bytes{",
        )
    };
    wait_for("the memory to be released", || {
        such_that(held(), |it| *it < 65_536.0)
    });
}

#[test]
fn the_open_transactions_of_a_mirror_are_limited() {
    let scratch = Scratch::new("mirror-open");
    let broker = Node::dev(scratch.path()).start();
    let mut mirror = Mirror::create(broker.address(), &[]);
    let batches: Vec<Bytes> = (0..20_500).map(|id| transactional(id, id)).collect();
    assert_eq!(mirror.append(0, &batches), Err(ErrorCode::InvalidRecord));
    assert!((20_000..20_500).contains(&mirror.offsets().unwrap()[2]));
}
