//! The static configuration of a node, with a field for each key that is not a topic default.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::IoBackend;
use server::IpRange;
use types::limits::{
    BROKERS_MAX, DATA_DIRS_MAX, FRAME_SIZE_MAX, REQUEST_PARTITIONS_MAX, SHARDS_MAX,
};
use types::{ByteCount, NodeId};

use super::address::{Address, AddressUse};
use super::dead_letter_keys;
use super::key::Key;
use super::kind::{Kind, Unit, Value};
use super::listeners::ListenerAddress;
use super::proxies::ProxySource;
use super::remote_keys::{RATE_KEYS, REMOTE_KEYS, RemoteConfig};
use super::security::Security;
use super::setting::Setting;
use super::share_keys::{SHARE_KEYS, ShareDefaults};
use super::topic_keys::TOPIC_KEYS;
use super::voters::Voter;

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Plain text.
    Human,
    /// One JSON object per line.
    Json,
}

/// The clients that may use the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleAccess {
    Off,
    /// Only clients on this machine.
    Local,
    All,
}

const CONSOLE_USES: &[&str] = &["local", "all", "off"];
const AUTHORIZERS: &[&str] = &[
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "",
];
const IO_BACKENDS: &[&str] = &["auto", "uring", "threads"];
const ROLES: &[&str] = &["broker", "controller"];
const LOG_LEVELS: &[&str] = &["error", "warn", "info", "debug", "trace"];
const LOG_FORMATS: &[&str] = &["human", "json"];
const BYTES_MAX: i64 = 1 << 50;
const COUNT_MAX: i64 = i32::MAX as i64;
const MIB: i64 = 1 << 20;
const FRAME_BYTES_MAX: i64 = FRAME_SIZE_MAX.0.cast_signed();
const SHARD_COUNT_MAX: i64 = SHARDS_MAX as i64;
/// The longest string that a `__consumer_offsets` record can hold.
const OFFSET_METADATA_MAX: i64 = i16::MAX as i64;
const REPLICAS_MAX: i64 = BROKERS_MAX.cast_signed() as i64;
const PARTITION_COUNT_MAX: i64 = REQUEST_PARTITIONS_MAX.cast_signed() as i64;

/// The scale of a memory pool at its default size.
pub(super) const FULL_SCALE: u64 = 1_000;

