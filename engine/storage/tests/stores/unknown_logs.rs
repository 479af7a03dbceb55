//! Logs missing from the metadata are removed if they were deleted, and set aside if the metadata
//! lost them.

use std::path::Path;

use runtime::{BlockingWork, both_backends};
use storage::{DataDir, KnownLogs, OpenLog, ShardStore, replay_journals};
use types::{ByteCount, Incarnation, NodeId, ShardId};

use crate::support::*;

/// Returns metadata that contains the first `logs` logs. Of the later incarnations, it has
/// allocated only `allocated`.
fn metadata(logs: u64, allocated: std::ops::Range<u64>) -> KnownLogs {
    let unused = [logs + 1..allocated.start, allocated.end..u64::MAX];
    let unused = unused.map(|range| Incarnation(range.start)..Incarnation(range.end));
    KnownLogs::new((0..logs).map(log_id), unused.to_vec())
}

/// Starts like a broker. Also returns the newest incarnation found on disk.
async fn start(dir: &Path, mut known: KnownLogs, logs: u64) -> (Node, Option<Incarnation>) {
    let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let named = dir.scan_logs(&mut known).await.unwrap();
    let journals = dir.read_journals().await.unwrap();
    let replayed = replay_journals(dir.layout(), &journals, &known).await;
    let replayed = replayed.unwrap();
    dir.persist_ends(&replayed).await.unwrap();
    dir.set_unknown_aside(&known, &replayed).await.unwrap();
    let open = |number| OpenLog {
        id: log_id(number),
        config: config(),
        end: replayed.end_of(log_id(number).incarnation),
    };
    let logs = (0..logs).map(open).collect();
    let (options, blocking_work) = (tiny_options(), BlockingWork::new());
    let turn = blocking_work.clone();
    let store = ShardStore::open(dir.layout(), ShardId(0), options, logs, turn).await;
    dir.remove_deleted_logs(&known).await.unwrap();
    let node = Node {
        store: store.unwrap(),
        dir,
        blocking_work,
        journal_file_size: tiny_options().journal_file_size,
    };
    (node, named.max(replayed.newest()))
}

async fn names(directory: &Path) -> Vec<String> {
    let listed = runtime::list_dir(directory).await.unwrap_or_default();
    listed.into_iter().map(|entry| entry.name).collect()
}

both_backends!(
    a_log_that_the_metadata_lost_is_replayed_and_set_aside,
    |dir| async move {
        let node = Node::open(&dir, 4).await;
        let mut written = Vec::new();
        for number in 0..4 {
            let log = node.log(number);
            for seed in 0..20 {
                append_durably(&log, &batch(1, 1_000, seed + 100 * number)).await;
            }
            written.push(read_all(&log).await);
        }
        // After the kill, the replay has to write the files of the last two logs. The name of the
        // last one is lost.
        node.kill();
        let data = dir.join("data");
        // The metadata has only the first log, and records that it allocated the second.
        let (node, newest) = start(&dir, metadata(1, 2..3), 1).await;
        assert_eq!(newest, Some(log_id(3).incarnation));
        assert_eq!(read_all(&node.log(0)).await, written[0]);
        assert_eq!(
            names(&data.join("logs")).await,
            [log_id(0).directory_name()]
        );
        let aside = names(&data.join("unknown")).await;
        assert_eq!(aside.len(), 2, "{aside:?}");
        for (name, batches) in aside.iter().zip([&written[2], &written[3]]) {
            let segment = data
                .join("unknown")
                .join(name)
                .join("00000000000000000000.log");
            let bytes = runtime::read_file(&segment, ByteCount::mib(1))
                .await
                .unwrap();
            assert_eq!(
                stored(&bytes),
                *batches,
                "{name} has its batches and nothing else"
            );
        }
        node.close().await;
        // Later starts keep the set-aside logs and still report their incarnations.
        for _ in 0..2 {
            let (node, newest) = start(&dir, metadata(1, 2..3), 1).await;
            assert_eq!(newest, Some(log_id(3).incarnation));
            assert_eq!(names(&data.join("unknown")).await, aside);
            node.close().await;
        }
    }
);

both_backends!(
    a_restored_unknown_log_is_set_aside_again_under_a_new_name,
    |dir| async move {
        let node = Node::open(&dir, 2).await;
        append_durably(&node.log(1), &batch(1, 10, 1)).await;
        node.close().await;
        let (logs, aside) = (dir.join("data/logs"), dir.join("data/unknown"));
        let name = log_id(1).directory_name();
        for copies in [vec![name.clone()], vec![name.clone(), format!("{name}.1")]] {
            let (node, _) = start(&dir, metadata(1, 2..2), 1).await;
            node.close().await;
            assert_eq!(names(&aside).await, copies);
            assert_eq!(names(&logs).await, Vec::<String>::new());
            runtime::create_dir_all(&logs.join(&name)).await.unwrap();
        }
    }
);
