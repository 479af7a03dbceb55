//! Share sessions: the order of a member's requests, and the partitions that it reads (F1 and F2).
//!
//! A member may use several connections, so its session is on the shard that its ID hashes to.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coordinator::GroupId;
use share::Member;
use types::{ErrorCode, Monotonic, Principal, TopicId};
use wire::messages::share_acknowledge::{EPOCH_CLOSE, EPOCH_OPEN};

use super::memory::{Account, Charge, Memory};

/// The memory of a session without its IDs and partitions.
const SESSION_SIZE: usize = 512;

/// The memory of one partition in a session.
const PARTITION_SIZE: usize = 64;

/// A partition as a client names it. It need not exist.
pub(super) type WirePartition = (TopicId, i32);

/// The partitions of a session, each with the number of the request that has added it.
type Partitions = BTreeMap<WirePartition, u64>;

/// Identifies a client connection within the node.
pub(super) type Connection = (SocketAddr, SocketAddr, Monotonic);

pub(super) fn connection_of(session: &server::Session) -> Connection {
    (session.peer(), session.local(), session.opened())
}

/// The part of a session that all shards see.
#[derive(Debug)]
pub(super) struct Handle {
    pub(super) group: GroupId,
    pub(super) member: Member,
    pub(super) principal: Principal,
    /// It is higher for each later session of the member.
    pub(super) number: u64,
    /// The time at which its connection was opened.
    pub(super) opened: Monotonic,
    is_ended: AtomicBool,
    /// Fetches share this, because a copy for each queued one would be charged to nobody.
    partitions: Mutex<Partitions>,
}

impl Handle {
    /// This is set before any shard is told to release the session's records. A shard that checks it
    /// immediately before acquiring therefore leaves no lock behind.
    pub(super) fn is_ended(&self) -> bool {
        self.is_ended.load(Ordering::Acquire)
    }

    fn partitions(&self) -> MutexGuard<'_, Partitions> {
        (self.partitions.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

/// The way in which a session has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Closed,
    Disconnected,
}

/// The change that one request makes to its session.
pub(super) struct Step {
    pub(super) group: GroupId,
    pub(super) member: Member,
    pub(super) principal: Principal,
    pub(super) connection: Connection,
    pub(super) epoch: i32,
    pub(super) added: Vec<WirePartition>,
    pub(super) forgotten: Vec<WirePartition>,
}

/// A session after a request.
pub(super) struct Stepped {
    pub(super) handle: Arc<Handle>,
    number: u64,
    pub(super) partition_count: usize,
    /// Whether the request has added a partition.
    pub(super) has_added: bool,
}

impl Stepped {
    /// Returns the partitions that the session had after the request, and still has.
    pub(super) fn partitions(&self) -> Vec<(WirePartition, u64)> {
        let all = self.handle.partitions();
        let known = all.iter().filter(|it| *it.1 <= self.number);
        known
            .map(|(partition, added)| (*partition, *added))
            .collect()
    }
}

/// Dropping it ends the session.
struct Session {
    handle: Arc<Handle>,
    /// The connection that has opened the session, and with which it ends.
    connection: Connection,
    next_epoch: i32,
    charge: Charge,
    _place: Charge,
}

type Key = (GroupId, Member);

/// The sessions of one shard.
#[derive(Default)]
pub(super) struct Sessions {
    all: BTreeMap<Key, Session>,
    step_count: u64,
}

impl Sessions {
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Opens, continues or closes a session. After closing it, the caller releases its records.
    pub(super) fn step(&mut self, step: &Step, memory: &Rc<Memory>) -> Result<Stepped, ErrorCode> {
        self.step_count += 1;
        let key = (step.group.clone(), Arc::clone(&step.member));
        let found = self.all.get_mut(&key);
        if (found.as_ref()).is_some_and(|it| it.handle.principal != step.principal) {
            return Err(ErrorCode::ShareSessionNotFound);
        } else if step.epoch == EPOCH_OPEN {
            return self.open(key, step, memory);
        }
        let session = found.ok_or(ErrorCode::ShareSessionNotFound)?;
        if step.epoch == EPOCH_CLOSE {
            let handle = Arc::clone(&session.handle);
            self.all.remove(&key);
            return Ok(Stepped {
                handle,
                number: self.step_count,
                partition_count: 0,
                has_added: false,
            });
        } else if step.epoch != session.next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.advance(step, self.step_count)
    }

    /// A session that this replaces ends, but the member keeps its records.
    fn open(&mut self, key: Key, step: &Step, memory: &Rc<Memory>) -> Result<Stepped, ErrorCode> {
        let allowance = memory.allowance(&step.group, &step.principal);
        if allowance.left(Account::Sessions) < 1 && !self.all.contains_key(&key) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let place = allowance.empty_charge(Account::Sessions);
        place.resize(1);
        let mut session = Session {
            handle: Arc::new(Handle {
                group: step.group.clone(),
                member: Arc::clone(&step.member),
                principal: step.principal.clone(),
                number: self.step_count,
                opened: step.connection.2,
                is_ended: AtomicBool::new(false),
                partitions: Mutex::default(),
            }),
            connection: step.connection,
            next_epoch: EPOCH_OPEN,
            charge: allowance.empty_charge(Account::Entries),
            _place: place,
        };
        let stepped = session.advance(step, self.step_count)?;
        self.all.insert(key, session);
        Ok(stepped)
    }

