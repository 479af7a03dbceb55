//! The metadata log: writes, syncs, snapshots, and upgrades from earlier releases.

use std::path::Path;

use runtime::{File, OpenMode, both_backends};
use storage::{DataDir, Error, Layout, MetadataLog, join_records};
use types::quorum::{Entry, EntryId, EntryKind, HardState, LogContent};
use types::{ByteCount, NodeId, VoterId};

/// The path of the log file within a data directory.
pub(crate) const FILE: &str = "metadata/log-00000000000000000000";

/// The path of the copies of its last writes.
pub(crate) const TAIL: &str = "metadata/tail";

pub(crate) fn founder() -> VoterId {
    VoterId::new(NodeId(1), [7; 16])
}

pub(crate) async fn open_log(layout: &Layout) -> (MetadataLog, LogContent) {
    MetadataLog::open(layout, founder()).await.unwrap()
}

/// Appends an entry in the latest term to both `log` and the expected `content`.
pub(crate) fn append(log: &MetadataLog, content: &mut LogContent, data: &[u8]) {
    let EntryId { term, index } = content.last();
    write(log, content, term, index + 1, data);
}

/// Writes an entry at `index`, replacing any entries from that index on.
fn write(log: &MetadataLog, content: &mut LogContent, term: u64, index: u64, data: &[u8]) {
    let entry = Entry {
        id: EntryId { term, index },
        kind: EntryKind::Data,
        data: data.to_vec(),
    };
    content.hard_state = HardState {
        term,
        vote: Some(founder()),
        commit: content.snapshot.last.index,
    };
    content.entries.retain(|entry| entry.id.index < index);
    content.entries.push(entry.clone());
    log.write(content.hard_state, vec![entry]);
}

both_backends!(synced_entries_survive_a_reopen, |dir| async move {
    let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let (log, mut content) = open_log(dir.layout()).await;
    assert_eq!(content, LogContent::founded_by(founder()));
    append(&log, &mut content, b"a");
    // Write more than a block, so that later units start at unaligned positions.
    append(&log, &mut content, &[7; 9_000]);
    log.sync().await.unwrap();
    log.sync().await.unwrap();
    append(&log, &mut content, b"c");
    write(&log, &mut content, 4, 3, b"another leader's");
    log.sync().await.unwrap();
    let synced = content.clone();
    append(&log, &mut content, b"never synced");
    drop(log);
    let (log, content) = open_log(dir.layout()).await;
    assert_eq!(content, synced);
    assert!(log.size() > ByteCount(9_000));
});

both_backends!(a_snapshot_replaces_earlier_entries, |dir| async move {
    let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let (log, mut content) = open_log(dir.layout()).await;
    append(&log, &mut content, &[7; 9_000]);
    log.sync().await.unwrap();
    append(&log, &mut content, b"contained, never synced");
    content.snapshot.last = content.last();
    // The state is large enough to be written in several pieces.
    content.snapshot.state = vec![5; 3_000_000];
    content.entries.clear();
    log.replace(&content).await.unwrap();
    assert!(log.size() < ByteCount(200));
    append(&log, &mut content, b"behind it");
    log.sync().await.unwrap();
    drop(log);
    assert_eq!(open_log(dir.layout()).await.1, content);
});

both_backends!(a_torn_write_is_truncated, |dir| async move {
    let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let (log, mut content) = open_log(dir.layout()).await;
    append(&log, &mut content, b"kept");
    log.sync().await.unwrap();
    let (kept, end) = (content.clone(), log.size());
    append(&log, &mut content, b"torn");
    log.sync().await.unwrap();
    let length = log.size().0 - end.0;
    drop(log);
    let path = dir.layout().path().join(FILE);
    let file = File::open(&path, OpenMode::Existing).await.unwrap();
    let block = file.read_at(0, 4096).await.unwrap();
    let mut buffer = runtime::AlignedBuffer::zeroed(4096);
    buffer.copy_from_slice(&block);
    let last = buffer.iter().rposition(|&byte| byte != 0).unwrap();
    assert!(ByteCount(length).as_usize() < last);
    buffer[last] ^= 1;
    file.write_at_synced(buffer, 0).await.unwrap();
    file.close().await.unwrap();
    // A write that is torn in the log may have no copy either.
    let tail = dir.layout().path().join(TAIL);
    runtime::remove_file(&tail).await.unwrap();
    let (log, mut content) = open_log(dir.layout()).await;
    assert_eq!(content, kept);
    append(&log, &mut content, b"next");
    log.sync().await.unwrap();
    drop(log);
    assert_eq!(open_log(dir.layout()).await.1, content);
});

both_backends!(a_garbled_last_block_loses_no_entry, |dir| async move {
    let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let path = dir.layout().path().join(FILE);
    let (mut log, mut content) = open_log(dir.layout()).await;
    for (round, size) in [10, 3_000, 10, 5_000, 20_000, 10].into_iter().enumerate() {
        append(&log, &mut content, &vec![7; size]);
        // The last block is also at risk right after a snapshot.
        if round % 3 == 2 {
            log.replace(&content).await.unwrap();
        } else {
            log.sync().await.unwrap();
        }
        drop(log);
        let bytes = runtime::read_file(&path, ByteCount::mib(1)).await.unwrap();
        let last = bytes.iter().rposition(|&byte| byte != 0).unwrap();
        let mut garbage = runtime::AlignedBuffer::zeroed(4096);
        garbage.fill(0xa5);
        let file = File::open(&path, OpenMode::Existing).await.unwrap();
        let block = ByteCount::from(last - last % 4096).0;
        file.write_at_synced(garbage, block).await.unwrap();
        file.close().await.unwrap();
        let (reopened, found) = open_log(dir.layout()).await;
        assert_eq!(found, content, "round {round}");
        assert!(reopened.is_intact().await);
        log = reopened;
    }
});

