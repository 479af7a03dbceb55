//! Tests of fault injection.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use runtime::sim::{
    DiskError, DiskFault, DiskPlan, FileSystem, Operation, Simulation, SpaceLimit, this_node,
};
use runtime::{
    AlignedBuffer, File, Mesh, OpenMode, Synced, disk_space, is_disk_full, now, remove_file,
};
use types::ByteCount;

const EIO: i32 = 5;

fn filled(byte: u8) -> AlignedBuffer {
    let mut buffer = AlignedBuffer::zeroed(4096);
    buffer.fill(byte);
    buffer
}

/// Runs a body on a node's only shard, for several seeds.
fn on_nodes<F: Future<Output = ()> + 'static>(body: impl Fn(File) -> F + Clone + 'static) {
    for seed in 0..20 {
        let simulation = Simulation::new(seed);
        let body = body.clone();
        let node = simulation.spawn_node("node", 1, move |_mesh: Mesh<(), ()>| {
            let body = body.clone();
            async move {
                let file = File::open(Path::new("/f"), OpenMode::CreateNew).await;
                body(file.expect("the disk is healthy so far")).await;
            }
        });
        simulation.join(&node);
    }
}

fn fail(operation: Operation, after: u64, error: DiskError) {
    this_node().set_disk(DiskPlan {
        faults: vec![DiskFault::once(operation, after, error)],
        ..DiskPlan::default()
    });
}

#[test]
fn the_planned_write_fails_and_the_next_succeeds() {
    on_nodes(|file| async move {
        fail(Operation::Write, 1, DiskError::Io);
        file.write_at(filled(1), 0).await.unwrap();
        let failed = file.write_at(filled(2), 0).await.unwrap_err();
        assert_eq!(failed.raw_os_error(), Some(EIO));
        let read = file.read_at(0, 4096).await.unwrap();
        assert!(
            read.iter().all(|byte| [1, 2].contains(byte)),
            "each sector old or new"
        );
        file.write_at(filled(3), 0).await.unwrap();
        assert_eq!(file.read_at(0, 4096).await.unwrap()[..], [3; 4096]);
    });
}

#[test]
fn a_short_write_is_continued() {
    on_nodes(|file| async move {
        for synced in [Synced::No, Synced::Yes] {
            file.write_at(filled(1), 0).await.unwrap();
            fail(Operation::Write, 0, DiskError::Short);
            let written = file.try_write_at(filled(2).into(), 0, synced).await;
            written.unwrap();
            assert_eq!(file.read_at(0, 4096).await.unwrap()[..], [2; 4096]);
        }
    });
}

#[test]
fn a_short_write_reports_the_underlying_error() {
    for (error, is_full) in [(DiskError::Io, false), (DiskError::Full, true)] {
        for space_limit in [SpaceLimit::Disk, SpaceLimit::Quota] {
            on_nodes(move |file| async move {
                let fault = |after, error| DiskFault::once(Operation::Write, after, error);
                this_node().set_disk(DiskPlan {
                    faults: vec![fault(0, DiskError::Short), fault(1, error)],
                    space_limit,
                    ..DiskPlan::default()
                });
                let mut buffer = AlignedBuffer::zeroed(8 * 4096);
                buffer.fill(3);
                let written = file.try_write_at(buffer.into(), 0, Synced::No).await;
                let (buffer, error) = written.unwrap_err();
                assert_eq!(is_disk_full(&error), is_full, "{error:?}");
                // The returned buffer is unchanged and can be written again.
                assert!(buffer.slices(0).flatten().all(|byte| *byte == 3));
                file.write_at(buffer, 0).await.unwrap();
                assert_eq!(file.read_at(0, 32_768).await.unwrap()[..], vec![3; 32_768]);
            });
        }
    }
}

#[test]
fn a_write_that_makes_no_progress_fails() {
    on_nodes(|file| async move {
        let fault = DiskFault {
            times: u64::MAX,
            ..DiskFault::once(Operation::Write, 0, DiskError::Short)
        };
        this_node().set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
        let stuck = file.write_at(filled(2), 0).await.unwrap_err();
        assert_eq!(stuck.kind(), ErrorKind::WriteZero);
    });
}

