//! The bytes of tiers, commits and directories. The enclosing record, message or footer has the
//! version and the checksum. docs/formats/metadata_record.md has the layouts.

use types::primitive::{Malformed, Reader, Writer};
use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use crate::directory::{Directory, Entry};
use crate::names::{Key, TierId};
use crate::pointer::{Commit, Head, LastBatch, Tier};

const ENTRY_SIZE: usize = 45;

impl Tier {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(|writer| {
            writer.int64(self.id.0.cast_signed());
            self.start.write(writer);
            self.head.write(writer);
            self.is_verified.write(writer);
        })
    }

    /// Decodes untrusted bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let tier = Self {
            id: TierId(reader.int64()?.cast_unsigned()),
            start: Field::read(&mut reader)?,
            head: Field::read(&mut reader)?,
            is_verified: Field::read(&mut reader)?,
        };
        if tier.head.is_some() && tier.start.is_none() {
            return Err(reader.malformed("a log start offset"));
        }
        reader.finish().map(|()| tier)
    }
}

impl Commit {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(|writer| {
            writer.int64(self.tier.0.cast_signed());
            self.leader_epoch.write(writer);
            self.start.write(writer);
            self.previous.write(writer);
            self.head.write(writer);
            self.verifies.write(writer);
        })
    }

    /// Decodes untrusted bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let commit = Self {
            tier: TierId(reader.int64()?.cast_unsigned()),
            leader_epoch: Field::read(&mut reader)?,
            start: Field::read(&mut reader)?,
            previous: Field::read(&mut reader)?,
            head: Field::read(&mut reader)?,
            verifies: Field::read(&mut reader)?,
        };
        reader.finish().map(|()| commit)
    }
}

impl Directory {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(|writer| {
            for entry in &self.entries {
                entry.write(writer);
            }
        })
    }

    /// Decodes untrusted bytes from the footer of the object `key`.
    pub fn from_bytes(key: Key, bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let mut entries = Vec::with_capacity(bytes.len() / ENTRY_SIZE);
        while reader.remaining() > 0 {
            entries.push(Entry::read(&mut reader)?);
        }
        let directory = Self { key, entries };
        if !directory.is_valid() {
            return Err(reader.malformed("entries in order"));
        }
        Ok(directory)
    }
}

fn encode(write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer::with_capacity(128);
    write(&mut writer);
    writer.finish()
}

trait Field: Sized {
    fn write(&self, writer: &mut Writer);

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed>;
}

impl Field for bool {
    fn write(&self, writer: &mut Writer) {
        writer.int8(i8::from(*self));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.int8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(reader.malformed("0 or 1")),
        }
    }
}

impl<T: Field> Field for Option<T> {
    fn write(&self, writer: &mut Writer) {
        self.is_some().write(writer);
        if let Some(value) = self {
            value.write(writer);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::read(reader)?.then(|| T::read(reader)).transpose()
    }
}

impl Field for Offset {
    fn write(&self, writer: &mut Writer) {
        writer.int64(self.get());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::new(reader.int64()?).ok_or_else(|| reader.malformed("an offset"))
    }
}

impl Field for LeaderEpoch {
    fn write(&self, writer: &mut Writer) {
        writer.int32(self.get());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::new(reader.int32()?).ok_or_else(|| reader.malformed("a leader epoch"))
    }
}

impl Field for Key {
    fn write(&self, writer: &mut Writer) {
        self.epoch.write(writer);
        writer.int64(self.sequence.cast_signed());
        self.end.write(writer);
        writer.int32(self.nonce.cast_signed());
        writer.int32(self.previous.cast_signed());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            epoch: Field::read(reader)?,
            sequence: u64::try_from(reader.int64()?).map_err(|_| reader.malformed("a sequence"))?,
            end: Field::read(reader)?,
            nonce: reader.int32()?.cast_unsigned(),
            previous: reader.int32()?.cast_unsigned(),
        })
    }
}

impl Field for LastBatch {
    fn write(&self, writer: &mut Writer) {
        self.epoch.write(writer);
        writer.int32(self.crc.cast_signed());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            epoch: Field::read(reader)?,
            crc: reader.int32()?.cast_unsigned(),
        })
    }
}

impl Field for Head {
    fn write(&self, writer: &mut Writer) {
        self.key.write(writer);
        writer.int64(self.size.0.cast_signed());
        writer.int64(self.max_timestamp.0);
        self.is_empty.write(writer);
        self.last_batch.write(writer);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            key: Field::read(reader)?,
            size: ByteCount(reader.int64()?.cast_unsigned()),
            max_timestamp: TimestampMs(reader.int64()?),
            is_empty: Field::read(reader)?,
            last_batch: Field::read(reader)?,
        })
    }
}

impl Field for Entry {
    fn write(&self, writer: &mut Writer) {
        self.key.write(writer);
        writer.int64(self.size.0.cast_signed());
        writer.int64(self.max_timestamp.0);
        self.is_page.write(writer);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            key: Field::read(reader)?,
            size: ByteCount(reader.int64()?.cast_unsigned()),
            max_timestamp: TimestampMs(reader.int64()?),
            is_page: Field::read(reader)?,
        })
    }
}
