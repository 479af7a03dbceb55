//! Resets, truncations and reads that meet another operation at each point where it waits.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use record::Compression;
use runtime::Queue;
use runtime::sim::this_node;
use runtime::testing::on_sim;
use storage::{CompactionLimits, Compactor, FirstBatch, Log, ReadError, ReadLimits};
use types::ByteCount;
use types::TransactionResult::Abort;

use crate::compaction::{self, compact, compacted, consume, fill, keyed};
use crate::support::*;
use crate::transactions::{end, write};

/// Lets the other tasks run as far as they can. Simulated time passes only while all of them wait.
async fn let_others_run() {
    runtime::sleep(Duration::from_millis(100)).await;
}

fn limits() -> ReadLimits {
    ReadLimits {
        size_max: ByteCount::mib(1),
        until: offset(3),
        first_batch: FirstBatch::Whole,
    }
}

/// Resets a log with an aborted transaction at each wait of its first read after a restart. A second
/// read begins behind the reset.
async fn reset_during<F: Future<Output = ()> + 'static>(dir: &Path, read: impl Fn(Rc<Log>) -> F) {
    for waits in 1..1_000 {
        let dir = dir.join(waits.to_string());
        let node = Node::open(&dir, 1).await;
        write(&node.log(0), 1, "a").await;
        write(&node.log(0), 1, "b").await;
        end(&node.log(0), 1, 0, Abort).await;
        node.close().await;

        let node = Node::open(&dir, 1).await;
        let mut first = Box::pin(read(node.log(0)));
        if run_for(first.as_mut(), waits).await.is_some() {
            assert!(waits > 1, "the read never waits");
            return;
        }
        let log = node.log(0);
        let reset = runtime::spawn(Queue::Latency, async move {
            log.truncate_fully_and_start_at(offset(0)).await.unwrap();
        });
        let_others_run().await;
        let second = runtime::spawn(Queue::Latency, read(node.log(0)));
        let_others_run().await;
        first.await;
        reset.await;
        second.await;
        node.close().await;
    }
    panic!("the read never ends");
}

#[test]
fn a_read_that_a_reset_overtakes_is_out_of_range() {
    on_sim("reset-read", |dir| async move {
        let read = |log: Rc<Log>| async move {
            match log.read(offset(1), limits()).await {
                Ok(read) => assert!(read.end.is_some(), "an empty result looks like a gap"),
                Err(error) => assert!(matches!(error, ReadError::OutOfRange { .. }), "{error}"),
            }
        };
        Box::pin(reset_during(&dir, read)).await;
    });
}

#[test]
fn a_reset_does_not_separate_batches_from_their_aborted_transactions() {
    on_sim("reset-aborted", |dir| async move {
        let read = |log: Rc<Log>| async move {
            let read = log.read_committed(offset(0), limits(), ByteCount::mib(1));
            let (read, aborted) = read.await.unwrap();
            assert_eq!(aborted.len(), usize::from(read.end.is_some()));
        };
        Box::pin(reset_during(&dir, read)).await;
    });
}

#[test]
fn a_log_that_is_truncated_after_its_selection_is_not_compacted() {
    on_sim("selected", |dir| async move {
        let node = Node::open_with(
            &dir,
            with_cache(tiny_options()),
            2,
            compacted(ByteCount::kib(16)),
        )
        .await;
        let node = node.unwrap();
        let log = node.log(0);
        fill(&log, 0, 60, 5).await;
        let limits = CompactionLimits {
            keys_size_max: ByteCount::kib(64),
            bytes_per_second: None,
        };
        let compactor = Compactor::new(node.store.clone(), limits);
        // The compactor selects the first log, and then waits for the files of the second.
        let second = dir.join("data/logs").join(log_id(1).directory_name());
        this_node().hang_directory(&second);
        let mut pass = Box::pin(compactor.run_next(NOW));
        let waited = runtime::timeout(Duration::from_secs(1), &mut pass).await;
        assert!(waited.is_err());
        log.truncate(offset(3)).await.unwrap();
        fill(&log, 1, 59, 5).await;
        this_node().resume_directory(&second);
        assert_eq!(pass.await.unwrap(), None);
        assert_eq!(node.store.metrics().compaction.read_bytes, 0);
        assert_eq!(consume(&log, 0, 64 * 1024).await.len(), 180);
    });
}

#[test]
fn a_tombstone_is_reported_as_removed_only_once_reads_omit_it() {
    on_sim("tombstone-mark", |dir| async move {
        let node = compaction::open(&dir).await;
        let log = node.log(0);
        append_durably(&log, &keyed(&[("gone", None)], Compression::None, NOW.0)).await;
        fill(&log, 0, 40, 5).await;
        compact(&node, NOW.0).await;
        fill(&log, 40, 40, 5).await;
        let mut pass = Box::pin(compact(&node, NOW.0 + 1_000_000));
        while log.tombstones_removed() == offset(0) {
            assert!(run_for(pass.as_mut(), 1).await.is_none());
        }
        let records = consume(&log, 0, 10_000).await;
        assert!(records.iter().all(|it| it.1 != "gone"));
    });
}
