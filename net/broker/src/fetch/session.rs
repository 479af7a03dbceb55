//! Incremental fetch sessions (KIP-227, and KIP-516 for topic IDs). A client lists its partitions
//! once and then sends only changes.
//!
//! Each shard has its own cache, which does no I/O. A session lives on the shard of its connection,
//! and moves with it. A client that reconnects to another shard gets `FETCH_SESSION_ID_NOT_FOUND`
//! and creates a new session, as it would after a broker restart.
//!
//! Invariants:
//! 1. A session's epoch starts at 1, increases by one with each fetch, and wraps to 1.
//! 2. A session uses either topic names or topic IDs, never both.
//! 3. The cache stays within its count and memory limits. When it is full, fetches are served
//!    without a session.
//! 4. A session is closed when an incremental fetch leaves it without partitions.
//! 5. Only the principal that created a session can use or close it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use types::{ByteCount, ErrorCode, Monotonic, Principal, TopicId};
use wire::messages::topic::TopicRef as WireTopicRef;

/// In a full cache, a user may have this many times as much as one that wants another session.
const SHARE_RATIO: u64 = 4;

/// The epoch that requests a new session.
const EPOCH_INITIAL: i32 = 0;
/// The epoch that closes a session, or requests a sessionless fetch.
const EPOCH_FINAL: i32 = -1;
/// The session ID in a sessionless response.
const NO_SESSION: i32 = 0;

/// A session can be evicted only after it has been idle for this long.
const EVICTABLE_AFTER: std::time::Duration = std::time::Duration::from_mins(2);

/// The memory of one partition in a session, excluding the topic name.
const SLOT_SIZE: usize = 256;

/// A topic as the client identified it: by name up to version 12, and by ID from version 13.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum TopicRef {
    /// Shared by the partitions of one topic in a request.
    Name(Arc<str>),
    Id(TopicId),
}

impl TopicRef {
    /// Makes an owned copy of a topic reference from a request.
    pub(crate) fn of(topic: &WireTopicRef<'_>) -> Self {
        match topic {
            WireTopicRef::Name(name) => Self::Name(Arc::from(&**name)),
            WireTopicRef::Id(id) => Self::Id(*id),
        }
    }

    /// Returns the borrowed form that wire messages use.
    pub(super) fn on_wire(&self) -> WireTopicRef<'_> {
        match self {
            Self::Name(name) => WireTopicRef::Name((&**name).into()),
            Self::Id(id) => WireTopicRef::Id(*id),
        }
    }
}

/// A partition as the client identified it. The index comes first, because it is cheaper to compare.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PartitionRef {
    /// The partition index as sent, not yet validated.
    pub(crate) partition: i32,
    pub(crate) topic: TopicRef,
}

impl PartitionRef {
    /// Returns the memory that the partition needs in a session, assuming that its topic name is
    /// not shared.
    fn size(&self) -> u64 {
        let name = match &self.topic {
            TopicRef::Name(name) => name.len(),
            TopicRef::Id(_) => 0,
        };
        ByteCount::from(SLOT_SIZE + name).0
    }
}

/// The fetch parameters of one partition as sent, not yet validated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FetchParams {
    pub(super) fetch_offset: i64,
    pub(super) bytes_max: i32,
    /// The client's current leader epoch, or -1.
    pub(super) current_leader_epoch: i32,
}

/// The offsets last sent for a partition. An incremental response omits the partition if they are
/// unchanged and there are no records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentMarks {
    pub(crate) high_watermark: i64,
    pub(crate) last_stable: i64,
    pub(crate) log_start: i64,
}

#[derive(Debug)]
struct Slot {
    /// Partitions are served in this order. One that returns records moves to the end, so the size
    /// limit of the response cannot starve the others.
    rank: u64,
    params: FetchParams,
    sent: Option<SentMarks>,
}

