//! The offsets of a partition, and the rule by which `status`, `verify` and `promote` compare them.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
}

/// How the bounds of a copy differ from those of its source. The text follows a name for the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("ends at offset {end}, after the source's end at {wanted}")]
    Longer { end: i64, wanted: i64 },
    #[error("ends at offset {end}, before the source's end at {wanted}")]
    Shorter { end: i64, wanted: i64 },
    #[error("has not ended the transaction at offset {offset}, although the source has")]
    OpenTransaction { offset: i64 },
    #[error("starts at offset {start}, before the source's start at {wanted}")]
    Untrimmed { start: i64, wanted: i64 },
}

impl Bounds {
    /// Returns the most serious way in which `copy` differs from the stable part of this source.
    ///
    /// A higher start is no mismatch. A mirror starts only where its source once did, and the
    /// source's start can fall back after a crash or a change of leader.
    pub fn mismatch(self, copy: Self) -> Option<Mismatch> {
        let Self { start, stable, end } = copy;
        if end > self.end {
            Some(Mismatch::Longer {
                end,
                wanted: self.end,
            })
        } else if stable < self.stable && end < self.end {
            Some(Mismatch::Shorter {
                end,
                wanted: self.end,
            })
        } else if stable < self.stable {
            Some(Mismatch::OpenTransaction { offset: stable })
        } else if start < self.start {
            Some(Mismatch::Untrimmed {
                start,
                wanted: self.start,
            })
        } else {
            None
        }
    }

    /// Returns the number of offsets that a copy lacks if it ends at `copied`.
    pub(super) fn beyond(self, copied: i64) -> u64 {
        u64::try_from(self.end.saturating_sub(copied.max(self.start))).unwrap_or(0)
    }
}
