//! Corruption in the head of a journal file never causes silent loss of acknowledged data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::{DiskError, DiskFault, DiskPlan, Operation, this_node};
use runtime::testing::on_sim;
use runtime::{AlignedBuffer, BlockingWork, File, OpenMode, both_backends};
use storage::{DataDir, Error, OpenLog, ShardStore, replay_journals};
use types::{ByteCount, NodeId, ShardId};

use crate::bad_disk::spoil;
use crate::bad_sectors::with_three_batches;
use crate::support::*;

/// The size of a journal head in blocks for a shard with few logs: two headers and two tables.
const HEAD_BLOCKS: u64 = 4;

/// Returns the most recently started journal file of the latest generation.
pub(crate) async fn newest_file(dir: &Path) -> PathBuf {
    let shard = dir.join("data/shard-0");
    let mut newest = None;
    for entry in runtime::list_dir(&shard).await.unwrap() {
        if !entry.name.starts_with("journal-") {
            continue;
        }
        let path = shard.join(&entry.name);
        let bytes = runtime::read_file(&path, ByteCount::mib(64)).await.unwrap();
        if bytes.is_empty() {
            // The process was killed right after it created the file.
            continue;
        }
        let generation = u32::from_le_bytes(bytes[16..20].try_into().unwrap());
        let counter = u64::from_le_bytes(bytes[24..32].try_into().unwrap());
        newest = newest.max(Some((generation, counter, path)));
    }
    newest.unwrap().2
}

async fn corrupt(path: &Path, blocks: impl Iterator<Item = u64>) {
    let file = File::open(path, OpenMode::Existing).await.unwrap();
    for block in blocks {
        let garbage = AlignedBuffer::filled(4096, |bytes| {
            bytes.fill(0xA7);
            bytes.len()
        });
        file.write_at_synced(garbage, block * 4096).await.unwrap();
    }
    file.close().await.unwrap();
}

/// Appends `batches` acknowledged batches and kills the node, leaving them in the journal.
async fn append_and_kill(dir: &Path, batches: u64) {
    let node = Node::open(dir, 1).await;
    for seed in 0..batches {
        append_durably(&node.log(0), &batch(1, 8_000, seed)).await;
    }
    node.kill();
}

/// Interrupts a start before `ends` lists its journal. A later crash cannot tear the first head.
async fn kill_after_first_head(dir: &Path) {
    let data = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let id = log_id(0);
    let journals = data.read_journals().await.unwrap();
    let replayed = replay_journals(data.layout(), &journals, &known(&[id]))
        .await
        .unwrap();
    data.persist_ends(&replayed).await.unwrap();
    let logs = vec![OpenLog {
        id,
        config: config(),
        end: replayed.end_of(id.incarnation),
    }];
    let work = BlockingWork::new();
    let store = ShardStore::open(data.layout(), ShardId(0), tiny_options(), logs, work).await;
    drop((store.unwrap(), data));
    runtime::testing::finish_file_operations();
}

/// Starts twice, because a refused start must leave the evidence for the next one.
async fn assert_damage_is_reported(dir: &Path) {
    for _ in 0..2 {
        let opened = Node::open_with(dir, tiny_options(), 1, config()).await;
        assert!(matches!(opened, Err(Error::JournalDamaged { .. })));
    }
}

async fn assert_loss_is_reported(dir: &Path) {
    for _ in 0..2 {
        let opened = Node::open_with(dir, tiny_options(), 1, config()).await;
        let error = opened.err();
        assert!(
            matches!(&error, Some(Error::JournalDamaged { path, .. }) if path.ends_with("shard-0")),
            "{error:?}"
        );
    }
}

both_backends!(
    one_corrupt_block_in_the_newest_head_loses_nothing,
    |dir| async move {
        for block in 0..HEAD_BLOCKS {
            let dir = dir.join(block.to_string());
            append_and_kill(&dir, 50).await;
            corrupt(&newest_file(&dir).await, std::iter::once(block)).await;
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 50);
            node.close().await;
        }
    }
);

both_backends!(
    a_fully_corrupt_newest_head_is_reported_and_never_skipped,
    |dir| async move {
        // With 3 batches, the corrupt head is the only one of its generation. With 50, there is an
        // older one.
        for batches in [3, 50] {
            let dir = dir.join(batches.to_string());
            append_and_kill(&dir, 30).await;
            append_and_kill(&dir, batches).await;
            corrupt(&newest_file(&dir).await, 0..HEAD_BLOCKS).await;
            for _ in 0..2 {
                let opened = Node::open_with(&dir, tiny_options(), 1, config()).await;
                let error = opened.err().expect("acknowledged records are missing");
                assert!(matches!(error, Error::JournalDamaged { .. }), "{error:?}");
            }
        }
    }
);

