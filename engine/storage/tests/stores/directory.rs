//! Opening a single data directory.

use runtime::both_backends;
use storage::{DataDir, Error, Shutdown};
use types::{ByteCount, NodeId};

both_backends!(
    a_data_directory_belongs_to_one_process_and_one_node,
    |dir| async move {
        let path = dir.join("data");
        let first = DataDir::open(&path, NodeId(1)).await.unwrap();
        let (cluster, directory) = (first.cluster_id(), first.directory_id());
        assert!(first.last_shutdown() == Shutdown::Unclean);
        let second = DataDir::open(&path, NodeId(1)).await;
        assert!(matches!(second, Err(Error::Locked { .. })), "{second:?}");
        first.close_clean().await.unwrap();
        let foreign = DataDir::open(&path, NodeId(2)).await;
        assert!(
            matches!(foreign, Err(Error::ForeignNode { .. })),
            "{foreign:?}"
        );
        let again = DataDir::open(&path, NodeId(1)).await.unwrap();
        assert_eq!(
            (again.cluster_id(), again.directory_id()),
            (cluster, directory)
        );
        assert!(again.last_shutdown() == Shutdown::Clean);
        drop(again);
        let after_kill = DataDir::open(&path, NodeId(1)).await.unwrap();
        assert!(after_kill.last_shutdown() == Shutdown::Unclean);
    }
);

both_backends!(an_unrelated_directory_is_rejected, |dir| async move {
    let path = dir.join("photos");
    runtime::create_dir_all(&path).await.unwrap();
    runtime::write_file_durably(&path.join("holiday.jpg"), b"jpg")
        .await
        .unwrap();
    let opened = DataDir::open(&path, NodeId(1)).await;
    assert!(
        matches!(opened, Err(Error::NotADataDirectory { .. })),
        "{opened:?}"
    );
});

both_backends!(a_newer_or_damaged_directory_is_rejected, |dir| async move {
    let path = dir.join("data");
    drop(DataDir::open(&path, NodeId(1)).await.unwrap());
    let meta = path.join("meta");
    let good = runtime::read_file(&meta, ByteCount::kib(4)).await.unwrap();
    let mut newer = good.clone();
    newer[8] = 9;
    runtime::write_file_durably(&meta, &newer).await.unwrap();
    let opened = DataDir::open(&path, NodeId(1)).await;
    assert!(
        matches!(opened, Err(Error::NewerFormat { found: 9, .. })),
        "{opened:?}"
    );
    let mut damaged = good;
    damaged[20] ^= 1;
    runtime::write_file_durably(&meta, &damaged).await.unwrap();
    assert_eq!(
        DataDir::open(&path, NodeId(1)).await.unwrap().generation(),
        2
    );
    for copy in [meta, path.join("meta.copy")] {
        runtime::write_file_durably(&copy, &damaged).await.unwrap();
    }
    let opened = DataDir::open(&path, NodeId(1)).await;
    assert!(matches!(opened, Err(Error::Damaged { .. })), "{opened:?}");
});
