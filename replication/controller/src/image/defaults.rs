//! The defaults on which all nodes must agree: those that the controller has stored from their
//! files, and the replica counts of topics that ask for none.
//!
//! Stored defaults are broker configs whose names begin with [`STORED`]. Release 0.8.0 keeps such
//! configs and ignores them, so they need no metadata level. A broker's configs have what its file
//! says, and those of all brokers have the value that applies. `decide/defaults.rs` has the rules.

use types::{Incarnation, NodeId};

use super::broker::Run;
use super::partition::{DEFAULT_REPLICAS, MinIsr, Partition};
use super::{Configs, Image, MIN_INSYNC_REPLICAS, Topic};
use crate::mutants::{self, Mutant};

/// The prefix of the configs that only the controller writes.
pub const STORED: &str = "stored.";

/// The stored value of a key that a file lacks, or for which the built-in default applies.
pub const UNSET: &str = "unset";

/// The voters of a forming cluster that have not registered yet, separated by commas.
pub(crate) const AWAITED_VOTERS: &str = "awaited.voters";

/// The next incarnation at the time at which the cluster got its second broker.
pub(crate) const GROWN_AT: &str = "grown.at";

/// The next incarnation at the time at which the cluster first stored its defaults.
pub(crate) const UPGRADED_AT: &str = "upgraded.at";

/// The value to which an operator has set the cluster's `min.insync.replicas`. It tells that from an
/// equal copy of the files' value.
pub(crate) const OPERATORS_MIN_ISR: &str = "operators.min.isr";

/// The topic config that marks a topic whose default replication factor was lowered to the number of
/// brokers. A standalone node omits it, and relies on [`GROWN_AT`].
pub(crate) const LACKED_BROKERS: &str = "stored.lacked.brokers";

/// The ID of the run that has reported a clustered node's defaults, among that node's configs.
pub(crate) const REPORTED_BY: &str = "reported.by";

/// A node's protections, among its configs and separated by commas. That of a single listener ends
/// with " on " and the listener's name.
pub const PROTECTIONS: &str = "protections";

/// The protections that other nodes had when this one joined them, and that it has lacked since.
pub const EXPECTED_PROTECTIONS: &str = "expected.protections";

/// Why a topic has fewer replicas than the default although nobody may have asked for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// The cluster had too few brokers when the topic was created.
    Grown,
    /// An earlier release has created the topic. Its default was one replica.
    Upgraded,
}

impl Image {
    /// Returns the value of a node key that applies in place of the nodes' files. It is [`UNSET`]
    /// for the built-in default, and `None` if no node has reported the key.
    pub fn stored_default(&self, key: &str) -> Option<&str> {
        let mut all = all_stored(&self.all_brokers_configs);
        all.find_map(|(name, value)| (name == key).then_some(value))
    }

    /// Returns the keys that a node has last reported, with the values in its file.
    pub fn reported_defaults(&self, node: NodeId) -> impl Iterator<Item = (&str, &str)> {
        let all = self.broker_configs(node).into_iter().flat_map(all_stored);
        all.filter(|it| ![REPORTED_BY, PROTECTIONS, EXPECTED_PROTECTIONS].contains(&it.0))
    }

    /// Returns the [`PROTECTIONS`] that a node has last reported, which are empty if it had none.
    pub fn reported_protections(&self, node: NodeId) -> &str {
        self.stored_of(node, PROTECTIONS).unwrap_or_default()
    }

    /// Returns the [`EXPECTED_PROTECTIONS`] of a node, separated by commas.
    pub fn expected_protections(&self, node: NodeId) -> Option<&str> {
        self.stored_of(node, EXPECTED_PROTECTIONS)
    }

    fn stored_of(&self, node: NodeId, key: &str) -> Option<&str> {
        let mut all = self.broker_configs(node).into_iter().flat_map(all_stored);
        all.find_map(|(name, value)| (name == key).then_some(value))
    }

    /// Returns [`Self::reported_defaults`] of every node.
    pub fn all_reports(&self) -> impl Iterator<Item = (&str, &str)> {
        (self.brokers()).flat_map(move |(node, _)| self.reported_defaults(node))
    }

    /// Returns the stored values that apply although no node's file has them, with their keys.
    pub fn orphaned_defaults(&self) -> impl Iterator<Item = (&str, &str)> {
        all_stored(&self.all_brokers_configs).filter(move |&(key, value)| {
            // The controller itself copies `min.insync.replicas` to its plain name.
            let is_copy = |it: &String| key == MIN_INSYNC_REPLICAS && it == value;
            value != UNSET
                && self.all_brokers_configs.get(key).is_none_or(is_copy)
                && self.all_reports().any(|it| it.0 == key)
                && self.all_reports().all(|it| it != (key, value))
        })
    }