both_backends!(
    a_newest_head_with_no_chunks_after_it_may_be_torn,
    |dir| async move {
        append_and_kill(&dir, 50).await;
        kill_after_first_head(&dir).await;
        corrupt(&newest_file(&dir).await, 0..HEAD_BLOCKS).await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 50);
        node.close().await;
        corrupt(&newest_file(&dir).await, 0..HEAD_BLOCKS).await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 50);
        node.close().await;
    }
);

both_backends!(
    a_synced_head_with_no_chunks_after_it_needs_one_intact_copy,
    |dir| async move {
        append_and_kill(&dir, 50).await;
        Node::open(&dir, 1).await.kill();
        for block in 0..HEAD_BLOCKS {
            let newest = newest_file(&dir).await;
            let intact = runtime::read_file(&newest, ByteCount::mib(1)).await;
            // Nothing shows that this damage has not also erased chunks.
            corrupt(&newest, 0..HEAD_BLOCKS).await;
            assert_loss_is_reported(&dir).await;
            runtime::write_file_durably(&newest, &intact.unwrap())
                .await
                .unwrap();
            corrupt(&newest, std::iter::once(block)).await;
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 50);
            node.kill();
        }
    }
);

both_backends!(a_lost_journal_is_reported, |dir| async move {
    for loss in ["folder", "files", "content"] {
        let dir = dir.join(loss);
        append_and_kill(&dir, 3).await;
        let shard = dir.join("data/shard-0");
        runtime::rename(&shard, &dir.join("away")).await.unwrap();
        if loss != "folder" {
            runtime::create_dir_all(&shard).await.unwrap();
        }
        if loss == "content" {
            for (name, size) in [("journal-0", 0), ("journal-1", 65_536)] {
                let zeros = vec![0; size];
                runtime::write_file_durably(&shard.join(name), &zeros)
                    .await
                    .unwrap();
            }
        }
        let opened = Node::open_with(&dir, tiny_options(), 1, config()).await;
        assert!(
            matches!(opened, Err(Error::JournalDamaged { path, .. }) if path == shard),
            "{loss}"
        );
        if loss != "folder" {
            runtime::remove_dir_all(&shard).await.unwrap();
        }
        runtime::rename(&dir.join("away"), &shard).await.unwrap();
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 3);
        node.close().await;
    }
});

both_backends!(a_lost_newest_file_is_reported, |dir| async move {
    // The ring has wrapped around after 150 batches.
    for batches in [30, 150] {
        let dir = dir.join(batches.to_string());
        append_and_kill(&dir, batches).await;
        let newest = newest_file(&dir).await;
        runtime::rename(&newest, &dir.join("away")).await.unwrap();
        assert_loss_is_reported(&dir).await;
        for size in [0, 256 * 1024] {
            let zeros = vec![0; size];
            runtime::write_file_durably(&newest, &zeros).await.unwrap();
            assert_loss_is_reported(&dir).await;
        }
        runtime::rename(&dir.join("away"), &newest).await.unwrap();
        let node = Node::open(&dir, 1).await;
        let count = read_all(&node.log(0)).await.len();
        assert_eq!(u64::try_from(count).unwrap(), batches);
        node.close().await;
    }
});

#[test]
fn a_truncated_newest_file_is_reported_if_it_may_have_lost_a_chunk() {
    for blocks in 1..=HEAD_BLOCKS + 4 {
        on_sim("truncated", move |dir| async move {
            with_three_batches(&dir).await.kill();
            let newest = newest_file(&dir).await;
            let file = File::open(&newest, OpenMode::Existing).await.unwrap();
            file.set_len(blocks * 4096).await.unwrap();
            file.close().await.unwrap();
            let opened = Node::open_with(&dir, tiny_options(), 1, config()).await;
            if blocks == HEAD_BLOCKS + 4 {
                assert_eq!(read_all(&opened.unwrap().log(0)).await.len(), 3);
            } else {
                assert!(
                    matches!(opened, Err(Error::JournalDamaged { .. })),
                    "{blocks}"
                );
                assert_damage_is_reported(&dir).await;
            }
        });
    }
}

/// Stops cleanly but leaves `ends` as it was and erases nothing, like releases up to 0.6.0.
async fn close_without_recording(dir: &Path, node: Node) {
    let mut before = Vec::new();
    for (path, _) in this_node().files() {
        if path.ends_with("ends") || path.to_string_lossy().contains("/journal-") {
            before.push((this_node().content(&path), path));
        }
    }
    let current = newest_file(dir).await;
    node.close().await;
    let newest = newest_file(dir).await;
    for (content, path) in before {
        if path.ends_with("ends") || (newest != current && path != newest) {
            runtime::write_file_durably(&path, &content).await.unwrap();
        }
    }
}

