//! A start beside bad sectors and truncated files: each affects only the records in it.

use std::path::Path;
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
use runtime::testing::on_sim;
use runtime::{File, OpenMode, both_backends};
use storage::{DataDir, Error, LogConfig, MetadataLog, Watermark, keep_findings, replay_journals};
use types::{BLOCK_SIZE, ByteCount, NodeId, TimestampMs, VoterId};

use crate::bad_disk::{crash_with_unreadable_end, heal, spoil};
use crate::damage::{only_segment, read};
use crate::directories;
use crate::journal_heads::newest_file;
use crate::metadata;
use crate::support::*;

/// Returns a node whose journal has a head of four blocks, and then three chunks of one block each.
pub(crate) async fn with_three_batches(dir: &Path) -> Node {
    let node = Node::open(dir, 1).await;
    for seed in 0..3 {
        append_durably(&node.log(0), &batch(1, 3_000, seed)).await;
    }
    while node.store.metrics().journal_size_bytes < 1 << 20 {
        runtime::sleep(Duration::from_millis(1)).await;
    }
    node
}

#[test]
fn after_a_clean_stop_only_one_copy_of_the_closing_head_is_needed() {
    on_sim("clean_journal", |dir| async move {
        with_three_batches(&dir).await.close().await;
        let newest = newest_file(&dir).await;
        for (path, size) in this_node().files() {
            if path == newest || path.ends_with("ends") {
                spoil(&path, 0);
            } else if path.to_string_lossy().contains("/journal-") {
                this_node().make_unreadable(&path, 0..size);
            }
        }
        this_node().make_unreadable(&newest, 3 * BLOCK_SIZE..u64::MAX);
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 3);
        node.close().await;
        spoil(&dir.join("data/clean"), 0);
        for (path, _) in this_node().damaged_files() {
            if !path.ends_with("clean") {
                heal(&path).await;
            }
        }
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 3);
    });
}

#[test]
fn after_a_crash_a_bad_sector_is_damage_only_where_a_chunk_is_or_may_be() {
    for block in 0..10 {
        on_sim("live_journal", move |dir| async move {
            with_three_batches(&dir).await.kill();
            spoil(&dir.join("data/shard-0/journal-0"), block * BLOCK_SIZE);
            this_node().make_unreadable(&dir.join("data/shard-0/journal-3"), 0..2 * BLOCK_SIZE);
            let opened = Node::open_with(&dir, tiny_options(), 1, config()).await;
            if (4..=7).contains(&block) {
                assert!(
                    matches!(opened, Err(Error::JournalDamaged { .. })),
                    "{block}"
                );
            } else {
                assert_eq!(read_all(&opened.unwrap().log(0)).await.len(), 3);
            }
        });
    }
}

#[test]
fn a_segment_is_closed_although_its_last_block_is_unreadable() {
    for is_replayed in [false, true] {
        on_sim("closing", move |dir| async move {
            with_three_batches(&dir).await.close().await;
            let node = Node::open(&dir, 1).await;
            node.log(0).set_config(small_segments(ByteCount::kib(10)));
            let segment = only_segment(&dir, 0);
            spoil(&segment, 2 * BLOCK_SIZE);
            append_durably(&node.log(0), &batch(1, 3_000, 3)).await;
            if is_replayed {
                node.kill();
            } else {
                node.close().await;
            }
            let node = Node::open(&dir, 1).await;
            assert_eq!(read(&node.log(0), 0, 4).await.unwrap().end, Some(offset(2)));
            assert_eq!(read(&node.log(0), 3, 4).await.unwrap().end, Some(offset(4)));
            node.close().await;

            heal(&segment).await;
            let node = Node::open(&dir, 1).await;
            let piece = node.log(0).verify(offset(0)).await.unwrap();
            assert_eq!((piece.batches.len(), node.log(0).fault()), (3, None));
        });
    }
}