#[test]
fn every_other_operation_can_fail_too() {
    on_nodes(|file| async move {
        fail(Operation::Read, 0, DiskError::Io);
        assert!(file.read_at(0, 1).await.is_err());
        fail(Operation::Sync, 0, DiskError::Io);
        assert!(file.sync_data().await.is_err());
        fail(Operation::Sync, 0, DiskError::Io);
        assert!(file.write_at_synced(filled(1), 0).await.is_err());
        fail(Operation::Resize, 0, DiskError::Io);
        assert!(file.allocate(0, 4096).await.is_err());
        fail(Operation::SyncDir, 0, DiskError::Io);
        assert!(runtime::sync_dir(Path::new("/")).await.is_err());
        fail(Operation::Name, 0, DiskError::Io);
        assert!(
            runtime::rename(Path::new("/f"), Path::new("/g"))
                .await
                .is_err()
        );
        assert!(
            runtime::exists(Path::new("/f")).await.unwrap(),
            "nothing was renamed"
        );
        fail(Operation::Open, 0, DiskError::Io);
        assert!(
            File::open(Path::new("/f"), OpenMode::Existing)
                .await
                .is_err()
        );
    });
}

#[test]
fn a_delayed_operation_succeeds_later() {
    on_nodes(|file| async move {
        fail(Operation::Sync, 0, DiskError::Delay(Duration::from_secs(3)));
        let start = now();
        file.sync_data().await.unwrap();
        assert!(now().since(start) >= Duration::from_secs(3));
    });
}

#[test]
fn retrying_a_failed_sync_does_not_make_data_durable() {
    let mut lost = 0;
    for seed in 0..60 {
        let simulation = Simulation::new(seed);
        let node = simulation.spawn_node("node", 1, |_mesh: Mesh<(), ()>| async {
            let file = File::open(Path::new("/f"), OpenMode::CreateNew)
                .await
                .unwrap();
            file.write_at_synced(filled(1), 0).await.unwrap();
            runtime::sync_dir(Path::new("/")).await.unwrap();
            file.write_at(filled(2), 0).await.unwrap();
            fail(Operation::Sync, 0, DiskError::Io);
            assert!(file.sync_data().await.is_err());
            file.sync_data()
                .await
                .expect("the retry succeeds, but guarantees nothing");
        });
        simulation.join(&node);
        simulation.crash(&node, runtime::sim::Crash::Power);
        let main = |_mesh: Mesh<(), ()>| async {
            let file = File::open(Path::new("/f"), OpenMode::Existing)
                .await
                .unwrap();
            let read = file.read_at(0, 4096).await.unwrap();
            // Pass the result through the file size, since a node has no return value.
            let survived = read.iter().all(|byte| *byte == 2);
            file.set_len(if survived { 1 } else { 2 }).await.unwrap();
        };
        simulation.restart(&node, main);
        simulation.join(&node);
        let seen = std::rc::Rc::new(std::cell::Cell::new(0));
        let shared = std::rc::Rc::clone(&seen);
        simulation.restart(&node, move |_mesh: Mesh<(), ()>| {
            let seen = std::rc::Rc::clone(&shared);
            async move {
                let file = File::open(Path::new("/f"), OpenMode::Existing)
                    .await
                    .unwrap();
                seen.set(file.size().await.unwrap());
            }
        });
        simulation.join(&node);
        lost += u32::from(seen.get() == 2);
    }
    assert!(lost > 10, "{lost}");
}

