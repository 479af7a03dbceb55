//! The file `metadata/tail`, which holds copies of the log's last two writes.
//!
//! Each write to the log repeats its last block, which has acknowledged units, and a power failure
//! can garble any block that is being written. The copies are overwritten in turn, so the one that
//! has those units is never being written at the same time. Earlier releases ignore the file.

use std::io;
use std::ops::Range;
use std::path::Path;

use runtime::{File, OpenMode};
use types::size::{block_ceil, block_floor};
use types::{BLOCK_SIZE, ByteCount};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::content::{End, has_foreign_unit, read_file};
use super::head::read_head;
use crate::disk::{Salvaged, fs};
use crate::mutants::{Mutant, is_on};

const NAME: &str = "tail";

const MAGIC: u32 = u32::from_le_bytes(*b"rrmt");

/// The space for one copy, with its header.
const SLOT_SIZE: u64 = 4 * BLOCK_SIZE;

/// Of a larger write, only this many bytes before its last block are copied.
const LEAD_MAX: u64 = 2 * BLOCK_SIZE;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawCopy {
    magic: U32,
    length: U32,
    position: U64,
    /// The checksum of the whole log up to the end of the copy, so it also proves that the copy
    /// continues this log.
    log_crc: U32,
}

/// The last bytes of the log after one write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending<'a> {
    /// A multiple of the block size.
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
    /// The checksum of the log up to the end of `bytes`.
    pub(super) log_crc: u32,
}

impl<'a> Ending<'a> {
    pub(super) fn at(end: &'a End, log_crc: u32) -> Self {
        Self {
            position: block_floor(end.position),
            bytes: &end.partial,
            log_crc,
        }
    }

    fn end(&self) -> u64 {
        self.position + ByteCount::of(self.bytes).0
    }

    fn encode(&self) -> Vec<u8> {
        let position = (self.position).max(block_floor(self.end()).saturating_sub(LEAD_MAX));
        let (_, bytes) = (self.bytes).split_at(ByteCount(position - self.position).as_usize());
        let length = u32::try_from(bytes.len()).expect("a copy has at most three blocks");
        let raw = RawCopy {
            magic: MAGIC.into(),
            length: length.into(),
            position: position.into(),
            log_crc: self.log_crc.into(),
        };
        [raw.as_bytes(), bytes].concat()
    }

    fn decode(slot: &'a [u8], log_size: ByteCount) -> Option<Self> {
        let (raw, rest) = RawCopy::read_from_prefix(slot).ok()?;
        let position = raw.position.get();
        let is_plausible =
            raw.magic.get() == MAGIC && position == block_floor(position) && position <= log_size.0;
        let bytes = rest.get(..ByteCount(raw.length.get().into()).as_usize())?;
        is_plausible.then_some(Self {
            position,
            bytes,
            log_crc: raw.log_crc.get(),
        })
    }

    fn is_in(&self, log: &[u8]) -> bool {
        let covered = log.get(..ByteCount(self.end()).as_usize());
        covered.is_some_and(|it| crc32c::crc32c(it) == self.log_crc)
    }

    /// Returns the log with these bytes in their place, if the checksum confirms the result.
    fn put_into(&self, log: &[u8]) -> Option<Vec<u8>> {
        let before = log.get(..ByteCount(self.position).as_usize())?;
        let after = log.get(ByteCount(self.end()).as_usize()..);
        let patched = [before, self.bytes, after.unwrap_or_default()].concat();
        self.is_in(&patched).then_some(patched)
    }
}

/// The open file.
pub(super) struct Tail(File);

impl Tail {
    /// Opens or creates the file. The caller must sync the directory.
    pub(super) async fn open(directory: &Path) -> io::Result<Self> {
        let file = File::open(&directory.join(NAME), OpenMode::Create).await?;
        Ok(Self(file))
    }

    /// Durably replaces both copies. All of the log must be durable.
    pub(super) async fn reset(&self, ending: Ending<'_>) -> io::Result<()> {
        let mut slot = ending.encode();
        slot.resize(ByteCount(SLOT_SIZE).as_usize(), 0);
        let both = fs::padded(&slot.repeat(2));
        self.0.write_at_synced(both, 0).await.map(drop)
    }

    /// Durably replaces the older copy with that of the write of unit number `unit`.
    pub(super) async fn write(&self, unit: u64, ending: Ending<'_>) -> io::Result<()> {
        let slot = unit % 2 * u64::from(!is_on(Mutant::MetadataCopyOverwritten));
        let bytes = fs::padded(&ending.encode());
        let written = self.0.write_at_synced(bytes, slot * SLOT_SIZE).await;
        written.map(drop)
    }
}

