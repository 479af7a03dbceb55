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

use wire::api::{ApiKey, VersionRange};

use crate::cluster;
use crate::fence::{self, Fence};
use crate::line::{Line, Unanswered};
use crate::messages::Form;
use crate::script::{Due, LINES, Nodes, RUN, Script, Step, nobodys_id};
use crate::tree::{Earlier, Tree, body, replace_bytes};

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The response arrived when it was due.
    Answered(Tree),
    /// The response arrived while the request should still have been parked.
    Early(Tree),
    /// There was no usable response, for the given reason.
    Unanswered(String),
    /// The broker does not advertise this API version.
    Unserved,
}

/// The outcomes of a run, by step ID.
pub(crate) type Outcomes = BTreeMap<usize, Outcome>;

/// An error that prevents a run from starting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{address}: {source}")]
    Unreachable {
        address: SocketAddr,
        source: io::Error,
    },
    /// One of the setup requests failed.
    #[error("{address} does not get ready: {reason}")]
    NotReady { address: SocketAddr, reason: String },
}

/// The state of one run against one broker.
pub(crate) struct Run {
    name: String,
    served: BTreeMap<i16, VersionRange>,
    lines: Vec<Line>,
    probe: Line,
    fence: Fence,
    answers: BTreeMap<usize, Tree>,
    parked: BTreeMap<usize, (usize, Form)>,
    outcomes: Outcomes,
}

impl Run {
    /// Connects and waits until the broker can handle any request of a script.
    pub(crate) fn start(address: SocketAddr, nodes: Nodes) -> Result<Self, Failure> {
        let unreachable = |source| Failure::Unreachable { address, source };
        let name = fresh_name();
        let open = |id: String| Line::open(address, id).map_err(unreachable);
        let lines = (0..LINES).map(|line| open(format!("client-{line}")));
        let mut lines = lines.collect::<Result<Vec<_>, _>>()?;
        let mut probe = open("probe".to_owned())?;
        let not_ready = |reason| Failure::NotReady { address, reason };
        let served = served(&mut probe).map_err(|error| not_ready(error.to_string()))?;
        let mut others = Vec::new();
        if nodes == Nodes::Three {
            for other in cluster::prepare(&mut probe).map_err(not_ready)? {
                let mut line = Line::open(other, "other".to_owned()).map_err(unreachable)?;
                fence::await_producer_ids(&mut line).map_err(not_ready)?;
                others.push(line.reopen().map_err(unreachable)?);
                lines.push(line);
            }
        }
        if served.contains_key(&ApiKey::JoinGroup.wire()) {
            fence::await_coordinators(&mut probe, &name).map_err(not_ready)?;
            fence::forget_nameless_group(&mut probe).map_err(not_ready)?;
        }
        fence::await_producer_ids(&mut probe).map_err(not_ready)?;
        if served.contains_key(&ApiKey::DescribeTransactions.wire()) {
            fence::await_transactions(&mut probe, &name).map_err(not_ready)?;
        }
        let fence = Fence::set_up(&mut probe, others, &name).map_err(not_ready)?;
        Ok(Self {
            name,
            served,
            lines,
            probe,
            fence,
            answers: BTreeMap::new(),
            parked: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        })
    }

    /// Returns whether the broker advertises this API version.
    pub(crate) fn serves(&self, form: Form) -> bool {
        let range = self.served.get(&form.key.wire());
        range.is_some_and(|range| range.contains(form.version))
    }

    /// Returns the name that replaces [`RUN`].
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Executes the steps for which `keep` returns `true`.
    pub(crate) fn play(&mut self, script: &Script, keep: impl Fn(&Step) -> bool) -> Outcomes {
        for step in script.steps.iter().filter(|step| keep(step)) {
            self.take(step);
        }
        let left: Vec<usize> = self.parked.keys().copied().collect();
        for id in left {
            self.outcomes
                .insert(id, Outcome::Unanswered("never released".to_owned()));
        }
        std::mem::take(&mut self.outcomes)
    }

