//! The order of all chunks and heads a shard ever writes, and the secret that nobody else knows.

use std::fmt;

use crate::mutants::{self, Mutant};

/// 128 random bits that stand in every head and chunk of one run, and begin all their checksums.
///
/// Recycled files hold what clients sent, at any place. What cannot name the secret is none of ours,
/// however much it looks like it. The journal is never served, so no client learns it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) [u8; 16]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// One run of the node on one data directory: all journals there share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// One higher at every start.
    pub(crate) generation: u32,
    /// `None` for a run of version 1 of the journal, which knew none.
    pub(crate) secret: Option<Secret>,
}

impl Run {
    /// Begins a run.
    pub(crate) fn begin(generation: u32) -> Self {
        Self {
            generation,
            secret: Some(Secret(runtime::random_bytes())),
        }
    }

    /// Names a run that an earlier release made.
    pub(crate) fn of_version_1(generation: u32) -> Self {
        Self {
            generation,
            secret: None,
        }
    }
}

/// The place of a chunk or head in its journal; never given out twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sequence {
    /// Whose it is: what an earlier run left behind in a recycled file is never taken for this run's.
    pub(crate) run: Run,
    /// Counts heads and chunks within the run, from 1.
    pub(crate) counter: u64,
}

impl Sequence {
    /// Returns the one that must follow.
    pub(crate) fn next(self) -> Self {
        Self {
            counter: self.counter + 1,
            ..self
        }
    }

    /// Starts a checksum that holds for this place alone.
    ///
    /// Bytes that were valid at another place of the sequence do not pass there.
    pub(crate) fn crc_seed(self) -> u32 {
        let secret = match self.run.secret {
            Some(Secret(secret)) if !mutants::is_on(Mutant::ChecksumsWithoutSecret) => {
                crc32c::crc32c(&secret)
            }
            Some(_) | None => 0,
        };
        let seed = crc32c::crc32c_append(secret, &self.run.generation.to_le_bytes());
        crc32c::crc32c_append(seed, &self.counter.to_le_bytes())
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.run.generation, self.counter)
    }
}
