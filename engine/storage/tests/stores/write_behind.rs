//! Indexes and snapshots are written in the background, so that loading a log reads little data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use record::Producer;
use runtime::both_backends;
use runtime::testing::time_limit;
use storage::StoreOptions;
use types::{ByteCount, ProducerEpoch, ProducerId, Sequence};

use crate::support::*;

/// Returns the directory of the only log.
async fn log_directory(dir: &Path) -> PathBuf {
    let logs = dir.join("data").join("logs");
    let listed = runtime::list_dir(&logs).await.expect("the log is there");
    logs.join(&listed.first().expect("there is one log").name)
}

/// Waits until the file has at least `size_min` bytes.
async fn wait_for_size(path: &Path, size_min: usize) {
    let has_grown = async {
        loop {
            let read = runtime::read_file(path, ByteCount::mib(1)).await;
            if read.is_ok_and(|bytes| bytes.len() >= size_min) {
                return;
            }
            runtime::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = runtime::timeout(time_limit(Duration::from_secs(20)), has_grown).await;
    assert!(waited.is_ok(), "{} did not grow", path.display());
}

both_backends!(
    index_and_snapshot_are_written_every_8_mib,
    |dir| async move {
        let node = Node::open_with(&dir, StoreOptions::default(), 1, config())
            .await
            .unwrap();
        let log = node.log(0);
        // Twenty batches of 1 MiB, which is too few to fill a block of index entries.
        for number in 0..20 {
            let producer = Producer {
                id: ProducerId(77),
                epoch: ProducerEpoch(0),
                base_sequence: Sequence::new(number).unwrap(),
            };
            append_durably(&log, &batch_of(&[NOW.0], 1024 * 1024, 1, Some(producer))).await;
        }
        let directory = log_directory(&dir).await;
        // The index has a header and at least eight 32-byte entries, padded with zeros to a block.
        wait_for_size(&directory.join("00000000000000000000.index"), 4096).await;
        wait_for_size(&directory.join("snapshot-1"), 1).await;
        node.close().await;
    }
);

both_backends!(
    the_index_of_a_quiet_log_is_written_after_32_entries,
    |dir| async move {
        let node = Node::open_with(&dir, StoreOptions::default(), 1, config())
            .await
            .unwrap();
        let log = node.log(0);
        // An index is written at most once per second, so wait out the first second.
        runtime::sleep(Duration::from_millis(1100)).await;
        // These 70 entries are enough to trigger a write, although they are less than a block and
        // cover far less than 8 MiB.
        for seed in 0..70 {
            append_durably(&log, &batch(1, 16 * 1024, seed)).await;
        }
        let directory = log_directory(&dir).await;
        wait_for_size(&directory.join("00000000000000000000.index"), 4096).await;
        node.close().await;
    }
);
