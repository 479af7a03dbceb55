//! Tests with several data directories: opening them, creating them, and the errors of an offline
//! one.

use std::path::{Path, PathBuf};

use runtime::{BlockingWork, both_backends};
use storage::{
    AppendError, DataDir, DataDirs, Error, FirstBatch, MetadataLog, Offline, OpenLog, ReadError,
    ReadLimits, Replayed, ShardStore, replay_journals,
};
use types::{ByteCount, LeaderEpoch, NodeId, ShardId};

use crate::metadata::founder;
use crate::support::*;

/// Opens the directory `first` and then `others`, in the same order as a broker.
pub(crate) async fn open(dir: &Path, others: &[&str]) -> Result<DataDirs, Error> {
    let others: Vec<PathBuf> = others.iter().map(|name| dir.join(name)).collect();
    let first = DataDirs::open_first(&dir.join("first"), &others, NodeId(1)).await?;
    MetadataLog::open(first.layout(), founder()).await?;
    DataDirs::open(first, &others).await
}

/// Returns the result of opening each directory other than the first.
fn secondary_results(dirs: &DataDirs) -> Vec<Result<&DataDir, &Error>> {
    dirs.all().skip(1).map(|(_, opened)| opened).collect()
}

/// Opens and closes the store of shard 0 in every directory.
async fn use_all(dirs: &DataDirs) {
    for (_, opened) in dirs.all() {
        let layout = opened.unwrap().layout();
        let store = ShardStore::open(
            layout,
            ShardId(0),
            tiny_options(),
            Vec::new(),
            BlockingWork::new(),
        );
        store.await.unwrap().close().await.unwrap();
    }
}

async fn make_empty(path: &Path) {
    runtime::create_dir_all(path).await.unwrap();
}

both_backends!(
    directories_share_a_cluster_id_and_keep_their_own_ids,
    |dir| async move {
        let dirs = open(&dir, &["a", "b"]).await.unwrap();
        assert!(dirs.is_complete());
        let (cluster, first) = (dirs.first().cluster_id(), dirs.first().directory_id());
        let ids: Vec<_> = secondary_results(&dirs)
            .iter()
            .map(|it| it.unwrap().directory_id())
            .collect();
        assert!(ids[0] != ids[1] && ids[0] != first && ids[1] != first);
        use_all(&dirs).await;
        drop(dirs);
        // The directories keep their IDs when they are listed in a different order.
        let dirs = open(&dir, &["b", "a"]).await.unwrap();
        assert!(dirs.is_complete());
        let again: Vec<_> = secondary_results(&dirs)
            .iter()
            .map(|it| it.unwrap())
            .collect();
        assert_eq!(again[0].directory_id(), ids[1]);
        assert_eq!(again[1].directory_id(), ids[0]);
        assert!(again.iter().all(|it| it.cluster_id() == cluster));
    }
);

both_backends!(a_single_directory_has_no_directory_list, |dir| async move {
    let dirs = open(&dir, &[]).await.unwrap();
    assert!(dirs.is_complete());
    let list = dir.join("first/directories");
    assert!(!runtime::exists(&list).await.unwrap());
});

both_backends!(
    a_missing_directory_is_never_recreated_empty,
    |dir| async move {
        drop(open(&dir, &["a", "b"]).await.unwrap());
        let (mount_point, away) = (dir.join("a"), dir.join("away"));
        runtime::rename(&mount_point, &away).await.unwrap();
        for exists_on_disk in [false, true] {
            if exists_on_disk {
                make_empty(&mount_point).await;
            }
            let dirs = open(&dir, &["a", "b"]).await.unwrap();
            assert!(!dirs.is_complete());
            let found = secondary_results(&dirs);
            assert!(matches!(
                found[0],
                Err(Error::DirectoryMissing { missing: 1, .. })
            ));
            assert!(found[1].is_ok(), "the other directories are unaffected");
            assert_eq!(runtime::exists(&mount_point).await.unwrap(), exists_on_disk);
        }
        assert_eq!(runtime::list_dir(&mount_point).await.unwrap(), []);
        // While one is missing, no new directory is created, and removing it from the configuration
        // does not help.
        let dirs = open(&dir, &["b", "c"]).await.unwrap();
        assert!(matches!(
            secondary_results(&dirs)[1],
            Err(Error::DirectoryMissing { .. })
        ));
        drop(dirs);
        assert!(!open(&dir, &["b"]).await.unwrap().is_complete());
        // Once the directory is back, the node opens normally.
        runtime::remove_dir_all(&mount_point).await.unwrap();
        runtime::rename(&away, &mount_point).await.unwrap();
        assert!(open(&dir, &["a", "b"]).await.unwrap().is_complete());
    }
);

