//! Fuzzes the copies that a journal holds for other shards. All checksums are corrected, so that the
//! input reaches the checks behind them. See docs/formats/journal.md for the positions.

#![no_main]

use std::path::Path;

use crc32c::{crc32c, crc32c_append};
use libfuzzer_sys::fuzz_target;
use runtime::sim::Simulation;
use storage::{DataDir, Error, Replayed};
use types::{ByteCount, NodeId};

/// The first 64 bytes of a frame's header, and its payload.
type Frame = ([u8; 64], Vec<u8>);

/// A copy's counter, its acknowledged counter and its frames. Its owner is shard 1.
type ChunkCopy = (u8, u8, Vec<Frame>);

// Arbitrary bytes follow the copies.
fuzz_target!(|input: (Vec<ChunkCopy>, Vec<u8>)| {
    let (copies, rest) = input;
    let read = Simulation::new(0).block_on(read_journals(&copies, &rest));
    assert!(matches!(read, Ok(()) | Err(Error::JournalDamaged { .. })));
    if rest.is_empty() && copies.iter().all(|it| it.2.is_empty()) {
        // The owner's journal has only its head, whose counter is 1.
        let missing = (2..=u8::MAX).find(|&counter| copies.iter().all(|it| it.0 != counter));
        let is_proof =
            |it: &ChunkCopy| missing.is_some_and(|gap| !(2..gap).contains(&it.0) && it.1 >= gap);
        assert_eq!(read.is_err(), copies.iter().any(is_proof));
    }
});

async fn read_journals(copies: &[ChunkCopy], rest: &[u8]) -> Result<(), Error> {
    let root = Path::new("/data");
    let directory = DataDir::open(root, NodeId(1)).await?;
    directory.persist_ends(&Replayed::default()).await?;
    let ends = runtime::read_file(&root.join("ends"), ByteCount::kib(8)).await;
    let head = first_head(ends.unwrap());
    let mut payload = Vec::new();
    for (counter, acknowledged, frames) in copies {
        let seed = seed(&head, *counter);
        let frames: Vec<u8> = frames
            .iter()
            .flat_map(|it| frame(seed, &it.0, &it.1))
            .collect();
        payload.extend(b"rrcp");
        payload.extend(length(frames.len()));
        for number in [1, *counter, *acknowledged] {
            payload.extend(u64::from(number).to_le_bytes());
        }
        payload.extend(frames);
    }
    payload.extend(rest);
    let holder = [head.clone(), chunk(&head, &payload)].concat();
    for (name, mut bytes) in [("shard-0", holder), ("shard-1", head)] {
        bytes.resize(bytes.len().next_multiple_of(4096) + 4096, 0);
        runtime::create_dir_all(&root.join(name)).await.unwrap();
        let path = root.join(name).join("journal-0");
        runtime::write_file_durably(&path, &bytes).await.unwrap();
    }
    directory.read_journals().await.map(drop)
}

/// Turns an `ends` file without rows into the first head of its run.
fn first_head(ends: Vec<u8>) -> Vec<u8> {
    let seed = seed(&ends, 1);
    let mut head = ends;
    head[24] = 1;
    head[32] = 1;
    seal(0, &mut head[..64]);
    head[88..92].copy_from_slice(&seed.to_le_bytes());
    seal(seed, &mut head[..96]);
    head.copy_within(..96, 4096);
    head
}

/// Returns the chunk after `head`, with one frame that belongs to no log.
fn chunk(head: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut fields = [0; 64];
    fields[0] = 1;
    fields[8..16].fill(0xff);
    fields[40] = 1;
    fields[48..56].fill(0xff);
    let frame = frame(seed(head, 2), &fields, payload);
    let mut chunk = b"rrch".to_vec();
    chunk.extend(length(64 + frame.len()));
    chunk.extend(&head[16..20]);
    chunk.extend(length(1));
    chunk.extend(&head[64..80]);
    chunk.extend([2, 1, 1, 0].map(u64::to_le_bytes).concat());
    seal(seed(head, 2), &mut chunk);
    [chunk, frame].concat()
}

fn frame(seed: u32, fields: &[u8; 64], payload: &[u8]) -> Vec<u8> {
    let mut frame = fields.to_vec();
    frame.extend(
        [
            length(payload.len()),
            [0; 4],
            crc32c(payload).to_le_bytes(),
            [0; 4],
        ]
        .concat(),
    );
    seal(seed, &mut frame);
    frame.extend(payload);
    frame.resize(frame.len().next_multiple_of(8), 0);
    frame
}

fn seed(head: &[u8], counter: u8) -> u32 {
    crc32c(
        &[
            &head[64..80],
            &head[16..20],
            &u64::from(counter).to_le_bytes(),
        ]
        .concat(),
    )
}

/// Stores the checksum of a header in its last four bytes.
fn seal(seed: u32, header: &mut [u8]) {
    let (covered, crc) = header.split_last_chunk_mut().unwrap();
    *crc = crc32c_append(seed, covered).to_le_bytes();
}

fn length(length: usize) -> [u8; 4] {
    u32::try_from(length).unwrap().to_le_bytes()
}
