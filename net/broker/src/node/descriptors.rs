//! Divides the process's file descriptor limit among its users at startup.
//!
//! | user | limited by |
//! |---|---|
//! | the node: standard streams, locks, listeners, the metadata log, the admin port | the connection limit in `http` |
//! | connections that wait for their PROXY protocol header | `server` |
//! | each shard: rings, timers, files read directly for consumers | `runtime` |
//! | each store: journal, indexes, snapshots, spare segment files | `storage` |
//! | connections between nodes, up to a quarter of the spare descriptors | the size of the cluster |
//! | segment files | `segment.files.max`, lowered if necessary |
//! | client connections: the remainder | `connections.max`, lowered if necessary |

use config::NodeConfig;
use runtime::{Check, FILE_DESCRIPTORS, Outcome, SHARD_DESCRIPTORS};
use types::ByteCount;

use crate::http;

/// Descriptors for standard streams, data directory locks, listeners, signals, and the metadata log
/// while it switches files.
const NODE_DESCRIPTORS: u64 = 48;

/// Descriptors for a shard's twelve requests to the remote store, each of which has a connection and
/// an eventfd.
const REMOTE_DESCRIPTORS: u64 = 24;

/// Descriptors for a shard's three connections to and from each node of the largest cluster.
const PEER_DESCRIPTORS: u64 = 6 * 64;

/// A node does not start if it cannot open this many segment files per shard and
/// [`CONNECTIONS_MIN`] connections.
const SEGMENT_FILES_MIN: u64 = 16;
const CONNECTIONS_MIN: u64 = 64;

/// The allocation of a node's file descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// The descriptors needed regardless of segment files and clients.
    fixed: u64,
    /// The limit on open segment files per shard.
    segment_files: u64,
    /// The limit on client connections.
    connections: u64,
    /// The most client connections that would fit.
    connections_possible: u64,
}

/// The limit on open files is too low for the node to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}; {FIX}", self.what())]
pub struct LimitTooLow {
    limit: u64,
    needed: u64,
    shards: usize,
    directories: usize,
}

impl LimitTooLow {
    fn what(&self) -> String {
        let Self {
            limit,
            needed,
            shards,
            directories,
        } = self;
        format!(
            "the limit on open files is {limit}, but {needed} are needed (cores: {shards}, data \
             directories: {directories})"
        )
    }
}

const FIX: &str = "raise the hard limit: ulimit -Hn 65536 as root (systemd: LimitNOFILE=65536, docker: \
                   --ulimit nofile=65536, Kubernetes: the limit of the container runtime), or use \
                   fewer cores";

impl DescriptorBudget {
    /// Divides `limit` descriptors for a node with `shards` shards.
    ///
    /// Segment files get their configured maximum, but no more than half of the spare descriptors
    /// unless connections do not need the other half.
    pub fn new(config: &NodeConfig, shards: usize, limit: u64) -> Result<Self, LimitTooLow> {
        let number = |count: usize| ByteCount::from(count).0;
        let (shard_count, directories) = (number(shards), number(config.data_dirs.len()));
        let per_store = storage::StoreOptions {
            open_files_max: 0,
            ..config.store_options()
        };
        let remote = u64::from(config.remote.is_enabled) * REMOTE_DESCRIPTORS;
        let per_shard = SHARD_DESCRIPTORS + remote + directories * per_store.descriptors_max();
        let gate = u64::from(!config.proxy_sources.is_empty()) * server::ProxyGate::DESCRIPTORS_MAX;
        let fixed = NODE_DESCRIPTORS + http::CONNECTIONS_MAX + gate + shard_count * per_shard;

        let per_file = shard_count * FILE_DESCRIPTORS;
        let files_wanted = number(config.segment_files_max);
        let connections_wanted = number(config.connections_max);
        let files_min = files_wanted.min(SEGMENT_FILES_MIN);
        let connections_min = connections_wanted.min(CONNECTIONS_MIN);
        let needed = fixed + files_min * per_file + connections_min;
        let Some(spare) = limit.checked_sub(needed) else {
            return Err(LimitTooLow {
                limit,
                needed,
                shards,
                directories: config.data_dirs.len(),
            });
        };
        // Clients must not take the descriptors that the quorum and a joining node need.
        let is_clustered = !config.quorum_voters.is_empty();
        let peers = (u64::from(is_clustered) * shard_count * PEER_DESCRIPTORS).min(spare / 4);
        let fixed = fixed + peers;
        let spare = spare - peers;
        let for_files = (spare / 2).max(spare.saturating_sub(connections_wanted));
        let segment_files = files_wanted.min(files_min + for_files / per_file);
        let left = limit - fixed - segment_files * per_file;
        Ok(Self {
            fixed,
            segment_files,
            connections: connections_wanted.min(left),
            connections_possible: left,
        })
    }

