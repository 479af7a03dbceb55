//! Runs a script against one broker and records the responses.
//!
//! Each run has a unique name that is part of every topic, group and user name, so it is isolated
//! from the leftovers of earlier runs. Concurrent runs would still collide in the group with the
//! empty name.
//!
//! Results do not depend on timing. A request that changes metadata is followed by a [`Barrier`],
//! and a parked request is followed by the condition in its step. A response that arrives before it
//! is due is recorded as early.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use types::ErrorCode;
use wire::api::{ApiKey, VersionRange};

use crate::acls;
use crate::barrier::{self, Barrier};
use crate::connection::{CallError, Connection};
use crate::messages::VersionedApi;
use crate::script::{CONNECTIONS, Due, Nodes, RUN, Script, Step, unknown_id};
use crate::transactional;
use crate::tree::{ResponseRef, Tree, body, replace_bytes};

/// The longest wait of a ShareFetch whose records the ACLs have kept from being written.
const EMPTY_WAIT_MS: i64 = 500;

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The response arrived when it was due.
    Response(Tree),
    /// The response arrived while the request should still have been parked.
    Early(Tree),
    /// There was no usable response, for the given reason.
    Failed(String),
    /// The broker does not advertise this API version.
    Unserved,
}

/// The outcomes of a run, by step ID.
pub(crate) type Outcomes = BTreeMap<usize, Outcome>;

/// An error that prevents a run from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error("{address}: {source}")]
    Unreachable {
        address: SocketAddr,
        source: io::Error,
    },
    /// One of the setup requests failed.
    #[error("{address} is not ready: {reason}")]
    NotReady { address: SocketAddr, reason: String },
}

/// The state of one run against one broker.
pub(crate) struct Run {
    name: String,
    served: BTreeMap<i16, VersionRange>,
    connections: Vec<Connection>,
    probe: Connection,
    /// Whether `connections` are authenticated as a user to whom the ACLs apply.
    is_restricted: bool,
    /// Whether the latest Produce under ACLs has failed.
    is_produce_refused: bool,
    barrier: Barrier,
    responses: BTreeMap<usize, Tree>,
    parked: BTreeMap<usize, (usize, VersionedApi)>,
    outcomes: Outcomes,
}

impl Run {
    /// Connects and waits until the broker can handle any request of a script.
    pub(crate) fn start(address: SocketAddr, nodes: Nodes) -> Result<Self, SetupError> {
        let unreachable = |source| SetupError::Unreachable { address, source };
        let name = fresh_name();
        let open = |id: String| Connection::open(address, id).map_err(unreachable);
        let connections = (0..CONNECTIONS).map(|connection| open(format!("client-{connection}")));
        let mut connections = connections.collect::<Result<Vec<_>, _>>()?;
        let mut probe = open("probe".to_owned())?;
        let not_ready = |reason| SetupError::NotReady { address, reason };
        let served = served(&mut probe).map_err(|error| not_ready(error.to_string()))?;
        let mut others = Vec::new();
        if nodes == Nodes::Three {
            for other in barrier::prepare_cluster(&mut probe).map_err(not_ready)? {
                let mut connection =
                    Connection::open(other, "other".to_owned()).map_err(unreachable)?;
                barrier::await_producer_ids(&mut connection).map_err(not_ready)?;
                others.push(connection.reopen().map_err(unreachable)?);
                connections.push(connection);
            }
        }
        if served.contains_key(&ApiKey::JoinGroup.wire()) {
            barrier::await_coordinators(&mut probe, &name).map_err(not_ready)?;
            barrier::delete_unnamed_group(&mut probe).map_err(not_ready)?;
        }
        barrier::await_producer_ids(&mut probe).map_err(not_ready)?;
        if served.contains_key(&ApiKey::DescribeTransactions.wire()) {
            barrier::await_transactions(&mut probe, &name).map_err(not_ready)?;
        }
        let barrier = Barrier::set_up(&mut probe, others, &name).map_err(not_ready)?;
        Ok(Self {
            name,
            served,
            connections,
            probe,
            is_restricted: false,
            is_produce_refused: false,
            barrier,
            responses: BTreeMap::new(),
            parked: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        })
    }

