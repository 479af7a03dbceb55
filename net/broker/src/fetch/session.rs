//! Incremental fetch sessions (KIP-227, and KIP-516 for topic IDs). A client lists its partitions
//! once and then sends only changes.
//!
//! Each shard has its own cache, which does no I/O. A session lives on the shard of its connection.
//! A client that reconnects to another shard gets `FETCH_SESSION_ID_NOT_FOUND` and creates a new
//! session, as it would after a broker restart.
//!
//! Invariants:
//! 1. A session's epoch starts at 1, increases by one with each fetch, and wraps to 1.
//! 2. A session uses either topic names or topic IDs, never both.
//! 3. The cache stays within its count and memory limits. When it is full, fetches are served
//!    without a session.
//! 4. A session is closed when an incremental fetch leaves it without partitions.

use std::collections::BTreeMap;
use std::rc::Rc;

use types::{ByteCount, ErrorCode, Monotonic, TopicId};
use wire::messages::topic::TopicRef as WireTopicRef;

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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicRef {
    /// Shared by the partitions of one topic in a request.
    Name(Rc<str>),
    Id(TopicId),
}

impl TopicRef {
    /// Makes an owned copy of a topic reference from a request.
    pub(crate) fn of(topic: &WireTopicRef<'_>) -> Self {
        match topic {
            WireTopicRef::Name(name) => Self::Name(Rc::from(&**name)),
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

/// A partition as the client identified it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionRef {
    pub(crate) topic: TopicRef,
    /// The partition index as sent, not yet validated.
    pub(crate) partition: i32,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Want {
    pub(super) fetch_offset: i64,
    pub(super) bytes_max: i32,
    /// The client's current leader epoch, or -1.
    pub(super) current_leader_epoch: i32,
    /// The epoch of the last record that the client fetched, or -1.
    pub(super) last_fetched_epoch: i32,
}

/// The offsets last sent for a partition. An incremental response omits the partition if they are
/// unchanged and there are no records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentMarks {
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
}

#[derive(Debug)]
struct Slot {
    want: Want,
    told: Option<SentMarks>,
    turn: u64,
}

#[derive(Debug)]
struct Session {
    epoch: i32,
    uses_ids: bool,
    used: Monotonic,
    partitions: BTreeMap<PartitionRef, Slot>,
    /// The order in which partitions are served. A partition that returns data moves to the end, so
    /// the response size limit cannot starve the others.
    turns: BTreeMap<u64, PartitionRef>,
    turn_next: u64,
    /// The memory used by the session's partitions.
    size: u64,
}

impl Session {
    fn set(&mut self, partition: PartitionRef, want: Want) {
        if let Some(slot) = self.partitions.get_mut(&partition) {
            slot.want = want;
            return;
        }
        self.size += partition.size();
        let turn = self.turn_next;
        self.turn_next += 1;
        self.turns.insert(turn, partition.clone());
        self.partitions.insert(
            partition,
            Slot {
                want,
                told: None,
                turn,
            },
        );
    }

    fn forget(&mut self, partition: &PartitionRef) {
        if let Some(slot) = self.partitions.remove(partition) {
            self.turns.remove(&slot.turn);
            self.size -= partition.size();
        }
    }
}

/// The session fields of a fetch request.
#[derive(Debug)]
pub(crate) struct Opening {
    /// The session ID, or 0 for none.
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    /// Whether the request identifies topics by ID.
    pub(super) uses_ids: bool,
    /// The partitions listed in this request.
    pub(super) wants: Vec<(PartitionRef, Want)>,
    /// The partitions to remove from the session.
    pub(crate) forgotten: Vec<PartitionRef>,
}

/// A fetch request after its session has been resolved.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The session ID for the response.
    pub(crate) id: i32,
    /// Whether the response omits unchanged partitions.
    pub(super) incremental: bool,
    /// The partitions to read, in order.
    pub(super) wants: Vec<(PartitionRef, Want)>,
}

impl Plan {
    /// Plans a full fetch, whose response includes every partition.
    fn whole(id: i32, wants: Vec<(PartitionRef, Want)>) -> Self {
        Self {
            id,
            incremental: false,
            wants,
        }
    }
}

/// Removes duplicate partitions. Each keeps the position of its first entry and the parameters of
/// its last.
fn once(wants: Vec<(PartitionRef, Want)>) -> Vec<(PartitionRef, Want)> {
    if wants.is_sorted_by(|(one, _), (next, _)| one < next) {
        return wants;
    }
    let mut last = BTreeMap::new();
    for (partition, want) in &wants {
        last.insert(partition.clone(), *want);
    }
    let first = |(partition, _)| last.remove_entry(&partition);
    wants.into_iter().filter_map(first).collect()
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
        opening: Opening,
        id_candidate: i32,
        now: Monotonic,
    ) -> Result<Plan, ErrorCode> {
        match opening.epoch {
            EPOCH_FINAL => {
                self.remove(opening.id);
                Ok(Plan::whole(NO_SESSION, once(opening.wants)))
            }
            EPOCH_INITIAL => {
                self.remove(opening.id);
                let wants = once(opening.wants);
                let id = self.create(&wants, opening.uses_ids, id_candidate, now);
                Ok(Plan::whole(id, wants))
            }
            _ => self.go_on(opening, now),
        }
    }

