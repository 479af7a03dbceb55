//! The lists of aborted transactions follow repairs and compaction, and stay within their memory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use record::{Batch, Compression};
use runtime::both_backends;
use runtime::testing::time_limit;
use storage::{
    CompactionLimits, Compactor, CopyError, FirstBatch, FoundBatches, Log, ReadLimits, StoreOptions,
};
use types::TransactionResult::{Abort, Commit};
use types::{ByteCount, TimestampMs};

use crate::compaction::{compact, compacted, keyed};
use crate::damage::{found_in, only_segment};
use crate::support::*;
use crate::transactions::{end, keys, remove_files, write};

/// Opens two logs whose segments have space for two records.
async fn open(dir: &Path) -> Node {
    let node = Node::open_with(dir, tiny_options(), 2, compacted(ByteCount(1_000))).await;
    node.unwrap()
}

async fn plain(log: &Log, key: &str) {
    let value = "x".repeat(300);
    append_durably(
        log,
        &keyed(&[(key, Some(&value))], Compression::None, NOW.0),
    )
    .await;
}

/// Copies single batches from log 1 to log 0. Those that are left out count as compacted away.
pub(crate) async fn copy(node: &Node, offsets: impl IntoIterator<Item = i64>) {
    let (log, leader) = (node.log(0), node.log(1));
    for at in offsets {
        let found = found_in(&leader, offset(at), offset(at + 1)).await.unwrap();
        let bytes = Bytes::copy_from_slice(Batch::parse(&found.batches).unwrap().bytes());
        while let Err(error) = log.copy(&bytes, NOW) {
            assert!(matches!(error, CopyError::Busy), "{error}");
            log.until_writable().await.unwrap();
        }
        log.durable_to(offset(at + 1)).await.unwrap();
    }
}

/// Damages the first segment of log 0, and replaces all of it with the batches of log 1.
async fn damage_and_repair(dir: &Path, node: Node) -> Node {
    node.close().await;
    open(dir).await.close().await;
    flip(&only_segment(dir, 0), 8).await;
    let node = open(dir).await;
    let (log, other) = (node.log(0), node.log(1));
    let find = async |from, until| {
        Some(FoundBatches {
            tombstones_removed: log.tombstones_removed(),
            ..found_in(&other, from, until).await?
        })
    };
    log.repair(offset(0), find).await.unwrap();
    node
}

both_backends!(
    an_aborted_record_that_a_repair_restores_stays_hidden,
    |dir| async move {
        // The marker is not copied yet, in the active segment, or in a closed one.
        for (copied, has_earlier, restarts) in [
            (7, false, true),
            (7, true, false),
            (7, true, true),
            (8, false, false),
            (8, true, true),
            (12, false, true),
            (12, true, false),
        ] {
            let dir = dir.join(format!("{copied}-{has_earlier}-{restarts}"));
            let mut node = open(&dir).await;
            let leader = node.log(1);
            plain(&leader, "a").await;
            write(&leader, 1, "aborted").await;
            for key in ["b", "c", "d", "e"] {
                plain(&leader, key).await;
            }
            if has_earlier {
                end(&leader, 2, 0, Commit).await;
            } else {
                append_durably(
                    &leader,
                    &keyed(&[("small", None)], Compression::None, NOW.0),
                )
                .await;
            }
            end(&leader, 1, 0, Abort).await;
            for key in ["f", "g", "h", "i"] {
                plain(&leader, key).await;
            }
            drop(leader);
            copy(&node, (0..copied).filter(|&at| at != 1)).await;
            node = damage_and_repair(&dir, node).await;
            if restarts {
                node.kill();
                node = open(&dir).await;
            }
            let early = keys(&node.log(0), 0).await;
            assert!(!early.concat().contains("aborted"), "{dir:?}");
            copy(&node, copied..12).await;
            assert_eq!(
                keys(&node.log(0), 0).await,
                keys(&node.log(1), 0).await,
                "{dir:?}"
            );
            node.close().await;
        }
    }
);

both_backends!(
    a_restored_batch_whose_marker_is_gone_opens_no_transaction,
    check_removed_marker
);

pub(crate) async fn check_removed_marker(dir: PathBuf) {
    let mut node = open(&dir).await;
    let leader = node.log(1);
    plain(&leader, "a").await;
    write(&leader, 1, "superseded").await;
    for key in ["b", "c", "superseded"] {
        plain(&leader, key).await;
    }
    end(&leader, 1, 0, Commit).await;
    end(&leader, 2, 0, Commit).await;
    drop(leader);
    node.log(0).set_tombstones_removed(offset(6));
    copy(&node, [0, 2, 3, 4, 6]).await;
    node = damage_and_repair(&dir, node).await;
    assert_eq!(node.log(0).positions().last_stable, offset(7));
    node.close().await;
    remove_files(&dir, |name| name.contains("snapshot")).await;
    let node = open(&dir).await;
    assert_eq!(
        keys(&node.log(0), 0).await,
        ["a", "superseded", "b", "c", "superseded"]
    );
    assert_eq!(node.log(0).positions().last_stable, offset(7));
    node.close().await;
}