/// Generates the table of keys and [`NodeConfig`] from one list. A field's doc comment is also its
/// key's description.
macro_rules! node_keys {
    ($(
        $(#[doc = $doc:literal])+
        $field:ident: $type:ty = $name:literal, $kind:expr, $unit:ident, $default:expr;
    )+) => {
        /// The node keys that are not topic defaults, in documentation order.
        const NODE_KEYS: &[Key] = &[$(Key {
            name: $name,
            kind: $kind,
            unit: Unit::$unit,
            default: $default,
            doc: concat!($($doc),+),
        }),+];

        /// The validated configuration of one node.
        ///
        /// It is built from a file, the environment and `--set`. Keys that are not set have their
        /// defaults.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct NodeConfig {
            $($(#[doc = $doc])+ pub $field: $type,)+
            /// The settings of TLS and SASL.
            pub security: Security,
            /// Whether `listen` is set, and each of its addresses has a name.
            pub(super) names_listeners: bool,
            /// The values of the `group.share.*` keys.
            pub share: ShareDefaults,
            pub remote: RemoteConfig,
            /// Lowers the window of replication below the size of its pool, for the simulator.
            pub replication_window: Option<ByteCount>,
            /// The size of the memory pools after fitting them to the budget, in thousandths of
            /// their defaults.
            pub(super) pool_scale: u64,
            /// The spare memory that each shard's tails may use while many partitions are active.
            pub(super) tail_memory_extra: ByteCount,
            /// Each shard's even share of the cache, and the most that it may have while others need less.
            pub cache_share: (ByteCount, ByteCount),
            /// The most client connections that the limit on open files allows.
            pub connections_possible: usize,
            /// A warning for each key whose value was out of reach.
            pub(super) adjusted: BTreeMap<&'static str, String>,
            /// The text of every explicitly set key, including topic defaults.
            given: BTreeMap<&'static str, String>,
        }

        impl NodeConfig {
            pub(super) fn from_given(given: BTreeMap<&'static str, String>) -> Self {
                let value = |name| value(&given, name);
                Self {
                    $($field: Setting::from_value(value($name)),)+
                    security: Security::default(),
                    names_listeners: false,
                    share: ShareDefaults::new(|name| self::value(&given, name)),
                    remote: RemoteConfig::new(|name| self::value(&given, name)),
                    replication_window: None,
                    pool_scale: FULL_SCALE,
                    tail_memory_extra: ByteCount::ZERO,
                    cache_share: (ByteCount::mib(8), ByteCount::mib(8)),
                    connections_possible: usize::MAX,
                    adjusted: BTreeMap::new(),
                    given,
                }
            }
        }
    };
}

node_keys! {
    /// The ID of this node, unique within the cluster. It is stored in the data directory and
    /// cannot be changed later.
    node_id: NodeId = "node.id", Kind::Integer { min: 0, max: COUNT_MAX }, None, Some("1");
    /// The roles of this node. Without `broker`, it is a dedicated controller, which has no
    /// partitions and no listeners for clients. `quorum.voters` determines which nodes vote.
    roles: Vec<&'static str> = "process.roles", Kind::List(ROLES), None, Some("broker,controller");
    /// The rack of this broker, reported to clients in Metadata responses.
    rack: Option<String> = "rack", Kind::Text, None, None;
    /// The address on which the broker accepts client connections. Port 0 selects a free port. The
    /// hosts `0.0.0.0` and `[::]` both accept IPv4 and IPv6. To listen on several addresses, give each a name:
    /// `inside://0.0.0.0:9092,outside://0.0.0.0:9094`.
    listen: Vec<ListenerAddress> = "listen", Kind::Listeners(AddressUse::Listen), None, Some("127.0.0.1:9092");
    /// The address that the broker advertises to clients. If not set, each client gets the address
    /// that it connected to. With several listeners, each client gets the advertised address with
    /// the same name as its listener.
    advertised: Vec<ListenerAddress> = "advertised", Kind::Listeners(AddressUse::Advertise), None, None;
    /// The load balancers in front of a listener, as in `outside://10.0.0.5,outside://10.1.0.0/24`. That
    /// listener then requires the PROXY protocol, version 1 or 2, and refuses all other addresses.
    /// A node with one listener may omit its name.
    proxy_sources: Vec<ProxySource> = "proxy.protocol.sources", Kind::Proxies, None, None;
    /// The address of the HTTP admin port, which serves metrics, health checks and the web console.
    /// If not set, the admin port is disabled.
    admin_listen: Option<Address> = "admin.listen", Kind::Address(AddressUse::Listen), None, None;
    /// The clients that may use the web console on `admin.listen`: `local` for clients on this
    /// machine, `all` for any client that can reach the port, or `off` for none. The console shows
    /// the contents of records.
    admin_console: ConsoleAccess = "admin.console", Kind::Choice(CONSOLE_USES), None, Some("local");
    /// Whether anyone may read the metrics on a node that requires a login. They contain the names
    /// of topics and groups.
    has_public_metrics: bool = "admin.metrics.public", Kind::Boolean, None, Some("false");
    /// The voters of the controller quorum, each with the address at which other nodes reach it.
    /// Use the same list on every node of a cluster. If not set, the node runs standalone.
    quorum_voters: Vec<Voter> = "quorum.voters", Kind::Voters, None, None;
    /// The address on which this node accepts connections from other nodes. If not set, this node's
    /// address in `quorum.voters` is used.
    cluster_listen: Option<Address> = "cluster.listen", Kind::Address(AddressUse::Listen), None, None;
    /// The address at which other nodes reach this node, if it is not in `quorum.voters`. If not
    /// set, `cluster.listen` is used.
    cluster_advertised: Option<Address> = "cluster.advertised",
        Kind::Address(AddressUse::Advertise), None, None;
    /// If false, a cluster may run without `cluster.secret.file`, and anyone who can reach
    /// `cluster.listen` can act as a node. Kafka's settings imply false. A node with TLS, SASL or
    /// ACLs always requires the secret.
    cluster_secret_required: bool = "cluster.secret.required", Kind::Boolean, None, Some("true");
    /// The path of a file with the shared secret that the nodes of a cluster use to authenticate
    /// each other. Required if `quorum.voters` is set. While the secret is being replaced, a second
    /// line has another one that is also accepted.
    cluster_secret_file: Option<PathBuf> = "cluster.secret.file",
        Kind::Paths { count_max: 1 }, None, None;
    /// Whether records are encrypted when they are replicated to or from this node. If not set, they
    /// are if the node has a TLS listener. All other traffic between nodes is always encrypted.
    cluster_encrypts_records: Option<bool> = "cluster.encrypt.records", Kind::Boolean, None, None;
    /// If the controller receives no heartbeat from a broker for this long, it fences the broker
    /// and elects new leaders for its partitions.
    session_timeout: Duration = "broker.session.timeout.ms",
        Kind::Integer { min: 500, max: COUNT_MAX }, Milliseconds, Some("2000");
    /// A follower that has not caught up with its leader for this long is removed from the in-sync
    /// replicas (ISR). A follower that is much slower than the others is removed sooner.
    replica_lag_max: Duration = "replica.lag.time.max.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("30000");
    /// A follower leaves the ISR if it keeps taking longer than this to confirm a write, and four
    /// times as long as the other replicas, unless it is only busy or is the last follower. Raise it
    /// to keep one distant replica in sync.
    replica_latency_max: Duration = "replica.latency.max.ms",
        Kind::Integer { min: 10, max: COUNT_MAX }, Milliseconds, Some("250");
    /// A voter starts an election after between 1 and 1.5 times this long without a message from
    /// the controller. The timeout grows by itself while elections fail. Raise it if the network
    /// often stalls for longer.
    election_timeout: Duration = "quorum.election.timeout.ms",
        Kind::Integer { min: 325, max: 60_000 }, Milliseconds, Some("325");
    /// Whether the controller automatically moves leadership back to preferred replicas, for
    /// example after a restart.
    balances_leaders: bool = "auto.leader.rebalance.enable", Kind::Boolean, None, Some("true");
    /// How often the controller moves leadership back to preferred replicas, if
    /// `auto.leader.rebalance.enable` is true.
    leader_balance_interval: Duration = "leader.imbalance.check.interval.ms",
        Kind::Integer { min: 1000, max: COUNT_MAX }, Milliseconds, Some("300000");
    /// Whether the metadata level of an upgraded cluster rises when a feature that needs a higher
    /// one is first used. If false, only `riverrun cluster upgrade` raises it. A cluster cannot be
    /// downgraded afterwards.
    auto_finalizes: bool = "features.auto.finalize", Kind::Boolean, None, Some("true");
    /// Set this to the name of Kafka's standard authorizer to enforce ACLs, on every node. The empty
    /// value gives every client full access. If not set, it does so only while the cluster has no
    /// ACLs and the node has not had an authorizer.
    authorizer_class: &'static str = "authorizer.class.name",
        Kind::Choice(AUTHORIZERS), None, Some("");
    /// The principals that ACLs do not restrict, separated by semicolons, as in
    /// `User:admin;User:CN=operator`.
    super_users: Option<String> = "super.users", Kind::Text, None, None;
    /// Whether every client may use a resource that no ACL matches. If false, only super users may.
    allows_without_acls: bool = "allow.everyone.if.no.acl.found",
        Kind::Boolean, None, Some("false");
    /// The data directories, separated by commas. The first also stores the cluster metadata. If
    /// any other directory fails, only its partitions go offline. A new partition is placed in the
    /// directory with the fewest partitions. A shard's limits on memory and open files are divided
    /// evenly among the directories, but each directory has its own journals and disk reserves.
    data_dirs: Vec<PathBuf> = "data.dir",
        Kind::Paths { count_max: DATA_DIRS_MAX }, None, Some("./riverrun-data");
    /// Whether the node refuses to start unless each data directory is on a separately mounted file
    /// system. The directory or its parent must be a mount point other than `/`. If not set, `serve`
    /// refuses only to create a data directory in memory, in systemd's private `/tmp`, or below a
    /// mount point of `/etc/fstab` that is not mounted. An explicit false allows those too.
    data_mount_required: bool = "data.mount.required", Kind::Boolean, None, Some("false");
    /// The number of shards. Each shard is a thread that uses one core. If not set, there is one
    /// shard for each core available to the process. A higher number is accepted with a warning.
    cores: Option<u16> = "cores", Kind::Integer { min: 1, max: SHARD_COUNT_MAX }, None, None;
    /// Whether each shard is pinned to a core. If not set, shards are pinned only if they cover
    /// every core that the process can run on, so not if `cores` or a CPU quota leaves cores
    /// unused. Set it to false for nodes that share cores.
    shards_pinned: Option<bool> = "shards.pinned", Kind::Boolean, None, None;
    /// The microseconds for which an idle shard polls before it sleeps. This needs dedicated cores.
    shards_poll_us: u32 = "shards.poll.us", Kind::Integer { min: 0, max: 100_000 }, None, Some("0");
    /// Whether the listeners may lose the TLS, SASL or required certificates that the node or its cluster
    /// had, if their settings say so. Set it to false if a template generates those settings.
    may_downgrade: bool = "listener.downgrade.enable", Kind::Boolean, None, Some("true");
    /// Whether a topic that does not exist is created when a client requests its metadata.
    auto_create_topics: bool = "auto.create.topics.enable", Kind::Boolean, None, Some("true");
    /// Whether clients may delete topics. If not set, they may unless another node has `false`. A
    /// node that last ran with `false` starts only with an explicit value.
    deletes_topics: bool = "delete.topic.enable", Kind::Boolean, None, Some("true");
    /// The default number of partitions for a new topic.
    num_partitions: usize = "num.partitions",
        Kind::Integer { min: 1, max: PARTITION_COUNT_MAX }, None, Some("1");
    /// The replication factor of a topic that is created without one. If not set, it is 3, or the
    /// number of brokers if that is lower. Brokers that are down count, and so do the voters of a new
    /// cluster that have not joined yet.
    default_replication_factor: Option<usize> = "default.replication.factor",
        Kind::Integer { min: 1, max: REPLICAS_MAX }, None, None;
    /// The maximum size of a request. The broker closes a connection that sends a larger one. This
    /// also limits the size of record batches, regardless of `max.message.bytes`.
    frame_size_max: ByteCount = "socket.request.max.bytes",
        Kind::Integer { min: 4 * MIB, max: FRAME_BYTES_MAX }, Bytes, Some("104857600");
    /// The memory budget of the node. If not set, it is seven eighths of the cgroup's memory limit
    /// or of the machine's memory. Memory pools that are not explicitly configured shrink until all
    /// pools fit in half of the budget.
    memory_max: Option<ByteCount> = "memory.max.bytes",
        Kind::Integer { min: 64 * MIB, max: BYTES_MAX }, Bytes, None;
    /// The memory per shard for requests and queued responses. While it is exhausted, the shard
    /// stops reading requests. A request larger than a quarter of this size waits until no other
    /// large request is in memory.
    request_memory_max: ByteCount = "request.memory.max.bytes",
        Kind::Integer { min: 4 * MIB, max: BYTES_MAX }, Bytes, Some("134217728");
    /// The maximum number of client connections. Additional connections are closed immediately. The
    /// broker lowers this value if the limit on open files is too low for it.
    connections_max: usize = "connections.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("20000");
    /// The maximum number of client connections from one IP address. If not set, there is no limit
    /// per address.
    connections_per_address_max: Option<usize> = "connections.per.address.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, None;
    /// The broker closes a client connection that has sent no request for this long.
    connection_idle_max: Duration = "connections.idle.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("600000");
    /// The TCP congestion control algorithm for client connections, as the kernel names it. If not
    /// set, the system default is used.
    tcp_congestion: Option<String> = "tcp.congestion", Kind::Text, None, None;
    /// How the node accesses its disks: `uring` through io_uring, or `threads` through blocking
    /// calls on a pool of threads. Both have the same guarantees and files. `auto` uses io_uring if
    /// the kernel permits it, whereas with `uring` a refusal stops the start.
    io_backend: Option<IoBackend> = "io.backend", Kind::Choice(IO_BACKENDS), None, Some("auto");
    /// No effect: a node registers no buffers with io_uring.
    io_memory: ByteCount = "io.memory.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("2097152");
    /// The maximum size of each shard's journal in each data directory. This limits how much data
    /// is replayed after a restart. If not set, it rises together with `tail.memory.max.bytes`, but
    /// all journals stay within what the disk writes in about three seconds.
    journal_size_max: ByteCount = "journal.max.bytes",
        Kind::Integer { min: 4 * MIB, max: BYTES_MAX }, Bytes, Some("67108864");
    /// Whether a node whose disk is saturated tries to bypass the journal from 48 KiB instead of
    /// 512 KiB. A trial that fails can lower throughput for a second. With `false`, the
    /// threshold is always 512 KiB.
    has_direct_write_trials: bool = "direct.write.trials.enable", Kind::Boolean, None, Some("true");
    /// The memory per shard for record batches that have not yet been written to their segments. If not
    /// set, a node with spare memory and many active partitions raises it, until all shards together
    /// have 384 MiB for each data directory.
    tail_memory_max: ByteCount = "tail.memory.max.bytes",
        Kind::Integer { min: 8 * MIB, max: BYTES_MAX }, Bytes, Some("33554432");
    /// The memory of the node for record batches that have been written, from which consumers and
    /// followers read them. If not set, it is a quarter of `memory.max.bytes`. The cache shrinks when the
    /// node or the machine needs the memory. With 0, every written batch is read from its segment.
    cache_max: Option<ByteCount> = "cache.max.bytes",
        Kind::Integer { min: 0, max: BYTES_MAX }, Bytes, None;
    /// The maximum number of segment files that each shard keeps open. The broker lowers this value
    /// if the limit on open files is too low for it.
    segment_files_max: usize = "segment.files.max",
        Kind::Integer { min: 16, max: COUNT_MAX }, None, Some("1024");
    /// The memory per shard for cached segment indexes.
    index_cache_max: ByteCount = "index.cache.max.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("8388608");
    /// The reads, writes and syncs per second that each data directory may use. A request counts
    /// once for each 256 KiB. If not set, the broker reads the limit from its cgroup or finds it from
    /// the disk's stalls. With 0, there is none.
    disk_operations_per_second: Option<u32> = "disk.max.operations.per.second",
        Kind::Integer { min: 0, max: COUNT_MAX }, None, None;
    /// The bandwidth that each data directory may use for reads and writes together. If not set, the
    /// broker reads the limit from its cgroup or finds it from the disk's stalls. With 0, there is
    /// none. With both this limit and one on operations or syncs, the broker never probes for limits.
    disk_bytes_per_second: Option<ByteCount> = "disk.max.bytes.per.second",
        Kind::Integer { min: 0, max: BYTES_MAX }, Bytes, None;
    /// The maximum rate of journal syncs in each data directory. A sync of 128 KiB or more does not
    /// wait for it. If not set, it is a third of `disk.max.operations.per.second`, or else the broker
    /// finds the rate that the disk sustains without stalls. With 0, the broker looks for no limit
    /// of any kind. `riverrun doctor` suggests a value.
    disk_syncs_per_second: Option<u32> = "disk.max.syncs.per.second",
        Kind::Integer { min: 0, max: COUNT_MAX }, None, None;
    /// The least disk space that each shard reserves in each data directory, so that it can restart,
    /// delete records and end transactions on a full disk. The reserve grows as needed to cover the
    /// records that are only in the journal. If not set, more than 6 shards reserve less until
    /// they receive large batches.
    disk_reserve: ByteCount = "disk.reserve.bytes",
        Kind::Integer { min: 0, max: BYTES_MAX }, Bytes, Some("16777216");
    /// The maximum number of incremental fetch sessions. Additional clients fetch without a
    /// session.
    fetch_sessions_max: usize = "fetch.sessions.max",
        Kind::Integer { min: 0, max: COUNT_MAX }, None, Some("1000");
    /// The state of an idempotent producer expires after it has been inactive for this long.
    producer_expiry: Duration = "producer.id.expiration.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("86400000");
    /// The maximum number of idempotent producers tracked per shard, summed over its partitions.
    /// Each takes up to 600 bytes. At the limit, the user or else the partition with the most
    /// producers loses its least recently active one.
    producers_max: usize = "producer.ids.max",
        Kind::Integer { min: 1000, max: COUNT_MAX }, None, Some("200000");
    /// How often the broker checks for segments that retention can delete.
    retention_interval: Duration = "log.retention.check.interval.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("300000");
    /// Whether topics with `cleanup.policy=compact` are compacted. `__consumer_offsets` is always
    /// compacted.
    compaction_enabled: bool = "log.cleaner.enable", Kind::Boolean, None, Some("true");
    /// How often the broker checks for partitions to compact.
    compaction_interval: Duration = "log.cleaner.backoff.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("15000");
    /// The memory for the keys of partitions being compacted, at 32 bytes per key. It is divided
    /// evenly among the shards. A partition whose new keys do not fit is compacted in several
    /// passes.
    compaction_keys_max: ByteCount = "log.cleaner.dedupe.buffer.size",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("134217728");
    /// The maximum number of bytes per second that compaction reads and writes, divided evenly
    /// among the shards. If not set, the rate is unlimited, but compaction still leaves most of a
    /// shard's time to other work.
    compaction_bytes_per_second: Option<usize> = "log.cleaner.io.max.bytes.per.second",
        Kind::Integer { min: 1, max: i64::MAX }, Bytes, None;
    /// No effect: each shard compacts its own partitions, one at a time.
    compaction_threads: usize = "log.cleaner.threads",
        Kind::Integer { min: 0, max: COUNT_MAX }, None, Some("1");
    /// Whether all segments are read and checked in the background, so that damage is repaired
    /// before another replica fails too.
    scrubber_enabled: bool = "log.scrubber.enable", Kind::Boolean, None, Some("true");
    /// How often the scrubber checks every segment. It spreads a pass over half of this time.
    scrubber_period: Duration = "log.scrubber.period.ms",
        Kind::Integer { min: 100, max: 31_536_000_000 }, Milliseconds, Some("604800000");
    /// The maximum number of bytes per second that the scrubber checks in each data directory,
    /// divided evenly among the shards. It applies even if a pass then takes longer than its period.
    scrubber_bytes_per_second: ByteCount = "log.scrubber.io.max.bytes.per.second",
        Kind::Integer { min: 1024, max: BYTES_MAX }, Bytes, Some("67108864");
    /// The number of partitions that `__consumer_offsets` is created with. Consumer groups are
    /// spread over these partitions, and each partition has its own coordinator.
    offsets_partitions: usize = "offsets.topic.num.partitions",
        Kind::Integer { min: 1, max: PARTITION_COUNT_MAX }, None, Some("50");
    /// The replication factor of `__consumer_offsets`. In a new cluster, consumer groups become
    /// available once this many brokers are up. A standalone node uses 1, and if it grows into a
    /// cluster of this many brokers, the controller adds the missing replicas.
    offsets_replication_factor: usize = "offsets.topic.replication.factor",
        Kind::Integer { min: 1, max: REPLICAS_MAX }, None, Some("3");
    /// How long a committed offset is kept after its commit, and after the last member has stopped
    /// subscribing to its topic. If not set, an offset also stays for the `retention.ms` of its
    /// topic, and while the record at it exists, as long as the coordinator has room.
    offsets_retention_minutes: u32 = "offsets.retention.minutes",
        Kind::Integer { min: 1, max: COUNT_MAX }, Minutes, Some("10080");
    /// How often the broker checks for expired consumer group offsets.
    offsets_retention_interval: Duration = "offsets.retention.check.interval.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("600000");
    /// The maximum size of the metadata that a consumer can commit with an offset.
    offset_metadata_max: usize = "offset.metadata.max.bytes",
        Kind::Integer { min: 0, max: OFFSET_METADATA_MAX }, Bytes, Some("4096");
    /// The minimum session timeout that a group member can request.
    group_session_min: Duration = "group.min.session.timeout.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("6000");
    /// The maximum session timeout that a group member can request.
    group_session_max: Duration = "group.max.session.timeout.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("1800000");
    /// How long an empty group waits for more members before its first rebalance.
    group_initial_delay: Duration = "group.initial.rebalance.delay.ms",
        Kind::Integer { min: 0, max: COUNT_MAX }, Milliseconds, Some("3000");
    /// The maximum number of members in a group that uses the classic protocol.
    group_size_max: usize = "group.max.size",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("5000");
    /// The time after its last heartbeat at which a member of the consumer protocol is removed.
    consumer_session: Duration = "group.consumer.session.timeout.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("45000");
    /// The minimum for a group's own `consumer.session.timeout.ms`.
    consumer_session_min: Duration = "group.consumer.min.session.timeout.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("45000");
    /// The maximum for a group's own `consumer.session.timeout.ms`.
    consumer_session_max: Duration = "group.consumer.max.session.timeout.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("60000");
    /// The time between two heartbeats of a member of the consumer protocol. It must be shorter than
    /// the session timeout. A member that waits for a partition gets a shorter interval.
    consumer_heartbeat: Duration = "group.consumer.heartbeat.interval.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("5000");
    /// The minimum for a group's own `consumer.heartbeat.interval.ms`.
    consumer_heartbeat_min: Duration = "group.consumer.min.heartbeat.interval.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("5000");
    /// The maximum for a group's own `consumer.heartbeat.interval.ms`.
    consumer_heartbeat_max: Duration = "group.consumer.max.heartbeat.interval.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("15000");
    /// The minimum time between two computations of a group's target assignment.
    consumer_assignment_interval: Duration = "group.consumer.assignment.interval.ms",
        Kind::Integer { min: 0, max: COUNT_MAX }, Milliseconds, Some("0");
    /// The maximum number of members in a group that uses the consumer protocol.
    consumer_group_size_max: usize = "group.consumer.max.size",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("5000");
    /// The assignors that members of the consumer protocol can choose. The first is the default.
    consumer_assignors: Vec<&'static str> = "group.consumer.assignors",
        Kind::List(&["uniform", "range"]), None, Some("uniform,range");
    /// The directions in which a group with members can change between the classic and the consumer
    /// protocol. `upgrade` is from classic to consumer.
    consumer_migration: &'static str = "group.consumer.migration.policy",
        Kind::Choice(&["bidirectional", "upgrade", "downgrade", "disabled"]), None, Some("bidirectional");
    /// The maximum number of consumer groups and share groups per partition of
    /// `__consumer_offsets`. Share groups never expire.
    groups_max: usize = "groups.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("10000");
    /// The maximum number of committed offsets per partition of `__consumer_offsets`, summed over
    /// all groups. Every 256 bytes of offset metadata count as one more offset. The progress of
    /// share groups counts too. One group can use about four fifths of what the others leave.
    group_offsets_max: usize = "group.offsets.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("1000000");
    /// The maximum memory for the subscription metadata and assignments of group members, per
    /// partition of `__consumer_offsets`. One group can use about four fifths of what the others
    /// leave.
    group_members_memory_max: ByteCount = "group.members.memory.max.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("33554432");
    /// How long Metadata responses to librdkafka still list a broker that was fenced, in a cluster
    /// that uses transactions. Without that, its transactional producers can hang when their group's
    /// coordinator stops.
    fenced_broker_listing: Duration = "fenced.broker.listing.ms",
        Kind::Integer { min: 0, max: COUNT_MAX }, Milliseconds, Some("30000");
    /// The longest `transaction.timeout.ms` that a producer may request. An abandoned transaction
    /// holds up `read_committed` consumers until its timeout.
    transaction_timeout_max: Duration = "transaction.max.timeout.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("900000");
    /// How long a transactional ID is kept after its last transaction.
    transactional_id_expiration: Duration = "transactional.id.expiration.ms",
        Kind::Integer { min: 1, max: COUNT_MAX }, Milliseconds, Some("604800000");
    /// The maximum number of transactional IDs per partition of `__transaction_state`. At the
    /// limit, IDs expire once they have been idle for `transaction.max.timeout.ms`.
    transactional_ids_max: usize = "transactional.ids.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("100000");
    /// The maximum memory per shard for transactional IDs and the partitions of their transactions.
    /// At the limit, IDs expire as they do at `transactional.ids.max`.
    transaction_memory_max: ByteCount = "transaction.memory.max.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("67108864");
    /// The number of partitions that `__transaction_state` is created with. Transactional IDs are
    /// spread over these partitions, and each partition has its own coordinator.
    transactions_partitions: usize = "transaction.state.log.num.partitions",
        Kind::Integer { min: 1, max: PARTITION_COUNT_MAX }, None, Some("50");
    /// The replication factor of `__transaction_state`. The default is the value of
    /// `offsets.topic.replication.factor`, and the same rules apply.
    transactions_replicas: Option<usize> = "transaction.state.log.replication.factor",
        Kind::Integer { min: 1, max: REPLICAS_MAX }, None, None;
    /// The `min.insync.replicas` that `__transaction_state` is created with. The default is 2, or
    /// the cluster's `min.insync.replicas` if that is higher. It is capped at the replication
    /// factor.
    transactions_min_isr: Option<usize> = "transaction.state.log.min.isr",
        Kind::Integer { min: 1, max: REPLICAS_MAX }, None, None;
    /// The minimum severity of the messages that the node logs.
    log_level: &'static str = "logging.level", Kind::Choice(LOG_LEVELS), None, Some("info");
    /// The format of log messages: `human` for plain text, or `json` for one JSON object per line.
    log_format: LogFormat = "logging.format", Kind::Choice(LOG_FORMATS), None, Some("human");
}

/// Returns every node key, with the topic defaults last.
pub(super) fn keys() -> impl Iterator<Item = &'static Key> {
    NODE_KEYS
        .iter()
        .chain(SHARE_KEYS)
        .chain(dead_letter_keys::NODE_KEYS)
        .chain(REMOTE_KEYS)
        .chain(RATE_KEYS.iter().chain(TOPIC_KEYS).map(|row| &row.key))
}

pub(super) fn find(name: &str) -> Option<&'static Key> {
    keys().find(|key| key.name == name)
}

