//! One transactional ID in memory: its committed state, its queue of requests and its timer.

use std::collections::VecDeque;
use std::time::Duration;

use types::{EpochOffset, LeaderEpoch, Marker, Monotonic, Offset, Principal, ProducerId};

use crate::connections::Connections;
use crate::identity::{Partitions, Producer};
use crate::mutants::{Mutant, is_on};
use crate::request::{Description, Now, Request, RequestId, Settings};
use crate::state::{Decision, Phase, Transaction, TransactionState};

/// A location that is filled in when the record is committed.
pub(crate) const UNKNOWN_LOCATION: EpochOffset = EpochOffset {
    epoch: LeaderEpoch::ZERO,
    offset: Offset::ZERO,
};

/// Invariants:
/// 1. `committed` changes only when a record is committed, and at most one record is in flight.
/// 2. No record is written while `unmarked` has partitions.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The user toward whose share the ID counts. It is not stored.
    pub(crate) owner: Principal,
    /// `None` until the first record is committed, and after the tombstone.
    pub(crate) committed: Option<Transaction>,
    /// The location of the last committed record.
    pub(crate) at: EpochOffset,
    /// The producer ID that an earlier coordinator has stored. That coordinator may also have issued
    /// later epochs of it, if the log has been restored from a backup since.
    pub(crate) inherited: Option<ProducerId>,
    /// Whether the inherited producer is from before the last restore.
    is_restored: bool,
    pub(crate) writing: Option<Write>,
    /// The partitions in which the marker of the latest decision is not committed yet.
    pub(crate) unmarked: Partitions,
    pub(crate) connections: Connections,
    pub(crate) waiting: VecDeque<Waiting>,
    /// When the phase ends by itself: with a timeout, a Complete record or the ID's expiry.
    pub(crate) due: Option<Monotonic>,
    /// This entry's key in the coordinator's timers.
    pub(crate) wake: Option<Monotonic>,
    /// This entry's key in the coordinator's list of idle IDs.
    pub(crate) idle: Option<Monotonic>,
}

#[derive(Debug)]
pub(crate) enum Write {
    State(Box<Transaction>),
    Tombstone,
}

#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) request_id: RequestId,
    pub(crate) request: Request,
    pub(crate) deadline: Monotonic,
    /// Whether a record was appended after the request arrived. Its commit proves that this
    /// coordinator had not been replaced by then.
    pub(crate) precedes_record: bool,
    pub(crate) stage: InitStage,
}

/// The last record that was written for an InitProducerId request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InitStage {
    New,
    Aborted,
    Initialized,
}

impl Entry {
    pub(crate) fn new(owner: Principal) -> Self {
        Self {
            owner,
            committed: None,
            at: UNKNOWN_LOCATION,
            inherited: None,
            is_restored: false,
            writing: None,
            unmarked: Partitions::new(),
            connections: Connections::default(),
            waiting: VecDeque::new(),
            due: None,
            wake: None,
            idle: None,
        }
    }

    pub(crate) fn phase(&self) -> Option<Phase> {
        self.committed.as_ref().map(|it| it.phase)
    }

    pub(crate) fn decision(&self) -> Option<&Decision> {
        self.committed.as_ref()?.decision.as_ref()
    }

    pub(crate) fn marker(&self) -> Option<Marker> {
        self.committed.as_ref()?.marker()
    }

    /// Replaces the state with that of a committed record.
    pub(crate) fn store(&mut self, mut state: Option<Transaction>, at: EpochOffset) {
        if let Some(state) = &mut state
            && let Some(decision) = &mut state.decision
            && state.phase == Phase::Prepare
        {
            decision.at = at;
        }
        let producer = |state: &Option<Transaction>| state.as_ref().map(|it| it.producer);
        if producer(&state) != producer(&self.committed) && !is_on(Mutant::ConnectionOutlivesEpoch)
        {
            self.connections = Connections::default();
        }
        self.committed = state;
        self.at = at;
    }

