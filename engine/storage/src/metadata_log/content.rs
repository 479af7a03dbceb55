//! The file format of the metadata log, versions 3 and 4.

use types::quorum::{
    Entry, EntryId, EntryKind, HardState, LogContent, Membership, Snapshot, TermStart,
};
use types::size::block_floor;
use types::{ByteCount, VoterId};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::head::{HEAD_SIZE, MAGIC, Secret, UNIT_ALIGNMENT, read_head, write_head};
use crate::error::DecodeError;
use crate::format::checksum;

pub(super) const VERSION: u32 = 3;

/// The version of a file whose snapshot has term IDs. Earlier releases cannot read it.
const VERSION_TERMS: u32 = 4;

/// The overhead of an entry that has a unit to itself. A unit without entries is smaller than this.
pub(super) const ENTRY_OVERHEAD: usize =
    size_of::<RawUnit>() + size_of::<RawEntry>() + UNIT_ALIGNMENT;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawSnapshot {
    term: U64,
    index: U64,
    membership_length: U64,
    state_length: U64,
    term_starts_length: U32,
    crc: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawUnit {
    magic: U32,
    /// The length of the entries that follow the header.
    length: U32,
    number: U64,
    secret: Secret,
    term: U64,
    vote: U64,
    commit: U64,
    reserved: U32,
    crc: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawEntry {
    term: U64,
    index: U64,
    kind: U32,
    length: U32,
}

const SNAPSHOT_HEADER_SIZE: usize = size_of::<RawSnapshot>();
const UNIT_HEADER_SIZE: usize = size_of::<RawUnit>();

/// The append position of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub(super) secret: Secret,
    /// The position of the first unit.
    pub(super) start: u64,
    /// The position and number of the next unit.
    pub(super) position: u64,
    pub(super) next_unit: u64,
    /// The used part of the last block.
    pub(super) partial: Vec<u8>,
}

impl End {
    fn new(secret: Secret, start: usize, next_unit: u64, bytes: &[u8]) -> Self {
        let position = ByteCount::of(bytes).0;
        let floor = ByteCount(block_floor(position)).as_usize();
        Self {
            secret,
            start: ByteCount::from(start).0,
            position,
            next_unit,
            partial: bytes.get(floor..).map_or_else(Vec::new, <[u8]>::to_vec),
        }
    }
}

/// Encodes a whole file, with all entries in its first unit.
pub(super) fn write_file(secret: Secret, content: &LogContent) -> (Vec<u8>, End) {
    let Snapshot {
        last,
        membership,
        term_starts,
        state,
    } = &content.snapshot;
    let membership = membership.encode();
    let terms = TermStart::encode_list(term_starts);
    let body = [&membership[..], state, &terms].concat();
    let mut raw = RawSnapshot::new_zeroed();
    (raw.term, raw.index) = (last.term.into(), last.index.into());
    raw.membership_length = ByteCount::of(&membership).0.into();
    raw.state_length = ByteCount::of(state).0.into();
    let terms_length = u32::try_from(terms.len()).expect("the list's length is limited");
    raw.term_starts_length = terms_length.into();
    raw.crc = checksum(0, &raw, &body);
    let version = if terms.is_empty() {
        VERSION
    } else {
        VERSION_TERMS
    };
    let mut bytes = write_head(version, secret);
    bytes.extend_from_slice(raw.as_bytes());
    bytes.extend(body);
    bytes.resize(bytes.len().next_multiple_of(UNIT_ALIGNMENT), 0);
    let start = bytes.len();
    bytes.extend(write_unit(secret, 0, &content.hard_state, &content.entries));
    let end = End::new(secret, start, 1, &bytes);
    (bytes, end)
}

/// Encodes a unit, which is the data of one sync.
pub(super) fn write_unit<'a>(
    secret: Secret,
    number: u64,
    state: &HardState,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Vec<u8> {
    let mut bytes = vec![0; UNIT_HEADER_SIZE];
    for entry in entries {
        let kind: u32 = match entry.kind {
            EntryKind::Data => 0,
            EntryKind::Membership => 1,
        };
        let length = u32::try_from(entry.data.len());
        let raw = RawEntry {
            term: entry.id.term.into(),
            index: entry.id.index.into(),
            kind: kind.into(),
            length: length.expect("an entry's size is limited").into(),
        };
        bytes.extend_from_slice(raw.as_bytes());
        bytes.extend_from_slice(&entry.data);
    }
    let (header, body) = bytes.split_at_mut(UNIT_HEADER_SIZE);
    let mut raw = RawUnit::new_zeroed();
    raw.magic = MAGIC.into();
    raw.length = u32::try_from(body.len())
        .expect("a write is smaller than 4 GiB")
        .into();
    raw.number = number.into();
    raw.secret = secret;
    raw.term = state.term.into();
    raw.vote = state.vote.map_or(0, VoterId::get).into();
    raw.commit = state.commit.into();
    raw.crc = checksum(0, &raw, body);
    header.copy_from_slice(raw.as_bytes());
    bytes.resize(bytes.len().next_multiple_of(UNIT_ALIGNMENT), 0);
    bytes
}

/// Decodes a file. Returns `None` if it has an earlier version or no valid head.
pub(super) fn read_file(bytes: &[u8]) -> Result<Option<(LogContent, End)>, DecodeError> {
    let secret = match read_head(bytes) {
        Some((VERSION | VERSION_TERMS, secret)) => secret,
        Some((found, _)) if found > VERSION_TERMS => {
            let supported = VERSION_TERMS;
            return Err(DecodeError::NewerFormat { found, supported });
        }
        _ => return Ok(None),
    };
    let damaged = |position: usize| DecodeError::Damaged {
        position: ByteCount::from(position).0,
    };
    let at = |position: usize| bytes.get(position..).unwrap_or(&[]);
    let Some((snapshot, size)) = read_snapshot(at(HEAD_SIZE)) else {
        return Err(damaged(HEAD_SIZE));
    };
    let start = HEAD_SIZE + size;
    let mut content = LogContent {
        snapshot,
        ..LogContent::default()
    };
    let (mut end, mut number) = (start, 0);
    while let Some((unit, body)) =
        read_unit(at(end), secret).filter(|(unit, _)| unit.number == number)
    {
        if take_unit(&mut content, &unit, body).is_none() {
            return Err(damaged(end));
        }
        end += (UNIT_HEADER_SIZE + body.len()).next_multiple_of(UNIT_ALIGNMENT);
        number += 1;
    }
    // A valid later unit proves that the invalid one had been synced. Unit 0 was synced with the
    // file, so it cannot be torn either.
    let mut after = at(end + UNIT_ALIGNMENT);
    let mut is_damaged = number == 0;
    while after.len() >= UNIT_HEADER_SIZE && !is_damaged {
        is_damaged = read_unit(after, secret).is_some_and(|(unit, _)| unit.number > number);
        after = after.get(UNIT_ALIGNMENT..).unwrap_or(&[]);
    }
    if is_damaged {
        return Err(damaged(end));
    }
    let whole = bytes.get(..end).unwrap_or(bytes);
    Ok(Some((content, End::new(secret, start, number, whole))))
}

/// Reads the snapshot at the start of `bytes`, and returns it with its size in the file.
fn read_snapshot(bytes: &[u8]) -> Option<(Snapshot, usize)> {
    let (raw, rest) = RawSnapshot::read_from_prefix(bytes).ok()?;
    let membership_length = usize::try_from(raw.membership_length.get()).ok()?;
    let state_length = usize::try_from(raw.state_length.get()).ok()?;
    let terms_length = usize::try_from(raw.term_starts_length.get()).ok()?;
    let length = membership_length.checked_add(state_length)?;
    let (body, _) = rest.split_at_checked(length.checked_add(terms_length)?)?;
    if raw.crc != checksum(0, &raw, body) {
        return None;
    }
    let (membership, rest) = body.split_at_checked(membership_length)?;
    let (state, terms) = rest.split_at_checked(state_length)?;
    let snapshot = Snapshot {
        last: EntryId {
            term: raw.term.get(),
            index: raw.index.get(),
        },
        membership: Membership::decode(membership)?,
        term_starts: TermStart::decode_list(terms)?,
        state: state.to_vec(),
    };
    let size = SNAPSHOT_HEADER_SIZE + body.len();
    Some((snapshot, size.next_multiple_of(UNIT_ALIGNMENT)))
}

/// Reads the unit at the start of `bytes`. Returns `None` unless it is complete and has this file's
/// secret.
fn read_unit(bytes: &[u8], secret: Secret) -> Option<(RawUnit, &[u8])> {
    let (raw, rest) = RawUnit::read_from_prefix(bytes).ok()?;
    if raw.magic.get() != MAGIC || raw.secret != secret {
        return None;
    }
    let body = rest.get(..ByteCount(raw.length.get().into()).as_usize())?;
    (raw.crc == checksum(0, &raw, body)).then_some((raw, body))
}

/// Returns whether `bytes` contain a valid unit of a file with another secret.
pub(super) fn has_foreign_unit(bytes: &[u8], secret: Secret) -> bool {
    (0..bytes.len()).step_by(UNIT_ALIGNMENT).any(|position| {
        let (_, rest) = bytes.split_at(position);
        RawUnit::read_from_prefix(rest)
            .is_ok_and(|(raw, _)| raw.secret != secret && read_unit(rest, raw.secret).is_some())
    })
}

/// Applies a unit to `content`. Returns `None` if the two are inconsistent.
fn take_unit(content: &mut LogContent, unit: &RawUnit, mut body: &[u8]) -> Option<()> {
    while !body.is_empty() {
        let (raw, rest) = RawEntry::read_from_prefix(body).ok()?;
        let (data, rest) = rest.split_at_checked(ByteCount(raw.length.get().into()).as_usize())?;
        body = rest;
        let id = EntryId {
            term: raw.term.get(),
            index: raw.index.get(),
        };
        // The entry replaces all entries with the same or a higher index.
        let kept = id.index.checked_sub(content.snapshot.last.index + 1)?;
        content.entries.truncate(usize::try_from(kept).ok()?);
        let last = content.last();
        if id.index != last.index + 1 || id.term < last.term {
            return None;
        }
        let kind = match raw.kind.get() {
            0 => EntryKind::Data,
            1 => EntryKind::Membership,
            _ => return None,
        };
        let data = data.to_vec();
        content.entries.push(Entry { id, kind, data });
    }
    content.hard_state = HardState {
        term: unit.term.get(),
        vote: VoterId::from_number(unit.vote.get()),
        commit: unit.commit.get(),
    };
    (content.hard_state.commit <= content.last().index).then_some(())
}

/// Encodes the records of one entry, which are applied atomically. Each is prefixed with its length
/// as a little-endian `u32`.
///
/// Panics if a record has 4 GiB or more.
pub fn join_records<T: AsRef<[u8]>>(records: impl IntoIterator<Item = T>) -> Vec<u8> {
    let mut data = Vec::new();
    for record in records {
        let record = record.as_ref();
        let length = u32::try_from(record.len()).expect("a record is smaller than 4 GiB");
        data.extend(length.to_le_bytes());
        data.extend_from_slice(record);
    }
    data
}

/// Splits an entry's data into records. Returns `None` if it is malformed.
pub fn split_records(data: &[u8]) -> Option<Vec<&[u8]>> {
    let mut records = Vec::new();
    let mut rest = data;
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let length = ByteCount(u32::from_le_bytes(*length).into()).as_usize();
        let (record, after) = after.split_at_checked(length)?;
        records.push(record);
        rest = after;
    }
    Some(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: Secret = *b"never told anyon";

    fn voter(number: u64) -> VoterId {
        VoterId::from_number(number).unwrap()
    }

    fn entry(term: u64, index: u64, data: &[u8]) -> Entry {
        Entry {
            id: EntryId { term, index },
            kind: EntryKind::Data,
            data: data.to_vec(),
        }
    }

    fn state(term: u64, commit: u64) -> HardState {
        let vote = Some(voter(9));
        HardState { term, vote, commit }
    }

    fn content() -> LogContent {
        let mut content = LogContent::founded_by(voter(9));
        content.snapshot.state = b"an image".to_vec();
        content.entries.push(entry(1, 2, b"one"));
        content
    }

    /// Returns a file with several appended units, and its expected content.
    fn log() -> (Vec<u8>, LogContent) {
        let mut content = content();
        let (mut bytes, _) = write_file(SECRET, &content);
        let change = Entry {
            kind: EntryKind::Membership,
            ..entry(2, 4, b"somebody")
        };
        let writes = [
            vec![entry(2, 3, b""), change],
            vec![],
            // A new leader overwrites the log from the third entry on.
            vec![entry(3, 3, b"three")],
        ];
        for (entries, number) in writes.iter().zip(1..) {
            bytes.extend(write_unit(SECRET, number, &state(3, 2), entries));
        }
        content.hard_state = state(3, 2);
        content.entries.push(entry(3, 3, b"three"));
        (bytes, content)
    }

    fn read(bytes: &[u8]) -> Result<(LogContent, End), DecodeError> {
        read_file(bytes).map(|found| found.expect("a file of this version"))
    }

    #[test]
    fn a_log_is_read_back_up_to_its_end() {
        let (mut bytes, content) = log();
        let position = ByteCount::of(&bytes).0;
        bytes.resize(8192, 0);
        let (found, end) = read(&bytes).unwrap();
        assert_eq!(found, content);
        assert_eq!((end.position, end.next_unit), (position, 4));
        assert_eq!(ByteCount::of(&end.partial).0, position);
    }

    #[test]
    fn writing_and_reading_a_new_file_agree_on_its_end() {
        let mut large = content();
        large.entries.push(entry(1, 3, &[7; 10_000]));
        for content in [LogContent::default(), content(), large] {
            let (bytes, end) = write_file(SECRET, &content);
            assert_eq!(read(&bytes), Ok((content, end)));
        }
    }

    #[test]
    fn a_torn_last_unit_is_dropped_and_other_corruption_is_damage() {
        let (good, whole) = log();
        let last = good.len() - write_unit(SECRET, 3, &state(3, 2), &[entry(3, 3, b"three")]).len();
        for bit in 0..good.len() * 8 {
            let position = bit / 8;
            let mut bytes = good.clone();
            bytes[position] ^= 1 << (bit % 8);
            match read_file(&bytes) {
                // The padding of a unit is not checked.
                Ok(Some((found, _))) if found == whole => assert_eq!(good[position], 0),
                Ok(Some((_, end))) => {
                    assert!(position >= last && end.next_unit == 3, "{position}");
                }
                // A file without a valid head is passed to the readers for earlier versions, which
                // report it as damaged.
                Ok(None) => assert!(position < HEAD_SIZE, "{position}"),
                Err(DecodeError::Damaged { position: at }) => {
                    assert!(
                        position < last && at <= ByteCount::from(position).0,
                        "{position}"
                    );
                }
                Err(fault) => panic!("{fault:?}, byte {position}"),
            }
        }
        // The content that was written with the file must be complete.
        let (file, _) = write_file(SECRET, &content());
        for length in HEAD_SIZE..last {
            if read(&good[..length]).is_ok() {
                assert!(length + UNIT_ALIGNMENT > file.len(), "{length}");
            } else {
                assert!(length < file.len(), "{length}");
            }
        }
    }

    #[test]
    fn a_forged_later_unit_does_not_turn_a_torn_unit_into_damage() {
        // A client knows everything except the secret.
        let forged = write_unit([0; 16], 9, &state(3, 2), &[entry(3, 9, b"x")]);
        let text: Vec<u8> = (0..8)
            .flat_map(|shift| [&vec![0; shift], &forged[..]].concat())
            .collect();
        let (file, _) = write_file(SECRET, &content());
        let unit = write_unit(SECRET, 1, &state(1, 2), &[entry(1, 3, &text)]);
        let bytes = [&file[..], &unit].concat();
        // Tear the unit at its end, and at its start.
        for byte in [bytes.len() - 9, file.len()] {
            let mut torn = bytes.clone();
            torn[byte] ^= 1;
            torn.resize(8192, 0);
            let (found, _) = read(&torn).unwrap();
            assert_eq!(found.entries.len(), 1);
        }
    }

    #[test]
    fn a_valid_unit_that_does_not_fit_the_log_is_damage() {
        let (file, _) = write_file(SECRET, &content());
        let position = ByteCount::of(&file).0;
        for (state, entry) in [
            (state(1, 2), entry(1, 4, b"a gap")),
            (state(1, 2), entry(0, 3, b"an earlier term")),
            (state(1, 2), entry(1, 1, b"in the snapshot")),
            (
                state(1, 9),
                entry(1, 3, b"and what is committed is missing"),
            ),
        ] {
            let unit = write_unit(SECRET, 1, &state, &[entry]);
            let found = read(&[&file[..], &unit].concat());
            assert_eq!(found, Err(DecodeError::Damaged { position }));
        }
    }

    #[test]
    fn the_golden_log_is_read() {
        let (bytes, content) = log();
        let golden_bytes = crate::golden::golden("metadata_log_v3.bin", &bytes);
        assert_eq!(read(&golden_bytes).unwrap().0, content);
    }

    #[test]
    fn only_a_snapshot_with_term_ids_has_the_newer_version() {
        let mut content = content();
        let version = |content: &LogContent| read_head(&write_file(SECRET, content).0).unwrap().0;
        assert_eq!(version(&content), VERSION);
        let entry = content.snapshot.last;
        content.snapshot.term_starts = vec![TermStart { entry, id: 0x1234 }];
        assert_eq!(version(&content), VERSION_TERMS);
        let bytes = write_file(SECRET, &content).0;
        let mut golden_bytes = crate::golden::golden("metadata_log_v4.bin", &bytes);
        assert_eq!(read(&golden_bytes).unwrap().0, content);
        for position in HEAD_SIZE..golden_bytes.len() {
            golden_bytes[position] ^= 1;
            assert!(read(&golden_bytes).ok().is_none_or(|it| it.0 == content));
            golden_bytes[position] ^= 1;
        }
    }

    #[test]
    fn a_newer_format_is_reported() {
        let (found, supported) = (VERSION_TERMS + 1, VERSION_TERMS);
        let fault = DecodeError::NewerFormat { found, supported };
        assert_eq!(read_file(&write_head(found, SECRET)), Err(fault));
    }

    #[test]
    fn records_round_trip_and_truncated_data_is_rejected() {
        let records: [&[u8]; 3] = [b"one", b"", b"three"];
        let data = join_records(records);
        assert_eq!(split_records(&data), Some(records.to_vec()));
        assert_eq!(split_records(&[]), Some(vec![]));
        let whole = [0, 7, 11, data.len()];
        for length in 0..data.len() {
            let is_whole = whole.contains(&length);
            assert_eq!(
                split_records(&data[..length]).is_some(),
                is_whole,
                "{length}"
            );
        }
    }
}