/// Returns the effective value of a key. The values in `given` must already be validated.
fn value(given: &BTreeMap<&'static str, String>, name: &str) -> Option<Value> {
    let key = find(name).expect("keys and fields come from the same list");
    let parse = |text: &String| key.parse(text).expect("given values were checked");
    given.get(name).map(parse).or_else(|| key.default_value())
}

impl NodeConfig {
    pub fn transactions_replication_factor(&self) -> usize {
        self.transactions_replicas
            .unwrap_or(self.offsets_replication_factor)
    }

    /// Returns the data directory that holds the metadata, and the remaining ones.
    ///
    /// Panics if there is no data directory, which `data.dir` does not allow.
    pub fn first_data_dir(&self) -> (&Path, &[PathBuf]) {
        let (first, others) = self
            .data_dirs
            .split_first()
            .expect("data.dir is never empty");
        (first, others)
    }

    /// Returns the addresses from which a listener requires the PROXY protocol, if it does.
    pub fn proxies(&self, listener: &str) -> Vec<IpRange> {
        let sources = self.proxy_sources.iter().filter(|it| it.is_for(listener));
        sources.map(|it| it.range).collect()
    }

    /// Returns whether this node enforces ACLs.
    pub fn has_authorizer(&self) -> bool {
        !self.authorizer_class.is_empty()
    }