    /// Updates what is only in memory after [`Self::store`] of a record that this coordinator
    /// wrote.
    pub(crate) fn on_committed(&mut self, before: Option<Phase>, now: Now, settings: &Settings) {
        let Some(state) = &self.committed else {
            self.due = None;
            return;
        };
        match state.phase {
            Phase::Ongoing => {
                if before != Some(Phase::Ongoing) {
                    self.due = Some(now.monotonic.after(state.timeout));
                }
            }
            Phase::Prepare => {
                assert!(self.unmarked.is_empty(), "invariant 2");
                self.unmarked = self.decided_partitions();
                self.due = None;
                self.on_marked(now);
            }
            Phase::Empty | Phase::Complete => {
                self.due = Some(now.monotonic.after(settings.id_expiration));
            }
        }
    }

    /// Derives what is only in memory from a record of an earlier coordinator.
    pub(crate) fn inherit(&mut self, now: Now, settings: &Settings) {
        let Some(state) = &self.committed else {
            return;
        };
        self.inherited = Some(state.producer.id);
        self.is_restored = settings.restore.is_some_and(|it| {
            state.producer.id < it.next_producer_id || Some(self.at.epoch) < it.leader_epoch
        });
        self.connections = Connections::inherited(now.monotonic);
        // The earlier coordinator's clock may have been ahead, so the elapsed time is at least
        // zero.
        let after = |since: Option<types::TimestampMs>, span: Duration| {
            let elapsed = since.map_or(0, |since| now.expiry.0.saturating_sub(since.0));
            let elapsed = Duration::from_millis(u64::try_from(elapsed).unwrap_or(0));
            Some(now.monotonic.after(span.saturating_sub(elapsed)))
        };
        match state.phase {
            Phase::Ongoing => {
                self.due = if self.is_restored {
                    Some(now.monotonic)
                } else {
                    after(state.started, state.timeout)
                };
                self.unmarked = self.decided_partitions();
            }
            Phase::Prepare => {
                self.unmarked = self.decided_partitions();
                self.on_marked(now);
            }
            Phase::Empty | Phase::Complete => {
                self.due = after(Some(state.updated), settings.id_expiration);
            }
        }
    }

    /// Returns whether a producer had this ID at the last restore.
    pub(crate) fn is_restored(&self, producer: Producer) -> bool {
        self.is_restored && self.inherited == Some(producer.id)
    }

    fn decided_partitions(&self) -> Partitions {
        let partitions = self.decision().map(|it| it.partitions.clone());
        partitions.unwrap_or_default()
    }

    /// Makes the Complete record due if the last marker has been committed.
    pub(crate) fn on_marked(&mut self, now: Now) {
        if self.unmarked.is_empty() && self.phase() == Some(Phase::Prepare) && self.due.is_none() {
            self.due = Some(now.monotonic);
        }
    }

    /// Returns the state that clients see. A transaction is complete once its markers are
    /// committed.
    pub(crate) fn shown_state(&self) -> Option<TransactionState> {
        let state = self.committed.as_ref()?;
        Some(match state.phase {
            Phase::Prepare if self.unmarked.is_empty() => state.state_in(Phase::Complete),
            _ => state.state(),
        })
    }

    pub(crate) fn describe(&self) -> Option<Description> {
        let state = self.committed.as_ref()?;
        let partitions = match state.phase {
            Phase::Ongoing => &state.partitions,
            _ => &self.unmarked,
        };
        Some(Description {
            state: self.shown_state()?,
            producer: state.producer,
            timeout: state.timeout,
            started: state.started,
            partitions: partitions.clone(),
        })
    }

    /// Returns when the entry needs attention without any other event. If `due` has passed, the
    /// entry is already waiting for a record, markers or a producer ID.
    pub(crate) fn next_wake(&self, now: Monotonic) -> Option<Monotonic> {
        let due = self.due.filter(|&due| due > now);
        let deadline = self.waiting.front().map(|it| it.deadline);
        due.into_iter().chain(deadline).min()
    }

    /// Returns when the ID expires, if it is idle.
    pub(crate) fn expiry(&self) -> Option<Monotonic> {
        let is_idle = matches!(self.phase(), Some(Phase::Empty | Phase::Complete))
            && self.writing.is_none()
            && self.waiting.is_empty();
        self.due.filter(|_| is_idle)
    }
}
