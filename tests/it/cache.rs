//! Written records are served from memory, and older ones from the page cache.

use crate::support::admin::{get, sample};
use crate::support::requests::{create_topic, fetch_request, produce_request};
use crate::support::{Caller, Node, Scratch, wait_for};

const TOPIC: &str = "events";
const BATCHES: i64 = 240;

fn metric(broker: &Node, name: &str, path: &str) -> f64 {
    let (_, page) = get(broker.admin(), "/metrics");
    let lines = page
        .lines()
        .filter(|it| it.starts_with(&format!("riverrun_{name}{{")));
    (lines
        .filter(|it| it.contains(path))
        .map(|it| sample(it, "")))
    .sum()
}

/// Starts a node and writes 12 MB, of which at most the last MiB or two stay in the tail.
fn start(name: &str, cache: &str) -> (Scratch, Node, Caller) {
    let scratch = Scratch::new(name);
    let node = Node::dev(scratch.path()).cores(2).admin().set(cache);
    let broker = node.start();
    let mut caller = Caller::new(broker.address(), "client");
    create_topic(&mut caller, TOPIC, 1);
    for number in 0..BATCHES {
        let value = number
            .to_be_bytes()
            .repeat([1_250, 11_250][usize::from(number % 2 == 0)]);
        let response = caller.call(&produce_request(TOPIC, &value), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    wait_for("the write-out", || metric(&broker, "tail_bytes", "") < 2e6);
    (scratch, broker, caller)
}

/// Reads the topic, and checks that each batch has its own value.
fn replay(caller: &mut Caller) {
    let mut request = fetch_request(TOPIC, 1 << 20);
    let mut next = 0_i64;
    while next < BATCHES {
        request.topics[0].partitions[0].fetch_offset = next;
        let response = caller.call(&request, 11);
        let records = response.responses[0].partitions[0].records.clone().unwrap();
        for batch in record::Batches::new(&records) {
            let batch = record::check_stored(batch.unwrap()).unwrap();
            assert!(
                batch.body()[64..80]
                    .windows(8)
                    .any(|it| it == next.to_be_bytes())
            );
            assert_eq!(batch.base_offset().get(), next);
            next += 1;
        }
    }
}

#[test]
fn groups_that_lag_read_nothing_from_the_segments() {
    let (_scratch, broker, mut caller) = start("cache-lag", "cache.max.bytes=64MiB");
    (0..3).for_each(|_| replay(&mut caller));
    assert!(metric(&broker, "read_bytes_total", "\"cache\"") > 30e6);
    assert!(metric(&broker, "cache_misses_total", "") < 1.0);
    // The one busy shard borrows from the other.
    let limit = || metric(&broker, "cache_limit_bytes", "");
    wait_for("a higher limit", || limit() > f64::from(64 << 20));
}

#[test]
fn a_range_beyond_the_cache_is_checked_by_its_first_reader_only() {
    let (scratch, broker, mut caller) = start("cache-off", "cache.max.bytes=0");
    replay(&mut caller);
    let first = metric(&broker, "read_bytes_total", "\"disk\"");
    assert!(first > 10e6, "{first}");
    if runtime::testing::shows_page_cache(scratch.path()) {
        (0..2).for_each(|_| replay(&mut caller));
        let trusted = metric(&broker, "read_bytes_total", "\"page_cache\"");
        assert!(trusted > 1.5 * first, "{trusted} after {first}");
    }
}
