//! Decides which records expire, and which objects and tiers may be deleted from the store.

use types::{ByteCount, Offset, OffsetRange, TimestampMs};

use crate::directory::{Directory, Entry};
use crate::mutants::{self, Mutant};
use crate::names::{Key, TierId, TierName};
use crate::pointer::Tier;

/// A topic's retention limits, and the state of its leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Records with an earlier timestamp have expired.
    pub oldest: Option<TimestampMs>,
    /// The records from this offset on were appended too recently to expire by their timestamps.
    pub recent_from: Option<Offset>,
    pub size_max: Option<ByteCount>,
    /// The size of the local batches from the tiered end on.
    pub untiered: ByteCount,
    /// The records that the same limits would delete from the local log if it were not tiered.
    pub expired: OffsetRange,
    /// The tiered end after the log was examined. Records below it may have left the log meanwhile
    /// without having expired.
    pub tiered_end: Offset,
}

/// A sweep's decision about a listed object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    Delete,
    /// Load the directory of this page and ask again, or else keep the object.
    Needs(Entry),
    /// The object can be deleted once the head has passed it. After the listing, commit an empty
    /// object and sweep again. A new leader uploads records only after a sweep without this verdict.
    Overtake,
    /// The object follows a commit that this node does not know, so its metadata is stale or has
    /// lost commits. Upload nothing until a sweep no longer finds such an object.
    Unknown,
}

/// The decision about a tier that is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    InUse,
    /// Its topic was deleted or is no longer tiered. Delete all its objects.
    Retired,
    /// The metadata does not remember it. Report it, and keep its objects.
    Unknown,
}

impl Tier {
    /// Returns the log start offset that retention allows.
    ///
    /// An entry of [`Self::entries`] expires as a whole, so the result is safe with any directories.
    /// The size of the first entry, which may include deleted records, never counts as retained.
    pub fn retained_from(&self, retention: &Retention, loaded: &[&Directory]) -> Offset {
        let entries = self.entries(loaded);
        let mut start = self.start_or_zero();
        let mut retained = retention.untiered.0;
        for entry in entries.iter().rev() {
            if retention.size_max.is_some_and(|max| retained >= max.0) {
                start = entry.key.end;
                break;
            }
            retained = retained.saturating_add(entry.size.0);
        }
        let is_old = |it: &&Entry| {
            retention.oldest.is_some_and(|at| it.max_timestamp < at)
                && retention.recent_from.is_none_or(|at| it.key.end <= at)
        };
        for entry in entries.iter().take_while(is_old) {
            // Records without timestamps expire only together with later ones.
            if entry.max_timestamp > TimestampMs::NONE {
                start = start.max(entry.key.end);
            }
        }
        // A gap before the local log is passed only together with records that have expired.
        let local = retention.expired;
        let is_current = start >= retention.tiered_end || mutants::is_on(Mutant::EvictionExpires);
        if start >= self.end() && is_current && local.end > local.start {
            start = start.max(local.end);
        }
        start
    }

    /// Decides about an object in the partition's prefix. The tier must not be older than the
    /// listing. `loaded` needs at most the head's directory and the last page that was asked for.
    ///
    /// An object is deleted only if its sequence is below that of a committed head. It can then
    /// never be committed, so even a deposed leader may delete it.
    pub fn judge(&self, key: Key, loaded: &[&Directory]) -> Verdict {
        if !self.is_verified {
            return Verdict::Keep;
        }
        let is_expired = key.end <= self.start_or_zero();
        if let Some(head) = self.head.filter(|head| head.key == key) {
            let has_garbage = is_expired && !head.is_empty;
            return if has_garbage {
                Verdict::Overtake
            } else {
                Verdict::Keep
            };
        }
        let is_deleted = |ahead| match ahead {
            0 => mutants::is_on(Mutant::SweepDeletesHeadSequence),
            _ => mutants::is_on(Mutant::SweepDeletesPending),
        };
        // Every upload follows a committed head, except for the adoption of a deposed leader.
        let is_recent = !is_expired && self.head.is_none_or(|head| head.key.epoch <= key.epoch);
        match key.sequence.checked_sub(self.sequence()) {
            Some(ahead) if is_deleted(ahead) => Verdict::Delete,
            Some(2..) if is_recent && !mutants::is_on(Mutant::LostCommitsSwept) => Verdict::Unknown,
            Some(_) => Verdict::Overtake,
            None if is_expired => Verdict::Delete,
            None => self.look_up(key, loaded),
        }
    }

    fn look_up(&self, key: Key, loaded: &[&Directory]) -> Verdict {
        let mut found = self.root();
        for _ in 0..2 {
            let Some(page) = found.filter(|it| it.is_page && it.key != key) else {
                break;
            };
            let Some(directory) = page.directory(loaded) else {
                return Verdict::Needs(page);
            };
            let at = directory.entries.partition_point(|it| it.key.end < key.end);
            found = directory.entries.get(at).copied();
        }
        // Only a rebuilt directory can lead to a page within a page.
        if found.is_some_and(|it| it.key == key || it.is_page) {
            Verdict::Keep
        } else {
            Verdict::Delete
        }
    }
}

impl TierName {
    /// Decides about a listed tier, given its topic's present one. An unused ID is no reason to
    /// delete it, because a restored cluster hands out the IDs of its lost history again.
    pub fn fate(self, current: Option<TierId>, was_removed: impl FnOnce() -> bool) -> Fate {
        if current == Some(self.id) {
            Fate::InUse
        } else if was_removed() || mutants::is_on(Mutant::UnknownTierDeleted) {
            Fate::Retired
        } else {
            Fate::Unknown
        }
    }
}