#[derive(Debug)]
pub(super) struct Session {
    /// The client address of the connection that used the session last.
    peer: Option<SocketAddr>,
    owner: Principal,
    epoch: i32,
    uses_ids: bool,
    last_used: Monotonic,
    /// Only the ranks order them.
    partitions: hashbrown::HashMap<PartitionRef, Slot>,
    rank_next: u64,
    /// The memory used by the session's partitions.
    size: u64,
}

impl Session {
    fn set(&mut self, entry: &Entry) {
        if let Some(slot) = self.partitions.get_mut(&entry.partition) {
            slot.params = entry.params;
            return;
        }
        self.size += entry.partition.size();
        let slot = Slot {
            rank: self.rank_next,
            params: entry.params,
            sent: None,
        };
        self.partitions.insert(entry.partition.clone(), slot);
        self.rank_next += 1;
    }

    fn forget(&mut self, partition: &PartitionRef) {
        if self.partitions.remove(partition).is_some() {
            self.size -= partition.size();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Turns the partitions that `entries` name into a list of the session's, in the order of serving.
    pub(super) fn list(&self, entries: &mut Vec<Entry>) {
        entries.retain_mut(|entry| {
            let slot = self.partitions.get(&entry.partition);
            slot.inspect(|it| (entry.params, entry.rank) = (it.params, it.rank))
                .is_some()
        });
        entries.sort_unstable_by_key(|it| it.rank);
        entries.dedup_by_key(|it| it.rank);
    }

    /// Lists all partitions in the order of serving.
    pub(super) fn list_all(&self, entries: &mut Vec<Entry>) {
        entries.clear();
        entries.extend(self.partitions.iter().map(|(partition, slot)| Entry {
            partition: partition.clone(),
            params: slot.params,
            rank: slot.rank,
        }));
        entries.sort_unstable_by_key(|it| it.rank);
    }

    /// Records the offsets returned for a partition, or `None` for an error, after which it is included
    /// again. Returns `false` if an incremental response can omit the partition.
    pub(super) fn record_sent(
        &mut self,
        partition: &PartitionRef,
        sent: Option<SentMarks>,
        has_records: bool,
    ) -> bool {
        let Some(slot) = self.partitions.get_mut(partition) else {
            return true;
        };
        if has_records {
            slot.rank = self.rank_next;
            self.rank_next += 1;
        }
        std::mem::replace(&mut slot.sent, sent) != sent || sent.is_none() || has_records
    }
}

/// A partition of a request or of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) partition: PartitionRef,
    pub(super) params: FetchParams,
    rank: u64,
}

impl Entry {
    pub(super) fn new(partition: PartitionRef, params: FetchParams) -> Self {
        Self {
            partition,
            params,
            rank: 0,
        }
    }
}

/// The session fields of a fetch request.
#[derive(Debug)]
pub(crate) struct SessionRequest {
    /// The session ID, or 0 for none.
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    pub(super) owner: Principal,
    /// Whether the request identifies topics by ID.
    pub(super) uses_ids: bool,
    /// The partitions listed in this request.
    pub(super) requested: Vec<Entry>,
    /// The partitions to remove from the session.
    pub(crate) forgotten: Vec<PartitionRef>,
}

impl SessionRequest {
    pub(super) fn creates_session(&self) -> bool {
        self.epoch == EPOCH_INITIAL
    }
}

/// A fetch request after its session has been resolved.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The session ID for the response.
    pub(crate) id: i32,
    /// The epoch of the session's next request.
    pub(super) epoch: i32,
    /// Whether the response omits unchanged partitions.
    pub(super) incremental: bool,
    /// The partitions to read, in order. For an incremental fetch, they are only those of the request
    /// until [`Session::list`].
    pub(super) entries: Vec<Entry>,
}

impl Plan {
    /// Plans a full fetch, whose response includes every partition.
    fn full(id: i32, entries: Vec<Entry>) -> Self {
        Self {
            id,
            epoch: 1,
            incremental: false,
            entries,
        }
    }
}