#[test]
fn a_full_disk_refuses_writes_until_something_is_removed() {
    on_nodes(|file| async move {
        this_node().set_disk(DiskPlan {
            capacity: ByteCount(4 * 4096),
            ..DiskPlan::default()
        });
        let other = File::open(Path::new("/other"), OpenMode::CreateNew)
            .await
            .unwrap();
        other.allocate(0, 3 * 4096).await.unwrap();
        let space = || async { disk_space(Path::new("/")).await.unwrap() };
        assert_eq!(space().await.total, ByteCount(4 * 4096));
        assert_eq!(space().await.free, ByteCount(4096));
        // The first block is allocated and then released again.
        let full = file.allocate(0, 2 * 4096).await.unwrap_err();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
        assert_eq!(file.size().await.unwrap(), 0);
        assert_eq!(space().await.free, ByteCount(4096));
        file.write_at(filled(1), 0).await.unwrap();
        let full = file.write_at(filled(1), 4096).await.unwrap_err();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
        // Blocks that are already allocated can still be overwritten.
        other.write_at(filled(1), 8192).await.unwrap();
        file.write_at(filled(2), 0).await.unwrap();

        remove_file(Path::new("/other")).await.unwrap();
        assert!(
            file.write_at(filled(1), 4096).await.is_err(),
            "an open file keeps its space"
        );
        other.close().await.unwrap();
        file.write_at(filled(1), 4096).await.unwrap();
        file.set_len(0).await.unwrap();
        assert_eq!(space().await.free, ByteCount(4 * 4096));
    });
}

fn remove_fallocate() {
    this_node().set_file_system(FileSystem {
        lacks_fallocate: true,
        ..FileSystem::default()
    });
}

#[test]
fn without_fallocate_an_allocation_holds_its_space_or_is_undone() {
    on_nodes(|file| async move {
        remove_fallocate();
        this_node().set_disk(DiskPlan {
            capacity: ByteCount(6 * 4096),
            ..DiskPlan::default()
        });
        file.write_at(filled(1), 4096).await.unwrap();
        file.write_at(filled(2), 3 * 4096).await.unwrap();
        file.allocate(0, 5 * 4096).await.unwrap();
        assert_eq!(this_node().disk_used(), ByteCount(5 * 4096));
        let full = file.allocate(5 * 4096, 2 * 4096).await.unwrap_err();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
        assert_eq!(this_node().disk_used(), ByteCount(5 * 4096));
        let expected = [0, 1, 0, 2, 0].map(|byte| [byte; 4096]).concat();
        assert_eq!(this_node().content(Path::new("/f")), expected);
    });
}

#[test]
fn the_zeros_of_an_abandoned_allocation_never_overwrite_later_data() {
    on_nodes(|file| async move {
        remove_fallocate();
        let second = Duration::from_secs(1);
        fail(Operation::Write, 0, DiskError::Delay(2 * second));
        let abandoned = runtime::timeout(second, file.allocate(0, 4096)).await;
        assert!(abandoned.is_err());
        file.allocate(0, 4096).await.unwrap();
        file.write_at_synced(filled(1), 0).await.unwrap();
        runtime::sleep(2 * second).await;
        assert_eq!(file.read_at(0, 4096).await.unwrap()[..], [1; 4096]);
    });
}

#[test]
fn a_short_read_is_continued() {
    on_nodes(|file| async move {
        for block in 0..8 {
            let position = u64::from(block) * 4096;
            file.write_at(filled(block), position).await.unwrap();
        }
        this_node().set_file_system(FileSystem {
            short_reads_permille: 1_000,
            ..FileSystem::default()
        });
        let read = file.read_at(100, 40_000).await.unwrap();
        assert_eq!(read[..], this_node().content(Path::new("/f"))[100..]);
    });
}

#[test]
fn a_hung_directory_holds_only_its_own_operations_until_it_resumes() {
    on_nodes(|healthy| async move {
        let directory = Path::new("/hung");
        runtime::create_dir_all(directory).await.unwrap();
        let file = File::open(Path::new("/hung/f"), OpenMode::CreateNew).await;
        let file = file.unwrap();
        this_node().hang_directory(directory);
        let mut write = Box::pin(file.write_at(filled(1), 0));
        let waited = runtime::timeout(Duration::from_hours(1), &mut write).await;
        assert!(waited.is_err());
        healthy.write_at(filled(2), 0).await.unwrap();
        this_node().resume_directory(directory);
        write.await.unwrap();
        assert_eq!(file.read_at(0, 4096).await.unwrap()[..], [1; 4096]);
    });
}

