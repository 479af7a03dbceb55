//! The files beside a damaged journal return every batch that the damage has not touched.

use std::path::Path;

use runtime::both_backends;
use runtime::sim::this_node;
use runtime::testing::on_sim;
use storage::OldFiles;

use crate::bad_disk::spoil;
use crate::damage::only_segment;
use crate::follow::{copy_durably, stamped};
use crate::journal_heads::newest_file;
use crate::support::*;

pub(crate) async fn salvage(dir: &Path) -> Vec<Stored> {
    let files = OldFiles::open(&dir.join("data")).await.unwrap();
    let mut found = Vec::new();
    let mut visit = |bytes: &[u8]| {
        found.extend(stored(bytes));
        true
    };
    for log in files.logs() {
        files.read(log, offset(0), &mut visit).await.unwrap();
    }
    found
}

/// Leaves four batches in a segment, and three only in the journal.
async fn with_seven_batches(dir: &Path) -> Vec<Stored> {
    let mut node = Node::open(dir, 1).await;
    for seed in 0..7 {
        if seed == 4 {
            node.close().await;
            node = Node::open(dir, 1).await;
        }
        append_durably(&node.log(0), &batch(1, 3_000, seed)).await;
    }
    let all = read_all(&node.log(0)).await;
    node.kill();
    // The store may have written the last three already.
    let segment = only_segment(dir, 0);
    let mut bytes = this_node().content(&segment);
    bytes.truncate(4 * batch(1, 3_000, 0).len());
    runtime::write_file_durably(&segment, &bytes).await.unwrap();
    all
}

#[test]
fn a_bad_sector_costs_only_the_batches_in_it() {
    on_sim("old_sectors", |dir| async move {
        let mut wanted = with_seven_batches(&dir).await;
        let journal = newest_file(&dir).await;
        let body = wanted.remove(5).body;
        let content = this_node().content(&journal);
        let position = content.windows(body.len()).position(|it| it == body);
        // The file loses both copies of its header too.
        for position in [0, 4_096, u64::try_from(position.unwrap()).unwrap()] {
            spoil(&journal, position);
        }
        spoil(&only_segment(&dir, 0), 4_096);
        wanted.drain(1..3);
        assert!(salvage(&dir).await == wanted);
    });
}

#[test]
fn a_flipped_bit_in_any_field_of_a_batch_costs_no_other_batch() {
    on_sim("old_bits", |dir| async move {
        let all = with_seven_batches(&dir).await;
        for position in 0..80 {
            flip(&only_segment(&dir, 0), position).await;
            let found = salvage(&dir).await;
            assert!(all[1..].iter().all(|it| found.contains(it)), "{position}");
            flip(&only_segment(&dir, 0), position).await;
        }
    });
}

#[test]
fn a_batch_with_a_damaged_base_offset_returns_in_its_place() {
    on_sim("old_offsets", |dir| async move {
        let all = with_seven_batches(&dir).await;
        let size = u64::try_from(batch(1, 3_000, 0).len()).unwrap();
        for position in (0..4).flat_map(|it| it * size + 4..it * size + 8) {
            flip(&only_segment(&dir, 0), position).await;
            assert!(salvage(&dir).await == all, "{position}");
            flip(&only_segment(&dir, 0), position).await;
        }
    });
}

#[test]
fn the_last_batch_of_a_segment_with_gaps_returns_in_its_place_before_the_journal() {
    on_sim("old_last_offset", |dir| async move {
        let sent = [0, 2, 3, 4, 5, 6].map(|first| stamped(&batch(1, 3_000, 0), first, 0));
        let node = Node::open(&dir, 1).await;
        copy_durably(&node.log(0), &sent[..3]).await;
        node.close().await;
        let node = Node::open(&dir, 1).await;
        copy_durably(&node.log(0), &sent[3..]).await;
        assert!(node.log(0).has_gaps());
        node.kill();
        // The store may have written the last three already.
        let segment = only_segment(&dir, 0);
        let bytes = sent[..3].concat();
        runtime::write_file_durably(&segment, &bytes).await.unwrap();
        let wanted = stored(&sent.concat());
        let last = u64::try_from(2 * sent[0].len()).unwrap();
        for position in last + 4..last + 8 {
            flip(&segment, position).await;
            assert!(salvage(&dir).await == wanted, "{position}");
            flip(&segment, position).await;
        }
    });
}