    /// Returns whether the registered run of a clustered node has reported its defaults. One of
    /// release 0.8.0 never does.
    pub fn has_reported(&self, node: NodeId) -> bool {
        let reporter = self.stored_of(node, REPORTED_BY);
        let registered = self.broker(node).map(|it| run_number(it.run));
        registered.is_some() && reporter.and_then(|it| it.parse().ok()) == registered
    }

    /// Restores invariant 10, after a change to the brokers or to their configs.
    pub(crate) fn note_reports(&mut self) {
        self.have_all_reported =
            !self.brokers.is_empty() && self.brokers.keys().all(|&it| self.has_reported(it));
    }

    /// Returns a topic's `min.insync.replicas`, falling back to the cluster-wide value. See
    /// [`super::Partition::min_isr`] for the effective value of a partition.
    ///
    /// Configuration files and per-broker configs are ignored, because all leaders and the
    /// controller must agree on the value.
    pub fn min_insync_replicas(&self, topic: &Topic) -> MinIsr {
        let own = topic.configs.get(MIN_INSYNC_REPLICAS);
        let value = own.or_else(|| self.all_brokers_configs.get(MIN_INSYNC_REPLICAS));
        let number = value.and_then(|value| value.parse::<usize>().ok());
        number.map_or_else(|| self.default_min_isr(), |it| MinIsr::Fixed(it.max(1)))
    }

    /// Returns the `min.insync.replicas` that applies if it is set nowhere. It is 1 while a node of
    /// release 0.8.0 is registered, because that node would commit records with it.
    pub fn default_min_isr(&self) -> MinIsr {
        if !self.have_all_reported || mutants::is_on(Mutant::OneCopyCommits) {
            MinIsr::Fixed(1)
        } else {
            MinIsr::Default
        }
    }

    /// Returns the replication factor that applies if it is set nowhere. Brokers that are down and
    /// voters that have yet to register count, so that neither an outage nor the first start of a
    /// cluster creates a topic with fewer replicas.
    pub fn default_replicas(&self) -> usize {
        let counts_all = !mutants::is_on(Mutant::AbsentBrokersIgnored);
        let awaited = self.awaited_voters().filter(|_| counts_all).count();
        let brokers = self
            .candidates()
            .filter(|it| counts_all || it.1.is_active());
        (brokers.count() + awaited).clamp(1, DEFAULT_REPLICAS)
    }

    /// Returns whether a cluster of several brokers has too few for the full default.
    pub(crate) fn lacks_brokers(&self) -> bool {
        self.brokers.len() > 1 && self.default_replicas() < DEFAULT_REPLICAS
    }

    /// Returns whether too few voters have registered for [`Self::default_replicas`].
    pub fn is_forming(&self) -> bool {
        self.awaited_voters().next().is_some()
            && self.candidates().count() < self.default_replicas()
    }

    pub(crate) fn awaited_voters(&self) -> impl Iterator<Item = NodeId> {
        let listed = self.stored_default(AWAITED_VOTERS).unwrap_or_default();
        let nodes = listed.split(',').filter_map(|it| it.parse().ok());
        nodes.map(NodeId).filter(|&it| self.broker(it).is_none())
    }

    /// Returns why a topic has fewer replicas than it would get now, unless that was asked for. A
    /// topic's own `min.insync.replicas=1` counts as asking.
    pub fn replica_shortfall(&self, topic: &Topic) -> Option<Shortfall> {
        let accepts_one = (topic.configs.get(MIN_INSYNC_REPLICAS)).is_some_and(|it| it == "1");
        let wanted = self.default_replicas();
        if accepts_one || wanted == 1 {
            return None;
        }
        let is_short = |it: &Partition| it.replicas.len() < wanted;
        if topic.configs.contains_key(LACKED_BROKERS) && topic.partitions.iter().any(is_short) {
            return Some(Shortfall::Grown);
        }
        let single = topic.partitions.iter().filter(|it| it.replicas.len() == 1);
        let oldest = single.map(|it| it.replicas[0].incarnation).min()?;
        let precedes = |key| {
            let at = self.stored_default(key).and_then(|it| it.parse().ok());
            at.is_some_and(|at| oldest < Incarnation(at))
        };
        if precedes(GROWN_AT) {
            return Some(Shortfall::Grown);
        }
        precedes(UPGRADED_AT).then_some(Shortfall::Upgraded)
    }
}

pub(crate) fn run_number(run: Run) -> u128 {
    u128::from_be_bytes(run.id)
}

/// Returns the configs that begin with [`STORED`], without that prefix.
pub(crate) fn all_stored(configs: &Configs) -> impl Iterator<Item = (&str, &str)> {
    let all = configs.iter();
    all.filter_map(|(name, value)| Some((name.strip_prefix(STORED)?, value.as_str())))
}