    /// Records the offsets returned for a partition. Returns `false` if an incremental response can
    /// omit the partition.
    pub(crate) fn tell(
        &mut self,
        id: i32,
        partition: &PartitionRef,
        told: SentMarks,
        has_news: bool,
    ) -> bool {
        let Some(session) = self.by_id.get_mut(&id) else {
            return true;
        };
        let Some(slot) = session.partitions.get_mut(partition) else {
            return true;
        };
        let changed = slot.told != Some(told);
        slot.told = Some(told);
        if has_news {
            session.turns.remove(&slot.turn);
            slot.turn = session.turn_next;
            session.turn_next += 1;
            session.turns.insert(slot.turn, partition.clone());
        }
        changed || has_news
    }

    /// Records that a partition returned an error, so that it is included again once it recovers.
    pub(super) fn tell_error(&mut self, id: i32, partition: &PartitionRef) {
        let slot = self
            .by_id
            .get_mut(&id)
            .and_then(|s| s.partitions.get_mut(partition));
        if let Some(slot) = slot {
            slot.told = None;
        }
    }

    fn create(
        &mut self,
        wants: &[(PartitionRef, Want)],
        uses_ids: bool,
        id_candidate: i32,
        now: Monotonic,
    ) -> i32 {
        let size = wants.iter().map(|(partition, _)| partition.size()).sum();
        if id_candidate <= 0
            || self.by_id.contains_key(&id_candidate)
            || !self.make_room(1, size, now)
        {
            return NO_SESSION;
        }
        let mut session = Session {
            epoch: 1,
            uses_ids,
            used: now,
            partitions: BTreeMap::new(),
            turns: BTreeMap::new(),
            turn_next: 0,
            size: 0,
        };
        for (partition, want) in wants {
            session.set(partition.clone(), *want);
        }
        self.size += session.size;
        self.by_id.insert(id_candidate, session);
        assert!(self.by_id.len() <= self.count_max, "invariant 3");
        id_candidate
    }

    fn remove(&mut self, id: i32) {
        self.size -= self.by_id.remove(&id).map_or(0, |it| it.size);
    }

    /// Evicts idle sessions until `count` more sessions and `size` more bytes fit. Returns whether
    /// they fit.
    fn make_room(&mut self, count: usize, size: u64, now: Monotonic) -> bool {
        if size > self.size_max {
            return false;
        }
        while self.by_id.len() + count > self.count_max || self.size + size > self.size_max {
            let oldest = self.by_id.iter().min_by_key(|(_, session)| session.used);
            match oldest.map(|(&id, session)| (id, session.used)) {
                Some((id, used)) if now.since(used) >= EVICTABLE_AFTER => self.remove(id),
                _ => return false,
            }
        }
        true
    }