    /// Installs the ACLs of a seed, and moves the script's connections to a SASL listener.
    pub(crate) fn restrict(&mut self, address: SocketAddr, seed: u64) -> Result<(), SetupError> {
        let not_ready = |reason| SetupError::NotReady { address, reason };
        acls::install(&mut self.probe, seed, &self.name).map_err(not_ready)?;
        self.barrier.pass(&mut self.probe).map_err(not_ready)?;
        self.is_restricted = true;
        for (index, connection) in self.connections.iter_mut().enumerate() {
            let opened = Connection::open(address, format!("client-{index}"));
            *connection = opened.map_err(|source| SetupError::Unreachable { address, source })?;
            acls::authenticate(connection).map_err(|error| not_ready(error.to_string()))?;
        }
        Ok(())
    }

    /// Returns whether the broker advertises this API version.
    pub(crate) fn serves(&self, api: VersionedApi) -> bool {
        let range = self.served.get(&api.key.wire());
        range.is_some_and(|range| range.contains(api.version))
    }

    /// Returns the name that replaces [`RUN`].
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Executes the steps for which `keep` returns `true`.
    pub(crate) fn execute(&mut self, script: &Script, keep: impl Fn(&Step) -> bool) -> Outcomes {
        for step in script.steps.iter().filter(|step| keep(step)) {
            self.execute_step(step);
        }
        let left: Vec<usize> = self.parked.keys().copied().collect();
        for id in left {
            self.outcomes
                .insert(id, Outcome::Failed("never released".to_owned()));
        }
        std::mem::take(&mut self.outcomes)
    }

    fn execute_step(&mut self, step: &Step) {
        if !self.serves(step.api) {
            self.outcomes.insert(step.id, Outcome::Unserved);
            return;
        }
        self.record_early_responses();
        self.abandon(step.connection);
        let mut body = self.bind(&step.body);
        let waits = body.int_at("max_wait_ms") > Some(EMPTY_WAIT_MS);
        if step.api.key == ApiKey::ShareFetch && waits && self.is_produce_refused {
            body.set("max_wait_ms", EMPTY_WAIT_MS);
        }
        if let Err(error) = self.connections[step.connection].send(step.api, &body) {
            self.fail_step(step.id, step.connection, &error);
            return;
        }
        self.parked.insert(step.id, (step.connection, step.api));
        match &step.due {
            Due::Now => self.collect(step.id),
            Due::Released => {}
            Due::ReleasedOnceRebalancing { group, members } => {
                self.await_rebalance(step.id, group, *members);
            }
        }
        for &id in &step.releases {
            self.collect(id);
        }
        if step.api.key == ApiKey::Produce && self.is_restricted {
            let code = |it: &Tree| it.int_at("responses.0.partition_responses.0.error_code");
            self.is_produce_refused = self.responses.get(&step.id).and_then(code) != Some(0);
        }
        self.settle_transaction(step);
        if barrier::is_needed_after(step.api.key)
            && self
                .responses
                .get(&step.id)
                .is_some_and(barrier::has_success)
            && let Err(reason) = self.barrier.pass(&mut self.probe)
        {
            let reason = format!("the change did not become visible: {reason}");
            self.outcomes.insert(step.id, Outcome::Failed(reason));
        }
    }

    /// Waits for the markers of a transaction that the step has ended. Like a client, repeats an
    /// InitProducerId with which Kafka only began to abort the open transaction.
    fn settle_transaction(&mut self, step: &Step) {
        let is_init = step.api.key == ApiKey::InitProducerId;
        let code = self
            .responses
            .get(&step.id)
            .and_then(|it| it.int_at("error_code"));
        let is_retried = is_init && code == Some(ErrorCode::ConcurrentTransactions.code().into());
        if !is_retried && !matches!(step.api.key, ApiKey::EndTxn | ApiKey::WriteTxnMarkers) {
            return;
        }
        if let Err(reason) = barrier::await_markers(&mut self.probe) {
            self.outcomes.insert(step.id, Outcome::Failed(reason));
        } else if is_retried {
            let body = self.bind(&step.body);
            match self.connections[step.connection].send(step.api, &body) {
                Ok(()) => {
                    self.parked.insert(step.id, (step.connection, step.api));
                    self.collect(step.id);
                }
                Err(error) => self.fail_step(step.id, step.connection, &error),
            }
        }
    }

