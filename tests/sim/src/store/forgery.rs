//! Record values that imitate the storage engine's own structures. The forger knows the formats,
//! but not the checksum secrets.

use types::{ByteCount, Offset};

use crate::rng::Rng;

/// Chunks start at multiples of 64. Forgeries are spaced 8 bytes beyond such a multiple, so that
/// one in eight is aligned.
const DISTANCE: usize = 72;

/// Overwrites all but the first `kept` bytes of a value with forgeries for one journal generation.
pub(super) fn fill(value: &mut [u8], kept: usize, generation: u32, rng: &mut Rng) {
    let piece = match rng.between(1, 4) {
        1 => chunk(generation, 1 << 60, 0, &[]),
        2 => {
            // A counter that might be the next one in the journal.
            let counter = rng.between(1, 500);
            chunk(generation, counter, 1, &frame(generation, counter))
        }
        3 => head(generation, rng.between(1, 500)),
        _ => batch(rng.between(0, 500)),
    };
    let shift = rng.index(8);
    let targets = value.iter_mut().skip(kept + shift);
    let distance = piece.len().next_multiple_of(64) + DISTANCE - 64;
    let bytes = piece.iter().copied().chain(std::iter::repeat(0));
    let pieces = std::iter::repeat_with(|| bytes.clone().take(distance)).flatten();
    targets
        .zip(pieces)
        .for_each(|(target, byte)| *target = byte);
}

/// Returns the initial value of every journal checksum, without the secret.
fn seed(generation: u32, counter: u64) -> u32 {
    crc32c::crc32c_append(
        crc32c::crc32c(&generation.to_le_bytes()),
        &counter.to_le_bytes(),
    )
}

/// Appends the checksum of `bytes` to them.
fn sealed(seed: u32, mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = crc32c::crc32c_append(seed, &bytes);
    bytes.extend(crc.to_le_bytes());
    bytes
}

fn chunk(generation: u32, counter: u64, frame_count: u32, frames: &[u8]) -> Vec<u8> {
    let length = u32::try_from(64 + frames.len()).expect("it fits a value");
    let mut bytes = b"rrch".to_vec();
    bytes.extend(length.to_le_bytes());
    bytes.extend(generation.to_le_bytes());
    bytes.extend(frame_count.to_le_bytes());
    bytes.extend([0; 16]);
    bytes.extend(counter.to_le_bytes());
    bytes.extend(0_u64.to_le_bytes());
    // Claim that all earlier chunks were synced.
    bytes.extend((counter - 1).to_le_bytes());
    bytes.extend([0; 4]);
    let mut bytes = sealed(seed(generation, counter), bytes);
    bytes.extend(frames);
    bytes
}

/// Forges a frame that truncates the first log to nothing.
fn frame(generation: u32, counter: u64) -> Vec<u8> {
    let mut bytes = vec![2, 0, 0, 0];
    bytes.extend(1_000_i32.to_le_bytes());
    bytes.extend(1_u64.to_le_bytes());
    bytes.extend([0; 52]);
    bytes.extend(1_000_u32.to_le_bytes());
    bytes.extend([0; 4]);
    sealed(seed(generation, counter), bytes)
}

fn head(generation: u32, counter: u64) -> Vec<u8> {
    let mut bytes = b"rrjourn\n".to_vec();
    bytes.extend(2_u32.to_le_bytes());
    bytes.extend([0; 4]);
    bytes.extend(generation.to_le_bytes());
    bytes.extend([0; 4]);
    bytes.extend(counter.to_le_bytes());
    bytes.extend(counter.to_le_bytes());
    bytes.extend([0; 20]);
    let mut bytes = sealed(0, bytes);
    bytes.extend([0; 24]);
    bytes.extend(seed(generation, counter).to_le_bytes());
    sealed(seed(generation, counter), bytes)
}

/// Forges a valid single-record batch at an offset that might be the next one.
fn batch(first: u64) -> Vec<u8> {
    let mut builder = record::BatchBuilder::new(record::Compression::None);
    let new = record::NewRecord {
        timestamp: types::TimestampMs(0),
        key: None,
        value: Some(b"forged"),
        headers: &[],
    };
    builder.push(&new).expect("one record fits a batch");
    let bytes = builder.build().expect("one record makes a batch");
    let mut bytes = bytes.to_vec();
    let first = i64::try_from(first).ok().and_then(Offset::new);
    let first = first.expect("offsets are small here").get();
    // The base offset is the first field, and the CRC does not cover it.
    let (target, _) = bytes.split_at_mut(8);
    target.copy_from_slice(&first.to_be_bytes());
    assert!(ByteCount::of(&bytes).0 > 61);
    bytes
}
