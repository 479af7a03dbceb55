//! Deleted records are removed from the disk, including those in the active segment.

use std::path::Path;

use runtime::both_backends;
use storage::{Duplicate, Watermark};
use types::ByteCount;

use crate::compaction::{file_names, is_a};
use crate::damage::{only_segment, send};
use crate::support::*;

async fn segment_names(dir: &Path) -> Vec<String> {
    let mut names = file_names(dir).await;
    names.retain(|name| is_a(name, "log") || is_a(name, "index"));
    names
}

/// Opens a log whose 30 batches are all in one segment file.
async fn written(dir: &Path) -> Node {
    let node = Node::open(dir, 1).await;
    for sequence in 0..30 {
        assert_eq!(send(&node.log(0), sequence).await, Ok(Duplicate::No));
    }
    node.close().await;
    Node::open(dir, 1).await
}

both_backends!(
    the_last_segment_is_deleted_with_its_last_record,
    |dir| async move {
        let node = written(&dir).await;
        let log = node.log(0);
        assert_eq!(log.delete_prefix(offset(29)).await.unwrap(), offset(29));
        assert!(runtime::exists(&only_segment(&dir, 0)).await.unwrap());
        assert_eq!(log.delete_prefix(offset(30)).await.unwrap(), offset(30));
        assert_eq!(segment_names(&dir).await, [] as [String; 0]);
        assert_eq!(log.size().await.unwrap(), ByteCount::ZERO);
        node.kill();

        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        assert_eq!(segment_names(&dir).await, [] as [String; 0]);
        assert_eq!(send(&log, 29).await, Ok(Duplicate::Yes));
        assert_eq!(send(&log, 30).await, Ok(Duplicate::No));
        assert_eq!(read_all(&log).await.len(), 1);
        node.close().await;
    }
);

both_backends!(
    deleted_records_that_were_only_in_the_journal_are_never_written,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for seed in 0..5 {
            append_durably(&log, &batch(1, 100, seed)).await;
        }
        log.delete_prefix(offset(5)).await.unwrap();
        assert_eq!(node.store.metrics().tail_bytes, 0);
        append_durably(&log, &batch(1, 100, 5)).await;
        node.kill();
        let node = Node::open(&dir, 1).await;
        assert_eq!(segment_names(&dir).await, ["00000000000000000005.log"]);
        assert_eq!(read_all(&node.log(0)).await.len(), 1);
        node.close().await;
    }
);

both_backends!(
    a_follower_rolls_the_segment_that_contains_its_log_start_offset,
    |dir| async move {
        let node = written(&dir).await;
        let log = node.log(0);
        log.set_watermark(Watermark::Replicated);
        log.delete_prefix(offset(20)).await.unwrap();
        append_durably(&log, &batch(1, 100, 0)).await;
        log.delete_prefix(offset(30)).await.unwrap();
        assert!(!runtime::exists(&only_segment(&dir, 0)).await.unwrap());
        assert_eq!(read_all(&log).await.len(), 1);
        node.close().await;
    }
);

both_backends!(
    files_that_a_crash_left_below_the_start_are_deleted,
    |dir| async move {
        let node = written(&dir).await;
        node.log(0).delete_prefix(offset(30)).await.unwrap();
        node.close().await;
        let path = only_segment(&dir, 0);
        for path in [path.with_extension("index"), path] {
            runtime::write_file_durably(&path, b"old").await.unwrap();
        }
        let node = Node::open(&dir, 1).await;
        node.log(0).apply_retention(NOW).await.unwrap();
        assert_eq!(segment_names(&dir).await, [] as [String; 0]);
        node.close().await;
    }
);
