//! The durable form of a window. docs/formats/coordinator_record.md has the layout.

use std::sync::Arc;

use types::primitive::{Malformed, Reader, Writer};
use types::{LeaderEpoch, Offset, OffsetRange};

use crate::dead_letter::{ATTEMPTS, Cause};

/// The maximum number of unfinished records, which bounds the size of a snapshot.
pub const UNFINISHED_MAX: u32 = 10_000;

/// The epoch -2 and the end offset 0. Release 0.5.0 reads any negative epoch as none.
const AWAITING_MIRROR: [u8; 12] = [0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 0, 0, 0, 0, 0];

/// An end offset and the unfinished records below it, without members or locks. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    bytes: Arc<[u8]>,
    epoch: Option<LeaderEpoch>,
    start: Offset,
    end: Offset,
    unfinished: u32,
    has_dead_letters: bool,
}

impl Snapshot {
    /// Creates a snapshot in which exactly the records below `start` are finished.
    pub fn starting_at(start: Offset, epoch: Option<LeaderEpoch>) -> Self {
        Self::new(epoch, start, &[])
    }

    /// Creates the snapshot of a group that is at offset 0 of a mirror, which may begin later.
    pub(crate) fn awaiting_mirror() -> Self {
        Self {
            bytes: AWAITING_MIRROR.into(),
            ..Self::starting_at(Offset::ZERO, None)
        }
    }

    pub(crate) fn awaits_mirror(&self) -> bool {
        *self.bytes == AWAITING_MIRROR
    }

    /// Encodes ascending runs, each with the byte that has its attempts and its mark.
    pub(crate) fn new(epoch: Option<LeaderEpoch>, end: Offset, runs: &[(OffsetRange, u8)]) -> Self {
        let mut writer = Writer::with_capacity(16 + 4 * runs.len());
        writer.int32(epoch.map_or(-1, LeaderEpoch::get));
        writer.int64(end.get());
        let (mut previous, mut unfinished) = (Offset::ZERO, 0);
        for (offsets, failed) in runs {
            let distance = offsets.start.since(previous).expect("runs ascend");
            let count = u32::try_from(length(*offsets)).expect("a run is short");
            for half in [distance >> 32, distance & u64::from(u32::MAX)] {
                writer.varint(u32::try_from(half).expect("a half has 32 bits"));
            }
            writer.varint(count);
            writer.bytes(&[*failed]);
            (previous, unfinished) = (offsets.end, unfinished + count);
        }
        assert!(previous <= end && unfinished <= UNFINISHED_MAX);
        Self {
            bytes: writer.finish().into(),
            epoch,
            start: runs.first().map_or(end, |it| it.0.start),
            end,
            unfinished,
            has_dead_letters: runs.iter().any(|it| it.1 > ATTEMPTS),
        }
    }

    /// Decodes untrusted bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes == AWAITING_MIRROR {
            return Ok(Self::awaiting_mirror());
        }
        let mut reader = Reader::new(bytes);
        let (epoch, end) = read_header(&mut reader)?;
        Ok(Self::new(epoch, end, &read_runs(&mut reader, end)?))
    }

    #[must_use]
    pub fn with_epoch(&self, epoch: Option<LeaderEpoch>) -> Self {
        Self::new(epoch, self.end, &self.runs())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the leader epoch in which the end offset last changed, or `None` if no leader has
    /// set it.
    pub fn epoch(&self) -> Option<LeaderEpoch> {
        self.epoch
    }

    /// Returns the first unfinished offset, or else the end.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Returns the offset from which no record has been delivered.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Returns the number of unfinished records below the end.
    pub fn unfinished(&self) -> u32 {
        self.unfinished
    }

    /// Returns whether some of the unfinished records wait for their copy.
    pub fn has_dead_letters(&self) -> bool {
        self.has_dead_letters
    }

    /// Returns the number of records that remain to be processed.
    pub fn lag(&self, high_watermark: Offset) -> u64 {
        high_watermark.since(self.end).unwrap_or(0) + u64::from(self.unfinished)
    }

    /// Returns the unfinished runs, each with the byte that has its attempts and its mark.
    pub fn runs(&self) -> Vec<(OffsetRange, u8)> {
        let mut reader = Reader::new(&self.bytes);
        let runs = read_header(&mut reader).and_then(|(_, end)| read_runs(&mut reader, end));
        runs.expect("the bytes were written by `new`")
    }
}

pub(crate) fn length(offsets: OffsetRange) -> u64 {
    offsets.end.since(offsets.start).unwrap_or(0)
}

fn read_header(reader: &mut Reader<'_>) -> Result<(Option<LeaderEpoch>, Offset), Malformed> {
    let epoch = LeaderEpoch::new(reader.int32()?);
    let end = Offset::new(reader.int64()?);
    Ok((epoch, end.ok_or_else(|| reader.malformed("an offset"))?))
}

fn read_runs(reader: &mut Reader<'_>, end: Offset) -> Result<Vec<(OffsetRange, u8)>, Malformed> {
    let (mut runs, mut previous, mut room) = (Vec::new(), Offset::ZERO, UNFINISHED_MAX);
    while reader.remaining() > 0 {
        let distance = u64::from(reader.varint()?) << 32 | u64::from(reader.varint()?);
        let count = reader.varint()?;
        let [failed] = reader.array()?;
        if failed > ATTEMPTS && Cause::of(failed).is_none() {
            return Err(reader.malformed("the cause of a dead letter"));
        }
        let start = (previous.get().checked_add_unsigned(distance)).and_then(Offset::new);
        let fits = |it: &Offset| end.since(*it) >= Some(count.into());
        let Some(start) = start.filter(|it| fits(it) && (1..=room).contains(&count)) else {
            return Err(reader.malformed("a run below the end offset"));
        };
        let end = start.advance(count);
        runs.push((OffsetRange { start, end }, failed));
        (previous, room) = (end, room - count);
    }
    Ok(runs)
}