#[test]
fn a_gap_that_the_journal_does_not_know_costs_no_batch() {
    for offsets in [&[8_i64][..], &[8, 9, 11]] {
        on_sim("old_gaps", move |dir| async move {
            let mut wanted = with_seven_batches(&dir).await;
            // A compaction has replaced the journal's batches with some that the journal has lost.
            let segment = only_segment(&dir, 0);
            let mut bytes = this_node().content(&segment);
            let mut later = bytes[..batch(1, 3_000, 0).len()].to_vec();
            for first in offsets {
                later[..8].copy_from_slice(&first.to_be_bytes());
                wanted.extend(stored(&later));
                bytes.extend_from_slice(&later);
            }
            runtime::write_file_durably(&segment, &bytes).await.unwrap();
            assert!(salvage(&dir).await == wanted, "{offsets:?}");
        });
    }
}

#[test]
fn the_copy_of_a_range_neither_moves_nor_hides_batches_in_the_backup_beside_it() {
    on_sim("old_overlaps", |dir| async move {
        let at = |first: i64| {
            let mut bytes = batch(1, 10, 0).to_vec();
            record::stamp(&mut bytes, offset(first), epoch(0));
            bytes
        };
        let folder = dir.join("data/logs").join(log_id(0).directory_name());
        runtime::create_dir_all(&folder).await.unwrap();
        let whole = [0, 1, 5, 6, 7].map(at).concat();
        for (first, bytes) in [(0, &whole), (5, &at(5))] {
            let path = folder.join(format!("{first:020}.log"));
            runtime::write_file_durably(&path, bytes).await.unwrap();
        }
        let files = OldFiles::open(&dir.join("data")).await.unwrap();
        let log = files.logs().next().unwrap();
        for from in [0, 7] {
            let mut found = Vec::new();
            let mut visit = |bytes: &[u8]| {
                found.extend(stored(bytes));
                true
            };
            files.read(log, offset(from), &mut visit).await.unwrap();
            assert!(found == stored(&whole), "{from}");
        }
    });
}

#[test]
fn overlapping_files_of_a_backup_return_each_batch_once_and_in_order() {
    on_sim("old_merges", |dir| async move {
        let at = |first: i64| {
            let mut bytes = batch(1, 10, 0).to_vec();
            record::stamp(&mut bytes, offset(first), epoch(0));
            bytes
        };
        let file = |offsets: &[i64]| offsets.iter().copied().flat_map(at).collect::<Vec<u8>>();
        let emptied = record::empty_batch(offset(5), 1, epoch(0)).to_vec();
        let folder = dir.join("data/logs").join(log_id(0).directory_name());
        runtime::create_dir_all(&folder).await.unwrap();
        for (whole, range, wanted) in [
            (file(&[0, 1, 5]), at(5), vec![0, 1, 5]),
            (file(&[0, 1, 7, 8]), at(5), vec![0, 1, 5, 7, 8]),
            (file(&[0, 6, 9]), file(&[5, 6, 7]), vec![0, 5, 6, 7, 9]),
            ([at(0), emptied.clone()].concat(), at(5), vec![0, 5]),
            (file(&[0, 5]), emptied, vec![0, 5]),
        ] {
            for (first, bytes) in [(0, &whole), (5, &range)] {
                let path = folder.join(format!("{first:020}.log"));
                runtime::write_file_durably(&path, bytes).await.unwrap();
            }
            assert!(salvage(&dir).await == stored(&file(&wanted)), "{wanted:?}");
        }
    });
}

#[test]
fn a_chunk_from_an_earlier_lap_of_the_ring_replaces_no_batch() {
    on_sim("old_laps", |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for number in 0..150 {
            append_durably(&log, &batch(1, 3_000, 0)).await;
            log.truncate(offset(number)).await.unwrap();
            append_durably(&log, &batch(1, 20_000, 1)).await;
        }
        let wanted = read_all(&log).await;
        node.close().await;
        assert!(salvage(&dir).await == wanted);
    });
}

both_backends!(
    batches_of_any_size_return_once_unless_they_were_truncated,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for (seed, size) in (0..).zip([10, 30_000, 600_000, 5_000, 100_000, 10, 10, 10]) {
            append_durably(&log, &batch(1, size, seed)).await;
        }
        log.truncate(offset(5)).await.unwrap();
        append_durably(&log, &batch(2, 20, 9)).await;
        let wanted = read_all(&log).await;
        node.close().await;
        assert!(salvage(&dir).await == wanted);
    }
);

both_backends!(
    a_copy_from_the_middle_of_a_batch_returns_that_batch,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        let log = node.log(0);
        for seed in 0..2 {
            append_durably(&log, &batch(5, 10, seed)).await;
        }
        let wanted = read_all(&log).await;
        let copy = log.set_aside(offset(4)).await.unwrap();
        node.close().await;
        let logs = dir.join("copy/data/logs");
        runtime::create_dir_all(&logs).await.unwrap();
        let moved = logs.join(log_id(0).directory_name());
        runtime::rename(&copy, &moved).await.unwrap();
        assert!(salvage(&dir.join("copy")).await == wanted);
    }
);