both_backends!(
    removing_the_list_abandons_a_missing_directory_permanently,
    |dir| async move {
        let dirs = open(&dir, &["a", "b"]).await.unwrap();
        use_all(&dirs).await;
        drop(dirs);
        let (mount_point, away) = (dir.join("a"), dir.join("away"));
        runtime::rename(&mount_point, &away).await.unwrap();
        runtime::remove_file(&dir.join("first/directories"))
            .await
            .unwrap();
        let dirs = open(&dir, &["a", "b"]).await.unwrap();
        assert!(dirs.is_complete(), "a new one was made");
        drop(dirs);
        runtime::remove_dir_all(&mount_point).await.unwrap();
        runtime::rename(&away, &mount_point).await.unwrap();
        let dirs = open(&dir, &["a", "b"]).await.unwrap();
        assert!(matches!(
            secondary_results(&dirs)[0],
            Err(Error::DirectoryRemoved { .. })
        ));
        assert!(!dirs.is_complete());
    }
);

both_backends!(
    a_directory_created_by_an_interrupted_start_is_adopted,
    |dir| async move {
        drop(open(&dir, &["a"]).await.unwrap());
        let list = dir.join("first/directories");
        let before = runtime::read_file(&list, ByteCount::kib(4)).await.unwrap();
        drop(open(&dir, &["a", "b"]).await.unwrap());
        runtime::write_file_durably(&list, &before).await.unwrap();
        assert!(open(&dir, &["a", "b"]).await.unwrap().is_complete());
        let after = runtime::read_file(&list, ByteCount::kib(4)).await.unwrap();
        assert!(
            after.len() > before.len(),
            "the new directory was added to the list"
        );
    }
);

both_backends!(
    the_metadata_directory_must_be_listed_first,
    |dir| async move {
        let dirs = open(&dir, &["a"]).await.unwrap();
        use_all(&dirs).await;
        drop(dirs);
        let first = dir.join("first");
        let away = dir.join("away");
        let rejected = |first: PathBuf, others: Vec<PathBuf>| async move {
            let opened = DataDirs::open_first(&first, &others, NodeId(1)).await;
            opened.expect_err("the order is wrong")
        };
        let swapped = rejected(dir.join("a"), vec![first.clone()]).await;
        assert!(matches!(swapped, Error::MetadataNotFirst { path } if path == first));
        let alone = rejected(dir.join("a"), Vec::new()).await;
        assert!(matches!(alone, Error::NoMetadata { .. }), "{alone:?}");
        runtime::rename(&first, &away).await.unwrap();
        make_empty(&first).await;
        let unmounted = rejected(first.clone(), vec![dir.join("a")]).await;
        assert!(matches!(unmounted, Error::NoMetadata { path } if path == first));
        assert_eq!(runtime::list_dir(&first).await.unwrap(), []);
    }
);

both_backends!(
    a_bad_secondary_directory_does_not_affect_the_others,
    |dir| async move {
        // The cases are a regular file, an unrelated directory, another cluster's directory, a
        // corrupt one and a locked one.
        runtime::write_file_durably(&dir.join("file"), b"x")
            .await
            .unwrap();
        make_empty(&dir.join("photos")).await;
        runtime::write_file_durably(&dir.join("photos/holiday.jpg"), b"x")
            .await
            .unwrap();
        drop(
            DataDir::open(&dir.join("foreign"), NodeId(1))
                .await
                .unwrap(),
        );
        let names = ["file", "photos", "foreign", "damaged", "used", "good"];
        drop(open(&dir, &["damaged", "used", "good"]).await.unwrap());
        for name in ["damaged/meta", "damaged/meta.copy"] {
            runtime::write_file_durably(&dir.join(name), b"x")
                .await
                .unwrap();
        }
        let used = DataDir::open(&dir.join("used"), NodeId(1)).await.unwrap();
        let dirs = open(&dir, &names).await.unwrap();
        let found = secondary_results(&dirs);
        assert!(matches!(found[0], Err(Error::Io { .. })), "{:?}", found[0]);
        assert!(matches!(found[1], Err(Error::NotADataDirectory { .. })));
        assert!(matches!(found[2], Err(Error::ForeignCluster { .. })));
        assert!(matches!(found[3], Err(Error::Damaged { .. })));
        assert!(matches!(found[4], Err(Error::Locked { .. })));
        assert!(found[5].is_ok());
        drop(used);
    }
);