    /// Lowers the limits in `config` to fit this budget.
    pub fn apply(&self, config: &mut NodeConfig) {
        let number = |count: u64| ByteCount(count).as_usize();
        let connections = number(self.connections);
        if connections < config.connections_max && config.given("connections.max").is_some() {
            tracing::warn!(
                connections,
                "the limit on open files is too low for connections.max: accepting fewer connections"
            );
        }
        config.connections_max = connections;
        config.connections_possible = number(self.connections_possible);
        config.segment_files_max = number(self.segment_files);
    }
}

/// Checks whether the limit on open files allows the node to start.
pub fn check(config: &NodeConfig, shards: usize) -> Check {
    let limit = runtime::raise_limits();
    let outcome = match DescriptorBudget::new(config, shards, limit) {
        Ok(budget) => Outcome::Ok {
            detail: format!(
                "{limit}: enough for {} connections and {} segment files per core",
                budget.connections, budget.segment_files
            ),
        },
        Err(error) => Outcome::Failed {
            what: error.what(),
            fix: FIX.to_owned(),
        },
    };
    Check {
        name: "open files",
        outcome,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Returns the maximum number of descriptors that a node can use.
    fn sum(budget: &DescriptorBudget, shards: u64) -> u64 {
        budget.fixed + shards * budget.segment_files * FILE_DESCRIPTORS + budget.connections
    }

    #[test]
    fn the_budget_never_exceeds_the_limit() {
        for settings in [
            &[][..],
            &["data.dir=a,b,c,d"],
            &["connections.max=10"],
            &["segment.files.max=100000", "connections.max=1000000"],
            &["journal.max.bytes=1099511627776"],
        ] {
            let config = NodeConfig::parse("", settings).unwrap();
            for shards in [1, 2, 5, 64, 256] {
                let needed = DescriptorBudget::new(&config, shards, 0)
                    .unwrap_err()
                    .needed;
                let refused = DescriptorBudget::new(&config, shards, needed - 1);
                assert_eq!(refused.unwrap_err().needed, needed);
                for more in [0, 1, 10, 1_000, 10_000, 100_000, 1 << 30, u64::MAX - needed] {
                    let limit = needed + more;
                    let budget = DescriptorBudget::new(&config, shards, limit).unwrap();
                    let shard_count = u64::try_from(shards).unwrap();
                    assert!(sum(&budget, shard_count) <= limit, "{budget:?} of {limit}");
                    assert!(budget.segment_files >= SEGMENT_FILES_MIN);
                    let few = ByteCount::from(config.connections_max).0;
                    assert!(budget.connections >= CONNECTIONS_MIN.min(few));
                }
            }
        }
    }

    #[test]
    fn a_node_of_a_cluster_keeps_descriptors_for_the_others() {
        let settings = [
            "quorum.voters=1@127.0.0.1:9093",
            "cluster.listen=127.0.0.1:9093",
        ];
        let configs = [
            NodeConfig::default(),
            NodeConfig::parse("", &settings).unwrap(),
        ];
        let [alone, member] = configs.map(|it| DescriptorBudget::new(&it, 8, 20_000).unwrap());
        assert_eq!(member.fixed - alone.fixed, 3_072);
        assert!(sum(&member, 8) <= 20_000);
    }

    #[test]
    fn a_small_node_fits_in_1024_files_and_a_high_limit_changes_nothing() {
        let mut config = NodeConfig::default();
        for shards in 1..=3 {
            DescriptorBudget::new(&config, shards, 1_024).unwrap();
        }
        let plenty = DescriptorBudget::new(&config, 8, 1 << 20).unwrap();
        plenty.apply(&mut config);
        assert!(config.connections_possible > 500_000);
        config.connections_possible = NodeConfig::default().connections_possible;
        assert_eq!(config, NodeConfig::default());
        let few = DescriptorBudget::new(&config, 2, 4_096).unwrap();
        few.apply(&mut config);
        assert!((1_000..4_096).contains(&config.connections_max));
        assert!((100..1_024).contains(&config.segment_files_max));
    }
}