    /// Returns whether the node serves clients, which a dedicated controller does not.
    pub fn is_broker(&self) -> bool {
        self.roles != ["controller"]
    }

    /// Returns a warning if the node is in a cluster that does not authenticate its nodes.
    pub fn missing_secret_warning(&self) -> Option<String> {
        let own = self.quorum_voters.iter().find(|it| it.node == self.node_id);
        let address = self
            .cluster_listen
            .as_ref()
            .or_else(|| Some(&own?.address))?;
        (self.cluster_secret_file.is_none() && !self.quorum_voters.is_empty()).then(|| {
            format!(
                "other nodes connect to {address} without authentication, as to a PLAINTEXT \
                 listener of Kafka; let only them reach it, or set cluster.secret.file on all nodes"
            )
        })
    }

    /// Returns each explicitly set key with its value, or with `[hidden]` in place of a secret.
    pub fn all_given(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let keys = self.given.keys();
        keys.filter_map(|&key| Some((key, self.shown(key)?)))
    }

    /// Returns the value of an explicitly set key in the form that may be shown.
    pub(crate) fn shown(&self, name: &str) -> Option<&str> {
        let text = self.given(name)?;
        let is_secret = object_store::is_secret_address(name, text);
        Some(if is_secret { "[hidden]" } else { text })
    }