/// Reads the file, with zeros in place of what is missing or unreadable.
pub(super) async fn read(root: &Path, directory: &Path) -> io::Result<Vec<u8>> {
    let opened = File::open(&directory.join(NAME), OpenMode::ReadOnly).await;
    let Some(file) = fs::unless_missing(opened.map(Some))? else {
        return Ok(Vec::new());
    };
    let size = file.size().await?.min(2 * SLOT_SIZE);
    Ok(Salvaged::read(root, &file, 0..size).await?.bytes)
}

/// Repairs a log in memory with each copy that gives it more units. Returns the blocks that differ
/// from the disk.
pub(super) fn repair(log: &mut Salvaged, tail: &[u8]) -> Vec<Range<u64>> {
    // A log that was removed or set aside must not return.
    if log.bytes.is_empty() {
        return Vec::new();
    }
    let slots = tail.chunks(ByteCount(SLOT_SIZE).as_usize());
    let mut copies: Vec<Ending<'_>> = slots
        .filter_map(|slot| Ending::decode(slot, ByteCount::of(&log.bytes)))
        .collect();
    copies.sort_by_key(Ending::end);
    let mut repaired = Vec::new();
    for copy in &copies {
        if !copy.is_in(&log.bytes)
            && let Some(patched) = copy.put_into(&log.bytes)
            && is_better(&patched, &log.bytes)
        {
            log.bytes = patched;
            repaired.push(copy.position..block_ceil(copy.end()));
        }
    }
    // Only both copies together prove that an unreadable block had no later unit.
    if !repaired.is_empty() && copies.iter().filter(|it| it.is_in(&log.bytes)).count() == 2 {
        let is_repaired = |block: &u64| repaired.iter().any(|it| it.contains(block));
        log.unreadable.retain(|block| !is_repaired(block));
    }
    repaired
}

/// Returns the full blocks of the log's last write, which may have failed. No sync would then make them durable,
/// so they must be written again. Returns `None` if no copy would protect them meanwhile.
pub(super) fn last_full_blocks(log: &[u8], tail: &[u8]) -> Option<Range<u64>> {
    let size = ByteCount::of(log);
    let slots = tail.chunks(ByteCount(SLOT_SIZE).as_usize());
    let copies = slots.filter_map(|slot| Ending::decode(slot, size));
    let Some(last) = (copies.filter(|it| it.is_in(log))).max_by_key(Ending::end) else {
        // This release has not appended to the file.
        return Some(0..0);
    };
    let blocks = last.position..block_floor(size.0);
    (last.end() == size.0 && blocks.end - blocks.start < LEAD_MAX).then_some(blocks)
}

/// The copies may be outdated after a crash or a downgrade: a snapshot may have replaced their file,
/// or other units may have taken the place of an interrupted write.
fn is_better(patched: &[u8], log: &[u8]) -> bool {
    let units = |bytes| Some(read_file(bytes).ok()??.1.next_unit);
    let is_same_file = match (read_head(log), read_head(patched)) {
        (_, None) => false,
        (Some(head), Some(other)) => head == other,
        (None, Some((_, secret))) => !has_foreign_unit(log, secret),
    };
    is_same_file && units(log).is_none_or(|count| units(patched) > Some(count))
}

#[cfg(test)]
mod tests {
    use types::VoterId;
    use types::quorum::{Entry, EntryId, EntryKind, LogContent};

    use super::super::content::{write_file, write_unit};
    use super::*;

    const SECRET: [u8; 16] = [5; 16];
    const BLOCK: usize = 4096;

    /// The two files, as a sequence of writes leaves them.
    #[derive(Clone)]
    struct Files {
        log: Vec<u8>,
        tail: Vec<u8>,
        units: u64,
    }

    impl Files {
        fn with_entries(sizes: &[usize]) -> Self {
            let mut files = Self {
                log: write_file(SECRET, &Self::empty()).0,
                tail: vec![0; 8 * BLOCK],
                units: 1,
            };
            for &size in sizes {
                files.append(&vec![7; size]);
            }
            files
        }

        fn empty() -> LogContent {
            LogContent::founded_by(VoterId::from_number(9).unwrap())
        }

        fn append(&mut self, data: &[u8]) {
            let position = self.log.len() / BLOCK * BLOCK;
            let entry = Entry {
                id: EntryId {
                    term: 1,
                    index: self.units + 1,
                },
                kind: EntryKind::Data,
                data: data.to_vec(),
            };
            let state = Self::empty().hard_state;
            (self.log).extend(write_unit(SECRET, self.units, &state, &[entry]));
            let copy = Ending {
                position: ByteCount::from(position).0,
                bytes: &self.log[position..],
                log_crc: crc32c::crc32c(&self.log),
            };
            let (copy, slot) = (copy.encode(), Self::slot(self.units));
            self.tail[slot][..copy.len()].copy_from_slice(&copy);
            self.units += 1;
        }

