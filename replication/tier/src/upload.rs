//! Decides when a leader uploads, and builds the key, directory and commit of its next object.

use std::time::Duration;

use types::{ByteCount, LeaderEpoch, Offset, TimestampMs};

use crate::directory::{Directory, Entry};
use crate::names::Key;
use crate::pointer::{Commit, Head, LastBatch, Tier};

/// The limits that make an upload due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadLimits {
    /// The size of a full object.
    pub size: ByteCount,
    /// The time for which records wait for a full object.
    pub age_max: Duration,
    /// The minimum time between an upload and a next one that is not full.
    pub interval: Duration,
}

/// The records from the tiered end to the last stable offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    pub size: ByteCount,
    /// The time for which the first of them has been pending.
    pub age: Duration,
    /// Whether local retention would delete some of them if they were tiered.
    pub is_awaited: bool,
    /// The time since the partition's last upload.
    pub since_upload: Duration,
}

impl Pending {
    pub fn is_due(&self, limits: &UploadLimits) -> bool {
        let is_urgent = self.is_awaited || self.age >= limits.age_max;
        let may_be_small = is_urgent && self.since_upload >= limits.interval;
        self.size > ByteCount::ZERO && (self.size >= limits.size || may_be_small)
    }
}

/// The batches of a new object, which the leader has read from [`Tier::end`] on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batches {
    pub end: Offset,
    pub size: ByteCount,
    pub max_timestamp: TimestampMs,
    pub last: LastBatch,
}

/// One attempt to upload an object. A failed one is never repeated under the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub leader_epoch: LeaderEpoch,
    pub random: u32,
    /// The number of objects in a page of the directory.
    pub page_length: usize,
}

/// An object to upload. Its footer has the directory, the commit's log start offset and the last
/// batch. The leader sends the commit once the upload has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub key: Key,
    pub directory: Directory,
    pub last_batch: Option<LastBatch>,
    pub commit: Commit,
}

/// The values that a new object inherits from its predecessor.
pub(crate) struct Parent<'a> {
    pub(crate) sequence: u64,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// The entries that end above `start`.
    pub(crate) entries: &'a [Entry],
    pub(crate) last_batch: Option<LastBatch>,
}

impl Tier {
    /// Returns whether the leader may upload, even an empty object, if its node holds the claim.
    ///
    /// The records of a gap may be in objects whose commits were undone. A new head would make them
    /// garbage.
    pub fn may_upload(&self, local_start: Offset) -> bool {
        self.is_verified && self.start.is_some() && !self.has_gap(local_start)
    }

    /// Returns the head's successor, which is empty without `batches`. If the tier has a
    /// [root](Self::root), `parent` must be its directory.
    ///
    /// Panics if that is missing, if the tier is unverified or has had no commit, or if the batches
    /// do not pass the tiered end.
    pub fn next_object(
        &self,
        parent: Option<&Directory>,
        batches: Option<Batches>,
        attempt: Attempt,
    ) -> Object {
        assert!(self.may_upload(Offset::ZERO), "the tier accepts objects");
        assert!(batches.is_none_or(|it| it.end > self.end()));
        let (start, head) = (self.start_or_zero(), self.live_head());
        let directory = head.map(|head| {
            let parent = parent.filter(|it| it.key == head.key);
            parent.expect("the caller has loaded the head's directory")
        });
        let parent = Parent {
            sequence: self.sequence(),
            start,
            end: self.end(),
            entries: directory.map_or(&[][..], |it| it.entries_from(start)),
            last_batch: head.and_then(|head| head.last_batch),
        };
        self.child(&parent, batches, attempt)
    }

    pub(crate) fn child(
        &self,
        parent: &Parent<'_>,
        batches: Option<Batches>,
        attempt: Attempt,
    ) -> Object {
        let key = Key {
            epoch: attempt.leader_epoch,
            sequence: parent.sequence + 1,
            end: batches.map_or(parent.end, |it| it.end),
            nonce: attempt.random.max(1),
            previous: parent.entries.last().map_or(0, |it| it.key.nonce),
        };
        let own = batches.map(|it| Entry {
            key,
            size: it.size,
            max_timestamp: it.max_timestamp,
            is_page: false,
        });
        let directory = Directory::new(key, parent.entries, own, attempt.page_length);
        let all = Entry::page(key, &directory.entries);
        let last_batch = batches.map(|it| it.last).or(parent.last_batch);
        let head = Head {
            key,
            last_batch,
            size: all.size,
            max_timestamp: all.max_timestamp,
            is_empty: batches.is_none(),
        };
        let commit = Commit {
            head: Some(head),
            ..self.commit(parent.start, attempt.leader_epoch)
        };
        Object {
            key,
            directory,
            last_batch,
            commit,
        }
    }
}