    /// Marks the responses that have already arrived for parked requests as early. Errors are
    /// allowed to arrive early.
    fn record_early_responses(&mut self) {
        let parked: Vec<usize> = self.parked.keys().copied().collect();
        for id in parked {
            let connection = self.parked[&id].0;
            if self.connections[connection].has_response() {
                self.collect(id);
                if let Some(Outcome::Response(tree)) = self.outcomes.get(&id)
                    && tree.int_at("error_code") == Some(0)
                {
                    let early = Outcome::Early(tree.clone());
                    self.outcomes.insert(id, early);
                }
            }
        }
    }

    /// Replaces a connection that is still blocked by a parked request.
    fn abandon(&mut self, connection: usize) {
        let parked = self.parked.iter().find(|(_, (at, _))| *at == connection);
        if let Some((&id, _)) = parked {
            self.fail_step(id, connection, &CallError::Timeout);
        }
    }

    fn fail_step(&mut self, id: usize, connection: usize, error: &CallError) {
        self.parked.remove(&id);
        self.outcomes.insert(id, Outcome::Failed(error.to_string()));
        if let Ok(mut fresh) = self.connections[connection].reopen()
            && (!self.is_restricted || acls::authenticate(&mut fresh).is_ok())
        {
            self.connections[connection] = fresh;
        }
    }

    fn collect(&mut self, id: usize) {
        let Some((connection, api)) = self.parked.remove(&id) else {
            return;
        };
        match self.connections[connection].receive(api) {
            Ok(tree) => {
                self.responses.insert(id, tree.clone());
                self.outcomes.insert(id, Outcome::Response(tree));
            }
            Err(error) => self.fail_step(id, connection, &error),
        }
    }

    /// Waits until a group is rebalancing with `members` members, which shows that the broker has
    /// processed the parked request.
    fn await_rebalance(&mut self, id: usize, group: &str, members: usize) {
        let group = group.replace(RUN, &self.name);
        // Under ACLs, the request may be refused and never reach the group.
        let connection = &self.connections[self.parked[&id].0];
        let is_refused = || self.is_restricted && connection.has_response();
        if let Err(reason) = barrier::await_rebalance(&mut self.probe, &group, members, is_refused)
        {
            self.outcomes.insert(id, Outcome::Failed(reason));
        }
    }

    /// Substitutes the run's name and the values from earlier responses into a request.
    fn bind(&self, body: &Tree) -> Tree {
        body.map(&mut |leaf| match leaf {
            Tree::Text(text) => Tree::Text(text.replace(RUN, &self.name)),
            Tree::Bytes(bytes) => {
                let batch = transactional::bind(bytes, |step| self.responses.get(&step));
                Tree::Bytes(batch.unwrap_or_else(|| replace_bytes(bytes, RUN, &self.name)))
            }
            Tree::ResponseRef(ResponseRef { step, path }) => {
                let response = self.responses.get(step);
                match response.and_then(|response| response.at(path)) {
                    // The topic was not created. An all-zero ID would mean that there is no ID at
                    // all.
                    Some(Tree::Uuid(id)) if *id == [0; 16] => Tree::Uuid(unknown_id(*step)),
                    found => found.cloned().unwrap_or(Tree::Null),
                }
            }
            other => other.clone(),
        })
    }
}

/// Returns a name that is unique in this process and unlikely to collide with another process. It
/// has the same length as [`RUN`].
fn fresh_name() -> String {
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| {
        let first = RandomState::new().build_hasher().finish();
        AtomicU64::new(first)
    });
    format!("r{:05x}", NEXT.fetch_add(1, Ordering::Relaxed) & 0xf_ffff)
}

fn served(probe: &mut Connection) -> Result<BTreeMap<i16, VersionRange>, CallError> {
    let api = VersionedApi {
        key: ApiKey::ApiVersions,
        version: 0,
    };
    let response = probe.call(api, &body! {})?;
    let Some(Tree::List(rows)) = response.at("api_keys") else {
        return Ok(BTreeMap::new());
    };
    let number = |row: &Tree, name| row.int_at(name).and_then(|n| i16::try_from(n).ok());
    let ranges = rows.iter().filter_map(|row| {
        let (min, max) = (number(row, "min_version")?, number(row, "max_version")?);
        Some((number(row, "api_key")?, VersionRange { min, max }))
    });
    Ok(ranges.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_runs_share_a_name() {
        let names: std::collections::BTreeSet<_> = (0..10_000).map(|_| fresh_name()).collect();
        assert_eq!(names.len(), 10_000);
        assert!(names.iter().all(|name| name.len() == RUN.len()));
    }
}
