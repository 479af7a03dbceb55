//! Tests of the object format.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use types::{LeaderEpoch, Offset, ProducerId, TimestampMs};

use super::footer::RawTrailer;
use super::{Footer, FooterError, LastBatch, NewBlock, NewObject};
use crate::transactions::{Aborted, AbortedTransaction};

const KEY: &str = "cluster/tiers/7/0/key";
const TRAILER_SIZE: usize = size_of::<RawTrailer>();

fn offset(offset: u32) -> Offset {
    Offset::ZERO.advance(offset)
}

/// Builds an object from offset 100. A block is a number of offsets, a timestamp and bytes, and an
/// aborted transaction is a first offset and the distance to its marker.
fn object(blocks: &[(u32, i64, Vec<u8>)], aborted: &[(u32, u32)], directory: &[u8]) -> Vec<u8> {
    let mut object = NewObject::empty(offset(100), Bytes::from_static(b"state"));
    for (count, timestamp, bytes) in blocks {
        object.push(NewBlock {
            bytes: bytes.clone().into(),
            crc: crc32c::crc32c(bytes),
            end: object.end.advance(*count),
            max_timestamp: TimestampMs(*timestamp),
            last_batch: LastBatch {
                epoch: LeaderEpoch::ZERO.next(),
                crc: 77,
            },
        });
    }
    for (&(first, length), producer) in aborted.iter().zip(0..) {
        object.push_aborted(&Aborted {
            producer: ProducerId(producer),
            first: offset(first),
            marker: offset(first + length),
            open_from: Offset::ZERO,
        });
    }
    let (parts, crc) = object.finish(KEY, offset(40), directory);
    let bytes = parts.concat();
    assert_eq!(crc, crc32c::crc32c(&bytes));
    bytes
}

fn example() -> Vec<u8> {
    let blocks = [(3, 2_000, vec![1; 70]), (5, 1_000, vec![2; 61])];
    object(&blocks, &[(90, 12), (104, 20)], b"directory")
}

/// Returns the footer if a reader would accept every part of the object.
fn verified(bytes: &[u8]) -> Option<Footer> {
    let footer = Footer::decode(KEY, bytes).ok()?;
    let blocks = footer.blocks.iter().map(|block| block.section);
    let is_intact = blocks.chain([footer.state]).all(|section| {
        let [start, size] = [section.position, section.size].map(|it| usize::try_from(it).unwrap());
        let part = bytes.get(start..start + size);
        part.is_some_and(|part| section.is_intact(part))
    });
    is_intact.then_some(footer)
}

#[test]
fn the_golden_object_is_read() {
    let footer = verified(&crate::golden::golden("object_v1.bin", &example())).unwrap();
    let offsets = [footer.log_start, footer.first, footer.end];
    assert_eq!(offsets, [40, 100, 108].map(offset));
    assert_eq!((footer.size().0, footer.max_timestamp().0), (131, 2_000));
    assert_eq!(footer.last_batch.map(|it| it.crc), Some(77));
    assert_eq!(footer.directory, b"directory");
}

#[test]
fn every_flipped_bit_and_truncation_is_rejected() {
    let mut bytes = example();
    for bit in 0..bytes.len() * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(verified(&bytes), None, "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    for length in 0..bytes.len() {
        assert_eq!(verified(&bytes[..length]), None, "length {length}");
    }
}

#[test]
fn another_object_and_a_newer_format_are_rejected() {
    let mut bytes = example();
    assert_eq!(Footer::decode("other", &bytes), Err(FooterError::Damaged));
    let version = bytes.len() - 8;
    bytes[version] = 2;
    assert_eq!(
        Footer::decode(KEY, &bytes),
        Err(FooterError::NewerFormat(2))
    );
}

proptest! {
    #[test]
    fn a_footer_is_read_from_any_suffix_after_at_most_one_more_download(
        blocks in vec((1..9_u32, -1..50_i64, vec(any::<u8>(), 61..90)), 0..6),
        aborted in vec((80..150_u32, 1..30_u32), 0..6),
        directory in vec(any::<u8>(), 0..40),
        extra in 0..400_usize,
        (from, until) in (90..160_u32, 90..160_u32),
    ) {
        let bytes = object(&blocks, &aborted, &directory);
        let last = |size: usize| Footer::decode(KEY, &bytes[bytes.len().saturating_sub(size)..]);
        let footer = match last(TRAILER_SIZE + extra) {
            Err(FooterError::Short(size)) => last(usize::try_from(size).unwrap()),
            first => first,
        };
        let footer = footer.unwrap();
        prop_assert_eq!(&footer, &verified(&bytes).unwrap());
        prop_assert_eq!(&footer.directory, &directory);

        let mut owners = blocks.iter().enumerate().flat_map(|(index, block)| {
            std::iter::repeat_n(index, usize::try_from(block.0).unwrap())
        });
        let owner = owners.nth(usize::try_from(from.saturating_sub(100)).unwrap());
        prop_assert_eq!(footer.block_at(offset(from)), owner);

        let overlapping = aborted.iter().zip(0..).filter_map(|(&(first, length), producer)| {
            (first < until && first + length >= from).then_some(AbortedTransaction {
                producer: ProducerId(producer),
                first: offset(first),
            })
        });
        let overlapping: Vec<_> = overlapping.collect();
        prop_assert_eq!(footer.aborted(offset(from), offset(until)), overlapping);
    }

    #[test]
    fn a_trailer_with_a_correct_checksum_yields_contiguous_blocks_or_an_error(
        changes in vec((0..TRAILER_SIZE - 16, any::<u8>()), 1..4),
    ) {
        let mut bytes = example();
        let (start, crc_at) = (bytes.len() - TRAILER_SIZE, bytes.len() - 4);
        for (at, byte) in changes {
            bytes[start + at] = byte;
        }
        let crc = crc32c::crc32c(&bytes[start..crc_at]);
        bytes[crc_at..].copy_from_slice(&crc.to_le_bytes());
        if let Ok(footer) = Footer::decode(KEY, &bytes) {
            let mut next = footer.first;
            for block in &footer.blocks {
                prop_assert!(block.first == next && next < block.end);
                next = block.end;
            }
            prop_assert_eq!(next, footer.end);
        }
    }
}