/// Removes duplicate partitions. Each keeps the position of its first entry and the parameters of
/// its last.
fn deduplicate(requested: Vec<Entry>) -> Vec<Entry> {
    fn key(entry: &Entry) -> (&TopicRef, i32) {
        (&entry.partition.topic, entry.partition.partition)
    }
    // A sorted list has no duplicates, even if it is rotated, as librdkafka does for fairness.
    let following = requested.iter().cycle().skip(1);
    let descents = (requested.iter().zip(following)).filter(|(one, next)| key(one) >= key(next));
    if descents.count() <= 1 {
        return requested;
    }
    let mut last = BTreeMap::new();
    for entry in &requested {
        last.insert(entry.partition.clone(), entry.params);
    }
    let first = |it: Entry| {
        Some(Entry {
            params: last.remove(&it.partition)?,
            ..it
        })
    };
    requested.into_iter().filter_map(first).collect()
}

/// The fetch session cache of one shard.
#[derive(Debug)]
pub(crate) struct Sessions {
    by_id: BTreeMap<i32, Session>,
    count_max: usize,
    size: u64,
    size_max: u64,
}

impl Sessions {
    /// Creates an empty cache, limited to `count_max` sessions and `size_max` bytes in total.
    pub(crate) fn new(count_max: usize, size_max: ByteCount) -> Self {
        Self {
            by_id: BTreeMap::new(),
            count_max,
            size: 0,
            size_max: size_max.0,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the memory used by all sessions.
    pub(crate) fn size(&self) -> ByteCount {
        ByteCount(self.size)
    }

    /// Returns the number of partitions in a session, or 0 if the session does not exist.
    pub(crate) fn partition_count(&self, id: i32) -> usize {
        self.by_id.get(&id).map_or(0, |it| it.partitions.len())
    }

    /// Creates, updates or closes the request's session, and returns the partitions to read.
    ///
    /// `id_candidate` must be random and positive, so that other clients cannot guess the ID. Fails
    /// with a top-level error code if the session is unknown (70), the epoch is wrong (71), or
    /// topic names and IDs are mixed (106).
    pub(crate) fn open(
        &mut self,
        mut request: SessionRequest,
        id_candidate: i32,
        now: Monotonic,
    ) -> Result<Plan, ErrorCode> {
        if self
            .by_id
            .get(&request.id)
            .is_some_and(|it| it.owner != request.owner)
        {
            request.id = NO_SESSION; // Invariant 5.
        }
        match request.epoch {
            EPOCH_FINAL => {
                self.remove(request.id);
                Ok(Plan::full(NO_SESSION, deduplicate(request.requested)))
            }
            EPOCH_INITIAL => {
                self.remove(request.id);
                let requested = deduplicate(request.requested);
                let id = self.create(
                    &requested,
                    request.owner,
                    request.uses_ids,
                    id_candidate,
                    now,
                );
                Ok(Plan::full(id, requested))
            }
            _ => self.resume(request, now),
        }
    }

    /// Records the connection that uses a session.
    pub(super) fn set_peer(&mut self, id: i32, peer: SocketAddr) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.peer = Some(peer);
        }
    }

    /// Removes the sessions of a connection that moves to another shard.
    pub(super) fn take_for(&mut self, peer: SocketAddr) -> Vec<(i32, Session)> {
        let taken = self.by_id.extract_if(.., |_, it| it.peer == Some(peer));
        let taken: Vec<_> = taken.collect();
        self.size -= taken.iter().map(|(_, it)| it.size).sum::<u64>();
        taken
    }

    /// Adds the sessions of a connection from another shard. Those that do not fit count as evicted.
    pub(super) fn adopt(&mut self, sessions: Vec<(i32, Session)>, now: Monotonic) {
        for (id, session) in sessions {
            if !self.by_id.contains_key(&id) && self.make_room(&session.owner, session.size, now) {
                self.size += session.size;
                self.by_id.insert(id, session);
            }
        }
    }

