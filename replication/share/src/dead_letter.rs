//! Records that wait for their copy in a dead-letter topic (KIP-1191).
//!
//! Such a record stays unfinished with a *mark*, and is never delivered again.
//! docs/decisions/0083-dead-letter-topics.md has the rules.

use types::Offset;

/// The bits of a run's byte that count its attempts. The other two have its [`Cause`], if any.
pub(crate) const ATTEMPTS: u8 = 0x3f;

/// The reason why a record is a dead letter. The values are the stored bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected = 0x40,
    DeliveryLimit = 0x80,
}

impl Cause {
    pub(crate) fn of(byte: u8) -> Option<Self> {
        let all = [Self::Rejected, Self::DeliveryLimit];
        all.into_iter().find(|it| *it as u8 == byte & !ATTEMPTS)
    }

    pub(crate) fn with_attempts(self, attempts: u8) -> u8 {
        self as u8 | attempts.min(ATTEMPTS)
    }
}

/// A marked record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: Offset,
    pub cause: Cause,
    pub delivery_count: u8,
}

/// The way in which a marked record is finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Its copy is committed.
    Copied,
    /// The same, but the log no longer had the key and the value that the copy should have.
    CopiedEmpty,
    /// It gets no copy.
    GivenUp,
}