#[test]
fn a_bad_sector_in_one_copy_of_a_small_file_costs_nothing() {
    on_sim("copies", |dir| async move {
        let dirs = directories::open(&dir, &["a"]).await.unwrap();
        let id = dirs.first().directory_id();
        let lost = [log_id(0).incarnation].into();
        dirs.first().set_lost_logs(&lost).await.unwrap();
        drop(dirs);
        spoil(&dir.join("first/lost-logs"), 0);
        // Each start replaces the damaged copies.
        for (generation, extension) in (2..).zip(["", "copy", ""]) {
            for name in ["first/meta", "first/directories", "a/meta"] {
                spoil(&dir.join(name).with_extension(extension), 0);
            }
            let dirs = directories::open(&dir, &["a"]).await.unwrap();
            assert!(dirs.is_complete());
            assert_eq!(dirs.first().directory_id(), id);
            assert_eq!(dirs.first().generation(), generation);
            assert_eq!(dirs.first().lost_logs().await.unwrap(), lost);
        }
        spoil(&dir.join("first/directories"), 0);
        assert!(!directories::open(&dir, &[]).await.unwrap().is_complete());
    });
}

#[test]
fn an_outdated_copy_of_meta_does_not_repeat_a_generation() {
    on_sim("outdated_copy", |dir| async move {
        let copy = dir.join("data/meta.copy");
        Node::open(&dir, 1).await.close().await;
        let outdated = this_node().content(&copy);
        Node::open(&dir, 1).await.close().await;
        runtime::write_file_durably(&copy, &outdated).await.unwrap();
        spoil(&dir.join("data/meta"), 0);
        assert_eq!(Node::open(&dir, 1).await.dir.generation(), 3);
    });
}

#[test]
fn a_missing_meta_is_replaced_by_its_copy() {
    on_sim("missing_meta", |dir| async move {
        let node = with_three_batches(&dir).await;
        let id = node.dir.directory_id();
        node.close().await;
        let meta = dir.join("data/meta");
        runtime::remove_file(&meta).await.unwrap();
        spoil(&dir.join("data/clean"), 0);
        let node = Node::open(&dir, 1).await;
        assert_eq!((node.dir.directory_id(), node.dir.generation()), (id, 2));
        assert_eq!(read_all(&node.log(0)).await.len(), 3);
        assert!(runtime::exists(&meta).await.unwrap());
    });
}

#[test]
fn a_lock_file_that_cannot_be_overwritten_still_locks() {
    on_sim("lock", |dir| async move {
        let fault = DiskFault {
            path_contains: "/LOCK".to_owned(),
            ..DiskFault::once(Operation::Write, 0, DiskError::Io)
        };
        this_node().set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
        let _node = Node::open(&dir, 1).await;
        let second = DataDir::open(&dir.join("data"), NodeId(1)).await;
        assert!(matches!(second, Err(Error::Locked { .. })), "{second:?}");
    });
}

#[test]
fn a_bad_sector_in_meta_is_no_outage_of_the_disk() {
    on_sim("meta", |dir| async move {
        let node = Node::open(&dir, 1).await;
        spoil(&dir.join("data/meta"), 0);
        assert!(!node.store.fails_reads().await);
    });
}

#[test]
fn a_bad_sector_in_the_metadata_log_is_damage_only_up_to_its_last_unit() {
    for (block, has_copies) in (0..6).flat_map(|block| [(block, false), (block, true)]) {
        on_sim("metadata_tail", move |dir| async move {
            let data = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
            let (log, mut content) = metadata::open_log(data.layout()).await;
            metadata::append(&log, &mut content, &[7; 9_000]);
            log.sync().await.unwrap();
            drop(log);
            spoil(&dir.join("data").join(metadata::FILE), block * BLOCK_SIZE);
            if !has_copies {
                let tail = dir.join("data").join(metadata::TAIL);
                runtime::remove_file(&tail).await.unwrap();
            }
            let opened = MetadataLog::open(data.layout(), metadata::founder()).await;
            if block < 3 && !has_copies {
                assert!(matches!(opened, Err(Error::Damaged { .. })), "{block}");
            } else {
                assert_eq!(opened.unwrap().1, content);
            }
        });
    }
}

/// Replays the journal, and ends like a process that is killed before it has saved the result.
async fn interrupted_start(dir: &Path) {
    let data = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let known = known(&[log_id(0), log_id(1)]);
    replay_journals(data.layout(), &data.read_journals().await.unwrap(), &known)
        .await
        .unwrap();
}

