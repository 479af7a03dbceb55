//! The records of the metadata log and their encoding.
//!
//! A record is a little-endian `kind: u16` and `version: u16`, followed by an rkyv archive (see
//! docs/formats/metadata_record.md). The enclosing log stores the length and checksum. A valid
//! checksum does not make the bytes trusted, so the archive is validated before it is read and each
//! field is validated again when it is converted.

mod change;
mod envelope;
mod stored;

pub use change::{
    BrokerChanged, ConfigScope, ConfigsChanged, GroupConfigsChanged, PartitionChanged,
    PartitionsAdded, ProducerIdsAllocated, QuotasChanged, Record, TopicCreated,
};
pub use envelope::DecodeError;
