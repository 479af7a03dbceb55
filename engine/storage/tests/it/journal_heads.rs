//! Corruption in the head of a journal file never causes silent loss of acknowledged data.

use std::path::{Path, PathBuf};

use runtime::{AlignedBuffer, File, OpenMode, both_backends};
use storage::Error;
use types::ByteCount;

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
        let node = Node::open(&dir, 1).await;
        node.kill();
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