both_backends!(
    a_transaction_below_a_stale_removal_offset_stays_open,
    |dir| async move {
        let node = open(&dir).await;
        // Up to release 0.6.0, a follower that was elected during its copy kept its leader's mark.
        node.log(0).set_tombstones_removed(offset(100));
        write(&node.log(0), 1, "open").await;
        plain(&node.log(0), "a").await;
        node.close().await;
        remove_files(&dir, |name| name.contains("snapshot")).await;
        let node = open(&dir).await;
        assert!(keys(&node.log(0), 0).await.is_empty());
        assert_eq!(node.log(0).positions().last_stable, offset(0));
        node.close().await;
    }
);

both_backends!(
    a_marker_is_not_removed_beyond_the_keys_of_a_pass,
    |dir| async move {
        let node = open(&dir).await;
        let log = node.log(0);
        log.set_config(compacted(ByteCount::kib(16)));
        for key in 0..60 {
            plain(&log, &key.to_string()).await;
            if key == 30 {
                write(&log, 1, "aborted").await;
                end(&log, 1, 0, Abort).await;
                // A producer's last batch and its last two markers are never removed.
                write(&log, 1, "committed").await;
                end(&log, 1, 0, Commit).await;
                end(&log, 1, 0, Commit).await;
            }
        }
        compact(&node, NOW.0).await;
        let limits = ReadLimits {
            size_max: ByteCount::mib(1),
            until: log.positions().end,
            first_batch: FirstBatch::Whole,
        };
        let read = log.read_committed(offset(0), limits, ByteCount::mib(1));
        assert_eq!(read.await.unwrap().1, [], "no aborted record is left");

        remove_files(&dir, |name| name == "compacted").await;
        let limits = CompactionLimits {
            keys_size_max: ByteCount(24 * 12),
            bytes_per_second: None,
        };
        let (compactor, later) = (
            Compactor::new(node.store.clone(), limits),
            NOW.0 + 1_000_000,
        );
        compactor
            .run_next(TimestampMs(later))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(log.tombstones_removed(), offset(0));
        compact(&node, later).await;
        assert_eq!(log.tombstones_removed(), offset(33));
        node.close().await;
    }
);

both_backends!(
    aborted_transactions_stay_within_their_memory,
    |dir| async move {
        const SIZE_MAX: u64 = 4_000;
        let options = StoreOptions {
            aborted_size_max: ByteCount(SIZE_MAX),
            ..tiny_options()
        };
        let node = Node::open_with(&dir, options, 4, config()).await.unwrap();
        let settle = async || {
            let fits = async {
                while node.store.metrics().aborted_bytes > SIZE_MAX {
                    runtime::sleep(Duration::from_millis(1)).await;
                }
            };
            runtime::timeout(time_limit(Duration::from_secs(30)), fits)
                .await
                .unwrap();
        };
        // The logs are idle by the time that the next one needs their memory.
        for log in (0..4).map(|number| node.log(number)) {
            for _ in 0..3 {
                for id in 0..9 {
                    write(&log, id, if id == 0 { "committed" } else { "aborted" }).await;
                }
                for id in 0..9 {
                    end(&log, id, 0, if id == 0 { Commit } else { Abort }).await;
                }
            }
            settle().await;
            assert!(node.store.metrics().aborted_bytes >= 24 * 32);
        }
        for number in 0..4 {
            assert_eq!(keys(&node.log(number), 0).await, ["committed"; 3]);
            settle().await;
        }
        node.kill();
        let node = Node::open_with(&dir, options, 4, config()).await.unwrap();
        for number in 0..4 {
            assert_eq!(keys(&node.log(number), 0).await, ["committed"; 3]);
        }
        node.close().await;
    }
);

both_backends!(
    a_lowered_mark_ends_the_same_transactions_as_a_copy_up_to_it,
    |dir| async move {
        // A log with the mark 4 is a copy of the one that lowers its mark.
        for (mark, restarts) in [(4, false), (90, false), (90, true)] {
            let dir = dir.join(format!("{mark}-{restarts}"));
            let mut node = open(&dir).await;
            plain(&node.log(1), "a").await;
            write(&node.log(1), 1, "before the gap").await;
            end(&node.log(1), 1, 0, Commit).await;
            write(&node.log(1), 2, "after the gap").await;
            node.log(0).set_tombstones_removed(offset(mark));
            copy(&node, [0, 1, 3]).await;
            if restarts {
                node.close().await;
                node = open(&dir).await;
            }
            let log = node.log(0);
            log.limit_tombstones_removed(offset(0));
            // This loads the log.
            log.producers().await.unwrap();
            let starts: Vec<_> = log.open_transactions().iter().map(|it| it.first).collect();
            assert_eq!(starts, [offset(3)], "{dir:?}");
            node.close().await;
        }
    }
);