#[test]
fn a_block_that_an_interrupted_start_has_avoided_is_not_forgotten() {
    on_sim("forgotten", |dir| async move {
        crash_with_unreadable_end(&dir, Watermark::Replicated).await;
        interrupted_start(&dir).await;
        let node = Node::open(&dir, 2).await;
        let keeping = Box::pin(keep_findings(node.store.clone()));
        runtime::timeout(Duration::from_secs(1), keeping)
            .await
            .unwrap_err();
        assert_eq!(node.log(0).damaged_segment(), Some(offset(0)));
    });
}

#[test]
fn batches_that_an_interrupted_start_has_moved_stay_in_their_new_segment() {
    on_sim("moved_run", |dir| async move {
        crash_with_unreadable_end(&dir, Watermark::Local).await;
        interrupted_start(&dir).await;
        heal(&only_segment(&dir, 0)).await;
        let node = Node::open(&dir, 2).await;
        append_durably(&node.log(0), &batch(1, 10, 21)).await;
        node.log(0).set_config(small_segments(ByteCount::kib(16)));
        append_durably(&node.log(0), &batch(1, 20_000, 22)).await;
        node.close().await;
        let node = Node::open(&dir, 2).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 23);
        assert_eq!(node.log(0).fault(), None);
    });
}

both_backends!(
    a_truncated_segment_keeps_its_index_and_expires_with_the_next,
    |dir| async move {
        let config = LogConfig {
            retention_age: Some(Duration::from_secs(10)),
            ..small_segments(ByteCount::kib(64))
        };
        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        for second in 0..9 {
            append_durably(
                &node.log(0),
                &batch_of(&[NOW.0 + 1_000 * second], 20_000, 0, None),
            )
            .await;
        }
        node.close().await;
        let segment = only_segment(&dir, 0);
        let index = async || {
            runtime::read_file(&segment.with_extension("index"), ByteCount::mib(1))
                .await
                .unwrap()
        };
        let before = index().await;
        let file = File::open(&segment, OpenMode::Existing).await.unwrap();
        file.set_len(7 * BLOCK_SIZE).await.unwrap();
        file.close().await.unwrap();

        let node = Node::open_with(&dir, tiny_options(), 1, config)
            .await
            .unwrap();
        let log = node.log(0);
        log.apply_retention(TimestampMs(NOW.0 + 11_500))
            .await
            .unwrap();
        assert_eq!((log.positions().start, index().await), (offset(0), before));
        log.apply_retention(TimestampMs(NOW.0 + 15_500))
            .await
            .unwrap();
        assert_eq!(log.positions().start, offset(6));
        node.close().await;
    }
);

both_backends!(
    an_erased_metadata_log_of_a_member_founds_no_quorum,
    |dir| async move {
        let data = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
        drop(metadata::open_log(data.layout()).await);
        data.record_registration().await.unwrap();
        let tail = dir.join("data").join(metadata::TAIL);
        runtime::remove_file(&tail).await.unwrap();
        for content in [&[][..], &[0; 4096]] {
            runtime::write_file_durably(&dir.join("data").join(metadata::FILE), content)
                .await
                .unwrap();
            let opened =
                MetadataLog::open_to_join(data.layout(), VoterId::new(NodeId(1), [1; 16])).await;
            assert!(
                matches!(opened, Err(Error::Damaged { position: 0, .. })),
                "{opened:?}"
            );
        }
    }
);

both_backends!(
    a_directory_has_a_newer_version_until_its_lost_logs_are_reported,
    |dir| async move {
        let root = dir.join("data");
        for (logs, version) in [([log_id(0).incarnation].into(), 3), ([].into(), 2)] {
            let data = DataDir::open(&root, NodeId(1)).await.unwrap();
            data.set_lost_logs(&logs).await.unwrap();
            drop(data);
            let data = DataDir::open(&root, NodeId(1)).await.unwrap();
            assert_eq!(data.lost_logs().await.unwrap(), logs);
            let meta = runtime::read_file(&root.join("meta"), ByteCount::kib(4)).await;
            assert_eq!(meta.unwrap()[8], version);
        }
    }
);