    /// Returns the value of a key if it was explicitly set.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(String::as_str)
    }
}

impl Default for NodeConfig {
    /// Returns the configuration with no keys set, which `riverrun dev` starts from.
    fn default() -> Self {
        let mut config = Self::from_given(BTreeMap::new());
        config.security = Security::plaintext(&config.listen);
        config
    }
}

impl Setting for ConsoleAccess {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Choice("all")) => Self::All,
            Some(Value::Choice("off")) => Self::Off,
            _ => Self::Local,
        }
    }
}

impl Setting for Option<IoBackend> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Choice(name)) => IoBackend::from_name(name),
            _ => None,
        }
    }
}

impl Setting for LogFormat {
    fn from_value(value: Option<Value>) -> Self {
        if value == Some(Value::Choice("json")) {
            Self::Json
        } else {
            Self::Human
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn keys_are_few_and_have_unique_names() {
        let names: BTreeSet<_> = keys().map(|key| key.name).collect();
        assert_eq!(names.len(), keys().count());
        assert!(NODE_KEYS.len() <= 100, "{}", NODE_KEYS.len());
        assert!(TOPIC_KEYS.len() <= 21, "{}", TOPIC_KEYS.len());
    }

    #[test]
    fn no_key_is_a_prefix_of_another() {
        // In TOML, a name cannot be both a value and a table.
        for long in keys() {
            for short in keys() {
                let inside = long.name.strip_prefix(short.name);
                assert!(
                    !inside.is_some_and(|rest| rest.starts_with('.')),
                    "{}",
                    long.name
                );
            }
        }
    }

    #[test]
    fn every_field_has_its_default() {
        let config = NodeConfig::default();
        assert_eq!(config.node_id, NodeId(1));
        assert_eq!(config.listen.len(), 1);
        assert_eq!(config.listen[0].to_string(), "127.0.0.1:9092");
        assert_eq!(config.advertised, []);
        assert_eq!(config.cores, None);
        assert!(config.auto_create_topics);
        assert_eq!(config.frame_size_max, FRAME_SIZE_MAX);
        assert_eq!(config.connection_idle_max, Duration::from_mins(10));
        assert_eq!(config.log_format, LogFormat::Human);
        assert_eq!(config.log_level, "info");
    }

    #[test]
    fn every_key_accepts_its_default_and_sets_its_field() {
        let settings: Vec<String> = keys()
            .filter_map(|key| Some(format!("{}={}", key.name, key.default?)))
            .collect();
        let given = NodeConfig::parse("", &settings).unwrap();
        let fresh = NodeConfig {
            given: BTreeMap::new(),
            ..given
        };
        assert_eq!(fresh, NodeConfig::default());

        let other = [
            "cores=3",
            "rack=r",
            "advertised=h:1",
            "tcp.congestion=cubic",
            "node.id=7",
        ];
        let config = NodeConfig::parse("", &other).unwrap();
        assert_eq!(config.cores, Some(3));
        assert_eq!(config.rack.as_deref(), Some("r"));
        assert_eq!(config.advertised[0].to_string(), "h:1");
        assert_eq!(config.tcp_congestion.as_deref(), Some("cubic"));
        assert_eq!(config.node_id, NodeId(7));
        let config = NodeConfig::parse("data.dir = '/a, /b'", &[""; 0]).unwrap();
        let (first, others) = config.first_data_dir();
        assert_eq!((first, others), (Path::new("/a"), &["/b".into()][..]));
    }

    #[test]
    fn a_setting_overrides_the_file_and_an_earlier_setting() {
        let toml = "node.id = 1\nnum.partitions = 2\n";
        let config = NodeConfig::parse(toml, &["num.partitions=3", "num.partitions=4"]).unwrap();
        assert_eq!(config.num_partitions, 4);
        assert_eq!(config.given("num.partitions"), Some("4"));
        assert_eq!(config.given("node.id"), Some("1"));
        assert_eq!(config.given("listen"), None);
    }
}