both_backends!(
    logs_of_an_offline_directory_fail_instead_of_appearing_empty,
    |dir| async move {
        let logs = [0, 1].map(|number| OpenLog {
            id: log_id(number),
            config: config(),
            end: None,
        });
        let path = dir.join("gone");
        let reason = "it is gone".to_owned();
        let (id, options) = (ShardId(0), tiny_options());
        let store = ShardStore::new_offline(&path, id, options, logs.to_vec(), reason.clone());
        let made_later = store.create_log(log_id(2), config());
        let old = [0, 1].map(|number| store.log(log_id(number).incarnation).unwrap());
        for log in old.iter().chain([&made_later]) {
            let rejected = append(log, &batch(1, 10, 1)).await;
            assert_eq!(rejected, Err(AppendError::Offline(Offline::Failed)));
            let limits = ReadLimits {
                size_max: ByteCount::mib(1),
                until: offset(7),
                first_batch: FirstBatch::Whole,
            };
            // The error must not be `OutOfRange`, because the offset may well exist on the disk.
            let read = log.read(offset(5), limits).await;
            assert!(matches!(read, Err(ReadError::Offline(Offline::Failed))));
            let size = log.size().await;
            assert!(matches!(size, Err(ReadError::Offline(Offline::Failed))));
            let epoch = log.epoch_end(LeaderEpoch::ZERO).await;
            assert!(matches!(epoch, Err(ReadError::Offline(Offline::Failed))));
            let state = log.legacy_state().await;
            assert!(matches!(state, Err(Error::Offline(Offline::Failed))));
        }
        let metrics = store.metrics();
        assert_eq!((metrics.logs, metrics.offline), (3, Some(reason)));
        assert_eq!(metrics.directory, path);
        store.remove_log(log_id(2).incarnation).await.unwrap();
        let closed = store.close().await;
        assert!(matches!(closed, Err(Error::Offline(Offline::Failed))));
        assert!(!runtime::exists(&path).await.unwrap());
    }
);

both_backends!(
    an_empty_log_is_recorded_in_its_directory_after_one_round,
    |dir| async move {
        let node = Node::open(&dir, 1).await;
        node.store
            .create_log(log_id(1), config())
            .register_in_journal();
        node.store.create_log(log_id(2), config());
        append_durably(&node.log(0), &batch(1, 10, 1)).await;
        node.kill();
        let data = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
        let journals = data.read_journals().await.unwrap();
        let known = known(&[0, 1, 2].map(log_id));
        let replayed = replay_journals(data.layout(), &journals, &known).await;
        drop(data);
        let replayed = replayed.unwrap();
        let is_known = |number| replayed.end_of(log_id(number).incarnation).is_some();
        assert_eq!([0, 1, 2].map(is_known), [true, true, false]);
        let node = Node::open(&dir, 3).await;
        append_durably(&node.log(1), &batch(1, 10, 2)).await;
        assert_eq!(read_all(&node.log(1)).await.len(), 1);
        node.close().await;
    }
);

both_backends!(
    a_failed_replay_is_fatal_only_in_the_first_directory,
    |dir| async move {
        let none = known(&[]);
        let mut dirs = open(&dir, &["a", "b"]).await.unwrap();
        let damaged = |path: &Path| {
            Err(Error::Damaged {
                path: path.into(),
                position: 7,
            })
        };
        let (first, a, b) = (dir.join("first"), dir.join("a"), dir.join("b"));
        let noted = dirs
            .persist_ends(&first, Ok(Replayed::default()), &none)
            .await;
        assert!(noted.unwrap().is_some());
        assert!(
            dirs.persist_ends(&a, damaged(&a), &none)
                .await
                .unwrap()
                .is_none()
        );
        let noted = dirs.persist_ends(&b, Ok(Replayed::default()), &none).await;
        assert!(noted.unwrap().is_some());
        assert!(!dirs.is_complete());
        let found = secondary_results(&dirs);
        assert!(found[0].is_err() && found[1].is_ok());
        // Only directories that were closed cleanly get the `clean` marker.
        dirs.close_clean(&[true, true, false]).await.unwrap();
        let marks = [first, a.clone(), b].map(|path| path.join("clean"));
        for (mark, exists_on_disk) in marks.iter().zip([true, false, false]) {
            assert_eq!(
                runtime::exists(mark).await.unwrap(),
                exists_on_disk,
                "{mark:?}"
            );
        }
        let mut dirs = open(&dir, &["a"]).await.unwrap();
        let first = dir.join("first");
        assert!(
            dirs.persist_ends(&first, damaged(&first), &none)
                .await
                .is_err()
        );
    }
);
