//! The stores of one data directory share their syncs.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use runtime::testing::on_sim;
use runtime::{BlockingWork, both_backends};
use storage::{Error, Log, ShardStore, StoreOptions};
use types::{ByteCount, ShardId};

use crate::support::{
    Node, append, append_durably, batch, config, flip, log_id, read_all, roomy_reserve,
};

/// After the first pause a store has written its shared chunks. After the second, a chunk without records follows.
const PAUSES: [Duration; 2] = [Duration::from_millis(1_500), Duration::from_secs(3)];

/// Two stores with a log each, on a disk with so few syncs that appends wait for them.
struct Pair {
    node: Node,
    second: ShardStore,
    log: Rc<Log>,
}

impl Pair {
    async fn open(dir: &Path) -> Self {
        let options = StoreOptions {
            syncs_per_second_max: Some(20),
            ..roomy_reserve()
        };
        let node = Node::open_with(dir, options, 1, config())
            .await
            .expect("the disk has no faults");
        let work = BlockingWork::new();
        let second = ShardStore::open(node.dir.layout(), ShardId(1), options, Vec::new(), work);
        let second = second.await.expect("the disk has no faults");
        node.dir
            .record_journals()
            .await
            .expect("the disk has no faults");
        let log = second.create_log(log_id(1), config());
        Self { node, second, log }
    }

    /// Appends until the first store has synced a batch of the second. Returns the second's batches.
    async fn share(&self) -> usize {
        let before = self.second.shared_chunks();
        for seed in 0..1_000 {
            append(&self.node.log(0), &batch(1, 10, seed))
                .await
                .expect("the disk has no faults");
            runtime::yield_now().await;
            let appended = append_durably(&self.log, &batch(1, 10, seed)).await;
            if self.second.shared_chunks() > before {
                return usize::try_from(appended.end.get()).expect("the offset is small");
            }
        }
        unreachable!("the stores never share a sync");
    }

    fn kill(self) {
        drop((self.second, self.log));
        self.node.kill();
    }
}

fn guard(dir: &Path) -> PathBuf {
    dir.join("data/shard-1/journal-4294967294")
}

/// Flips a bit in the last chunk of the second store.
async fn damage_last_chunk(dir: &Path) {
    let path = dir.join("data/shard-1/journal-0");
    let bytes = runtime::read_file(&path, ByteCount::mib(1))
        .await
        .expect("the file exists");
    let last = bytes.chunks(64).rposition(|it| it.starts_with(b"rrch"));
    flip(&path, ByteCount::from(last.expect("it has a chunk") * 64).0).await;
}

/// Returns the shard whose journal a start reports as damaged.
async fn damaged_shard(dir: &Path) -> Option<ShardId> {
    match Node::open_with(dir, roomy_reserve(), 2, config()).await {
        Err(Error::JournalDamaged { shard, .. }) => Some(shard),
        _ => None,
    }
}

both_backends!(
    a_batch_that_another_store_has_synced_survives_a_kill,
    |dir| async move {
        let pair = Pair::open(&dir).await;
        let count = pair.share().await;
        pair.kill();
        assert!(runtime::exists(&guard(&dir)).await.unwrap());
        let node = Node::open(&dir, 2).await;
        assert_eq!(read_all(&node.log(1)).await.len(), count);
        node.close().await;
    }
);

#[test]
fn a_batch_that_exists_only_as_a_copy_is_salvaged() {
    on_sim("salvage", |dir| async move {
        let pair = Pair::open(&dir).await;
        pair.share().await;
        let mut wanted = read_all(&pair.node.log(0)).await;
        wanted.extend(read_all(&pair.log).await);
        pair.kill();
        assert_eq!(crate::old_files::salvage(&dir).await, wanted);
    });
}

#[test]
fn a_closed_journal_admits_earlier_releases() {
    on_sim("closed", |dir| async move {
        let pair = Pair::open(&dir).await;
        let count = pair.share().await;
        pair.second.close().await.unwrap();
        pair.kill();
        assert!(!runtime::exists(&guard(&dir)).await.unwrap());
        let node = Node::open(&dir, 2).await;
        assert_eq!(read_all(&node.log(1)).await.len(), count);
    });
}

#[test]
fn an_idle_store_soon_writes_its_own_journal_and_then_rests() {
    on_sim("idle", |dir| async move {
        let pair = Pair::open(&dir).await;
        let count = pair.share().await;
        let syncs = pair.second.metrics().syncs;
        runtime::sleep(Duration::from_secs(5)).await;
        assert_eq!(pair.second.metrics().syncs, syncs + 1);
        pair.kill();
        let node = Node::open(&dir, 2).await;
        assert_eq!(read_all(&node.log(1)).await.len(), count);
    });
}

#[test]
fn a_copy_proves_that_the_last_chunk_of_its_owner_is_damaged() {
    on_sim("proof", |dir| async move {
        let pair = Pair::open(&dir).await;
        pair.share().await;
        pair.kill();
        damage_last_chunk(&dir).await;
        assert_eq!(damaged_shard(&dir).await, Some(ShardId(1)));
    });
}

#[test]
fn a_copy_proves_that_the_journal_of_its_owner_is_missing() {
    on_sim("missing", |dir| async move {
        let pair = Pair::open(&dir).await;
        pair.share().await;
        pair.kill();
        runtime::remove_dir_all(&dir.join("data/shard-1"))
            .await
            .unwrap();
        let opened = Node::open_with(&dir, roomy_reserve(), 2, config()).await;
        assert!(matches!(opened, Err(Error::JournalDamaged { .. })));
    });
}

#[test]
fn the_missing_journal_of_a_store_that_holds_a_copy_is_reported() {
    on_sim("holder", |dir| async move {
        let pair = Pair::open(&dir).await;
        pair.share().await;
        pair.kill();
        runtime::remove_dir_all(&dir.join("data/shard-0"))
            .await
            .unwrap();
        assert_eq!(damaged_shard(&dir).await, Some(ShardId(0)));
    });
}

#[test]
fn a_copy_restores_the_damaged_last_write_of_its_owner() {
    for pause in PAUSES {
        on_sim("restored", move |dir| async move {
            let pair = Pair::open(&dir).await;
            let count = pair.share().await;
            runtime::sleep(pause).await;
            pair.kill();
            damage_last_chunk(&dir).await;
            let node = Node::open(&dir, 2).await;
            assert_eq!(read_all(&node.log(1)).await.len(), count);
        });
    }
}

#[test]
fn a_head_that_drops_a_copy_proves_that_the_last_write_of_its_owner_is_damaged() {
    for (closes, pause) in PAUSES.into_iter().flat_map(|it| [(false, it), (true, it)]) {
        on_sim("dropped", move |dir| async move {
            let pair = Pair::open(&dir).await;
            pair.share().await;
            runtime::sleep(pause).await;
            if closes {
                pair.node.store.close().await.unwrap();
            } else {
                // Each takes a block, so the first store overwrites its whole ring.
                for seed in 0..300 {
                    append_durably(&pair.node.log(0), &batch(1, 10, seed)).await;
                }
            }
            pair.kill();
            damage_last_chunk(&dir).await;
            assert_eq!(damaged_shard(&dir).await, Some(ShardId(1)));
        });
    }
}