    fn go_on(&mut self, opening: Opening, now: Monotonic) -> Result<Plan, ErrorCode> {
        let session = self
            .by_id
            .get_mut(&opening.id)
            .ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.uses_ids != opening.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError); // Invariant 2.
        }
        if session.epoch != opening.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1); // Invariant 1.
        session.used = now;
        self.size -= session.size;
        for (partition, want) in opening.wants {
            session.set(partition, want);
        }
        for partition in &opening.forgotten {
            session.forget(partition);
        }
        self.size += session.size;
        if session.partitions.is_empty() {
            self.remove(opening.id);
            return Ok(Plan::whole(NO_SESSION, Vec::new()));
        }
        let mut wants = Vec::with_capacity(session.turns.len());
        for partition in session.turns.values() {
            let slot = session
                .partitions
                .get(partition)
                .expect("a turn has its partition");
            wants.push((partition.clone(), slot.want));
        }
        if !self.make_room(0, 0, now) {
            // The client retries with a full fetch, which is then served without a session.
            self.remove(opening.id);
            return Err(ErrorCode::FetchSessionIdNotFound); // Invariant 3.
        }
        Ok(Plan {
            id: opening.id,
            incremental: true,
            wants,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn want(fetch_offset: i64) -> Want {
        Want {
            fetch_offset,
            bytes_max: 1024,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        }
    }

    fn named(partition: i32) -> PartitionRef {
        PartitionRef {
            topic: TopicRef::Name("t".into()),
            partition,
        }
    }

    fn opening(id: i32, epoch: i32, wants: Vec<(PartitionRef, Want)>) -> Opening {
        Opening {
            id,
            epoch,
            uses_ids: false,
            wants,
            forgotten: Vec::new(),
        }
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn a_session_remembers_and_leaves_out_what_did_not_change() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let wants = vec![(named(0), want(5)), (named(1), want(6))];
        let plan = sessions
            .open(opening(0, EPOCH_INITIAL, wants), 9, at(0))
            .unwrap();
        assert_eq!((plan.id, plan.incremental, plan.wants.len()), (9, false, 2));
        let told = SentMarks {
            high_watermark: 5,
            log_start: 0,
        };
        assert!(
            sessions.tell(9, &named(0), told, false),
            "new to the client"
        );
        assert!(!sessions.tell(9, &named(0), told, false), "nothing changed");
        assert!(sessions.tell(9, &named(0), told, true), "records are news");
        sessions.tell_error(9, &named(0));
        assert!(
            sessions.tell(9, &named(0), told, false),
            "well again after an error"
        );

        let mut next = opening(9, 1, vec![(named(0), want(7))]);
        next.forgotten.push(named(1));
        let plan = sessions.open(next, 10, at(0)).unwrap();
        assert!(plan.incremental);
        assert_eq!(plan.wants, vec![(named(0), want(7))]);
    }

    #[test]
    fn the_last_want_of_a_partition_stands_in_the_place_of_the_first() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        for epoch in [EPOCH_INITIAL, EPOCH_FINAL] {
            let wants = vec![
                (named(1), want(5)),
                (named(0), want(6)),
                (named(1), want(7)),
            ];
            let plan = sessions.open(opening(0, epoch, wants), 9, at(0)).unwrap();
            assert_eq!(plan.wants, [(named(1), want(7)), (named(0), want(6))]);
        }
    }

    #[test]
    fn a_session_ends_when_its_last_partition_is_forgotten() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let wants = vec![(named(0), want(5))];
        sessions
            .open(opening(0, EPOCH_INITIAL, wants), 9, at(0))
            .unwrap();
        let mut last = opening(9, 1, Vec::new());
        last.forgotten.push(named(0));
        let plan = sessions.open(last, 10, at(0)).unwrap();
        assert_eq!(
            (plan.id, plan.incremental, plan.wants.len()),
            (NO_SESSION, false, 0)
        );
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn a_partition_with_news_goes_to_the_end() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let wants = vec![(named(0), want(0)), (named(1), want(0))];
        sessions
            .open(opening(0, EPOCH_INITIAL, wants), 9, at(0))
            .unwrap();
        sessions.tell(9, &named(0), SentMarks::default(), true);
        let plan = sessions.open(opening(9, 1, Vec::new()), 1, at(0)).unwrap();
        let order: Vec<i32> = plan.wants.iter().map(|(p, _)| p.partition).collect();
        assert_eq!(order, [1, 0]);
    }

    #[test]
    fn wrong_epochs_ids_and_names_are_refused() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        sessions
            .open(opening(0, EPOCH_INITIAL, Vec::new()), 9, at(0))
            .unwrap();
        let error = |result: Result<Plan, ErrorCode>| result.unwrap_err();
        assert_eq!(
            error(sessions.open(opening(8, 1, Vec::new()), 1, at(0))),
            ErrorCode::FetchSessionIdNotFound
        );
        assert_eq!(
            error(sessions.open(opening(9, 2, Vec::new()), 1, at(0))),
            ErrorCode::InvalidFetchSessionEpoch
        );
        let by_id = Opening {
            uses_ids: true,
            ..opening(9, 1, Vec::new())
        };
        assert_eq!(
            error(sessions.open(by_id, 1, at(0))),
            ErrorCode::FetchSessionTopicIdError
        );
        assert!(
            sessions
                .open(opening(9, EPOCH_FINAL, Vec::new()), 1, at(0))
                .is_ok()
        );
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn a_full_cache_answers_without_a_session_until_one_is_old() {
        let mut sessions = Sessions::new(1, ByteCount::mib(1));
        let open = |sessions: &mut Sessions, candidate, time| {
            sessions
                .open(opening(0, EPOCH_INITIAL, Vec::new()), candidate, time)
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
        let mut sessions = Sessions::new(10, ByteCount(3 * named(0).size()));
        let wants = |range: std::ops::Range<i32>| range.map(|it| (named(it), want(0))).collect();
        let first = sessions.open(opening(0, EPOCH_INITIAL, wants(0..2)), 9, at(0));
        assert_eq!(first.unwrap().id, 9);
        let second = sessions.open(opening(0, EPOCH_INITIAL, wants(0..2)), 8, at(1));
        assert_eq!(second.unwrap().id, NO_SESSION);
        assert!(sessions.open(opening(9, 1, wants(2..3)), 7, at(2)).is_ok());
        let grown = sessions.open(opening(9, 2, wants(3..4)), 7, at(3));
        assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
        assert_eq!((sessions.count(), sessions.size()), (0, ByteCount::ZERO));
    }
}