#[test]
fn hung_reads_do_not_hold_writes() {
    on_nodes(|file| async move {
        this_node().hang_reads(Path::new("/"));
        file.write_at_synced(filled(1), 0).await.unwrap();
        let mut read = Box::pin(file.read_at(0, 4096));
        let waited = runtime::timeout(Duration::from_hours(1), &mut read).await;
        assert!(waited.is_err());
        this_node().resume_directory(Path::new("/"));
        assert_eq!(read.await.unwrap()[..], [1; 4096]);
    });
}

#[test]
fn a_flipped_bit_is_read_until_it_is_written_again() {
    on_nodes(|file| async move {
        let path = Path::new("/f");
        file.write_at(filled(1), 0).await.unwrap();
        this_node().flip_bits(path, 7, 4);
        file.write_at_synced(filled(1), 4096).await.unwrap();
        assert_eq!(file.read_at(6, 3).await.unwrap()[..], [1, 5, 1]);
        assert_eq!(this_node().damaged_files(), [(path.to_owned(), 7)]);
        file.write_at(filled(1), 0).await.unwrap();
        assert_eq!(this_node().content(path), [1; 8192]);
        assert!(this_node().damaged_files().is_empty());
    });
}

#[test]
fn an_unreadable_sector_fails_until_it_is_written_or_truncated() {
    on_nodes(|file| async move {
        let path = Path::new("/f");
        file.allocate(0, 8192).await.unwrap();
        this_node().make_unreadable(path, 4095..4097);
        for position in [3584, 4607] {
            let error = file.read_at(position, 1).await.unwrap_err();
            assert_eq!(error.raw_os_error(), Some(EIO));
        }
        file.read_at(0, 3584).await.unwrap();
        file.read_at(4608, 3584).await.unwrap();
        file.write_at(filled(1), 0).await.unwrap();
        assert_eq!(this_node().damaged_files(), [(path.to_owned(), 4096)]);
        file.set_len(4096).await.unwrap();
        file.set_len(8192).await.unwrap();
        file.read_at(0, 8192).await.unwrap();
    });
}

#[test]
fn a_paused_shard_does_not_stop_the_others() {
    let simulation = Simulation::new(1);
    let turns = std::rc::Rc::new([0, 0].map(std::cell::Cell::new));
    let counted = std::rc::Rc::clone(&turns);
    let node = simulation.spawn_node("node", 2, move |mesh: Mesh<(), ()>| {
        let turns = std::rc::Rc::clone(&counted);
        async move {
            runtime::sleep(Duration::from_secs(1)).await;
            turns[mesh.id().index()].set(1);
        }
    });
    simulation.pause_shard(&node, types::ShardId(1));
    simulation.run_for(Duration::from_secs(5));
    assert_eq!((turns[0].get(), turns[1].get()), (1, 0));
    simulation.resume(&node);
    simulation.join(&node);
    assert_eq!(turns[1].get(), 1);
}

#[test]
fn a_blocked_port_does_not_affect_the_others() {
    let simulation = Simulation::new(1);
    let node = simulation.spawn_node("node", 1, |_mesh: Mesh<(), ()>| async {
        let bind = |port| runtime::Listener::bind(([0, 0, 0, 0], port).into()).unwrap();
        let _listeners = [1, 2].map(bind);
        std::future::pending::<()>().await;
    });
    simulation.run_for(Duration::from_secs(1));
    let connects = |port| {
        let connect = runtime::connect(node.address(port));
        let connected = simulation.block_on(runtime::timeout(Duration::from_secs(5), connect));
        connected.is_ok_and(|it| it.is_ok())
    };
    simulation.block_port(&node, 1);
    assert_eq!([1, 2].map(connects), [false, true]);
    simulation.unblock_port(&node, 1);
    assert!(connects(1));
}