    fn take(&mut self, step: &Step) {
        if !self.serves(step.form) {
            self.outcomes.insert(step.id, Outcome::Unserved);
            return;
        }
        self.note_early();
        self.abandon(step.line);
        let body = self.bind(&step.body);
        if let Err(unanswered) = self.lines[step.line].send(step.form, &body) {
            self.give_up(step.id, step.line, &unanswered);
            return;
        }
        self.parked.insert(step.id, (step.line, step.form));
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
        if fence::is_needed_after(step.form.key)
            && self.answers.get(&step.id).is_some_and(fence::tells_success)
            && let Err(reason) = self.fence.pass(&mut self.probe)
        {
            let reason = format!("changes stay invisible: {reason}");
            self.outcomes.insert(step.id, Outcome::Unanswered(reason));
        }
    }

    /// Marks the responses that have already arrived for parked requests as early. Errors are
    /// allowed to arrive early.
    fn note_early(&mut self) {
        let parked: Vec<usize> = self.parked.keys().copied().collect();
        for id in parked {
            let line = self.parked[&id].0;
            if self.lines[line].has_answer() {
                self.collect(id);
                if let Some(Outcome::Answered(tree)) = self.outcomes.get(&id)
                    && tree.int_at("error_code") == Some(0)
                {
                    let early = Outcome::Early(tree.clone());
                    self.outcomes.insert(id, early);
                }
            }
        }
    }

    /// Replaces a connection that is still blocked by a parked request.
    fn abandon(&mut self, line: usize) {
        let parked = self.parked.iter().find(|(_, (at, _))| *at == line);
        if let Some((&id, _)) = parked {
            self.give_up(id, line, &Unanswered::Missing);
        }
    }

    fn give_up(&mut self, id: usize, line: usize, why: &Unanswered) {
        self.parked.remove(&id);
        self.outcomes
            .insert(id, Outcome::Unanswered(why.to_string()));
        if let Ok(fresh) = self.lines[line].reopen() {
            self.lines[line] = fresh;
        }
    }

    fn collect(&mut self, id: usize) {
        let Some((line, form)) = self.parked.remove(&id) else {
            return;
        };
        match self.lines[line].answer(form) {
            Ok(tree) => {
                self.answers.insert(id, tree.clone());
                self.outcomes.insert(id, Outcome::Answered(tree));
            }
            Err(unanswered) => self.give_up(id, line, &unanswered),
        }
    }

    /// Waits until a group is rebalancing with `members` members, which shows that the broker has
    /// processed the parked request.
    fn await_rebalance(&mut self, id: usize, group: &str, members: usize) {
        let group = group.replace(RUN, &self.name);
        if let Err(reason) = fence::await_rebalance(&mut self.probe, &group, members) {
            self.outcomes.insert(id, Outcome::Unanswered(reason));
        }
    }

    /// Substitutes the run's name and the values from earlier responses into a request.
    fn bind(&self, body: &Tree) -> Tree {
        body.map(&mut |leaf| match leaf {
            Tree::Text(text) => Tree::Text(text.replace(RUN, &self.name)),
            Tree::Bytes(bytes) => Tree::Bytes(replace_bytes(bytes, RUN, &self.name)),
            Tree::Earlier(Earlier { step, path }) => {
                let answer = self.answers.get(step);
                match answer.and_then(|answer| answer.at(path)) {
                    // The topic was not created. An all-zero ID would mean that there is no ID at
                    // all.
                    Some(Tree::Uuid(id)) if *id == [0; 16] => Tree::Uuid(nobodys_id(*step)),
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

fn served(probe: &mut Line) -> Result<BTreeMap<i16, VersionRange>, Unanswered> {
    let form = Form {
        key: ApiKey::ApiVersions,
        version: 0,
    };
    let answer = probe.call(form, &body! {})?;
    let Some(Tree::List(rows)) = answer.at("api_keys") else {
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
