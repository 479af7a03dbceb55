//! The sequence numbers that order a shard's heads and chunks, and the secret that authenticates
//! them.

use std::fmt;

use crate::mutants::{self, Mutant};

/// 128 random bits that appear in every head and chunk of a run and seed all their checksums.
///
/// A recycled file may contain client data at any position. The secret keeps such data from being
/// mistaken for a chunk. The journal is never served, so no client can learn it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) [u8; 16]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// One run of the node on one data directory, shared by all journals in that directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// Incremented at every start.
    pub(crate) generation: u32,
    /// `None` for journal version 1, which had no secret.
    pub(crate) secret: Option<Secret>,
}

impl Run {
    /// Starts a run with a new secret.
    pub(crate) fn begin(generation: u32) -> Self {
        Self {
            generation,
            secret: Some(Secret(runtime::random_bytes())),
        }
    }

    /// Returns the run of a version 1 journal.
    pub(crate) fn of_version_1(generation: u32) -> Self {
        Self {
            generation,
            secret: None,
        }
    }
}

/// The sequence number of a chunk or head in its journal. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sequence {
    /// The run, which keeps an earlier run's data in a recycled file from being accepted.
    pub(crate) run: Run,
    /// Counts the heads and chunks of the run, starting at 1.
    pub(crate) counter: u64,
}

impl Sequence {
    pub(crate) fn next(self) -> Self {
        Self {
            counter: self.counter + 1,
            ..self
        }
    }

    /// Returns a checksum seed that is specific to this sequence number, so that bytes written
    /// under another one fail validation.
    pub(crate) fn crc_seed(self) -> u32 {
        let mut bytes = [0; 28];
        bytes[16..20].copy_from_slice(&self.run.generation.to_le_bytes());
        bytes[20..].copy_from_slice(&self.counter.to_le_bytes());
        match self.run.secret {
            Some(Secret(secret)) if !mutants::is_on(Mutant::ChecksumsWithoutSecret) => {
                bytes[..16].copy_from_slice(&secret);
                crc32c::crc32c(&bytes)
            }
            Some(_) | None => crc32c::crc32c(&bytes[16..]),
        }
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.run.generation, self.counter)
    }
}