#[test]
fn a_clean_stop_without_a_closing_head_hides_no_damage() {
    for is_truncated in [false, true] {
        on_sim("unclosed", move |dir| async move {
            close_without_recording(&dir, with_three_batches(&dir).await).await;
            // A ring without a free file gets no closing head.
            let closing = newest_file(&dir).await;
            runtime::remove_file(&closing).await.unwrap();
            let newest = newest_file(&dir).await;
            if is_truncated {
                let file = File::open(&newest, OpenMode::Existing).await.unwrap();
                file.set_len(HEAD_BLOCKS * 4096).await.unwrap();
                file.close().await.unwrap();
            } else {
                corrupt(&newest, std::iter::once(HEAD_BLOCKS)).await;
            }
            assert_damage_is_reported(&dir).await;
        });
    }
}

#[test]
fn a_flipped_bit_in_the_last_write_before_a_clean_stop_is_not_taken_for_a_torn_write() {
    on_sim("unclosed_end", |dir| async move {
        let node = with_three_batches(&dir).await;
        let body = read_all(&node.log(0)).await.pop().unwrap().body;
        close_without_recording(&dir, node).await;
        let closing = newest_file(&dir).await;
        runtime::remove_file(&closing).await.unwrap();
        let newest = newest_file(&dir).await;
        let content = this_node().content(&newest);
        let position = content.windows(body.len()).position(|it| it == body);
        let position = u64::try_from(position.unwrap()).unwrap();
        flip(&newest, position).await;
        drop(DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap());
        assert_damage_is_reported(&dir).await;
        flip(&newest, position).await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 3);
        assert!(!runtime::exists(&dir.join("data/clean")).await.unwrap());
    });
}

#[test]
fn the_marker_of_an_earlier_run_does_not_turn_a_torn_write_into_damage() {
    on_sim("stale_marker", |dir| async move {
        Node::open(&dir, 1).await.close().await;
        let path = dir.join("data/clean");
        let marker = this_node().content(&path);
        with_three_batches(&dir).await.kill();
        runtime::write_file_durably(&path, &marker).await.unwrap();
        flip(&newest_file(&dir).await, (HEAD_BLOCKS + 2) * 4096 + 1_000).await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 2);
    });
}

#[test]
fn the_marker_of_a_later_run_does_not_survive_a_restore() {
    on_sim("later_marker", |dir| async move {
        with_three_batches(&dir).await.kill();
        let path = dir.join("data/clean");
        runtime::write_file_durably(&path, b"clean 9\n")
            .await
            .unwrap();
        flip(&newest_file(&dir).await, (HEAD_BLOCKS + 2) * 4096 + 1_000).await;
        // Even a start that fails removes it, because the generation would catch up.
        drop(DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap());
        assert!(!runtime::exists(&path).await.unwrap());
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 2);
    });
}

#[test]
fn every_start_notices_the_loss_of_the_last_chunk_together_with_the_closing_write() {
    for blanks in [0, 1] {
        on_sim("erased_end", move |dir| async move {
            with_unfinished_spare_file(&dir, blanks).await.close().await;
            let path = dir.join("data/shard-0/journal-0");
            corrupt(&path, HEAD_BLOCKS + 2..HEAD_BLOCKS + 4 + blanks).await;
            runtime::remove_file(&dir.join("data/clean")).await.unwrap();
            assert_damage_is_reported(&dir).await;
        });
    }
}

/// Returns a node with three chunks of one block each. With `blanks` of 1, a pause has added a chunk without
/// records. Its second file hangs after the first write.
async fn with_unfinished_spare_file(dir: &Path, blanks: u64) -> Node {
    let hang = DiskError::Delay(Duration::from_secs(20));
    this_node().set_disk(DiskPlan {
        faults: vec![DiskFault {
            path_contains: "/journal-1".to_owned(),
            ..DiskFault::once(Operation::Write, 1, hang)
        }],
        ..DiskPlan::default()
    });
    let node = Node::open(dir, 1).await;
    for seed in 0..3 {
        append_durably(&node.log(0), &batch(1, 3_000, seed)).await;
    }
    runtime::sleep(Duration::from_millis(500 + 1_000 * blanks)).await;
    assert_eq!(node.store.metrics().journal_size_bytes, 256 * 1024);
    node
}