        fn slot(unit: u64) -> Range<usize> {
            let start = usize::from(unit % 2 == 1) * 4 * BLOCK;
            start..start + 4 * BLOCK
        }

        /// Returns the number of units after a repair, and the blocks that stay unreadable.
        fn repaired(&self, unreadable: &[u64]) -> (Option<u64>, Vec<u64>) {
            let mut log = Salvaged {
                bytes: self.log.clone(),
                unreadable: unreadable.to_vec(),
            };
            repair(&mut log, &self.tail);
            let units = read_file(&log.bytes).ok().flatten();
            (units.map(|(_, end)| end.next_unit), log.unreadable)
        }
    }

    #[test]
    fn a_write_that_garbles_all_of_its_blocks_loses_only_its_own_unit() {
        for before in [10, 3_000, 3_700, 5_000, 40_000] {
            for size in [10, 4_000, 40_000] {
                let mut files = Files::with_entries(&[10, before]);
                let (acknowledged, floor) = (files.units, files.log.len() / BLOCK * BLOCK);
                files.append(&vec![8; size]);
                files.log[floor..].fill(0xa5);
                let slot = Files::slot(acknowledged);
                files.tail[slot].fill(0xa5);
                assert_eq!(files.repaired(&[]).0, Some(acknowledged), "{before} {size}");
            }
        }
    }

    #[test]
    fn any_flipped_bit_in_the_last_write_is_repaired() {
        let good = Files::with_entries(&[5_000, 10, 5_000]);
        for position in (BLOCK..good.log.len()).step_by(7) {
            let mut files = good.clone();
            files.log[position] ^= 1 << (position % 8);
            assert_eq!(files.repaired(&[]).0, Some(good.units), "{position}");
        }
    }

    #[test]
    fn a_damaged_or_truncated_copy_is_never_used() {
        let mut good = Files::with_entries(&[10, 10]);
        let (slot, end) = (Files::slot(2), good.log.len());
        good.log[end - 9] ^= 1;
        assert_eq!(good.repaired(&[]).0, Some(3));
        for position in slot.start..slot.start + size_of::<RawCopy>() + end {
            let mut flipped = good.clone();
            flipped.tail[position] ^= 1 << (position % 8);
            assert_eq!(flipped.repaired(&[]).0, Some(2), "{position}");
            let mut truncated = good.clone();
            truncated.tail.truncate(position);
            assert_eq!(truncated.repaired(&[]).0, Some(2), "{position}");
        }
    }

    #[test]
    fn a_copy_replaces_no_unit_that_an_earlier_release_has_written() {
        let mut interrupted = Files::with_entries(&[10]);
        let mut downgraded = interrupted.clone();
        interrupted.append(&[1; 500]);
        downgraded.append(&[2; 20]);
        let mut log = Salvaged {
            bytes: downgraded.log.clone(),
            unreadable: Vec::new(),
        };
        assert_eq!(repair(&mut log, &interrupted.tail), []);
        assert_eq!(log.bytes, downgraded.log);
    }

    #[test]
    fn the_copies_of_a_replaced_log_do_not_bring_it_back() {
        for damage_to_head in [0, 1] {
            let mut replaced = write_file([6; 16], &Files::empty()).0;
            replaced[0] ^= damage_to_head;
            let mut log = Salvaged {
                bytes: replaced.clone(),
                unreadable: Vec::new(),
            };
            assert_eq!(repair(&mut log, &Files::with_entries(&[10, 10]).tail), []);
            assert_eq!(log.bytes, replaced);
        }
    }

    #[test]
    fn an_unreadable_block_needs_both_copies() {
        let mut files = Files::with_entries(&[5_000, 10, 10]);
        files.log[BLOCK..].fill(0);
        assert_eq!(files.repaired(&[4_096]), (Some(4), vec![]));
        let newer = Files::slot(3);
        files.tail[newer].fill(0);
        assert_eq!(files.repaired(&[4_096]).1, [4_096]);
    }

    #[test]
    fn a_removed_log_stays_empty() {
        let mut log = Salvaged::default();
        assert_eq!(repair(&mut log, &Files::with_entries(&[10]).tail), []);
        assert!(log.bytes.is_empty());
    }

    #[test]
    fn the_golden_copies_are_read() {
        let mut files = Files::with_entries(&[10, 20]);
        files.tail = crate::golden::golden("metadata_tail.bin", &files.tail);
        files.log.fill(0);
        assert_eq!(files.repaired(&[]).0, Some(3));
    }
}