both_backends!(a_tail_file_of_any_size_is_harmless, |dir| async move {
    let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
    let (log, mut content) = open_log(dir.layout()).await;
    append(&log, &mut content, b"kept");
    log.sync().await.unwrap();
    drop(log);
    for size in [0, 100, 20_000, 100_000] {
        let tail = dir.layout().path().join(TAIL);
        runtime::write_file_durably(&tail, &vec![0xa5; size])
            .await
            .unwrap();
        assert_eq!(open_log(dir.layout()).await.1, content);
    }
});

/// Encoders for the single-node format that predates the quorum. See docs/formats/metadata_log.md.
pub(crate) mod version_2 {
    const SECRET: [u8; 16] = [3; 16];

    fn sealed(mut header: Vec<u8>, body: &[u8]) -> Vec<u8> {
        let crc = crc32c::crc32c_append(crc32c::crc32c(&header), body);
        header.extend(crc.to_le_bytes());
        header.extend_from_slice(body);
        header
    }

    /// Encodes a log whose first record has index `base`.
    pub(crate) fn log(base: u64, records: &[&[u8]]) -> Vec<u8> {
        let head = [
            b"rrmu\x02\0\0\0",
            &base.to_le_bytes()[..],
            &[0; 8],
            &[16, 0, 0, 0],
        ];
        let mut bytes = sealed(head.concat(), &SECRET);
        for (record, index) in records.iter().zip(base..) {
            let body = storage::join_records([record]);
            let length = u32::try_from(body.len()).unwrap().to_le_bytes();
            let header = [
                b"rrmu\x02\0\0\0",
                &index.to_le_bytes()[..],
                &[0; 8],
                &SECRET,
                &[1, 0, 0, 0],
                &length,
                &[0; 4],
            ];
            bytes.extend(sealed(header.concat(), &body));
            bytes.resize(bytes.len().next_multiple_of(8), 0);
        }
        bytes
    }

    /// Encodes a snapshot that covers all records below `index`.
    pub(crate) fn snapshot(index: u64, state: &[u8]) -> Vec<u8> {
        let length = u32::try_from(state.len()).unwrap().to_le_bytes();
        let header = [
            b"rrmeta\n\0\x01\0\0\0",
            &length[..],
            &index.to_le_bytes(),
            &[0; 4],
        ];
        sealed(header.concat(), state)
    }
}

/// Writes the metadata files of an earlier release: a snapshot, the log that follows it, and an
/// older log left behind by a crash.
pub(crate) async fn put_earlier_log(layout: &Layout) {
    let metadata = layout.path().join("metadata");
    runtime::create_dir_all(&metadata).await.unwrap();
    let before = version_2::log(0, &[b"old", b"older", b"oldest"]);
    let log = version_2::log(2, &[b"contained", b"one", b"two"]);
    for (name, bytes) in [
        ("log-00000000000000000000", before),
        ("log-00000000000000000002", log),
        (
            "snapshot-00000000000000000003",
            version_2::snapshot(3, b"an image"),
        ),
    ] {
        runtime::write_file_durably(&metadata.join(name), &bytes)
            .await
            .unwrap();
    }
}

/// Returns the content that the files of [`put_earlier_log`] are converted to.
pub(crate) fn from_earlier_log() -> LogContent {
    let mut content = LogContent::founded_by(founder());
    content.snapshot.state = b"an image".to_vec();
    for (record, index) in [b"one", b"two"].iter().zip(2..) {
        content.entries.push(Entry {
            id: EntryId { term: 1, index },
            kind: EntryKind::Data,
            data: join_records([record]),
        });
    }
    content.hard_state.commit = 3;
    content
}

both_backends!(
    the_log_of_an_earlier_release_becomes_a_single_voter_log,
    |dir| async move {
        let dir = DataDir::open(&dir.join("data"), NodeId(1)).await.unwrap();
        put_earlier_log(dir.layout()).await;
        let (log, mut content) = open_log(dir.layout()).await;
        assert_eq!(content, from_earlier_log());
        let listed = runtime::list_dir(&dir.layout().path().join("metadata")).await;
        let names: Vec<_> = listed
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        assert_eq!(names, ["log-00000000000000000000", "reserve", "tail"]);
        append(&log, &mut content, b"new");
        log.sync().await.unwrap();
        drop(log);
        assert_eq!(open_log(dir.layout()).await.1, content);
    }
);

both_backends!(a_damaged_log_is_rejected, |dir| async move {
    let data = dir.join("data");
    let dir = DataDir::open(&data, NodeId(1)).await.unwrap();
    let rejected = async || {
        let opened = MetadataLog::open(dir.layout(), founder()).await;
        let Err(Error::Damaged { path, .. }) = opened else {
            panic!("{opened:?}");
        };
        path
    };
    let metadata = Path::new(&data).join("metadata");
    runtime::create_dir_all(&metadata).await.unwrap();
    // A snapshot whose log is missing.
    let snapshot = metadata.join("snapshot-00000000000000000003");
    let bytes = version_2::snapshot(3, b"an image");
    runtime::write_file_durably(&snapshot, &bytes)
        .await
        .unwrap();
    assert_eq!(rejected().await, metadata.join("log-00000000000000000003"));
    // A log that ends before its snapshot.
    let log = metadata.join("log-00000000000000000000");
    let bytes = version_2::log(0, &[b"one"]);
    runtime::write_file_durably(&log, &bytes).await.unwrap();
    assert_eq!(rejected().await, log);
    // A file in no known format.
    runtime::write_file_durably(&log, b"whatever")
        .await
        .unwrap();
    assert_eq!(rejected().await, log);
});