#[test]
fn every_start_refuses_a_damaged_last_write_after_a_clean_stop_without_a_free_file() {
    // The first byte is in the chunk's header, and the second in its batch.
    for (byte, blanks) in [(32, 0), (1_000, 0), (32, 1), (1_000, 1)] {
        on_sim("no_free_file", move |dir| async move {
            close_without_recording(&dir, with_unfinished_spare_file(&dir, blanks).await).await;
            let path = dir.join("data/shard-0/journal-0");
            let position = (HEAD_BLOCKS + 2) * 4096 + byte;
            flip(&path, position).await;
            assert_damage_is_reported(&dir).await;
            flip(&path, position).await;
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}

#[test]
fn the_empty_chunk_that_closes_a_journal_may_be_torn() {
    for blanks in [0, 1] {
        on_sim("torn_close", move |dir| async move {
            let node = with_unfinished_spare_file(&dir, blanks).await;
            node.store.close().await.unwrap();
            node.kill();
            let path = dir.join("data/shard-0/journal-0");
            corrupt(&path, std::iter::once(HEAD_BLOCKS + 3 + blanks)).await;
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}

#[test]
fn a_bad_sector_in_an_unfinished_spare_file_is_no_damage() {
    for blanks in [0, 1] {
        on_sim("unfinished", move |dir| async move {
            with_unfinished_spare_file(&dir, blanks).await.kill();
            spoil(&dir.join("data/shard-0/journal-1"), 10 * 4096);
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}

#[test]
fn a_bad_sector_in_a_spare_file_without_a_head_is_no_damage() {
    for block in [0, 1, 2, 3, 4, 10, 63] {
        on_sim("headless", move |dir| async move {
            with_three_batches(&dir).await.kill();
            // A power failure can undo the first write to a new file, or tear a head.
            let unfinished = dir.join("data/shard-0/journal-1");
            let zeros = vec![0; 256 * 1024];
            runtime::write_file_durably(&unfinished, &zeros)
                .await
                .unwrap();
            let torn = dir.join("data/shard-0/journal-2");
            corrupt(&torn, 0..2).await;
            spoil(&unfinished, block * 4096);
            spoil(&torn, block * 4096);
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}

#[test]
fn an_unreadable_newest_file_is_reported_even_without_a_seal() {
    // The damage begins at the headers or at the tables.
    for block in [0, 2] {
        on_sim("unsealed", move |dir| async move {
            switch_files_and_kill(&dir, DiskError::Full).await;
            let newest = newest_file(&dir).await;
            this_node().make_unreadable(&newest, block * 4096..10 * 4096);
            assert_damage_is_reported(&dir).await;
        });
    }
}

#[test]
fn a_newest_file_with_a_corrupt_head_and_an_unreadable_chunk_is_reported() {
    on_sim("hidden_chunk", |dir| async move {
        switch_files_and_kill(&dir, DiskError::Delay(Duration::from_millis(1))).await;
        let newest = newest_file(&dir).await;
        corrupt(&newest, 0..HEAD_BLOCKS).await;
        spoil(&newest, HEAD_BLOCKS * 4096);
        assert_damage_is_reported(&dir).await;
    });
}

#[test]
fn a_bad_sector_behind_a_closing_head_is_no_damage_after_an_aborted_start() {
    on_sim("aborted_start", |dir| async move {
        with_three_batches(&dir).await.close().await;
        spoil(&newest_file(&dir).await, HEAD_BLOCKS * 4096);
        drop(DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap());
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 3);
    });
}

#[test]
fn a_damaged_spare_file_does_not_hide_the_loss_of_the_first() {
    on_sim("spare", |dir| async move {
        with_three_batches(&dir).await.kill();
        let shard = dir.join("data/shard-0");
        runtime::remove_file(&shard.join("journal-0"))
            .await
            .unwrap();
        corrupt(&shard.join("journal-1"), 0..2).await;
        assert_loss_is_reported(&dir).await;
    });
}

/// Fills the first file with 59 batches. All later writes to the file `faulty` meet `error`.
async fn with_full_file(dir: &Path, faulty: &str, error: DiskError) -> Node {
    let node = with_three_batches(dir).await;
    let first = dir.join("data/shard-0/journal-0");
    let blocks = ByteCount::of(&this_node().content(&first)).0 / 4096;
    // Each batch takes a block, and the last block is reserved.
    for seed in HEAD_BLOCKS + 3..blocks - 1 {
        append_durably(&node.log(0), &batch(1, 10, seed)).await;
    }
    assert_eq!(newest_file(dir).await, first);
    this_node().set_disk(DiskPlan {
        faults: vec![DiskFault {
            path_contains: faulty.to_owned(),
            times: u64::MAX,
            ..DiskFault::once(Operation::Write, 0, error)
        }],
        ..DiskPlan::default()
    });
    node
}

#[test]
fn the_head_of_a_later_file_may_be_torn() {
    on_sim("torn_head", |dir| async move {
        let delay = Duration::from_secs(2);
        let node = with_full_file(&dir, "/journal-1", DiskError::Delay(delay)).await;
        let log = node.log(0);
        let appended = append(&log, &batch(1, 10, 0)).await.unwrap();
        let durable = runtime::timeout(delay / 2, log.durable_to(appended.end)).await;
        assert!(durable.is_err());
        node.kill();
        this_node().set_disk(DiskPlan::default());
        // The delayed write must not undo the damage.
        runtime::sleep(delay).await;
        corrupt(&dir.join("data/shard-0/journal-1"), 0..HEAD_BLOCKS).await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 59);
    });
}

/// Kills a node once a batch in the second file is durable. The seal's writes meet `error`.
async fn switch_files_and_kill(dir: &Path, error: DiskError) {
    let node = with_full_file(dir, "/journal-0", error).await;
    append_durably(&node.log(0), &batch(1, 10, 0)).await;
    assert!(newest_file(dir).await.ends_with("journal-1"));
    node.kill();
    this_node().set_disk(DiskPlan::default());
}

#[test]
fn the_first_batch_of_a_file_waits_for_the_seal_of_the_previous_one() {
    on_sim("slow_seal", |dir| async move {
        switch_files_and_kill(&dir, DiskError::Delay(Duration::from_secs(1))).await;
        let newest = newest_file(&dir).await;
        runtime::remove_file(&newest).await.unwrap();
        assert_loss_is_reported(&dir).await;
    });
}

#[test]
fn a_seal_that_finds_the_disk_full_blocks_no_append() {
    on_sim("full_seal", |dir| async move {
        switch_files_and_kill(&dir, DiskError::Full).await;
        let node = Node::open(&dir, 1).await;
        assert_eq!(read_all(&node.log(0)).await.len(), 60);
    });
}

#[test]
fn a_failed_seal_acknowledges_nothing_and_loses_nothing() {
    on_sim("failed_seal", |dir| async move {
        let node = with_full_file(&dir, "/journal-0", DiskError::Io).await;
        let log = node.log(0);
        let appended = append(&log, &batch(1, 10, 0)).await.unwrap();
        assert!(log.durable_to(appended.end).await.is_err());
        node.kill();
        this_node().set_disk(DiskPlan::default());
        let node = Node::open(&dir, 1).await;
        assert!(read_all(&node.log(0)).await.len() >= 59);
    });
}

#[test]
fn a_failed_write_of_either_header_of_the_ends_file_loses_nothing() {
    for (after, error) in [(0, DiskError::Io), (1, DiskError::Io), (0, DiskError::Full)] {
        on_sim("recording", move |dir| async move {
            append_and_kill(&dir, 3).await;
            let node = Node::open(&dir, 1).await;
            let fault = DiskFault {
                path_contains: "/ends".to_owned(),
                times: u64::MAX,
                ..DiskFault::once(Operation::Write, after, error)
            };
            this_node().set_disk(DiskPlan {
                faults: vec![fault],
                ..DiskPlan::default()
            });
            let recorded = node.dir.record_journals().await;
            assert_eq!(recorded.is_ok(), error == DiskError::Full);
            node.kill();
            this_node().set_disk(DiskPlan::default());
            corrupt(&dir.join("data/ends"), std::iter::once(after)).await;
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}

#[test]
fn a_damaged_header_of_the_ends_file_is_replaced_before_the_intact_one() {
    for damaged in [0, 1] {
        on_sim("header_order", move |dir| async move {
            let node = with_three_batches(&dir).await;
            let path = dir.join("data/ends");
            corrupt(&path, std::iter::once(damaged)).await;
            this_node().set_disk(DiskPlan {
                faults: vec![DiskFault {
                    path_contains: "/ends".to_owned(),
                    times: u64::MAX,
                    ..DiskFault::once(Operation::Write, 1, DiskError::Io)
                }],
                ..DiskPlan::default()
            });
            assert!(node.dir.record_journals().await.is_err());
            node.kill();
            this_node().set_disk(DiskPlan::default());
            // A power failure tears the write to the header that was intact.
            corrupt(&path, std::iter::once(1 - damaged)).await;
            let node = Node::open(&dir, 1).await;
            assert_eq!(read_all(&node.log(0)).await.len(), 3);
        });
    }
}