    /// Returns the session of a plan, unless it has ended or a later request has used it.
    pub(super) fn of(&mut self, plan: &Plan) -> Option<&mut Session> {
        (self.by_id.get_mut(&plan.id)).filter(|it| it.epoch == plan.epoch)
    }

    fn create(
        &mut self,
        requested: &[Entry],
        owner: Principal,
        uses_ids: bool,
        id_candidate: i32,
        now: Monotonic,
    ) -> i32 {
        let size = requested.iter().map(|it| it.partition.size()).sum();
        if id_candidate <= 0
            || self.by_id.contains_key(&id_candidate)
            || !self.make_room(&owner, size, now)
        {
            return NO_SESSION;
        }
        let mut session = Session {
            peer: None,
            owner,
            epoch: 1,
            uses_ids,
            last_used: now,
            partitions: hashbrown::HashMap::new(),
            rank_next: 0,
            size: 0,
        };
        for entry in requested {
            session.set(entry);
        }
        self.size += session.size;
        self.by_id.insert(id_candidate, session);
        assert!(self.by_id.len() <= self.count_max, "invariant 3");
        id_candidate
    }

    fn remove(&mut self, id: i32) {
        self.size -= self.by_id.remove(&id).map_or(0, |it| it.size);
    }

    /// Makes room for a new session. If too few are idle, a user that has over four times as much as
    /// `owner` would have loses its least recently used ones.
    fn make_room(&mut self, owner: &Principal, size: u64, now: Monotonic) -> bool {
        while !self.evict_to_fit(1, size, now) {
            let lacks_memory = self.size + size > self.size_max;
            let units = |size: u64| if lacks_memory { size } else { 1 };
            let mut others: BTreeMap<&Principal, u64> = BTreeMap::new();
            let mut own = units(size);
            for session in self.by_id.values() {
                if session.owner == *owner {
                    own += units(session.size);
                } else {
                    *others.entry(&session.owner).or_default() += units(session.size);
                }
            }
            let largest = others.into_iter().max_by_key(|it| it.1);
            let largest = largest.filter(|it| it.1 > SHARE_RATIO * own).map(|it| it.0);
            let theirs = self.by_id.iter().filter(|it| Some(&it.1.owner) == largest);
            let Some((&id, _)) = theirs.min_by_key(|it| it.1.last_used) else {
                return false;
            };
            self.remove(id);
        }
        true
    }

    /// Evicts idle sessions until `count` more sessions and `size` more bytes fit. Returns whether
    /// they fit.
    fn evict_to_fit(&mut self, count: usize, size: u64, now: Monotonic) -> bool {
        if size > self.size_max {
            return false;
        }
        while self.by_id.len() + count > self.count_max || self.size + size > self.size_max {
            let oldest = self
                .by_id
                .iter()
                .min_by_key(|(_, session)| session.last_used);
            match oldest.map(|(&id, session)| (id, session.last_used)) {
                Some((id, last_used)) if now.since(last_used) >= EVICTABLE_AFTER => self.remove(id),
                _ => return false,
            }
        }
        true
    }