    /// Ends the sessions that a connection has opened. The caller releases their records.
    pub(super) fn disconnect(&mut self, connection: Connection) -> Vec<Arc<Handle>> {
        let ended = self.all.extract_if(.., |_, it| it.connection == connection);
        ended.map(|it| Arc::clone(&it.1.handle)).collect()
    }
}

impl Session {
    /// Changes nothing if there is no memory for the added partitions.
    fn advance(&mut self, step: &Step, number: u64) -> Result<Stepped, ErrorCode> {
        let mut partitions = self.handle.partitions();
        let is_new = |it: &&WirePartition| !partitions.contains_key(*it);
        let new_count = step.added.iter().filter(is_new).count();
        let fixed = SESSION_SIZE + step.group.as_str().len() + step.member.len();
        let size = |count: usize| fixed + count * PARTITION_SIZE;
        if !self.charge.try_resize(size(partitions.len() + new_count)) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        for &partition in &step.added {
            partitions.entry(partition).or_insert(number);
        }
        for partition in &step.forgotten {
            partitions.remove(partition);
        }
        self.charge.resize(size(partitions.len()));
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
        Ok(Stepped {
            handle: Arc::clone(&self.handle),
            number,
            partition_count: partitions.len(),
            has_added: new_count > 0,
        })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.handle.is_ended.store(true, Ordering::Release);
        self.handle.partitions().clear();
    }
}

#[cfg(test)]
mod tests {
    use types::ByteCount;

    use super::*;

    const PARTITION: WirePartition = (TopicId([7; 16]), 0);

    fn connection(port: u16) -> Connection {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        (address, address, Monotonic::ZERO)
    }

    fn step(port: u16, epoch: i32) -> Step {
        Step {
            group: "workers".parse().unwrap(),
            member: "member".into(),
            principal: Principal::ANONYMOUS,
            connection: connection(port),
            epoch,
            added: vec![PARTITION],
            forgotten: Vec::new(),
        }
    }

    /// A shard that has room for one session.
    struct Home(Sessions, Rc<Memory>);

    impl Home {
        fn step(&mut self, step: &Step) -> Result<Stepped, ErrorCode> {
            self.0.step(step, &self.1)
        }
    }

    fn opened() -> (Home, Stepped) {
        let mut sessions = Home(Sessions::default(), Memory::new(ByteCount::kib(4), 1));
        let stepped = sessions.step(&step(1, 0)).unwrap();
        (sessions, stepped)
    }

    #[test]
    fn another_user_cannot_replace_a_session() {
        let (mut sessions, own) = opened();
        let stranger = Step {
            principal: Principal::user("other"),
            ..step(2, 0)
        };
        let code = sessions.step(&stranger).err();
        assert_eq!(code, Some(ErrorCode::ShareSessionNotFound));
        assert!(!own.handle.is_ended());
    }

    #[test]
    fn any_connection_of_the_same_user_continues_a_session_in_order() {
        let (mut sessions, _) = opened();
        let stranger = Step {
            principal: Principal::user("other"),
            ..step(2, 1)
        };
        let codes = [stranger, step(2, 2), step(2, 1), step(1, 1)];
        let codes = codes.map(|it| sessions.step(&it).err());
        let wrong = Some(ErrorCode::InvalidShareSessionEpoch);
        let missing = Some(ErrorCode::ShareSessionNotFound);
        assert_eq!(codes, [missing, wrong, None, wrong]);
    }

    #[test]
    fn only_the_connection_that_opened_it_last_ends_a_session() {
        let (mut sessions, old) = opened();
        let new = sessions.step(&step(2, 0)).unwrap();
        assert!(old.handle.is_ended() && sessions.0.disconnect(connection(1)).is_empty());
        assert!(!new.handle.is_ended());
        assert_eq!(sessions.0.disconnect(connection(2)).len(), 1);
        assert!(new.handle.is_ended() && new.partitions().is_empty());
        assert_eq!(sessions.1.used(), 0);
    }

    #[test]
    fn a_partition_gets_a_new_number_only_after_it_was_forgotten() {
        let (mut sessions, first) = opened();
        let kept = sessions.step(&step(1, 1)).unwrap();
        assert!(!kept.has_added && kept.partitions() == first.partitions());
        let before = first.partitions();
        let forget = Step {
            forgotten: vec![PARTITION],
            ..step(1, 2)
        };
        assert!(sessions.step(&forget).unwrap().partitions().is_empty());
        let again = sessions.step(&step(1, 3)).unwrap();
        assert!(again.has_added && again.partitions() != before);
        assert!(first.partitions().is_empty(), "a queued fetch has no copy");
    }

    #[test]
    fn sessions_are_limited_in_number_and_in_size() {
        let (mut sessions, _) = opened();
        let other = Step {
            member: "other".into(),
            ..step(2, 0)
        };
        let large = Step {
            added: (0..100).map(|index| (PARTITION.0, index)).collect(),
            ..step(1, 1)
        };
        for refused in [other, large] {
            let code = sessions.step(&refused).err();
            assert_eq!(code, Some(ErrorCode::ShareSessionLimitReached));
        }
        assert!(sessions.step(&step(1, 1)).is_ok());
    }
}
