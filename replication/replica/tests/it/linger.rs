//! The wait of a busy leader's small frames.

use std::time::Duration;

use replica::Linger;
use types::{ByteCount, PartitionIndex, TopicId, TopicPartition};

use crate::support::{at, offset};

const ID: TopicPartition = TopicPartition {
    topic: TopicId([1; 16]),
    partition: PartitionIndex::ZERO,
};

/// Times a frame every 100 ms, with alternating delays, and then sends another one at 10 s.
fn measured(delays_ms: [u64; 2], busy_percent: u64) -> Linger {
    let mut linger = Linger::default();
    for (round, delay) in (0..100).zip(delays_ms.into_iter().cycle()) {
        linger.sent(ID, offset(1), ByteCount(100), at(100 * round));
        let busy_time = Duration::from_millis(busy_percent * round);
        linger.persisted(ID, offset(1), || (at(100 * round + delay), busy_time));
    }
    linger.sent(ID, offset(2), ByteCount(100), at(10_000));
    linger
}

#[test]
pub(crate) fn the_wait_follows_the_jitter_and_not_the_distance() {
    let wait = |delays| Some(measured(delays, 100).until()?.since(at(10_000)).as_millis());
    let waits = [[50, 50], [1, 2], [51, 52], [1, 90]].map(wait);
    assert_eq!(waits, [None, Some(2), Some(2), Some(20)]);
}

#[test]
fn a_shard_with_idle_time_does_not_wait() {
    assert_eq!(measured([1, 9], 5).until(), None);
}

#[test]
fn only_the_report_of_the_latest_frame_ends_the_wait() {
    let mut linger = measured([1, 2], 100);
    let other = TopicPartition {
        topic: TopicId([2; 16]),
        ..ID
    };
    for (id, end) in [(other, 2), (ID, 1), (ID, 2)] {
        assert!(linger.until().is_some());
        linger.persisted(id, offset(end), || (at(10_001), Duration::from_secs(10)));
    }
    assert_eq!(linger.until(), None);
}

#[test]
fn nothing_waits_after_a_large_frame() {
    let mut linger = measured([1, 2], 100);
    linger.sent(ID, offset(3), ByteCount::kib(64), at(10_001));
    assert_eq!(linger.until(), None);
}