    fn resume(&mut self, request: SessionRequest, now: Monotonic) -> Result<Plan, ErrorCode> {
        let session = self
            .by_id
            .get_mut(&request.id)
            .ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.uses_ids != request.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError); // Invariant 2.
        }
        if session.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1); // Invariant 1.
        session.last_used = now;
        self.size -= session.size;
        for entry in &request.requested {
            session.set(entry);
        }
        for partition in &request.forgotten {
            session.forget(partition);
        }
        self.size += session.size;
        if session.partitions.is_empty() {
            self.remove(request.id);
            return Ok(Plan::full(NO_SESSION, Vec::new()));
        }
        let epoch = session.epoch;
        if !self.evict_to_fit(0, 0, now) {
            // The client retries with a full fetch, which is then served without a session.
            self.remove(request.id);
            return Err(ErrorCode::FetchSessionIdNotFound); // Invariant 3.
        }
        Ok(Plan {
            id: request.id,
            epoch,
            incremental: true,
            entries: request.requested,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_user_that_fills_the_cache_leaves_a_fifth_to_another() {
        let mut sessions = Sessions::new(100, ByteCount::mib(1));
        let mut fill = |user: &str, ids: std::ops::Range<i32>| {
            let create = |&id: &i32| {
                sessions.create(&[], Principal::user(user), false, id, Monotonic::ZERO) == id
            };
            ids.filter(create).count()
        };
        assert_eq!(fill("alice", 1..200), 100);
        assert_eq!(fill("bob", 200..400), 20);
        assert_eq!(fill("alice", 400..600), 0);
    }

    fn params_at(fetch_offset: i64) -> FetchParams {
        FetchParams {
            fetch_offset,
            bytes_max: 1024,
            current_leader_epoch: -1,
        }
    }

    fn partition_ref(partition: i32) -> PartitionRef {
        PartitionRef {
            topic: TopicRef::Name("t".into()),
            partition,
        }
    }

    fn entry(partition: i32, offset: i64) -> Entry {
        Entry::new(partition_ref(partition), params_at(offset))
    }

    fn session_request(id: i32, epoch: i32, requested: Vec<Entry>) -> SessionRequest {
        SessionRequest {
            id,
            epoch,
            owner: Principal::ANONYMOUS,
            uses_ids: false,
            requested,
            forgotten: Vec::new(),
        }
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn an_incremental_fetch_omits_unchanged_partitions() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let requested = vec![entry(0, 5), entry(1, 6)];
        let plan = sessions
            .open(session_request(0, EPOCH_INITIAL, requested), 9, at(0))
            .unwrap();
        assert_eq!(
            (plan.id, plan.incremental, plan.entries.len()),
            (9, false, 2)
        );
        let sent = SentMarks {
            last_stable: 0,
            high_watermark: 5,
            log_start: 0,
        };
        let session = sessions.of(&plan).unwrap();
        assert!(
            session.record_sent(&partition_ref(0), Some(sent), false),
            "new to the client"
        );
        assert!(
            !session.record_sent(&partition_ref(0), Some(sent), false),
            "nothing changed"
        );
        assert!(
            session.record_sent(&partition_ref(0), Some(sent), true),
            "records are always sent"
        );
        assert!(session.record_sent(&partition_ref(0), None, false));
        assert!(
            session.record_sent(&partition_ref(0), Some(sent), false),
            "recovered from an error"
        );

        let mut next = session_request(9, 1, vec![entry(0, 7)]);
        next.forgotten.push(partition_ref(1));
        let mut next = sessions.open(next, 10, at(0)).unwrap();
        assert!(next.incremental && sessions.of(&plan).is_none());
        next.entries.extend([entry(1, 0), entry(0, 0)]);
        sessions.of(&next).unwrap().list(&mut next.entries);
        assert_eq!(
            Vec::from_iter(next.entries.iter().map(|it| it.params)),
            [params_at(7)]
        );
    }

    #[test]
    fn a_duplicate_partition_keeps_its_first_position_and_last_parameters() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        for epoch in [EPOCH_INITIAL, EPOCH_FINAL] {
            let requested = vec![entry(1, 5), entry(0, 6), entry(1, 7)];
            let plan = sessions
                .open(session_request(0, epoch, requested), 9, at(0))
                .unwrap();
            assert_eq!(plan.entries, [entry(1, 7), entry(0, 6)]);
        }
    }

    #[test]
    fn duplicates_are_removed_in_any_order() {
        for (requested, unique) in [
            (&[][..], &[][..]),
            (&[1, 1], &[1]),
            (&[2, 0, 1], &[2, 0, 1]),
            (&[2, 0, 1, 2], &[2, 0, 1]),
            (&[1, 2, 0, 1, 3], &[1, 2, 0, 3]),
        ] {
            let list = |indexes: &[i32]| -> Vec<_> {
                indexes.iter().map(|&index| entry(index, 0)).collect()
            };
            assert_eq!(deduplicate(list(requested)), list(unique));
        }
    }

    #[test]
    fn a_session_ends_when_its_last_partition_is_forgotten() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let requested = vec![entry(0, 5)];
        sessions
            .open(session_request(0, EPOCH_INITIAL, requested), 9, at(0))
            .unwrap();
        let mut last = session_request(9, 1, Vec::new());
        last.forgotten.push(partition_ref(0));
        let plan = sessions.open(last, 10, at(0)).unwrap();
        assert_eq!(
            (plan.id, plan.incremental, plan.entries.len()),
            (NO_SESSION, false, 0)
        );
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn a_partition_that_returns_records_moves_to_the_end() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let requested = vec![entry(0, 0), entry(1, 0)];
        let opened = sessions.open(session_request(0, EPOCH_INITIAL, requested), 9, at(0));
        let mut plan = opened.unwrap();
        let session = sessions.of(&plan).unwrap();
        session.record_sent(&partition_ref(0), Some(SentMarks::default()), true);
        for list in [Session::list, Session::list_all] {
            list(session, &mut plan.entries);
            let order = plan.entries.iter().map(|it| it.partition.partition);
            assert!(order.eq([1, 0]));
        }
    }

    #[test]
    fn wrong_epochs_unknown_ids_and_mixed_naming_are_rejected() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        sessions
            .open(session_request(0, EPOCH_INITIAL, Vec::new()), 9, at(0))
            .unwrap();
        let error = |result: Result<Plan, ErrorCode>| result.unwrap_err();
        assert_eq!(
            error(sessions.open(session_request(8, 1, Vec::new()), 1, at(0))),
            ErrorCode::FetchSessionIdNotFound
        );
        assert_eq!(
            error(sessions.open(session_request(9, 2, Vec::new()), 1, at(0))),
            ErrorCode::InvalidFetchSessionEpoch
        );
        let by_id = SessionRequest {
            uses_ids: true,
            ..session_request(9, 1, Vec::new())
        };
        assert_eq!(
            error(sessions.open(by_id, 1, at(0))),
            ErrorCode::FetchSessionTopicIdError
        );
        assert!(
            sessions
                .open(session_request(9, EPOCH_FINAL, Vec::new()), 1, at(0))
                .is_ok()
        );
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn a_full_cache_creates_no_session_until_one_is_evictable() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let open = |sessions: &mut Sessions, candidate, time| {
            sessions
                .open(
                    session_request(0, EPOCH_INITIAL, Vec::new()),
                    candidate,
                    time,
                )
                .unwrap()
                .id
        };
        assert_eq!(open(&mut sessions, 9, at(0)), 9);
        assert_eq!(open(&mut sessions, 10, at(1)), NO_SESSION);
        assert_eq!(open(&mut sessions, 10, at(200)), 10);
        assert_eq!(sessions.count(), 1);
    }

    #[test]
    fn sessions_stay_within_their_memory() {
        let mut sessions = Sessions::new(10, ByteCount(3 * partition_ref(0).size()));
        let requested = |range: std::ops::Range<i32>| range.map(|it| entry(it, 0)).collect();
        let first = sessions.open(session_request(0, EPOCH_INITIAL, requested(0..2)), 9, at(0));
        assert_eq!(first.unwrap().id, 9);
        let second = sessions.open(session_request(0, EPOCH_INITIAL, requested(0..2)), 8, at(1));
        assert_eq!(second.unwrap().id, NO_SESSION);
        assert!(
            sessions
                .open(session_request(9, 1, requested(2..3)), 7, at(2))
                .is_ok()
        );
        let grown = sessions.open(session_request(9, 2, requested(3..4)), 7, at(3));
        assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        assert_eq!((sessions.count(), sessions.size()), (0, ByteCount::ZERO));
    }
}
