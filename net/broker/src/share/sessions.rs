//! Share sessions: the order of a member's requests, and the partitions that it reads (F1 and F2).
//!
//! A member may use several connections, so its session is on the shard that its ID hashes to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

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

/// The partitions of a session, each with a number that changes whenever it is added again.
pub(super) type Partitions = Arc<BTreeMap<WirePartition, u64>>;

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
    /// It is higher for each later session of the member.
    pub(super) number: u64,
    is_ended: AtomicBool,
}

impl Handle {
    /// This is set before any shard is told to release the session's records. A shard that checks it
    /// immediately before acquiring therefore leaves no lock behind.
    pub(super) fn is_ended(&self) -> bool {
        self.is_ended.load(Ordering::Acquire)
    }
}

/// What one request does to its session.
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
    pub(super) partitions: Partitions,
    /// Whether the request has added a partition.
    pub(super) has_added: bool,
}

struct Session {
    handle: Arc<Handle>,
    principal: Principal,
    /// The connection that has opened the session, and with which it ends.
    connection: Connection,
    next_epoch: i32,
    partitions: Partitions,
    charge: Charge,
}

type Key = (GroupId, Member);

/// The sessions of one shard.
pub(super) struct Sessions {
    all: BTreeMap<Key, Session>,
    by_connection: BTreeMap<Connection, BTreeSet<Key>>,
    count_max: usize,
    step_count: u64,
    memory: Rc<Memory>,
}

impl Sessions {
    pub(super) fn new(count_max: usize, memory: Rc<Memory>) -> Self {
        Self {
            all: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            count_max,
            step_count: 0,
            memory,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Opens, continues or closes a session. After closing it, the caller releases its records.
    pub(super) fn step(&mut self, step: &Step) -> Result<Stepped, ErrorCode> {
        self.step_count += 1;
        let key = (step.group.clone(), Arc::clone(&step.member));
        if step.epoch == EPOCH_OPEN {
            return self.open(key, step);
        }
        let found = self.all.get_mut(&key);
        let session = found.filter(|it| it.principal == step.principal);
        let session = session.ok_or(ErrorCode::ShareSessionNotFound)?;
        if step.epoch == EPOCH_CLOSE {
            return Ok(Stepped {
                handle: self.end(&key).expect("the session was just found"),
                partitions: Partitions::default(),
                has_added: false,
            });
        } else if step.epoch != session.next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.advance(step, self.step_count)
    }

    /// A session that this replaces ends, but the member keeps its records.
    fn open(&mut self, key: Key, step: &Step) -> Result<Stepped, ErrorCode> {
        if self.all.len() >= self.count_max && !self.all.contains_key(&key) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let mut session = Session {
            handle: Arc::new(Handle {
                group: step.group.clone(),
                member: Arc::clone(&step.member),
                number: self.step_count,
                is_ended: AtomicBool::new(false),
            }),
            principal: step.principal.clone(),
            connection: step.connection,
            next_epoch: EPOCH_OPEN,
            partitions: Partitions::default(),
            charge: self.memory.empty_charge(Account::Entries),
        };
        let stepped = session.advance(step, self.step_count)?;
        self.end(&key);
        let opened = self.by_connection.entry(step.connection).or_default();
        opened.insert(key.clone());
        self.all.insert(key, session);
        Ok(stepped)
    }

    /// Ends the sessions that a connection has opened. The caller releases their records.
    pub(super) fn disconnect(&mut self, connection: Connection) -> Vec<Arc<Handle>> {
        let keys = self.by_connection.remove(&connection).unwrap_or_default();
        keys.iter().filter_map(|key| self.end(key)).collect()
    }

    fn end(&mut self, key: &Key) -> Option<Arc<Handle>> {
        let session = self.all.remove(key)?;
        if let Some(opened) = self.by_connection.get_mut(&session.connection) {
            opened.remove(key);
            if opened.is_empty() {
                self.by_connection.remove(&session.connection);
            }
        }
        session.handle.is_ended.store(true, Ordering::Release);
        Some(session.handle)
    }
}

impl Session {
    /// Changes nothing if there is no memory for the added partitions.
    fn advance(&mut self, step: &Step, number: u64) -> Result<Stepped, ErrorCode> {
        let is_new = |it: &&WirePartition| !self.partitions.contains_key(*it);
        let new_count = step.added.iter().filter(is_new).count();
        let fixed = SESSION_SIZE + step.group.as_str().len() + step.member.len();
        let size = |count: usize| fixed + count * PARTITION_SIZE;
        if !(self.charge).try_resize(size(self.partitions.len() + new_count)) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        if new_count > 0 || !step.forgotten.is_empty() {
            let partitions = Arc::make_mut(&mut self.partitions);
            for &partition in &step.added {
                partitions.entry(partition).or_insert(number);
            }
            for partition in &step.forgotten {
                partitions.remove(partition);
            }
            self.charge.resize(size(partitions.len()));
        }
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
        Ok(Stepped {
            handle: Arc::clone(&self.handle),
            partitions: Arc::clone(&self.partitions),
            has_added: new_count > 0,
        })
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

    fn opened() -> (Sessions, Stepped) {
        let mut sessions = Sessions::new(1, Memory::new(ByteCount::kib(4)));
        let stepped = sessions.step(&step(1, 0)).unwrap();
        (sessions, stepped)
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
        assert!(old.handle.is_ended() && sessions.disconnect(connection(1)).is_empty());
        assert!(!new.handle.is_ended());
        assert_eq!(sessions.disconnect(connection(2)).len(), 1);
        assert!(new.handle.is_ended() && sessions.by_connection.is_empty());
        assert_eq!(sessions.memory.used(), 0);
    }

    #[test]
    fn a_partition_gets_a_new_number_only_after_it_was_forgotten() {
        let (mut sessions, first) = opened();
        let kept = sessions.step(&step(1, 1)).unwrap();
        assert!(!kept.has_added && kept.partitions == first.partitions);
        let forget = Step {
            forgotten: vec![PARTITION],
            ..step(1, 2)
        };
        assert!(sessions.step(&forget).unwrap().partitions.is_empty());
        let again = sessions.step(&step(1, 3)).unwrap();
        assert!(again.has_added && again.partitions != first.partitions);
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
