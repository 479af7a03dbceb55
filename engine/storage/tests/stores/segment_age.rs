//! Segments roll by age according to the timestamps of their batches, regardless of restarts.

use std::path::Path;
use std::time::Duration;

use record::TimestampType;
use runtime::both_backends;
use storage::{AppendContext, AppendError, FirstSequence, Log, LogConfig};
use types::TimestampMs;

use crate::support::*;

const HOUR_MS: i64 = 3_600_000;

fn config(timestamp_type: TimestampType) -> LogConfig {
    LogConfig {
        segment_age_max: Duration::from_hours(1),
        timestamp_type,
        ..LogConfig::default()
    }
}

async fn open(dir: &Path, config: LogConfig) -> Node {
    Node::open_with(dir, tiny_options(), 1, config)
        .await
        .unwrap()
}

/// Appends a record with `timestamp` while the broker's clock reads `now`.
async fn append_at(log: &Log, timestamp: i64, now: i64) {
    let context = AppendContext {
        now: TimestampMs(now),
        leader_epoch: log.latest_epoch(),
        first_sequence: FirstSequence::Any,
    };
    let bytes = batch_of(&[timestamp], 100, 1, None);
    loop {
        match log.append(&checked(&bytes), context) {
            Ok(appended) => return log.durable_to(appended.end).await.unwrap(),
            Err(AppendError::Busy) => log.until_writable().await.unwrap(),
            Err(error) => panic!("{error}"),
        }
    }
}

/// Closes the node and returns the base offsets of the log's segments.
async fn segments(node: Node, dir: &Path) -> Vec<i64> {
    node.close().await;
    let directory = dir.join("data/logs").join(log_id(0).directory_name());
    let listed = runtime::list_dir(&directory).await.unwrap();
    let bases = listed.iter().filter_map(|it| it.name.strip_suffix(".log"));
    bases.map(|base| base.parse().unwrap()).collect()
}

both_backends!(a_quiet_log_rolls_despite_restarts, |dir| async move {
    // Append a record every half hour and restart before each. The earlier records are then in
    // a segment, only in the journal, or both.
    for step in 0..8 {
        let node = open(&dir, config(TimestampType::CreateTime)).await;
        append_at(&node.log(0), NOW.0 + step * HOUR_MS / 2, NOW.0).await;
        if step % 3 == 0 {
            node.close().await;
        } else {
            node.kill();
        }
    }
    let node = open(&dir, config(TimestampType::CreateTime)).await;
    assert_eq!(read_all(&node.log(0)).await.len(), 8);
    // A segment rolls when records are more than an hour apart, not exactly an hour.
    assert_eq!(segments(node, &dir).await, [0, 3, 6]);
});

both_backends!(
    create_time_segments_age_by_record_timestamps,
    |dir| async move {
        let node = open(&dir, config(TimestampType::CreateTime)).await;
        let log = node.log(0);
        // The clock first stands still and then runs ahead of the records.
        append_at(&log, NOW.0, NOW.0).await;
        append_at(&log, NOW.0 + HOUR_MS, NOW.0).await;
        append_at(&log, NOW.0 + HOUR_MS + 1, NOW.0).await;
        append_at(&log, NOW.0 + HOUR_MS + 2, NOW.0 + 9 * HOUR_MS).await;
        // This record is older than the first record of its segment.
        append_at(&log, NOW.0 - 9 * HOUR_MS, NOW.0).await;
        assert_eq!(segments(node, &dir).await, [0, 2]);
    }
);

both_backends!(
    log_append_time_and_missing_timestamps_age_by_the_clock,
    |dir| async move {
        let node = open(&dir, config(TimestampType::LogAppendTime)).await;
        append_at(&node.log(0), NOW.0, NOW.0).await;
        append_at(&node.log(0), NOW.0, NOW.0 + 2 * HOUR_MS).await;
        node.kill();
        let node = open(&dir, config(TimestampType::CreateTime)).await;
        // The last segment started two hours after `NOW`.
        append_at(&node.log(0), NOW.0 + 4 * HOUR_MS, NOW.0).await;
        append_at(&node.log(0), -1, NOW.0).await;
        assert_eq!(segments(node, &dir).await, [0, 1, 2]);
    }
);

both_backends!(
    jitter_differs_per_segment_and_is_stable_across_restarts,
    |dir| async move {
        let config = LogConfig {
            segment_jitter_max: Duration::from_mins(30),
            ..config(TimestampType::CreateTime)
        };
        let mut found = Vec::new();
        for restarts in [false, true] {
            let dir = dir.join(restarts.to_string());
            let mut node = open(&dir, config).await;
            for step in 0..100 {
                if restarts && step % 15 == 14 {
                    node.kill();
                    node = open(&dir, config).await;
                }
                append_at(&node.log(0), NOW.0 + step * HOUR_MS / 20, NOW.0).await;
            }
            found.push(segments(node, &dir).await);
        }
        assert_eq!(found[0], found[1]);
        let lengths: Vec<i64> = found[0].windows(2).map(|pair| pair[1] - pair[0]).collect();
        // Records are three minutes apart, so a segment spans 10 to 20 intervals and holds one
        // record more than that.
        assert!(lengths.iter().all(|length| (11..=21).contains(length)));
        assert!(lengths.iter().any(|length| *length != lengths[0]));
    }
);
