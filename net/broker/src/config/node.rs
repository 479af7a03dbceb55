//! What one node is told at start: a field for each key that is not a default of topics.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use types::limits::{
    BROKERS_MAX, DATA_DIRS_MAX, FRAME_SIZE_MAX, REQUEST_PARTITIONS_MAX, SHARDS_MAX,
};
use types::{ByteCount, NodeId};

use super::address::{Address, AddressUse, PLAINTEXT};
use super::key::Key;
use super::kind::{Kind, Unit, Value};
use super::listeners::ListenerAddress;
use super::topic_keys::TOPIC_KEYS;
use super::voters::Voter;

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Human,
    /// One JSON object a line.
    Json,
}

/// Who may use the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleUse {
    Nobody,
    /// Clients on this machine.
    Local,
    All,
}

const CONSOLE_USES: &[&str] = &["local", "all", "off"];
const LOG_LEVELS: &[&str] = &["error", "warn", "info", "debug", "trace"];
const LOG_FORMATS: &[&str] = &["human", "json"];
const BYTES_MAX: i64 = 1 << 50;
const COUNT_MAX: i64 = i32::MAX as i64;
const MIB: i64 = 1 << 20;
const FRAME_BYTES_MAX: i64 = FRAME_SIZE_MAX.0.cast_signed();
const SHARD_COUNT_MAX: i64 = SHARDS_MAX as i64;
/// The longest text that a record of `__consumer_offsets` can hold.
const OFFSET_METADATA_MAX: i64 = i16::MAX as i64;
const REPLICAS_MAX: i64 = BROKERS_MAX.cast_signed() as i64;
const PARTITION_COUNT_MAX: i64 = REQUEST_PARTITIONS_MAX.cast_signed() as i64;

/// The scale of a memory pool at its default size.
pub(super) const FULL_SCALE: u64 = 1_000;

/// Makes the rows and the struct of one list: a field's text is its key's text.
macro_rules! node_keys {
    ($(
        $(#[doc = $doc:literal])+
        $field:ident: $type:ty = $name:literal, $kind:expr, $unit:ident, $default:expr;
    )+) => {
        /// The keys of the node that are not defaults of topics, in the order in which people read
        /// them.
        const NODE_KEYS: &[Key] = &[$(Key {
            name: $name,
            kind: $kind,
            unit: Unit::$unit,
            default: $default,
            doc: concat!($($doc),+),
        }),+];

        /// The configuration of one node.
        ///
        /// Made from a file and from `--set`, checked; every key that nobody sets has its default.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct NodeConfig {
            $($(#[doc = $doc])+ pub $field: $type,)+
            /// How far the memory pools are shrunk to fit the budget, in thousandths of their defaults.
            pub(super) pool_scale: u64,
            /// What somebody set, as text, for all keys.
            given: BTreeMap<&'static str, String>,
        }

        impl NodeConfig {
            pub(super) fn from_given(given: BTreeMap<&'static str, String>) -> Self {
                let value = |name| value(&given, name);
                Self {
                    $($field: Setting::from_value(value($name)),)+
                    pool_scale: FULL_SCALE,
                    given,
                }
            }
        }
    };
}

node_keys! {
    /// The ID of this broker in the cluster. It is written to the data directory and cannot be
    /// changed later.
    node_id: NodeId = "node.id", Kind::Integer { min: 0, max: COUNT_MAX }, None, Some("1");
    /// The broker's rack, which clients see in the metadata.
    rack: Option<String> = "rack", Kind::Text, None, None;
    /// The address on which clients connect. Port 0 selects a free port. Several addresses have names:
    /// `inside://0.0.0.0:9092,outside://0.0.0.0:9094`.
    listen: Vec<ListenerAddress> = "listen", Kind::Listeners(AddressUse::Listen), None, Some("127.0.0.1:9092");
    /// The address that clients are told to connect to. If not set, the address that they have
    /// connected to. With several listeners, each client is told the address with the name of its listener.
    advertised: Vec<ListenerAddress> = "advertised", Kind::Listeners(AddressUse::Tell), None, None;
    /// The address that serves metrics and health checks over HTTP. If not set, they are not
    /// served.
    admin_listen: Option<Address> = "admin.listen", Kind::Address(AddressUse::Listen), None, None;
    /// Who may use the console at the address in `admin.listen`, which shows records too. local: clients on this
    /// machine. all: everybody who reaches the address. off: nobody.
    admin_console: ConsoleUse = "admin.console", Kind::Choice(CONSOLE_USES), None, Some("local");
    /// The voters of the controller quorum: the same list on every node of a cluster. The address of each is
    /// that on which the other nodes connect. If not set, the node is a cluster of its own.
    quorum_voters: Vec<Voter> = "quorum.voters", Kind::Voters, None, None;
    /// The address on which the other nodes of the cluster connect. If not set, the address of this node in
    /// `quorum.voters`.
    cluster_listen: Option<Address> = "cluster.listen", Kind::Address(AddressUse::Listen), None, None;
    /// A file with the shared secret of the cluster, by which its nodes recognize each other. Required if
    /// `quorum.voters` is set.
    cluster_secret_file: Option<PathBuf> = "cluster.secret.file",
        Kind::Paths { count_max: 1 }, None, None;
    /// A broker that the controller has not heard from for this long is replaced as a leader.
    session_timeout: Duration = "broker.session.timeout.ms",
        Kind::Integer { min: 500, max: COUNT_MAX }, Milliseconds, Some("2000");
    /// A follower that has not caught up with its leader for this long leaves the in-sync replicas. Slow
    /// ones leave earlier.
    replica_lag_max: Duration = "replica.lag.time.max.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("30000");
    /// Whether preferred replicas become leaders again by themselves, for example after a restart.
    balances_leaders: bool = "auto.leader.rebalance.enable", Kind::Boolean, None, Some("true");
    /// How often they do.
    leader_balance_interval: Duration = "leader.imbalance.check.interval.ms",
        Kind::Integer { min: 1000, max: COUNT_MAX }, Milliseconds, Some("300000");
    /// The data directories, separated by commas. The first one also stores the metadata. If
    /// another one fails, only its partitions go offline. A new partition goes to the directory
    /// with the fewest. The limits of a shard on memory and open files are divided evenly among the
    /// directories; each directory has its own journals and disk reserves.
    data_dirs: Vec<PathBuf> = "data.dir",
        Kind::Paths { count_max: DATA_DIRS_MAX }, None, Some("./riverrun-data");
    /// Whether the node refuses to start if a data directory is not on a file system of its own:
    /// the directory or its parent must be a mount point other than `/`.
    data_mount_required: bool = "data.mount.required", Kind::Boolean, None, Some("false");
    /// The number of shards, one per core. If not set, one for each core that the process may use.
    cores: Option<u16> = "cores", Kind::Integer { min: 1, max: SHARD_COUNT_MAX }, None, None;
    /// Whether each shard is bound to one core. If not set, it is when there is a shard for every core that the
    /// process can run on, and not when `cores` or a CPU quota leave some over. Set it to false for nodes that share cores.
    shards_pinned: Option<bool> = "shards.pinned", Kind::Boolean, None, None;
    /// Whether a metadata request for a topic that does not exist creates it.
    auto_create_topics: bool = "auto.create.topics.enable", Kind::Boolean, None, Some("true");
    /// The number of partitions of a new topic, unless its creator specifies one.
    num_partitions: usize = "num.partitions",
        Kind::Integer { min: 1, max: PARTITION_COUNT_MAX }, None, Some("1");
    /// The number of replicas of a new topic, unless its creator specifies one.
    default_replication_factor: usize = "default.replication.factor",
        Kind::Integer { min: 1, max: REPLICAS_MAX }, None, Some("1");
    /// The maximum size of a request. A larger request closes the connection. It also limits record
    /// batches, whatever `max.message.bytes` says.
    frame_size_max: ByteCount = "socket.request.max.bytes",
        Kind::Integer { min: 4 * MIB, max: FRAME_BYTES_MAX }, Bytes, Some("104857600");
    /// The memory budget of the node. If not set, seven eighths of its cgroup's limit or of the machine's memory.
    /// Memory pools whose keys are not set shrink until all pools take at most half of it.
    memory_max: Option<ByteCount> = "memory.max.bytes",
        Kind::Integer { min: 64 * MIB, max: BYTES_MAX }, Bytes, None;
    /// The memory of one shard for requests and queued responses. When it is used up, the shard
    /// reads no further requests. A request larger than a quarter of it waits until no other large
    /// request is in memory.
    request_memory_max: ByteCount = "request.memory.max.bytes",
        Kind::Integer { min: 4 * MIB, max: BYTES_MAX }, Bytes, Some("134217728");
    /// The maximum number of client connections. Further connections are closed at once. It is
    /// lowered if the limit on open files is too low for it.
    connections_max: usize = "connections.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("20000");
    /// The maximum number of client connections from one address. If not set, there is no limit per
    /// address.
    connections_per_address_max: Option<usize> = "connections.per.address.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, None;
    /// A connection without a request for this long is closed.
    connection_idle_max: Duration = "connections.idle.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("600000");
    /// The TCP congestion control algorithm of client connections, by its kernel name. If not set,
    /// the system default.
    tcp_congestion: Option<String> = "tcp.congestion", Kind::Text, None, None;
    /// The memory for direct I/O that each shard registers with the kernel.
    io_memory: ByteCount = "io.memory.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("2097152");
    /// The maximum size of one shard's journal in each data directory. It limits how much data a
    /// restart replays.
    journal_size_max: ByteCount = "journal.max.bytes",
        Kind::Integer { min: 16 * MIB, max: BYTES_MAX }, Bytes, Some("67108864");
    /// The memory of one shard for batches that are not yet written to their segments. A quarter
    /// more keeps the latest large writes for consumers.
    tail_memory_max: ByteCount = "tail.memory.max.bytes",
        Kind::Integer { min: 8 * MIB, max: BYTES_MAX }, Bytes, Some("33554432");
    /// The maximum number of segment files that one shard keeps open. It is lowered if the limit on
    /// open files is too low for it.
    segment_files_max: usize = "segment.files.max",
        Kind::Integer { min: 16, max: COUNT_MAX }, None, Some("1024");
    /// The memory of one shard for segment indexes.
    index_cache_max: ByteCount = "index.cache.max.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("8388608");
    /// Disk space that each shard reserves in each data directory, to write out accepted data when
    /// the disk is full.
    disk_reserve: ByteCount = "disk.reserve.bytes",
        Kind::Integer { min: 0, max: BYTES_MAX }, Bytes, Some("16777216");
    /// The maximum number of incremental fetch sessions. Further clients fetch without a session.
    fetch_sessions_max: usize = "fetch.sessions.max",
        Kind::Integer { min: 0, max: COUNT_MAX }, None, Some("1000");
    /// An idempotent producer that was inactive for this long is forgotten.
    producer_expiry: Duration = "producer.id.expiration.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("86400000");
    /// The maximum number of idempotent producers that the partitions of one shard remember
    /// together, about 300 bytes each. Beyond it, the partition with the most producers forgets the
    /// one that has been inactive longest.
    producers_max: usize = "producer.ids.max",
        Kind::Integer { min: 1000, max: COUNT_MAX }, None, Some("200000");
    /// How often the broker checks for segments to delete.
    retention_interval: Duration = "log.retention.check.interval.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("300000");
    /// Whether topics with `cleanup.policy=compact` are compacted. `__consumer_offsets` always is.
    compaction_enabled: bool = "log.cleaner.enable", Kind::Boolean, None, Some("true");
    /// How often the broker checks for partitions to compact.
    compaction_interval: Duration = "log.cleaner.backoff.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("15000");
    /// The memory for the keys of partitions that are being compacted, 32 bytes per key. It is divided
    /// evenly among the shards. A partition with more new keys takes several passes.
    compaction_keys_max: ByteCount = "log.cleaner.dedupe.buffer.size",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("134217728");
    /// The maximum rate at which compaction reads and writes. It is divided evenly among the shards. If
    /// not set, there is no maximum, but compaction always leaves most of the time to other work.
    compaction_bytes_per_second: Option<usize> = "log.cleaner.io.max.bytes.per.second",
        Kind::Integer { min: 1, max: i64::MAX }, Bytes, None;
    /// No effect: each shard compacts its own partitions, one at a time.
    compaction_threads: usize = "log.cleaner.threads",
        Kind::Integer { min: 0, max: COUNT_MAX }, None, Some("1");
    /// The number of partitions of `__consumer_offsets` when it is created. Groups are distributed
    /// over them, and each has its own coordinator.
    offsets_partitions: usize = "offsets.topic.num.partitions",
        Kind::Integer { min: 1, max: PARTITION_COUNT_MAX }, None, Some("50");
    /// The number of replicas of `__consumer_offsets`. In a new cluster, groups are available once this many
    /// brokers are. A node without a cluster has 1; when it has grown to this many brokers, the controller adds the others.
    offsets_replication_factor: usize = "offsets.topic.replication.factor",
        Kind::Integer { min: 1, max: REPLICAS_MAX }, None, Some("3");
    /// How long offsets are kept after their group has lost its last member or no longer reads the
    /// partition.
    offsets_retention_minutes: u32 = "offsets.retention.minutes",
        Kind::Integer { min: 1, max: COUNT_MAX }, Minutes, Some("10080");
    /// How often the broker checks for expired offsets.
    offsets_retention_interval: Duration = "offsets.retention.check.interval.ms",
        Kind::Integer { min: 1, max: i64::MAX }, Milliseconds, Some("600000");
    /// The maximum size of the metadata that a consumer can store with an offset.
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
    /// The maximum number of members in a group.
    group_size_max: usize = "group.max.size",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("5000");
    /// The maximum number of groups in one partition of `__consumer_offsets`.
    groups_max: usize = "groups.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("10000");
    /// The maximum number of offsets in one partition of `__consumer_offsets`, over all groups.
    /// Each 256 bytes of offset metadata count as one more.
    group_offsets_max: usize = "group.offsets.max",
        Kind::Integer { min: 1, max: COUNT_MAX }, None, Some("1000000");
    /// The memory for the members of all groups in one partition of `__consumer_offsets`: what they
    /// sent when they joined, and their assignments.
    group_members_memory_max: ByteCount = "group.members.memory.max.bytes",
        Kind::Integer { min: MIB, max: BYTES_MAX }, Bytes, Some("33554432");
    /// The lowest severity of log messages that are written.
    log_level: &'static str = "logging.level", Kind::Choice(LOG_LEVELS), None, Some("info");
    /// The format of log messages.
    log_format: LogFormat = "logging.format", Kind::Choice(LOG_FORMATS), None, Some("human");
}

/// Returns every key of a node: its own, then the defaults of topics.
pub(super) fn keys() -> impl Iterator<Item = &'static Key> {
    NODE_KEYS
        .iter()
        .chain(TOPIC_KEYS.iter().map(|row| &row.key))
}

/// Finds a key of a node by its name.
pub(super) fn find(name: &str) -> Option<&'static Key> {
    keys().find(|key| key.name == name)
}

/// Returns the value in force of a key, from texts that were checked when they were given.
fn value(given: &BTreeMap<&'static str, String>, name: &str) -> Option<Value> {
    let key = find(name).expect("the list that made the rows made the names");
    let parse = |text: &String| key.parse(text).expect("given values were checked");
    given.get(name).map(parse).or_else(|| key.default_value())
}

impl NodeConfig {
    /// Returns the data directory that holds the metadata, and those beside it.
    ///
    /// *Panics*: without any, which the key does not take.
    pub fn first_data_dir(&self) -> (&Path, &[PathBuf]) {
        let (first, others) = self.data_dirs.split_first().expect("there is one at least");
        (first, others)
    }

    /// Returns the name of the listener that has a port.
    pub(crate) fn listener_at(&self, port: u16) -> &str {
        let with = |port| self.listen.iter().find(|it| it.address.port() == port);
        // No other than the one with port 0 has a port that the system chose.
        let listener = with(port)
            .or_else(|| with(0))
            .or_else(|| self.listen.first());
        listener.map_or(PLAINTEXT, |it| &it.name)
    }

    /// Returns what somebody set, each key with its text.
    pub fn all_given(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.given.iter().map(|(&key, text)| (key, text.as_str()))
    }

    /// Returns the text that somebody set a key to.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(String::as_str)
    }
}

impl Default for NodeConfig {
    /// What `riverrun dev` starts from.
    fn default() -> Self {
        Self::from_given(BTreeMap::new())
    }
}

/// A field's type, made from its key's value.
trait Setting {
    /// *Panics*: if the key's kind does not go with the field's type, or the field must have a value
    /// and the key has no default; a test makes every field.
    fn from_value(value: Option<Value>) -> Self;
}

fn number<T: TryFrom<i64>>(value: Option<&Value>) -> Option<T> {
    match value {
        Some(&Value::Integer(number)) => T::try_from(number).ok(),
        _ => None,
    }
}

macro_rules! number_setting {
    ($($type:ty),+) => {$(
        impl Setting for $type {
            fn from_value(value: Option<Value>) -> Self {
                number(value.as_ref()).expect("the key is a number in the field's range")
            }
        }

        impl Setting for Option<$type> {
            fn from_value(value: Option<Value>) -> Self {
                number(value.as_ref())
            }
        }
    )+};
}

number_setting!(u16, u32, usize);

impl Setting for NodeId {
    fn from_value(value: Option<Value>) -> Self {
        Self(number(value.as_ref()).expect("the key is a 32-bit number"))
    }
}

impl Setting for ByteCount {
    fn from_value(value: Option<Value>) -> Self {
        Self(number(value.as_ref()).expect("the key is a number that is not negative"))
    }
}

impl Setting for Option<ByteCount> {
    fn from_value(value: Option<Value>) -> Self {
        number(value.as_ref()).map(ByteCount)
    }
}

impl Setting for Duration {
    fn from_value(value: Option<Value>) -> Self {
        Self::from_millis(number(value.as_ref()).expect("the key is a number that is not negative"))
    }
}

impl Setting for bool {
    fn from_value(value: Option<Value>) -> Self {
        value == Some(Value::Boolean(true))
    }
}

impl Setting for Option<bool> {
    fn from_value(value: Option<Value>) -> Self {
        value.map(|value| value == Value::Boolean(true))
    }
}

impl Setting for Option<String> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }
}

impl Setting for Vec<PathBuf> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Paths(paths)) => Some(paths),
            _ => None,
        }
        .expect("the key is a list of paths with a default")
    }
}

impl Setting for Option<PathBuf> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Paths(paths)) => paths.into_iter().next(),
            _ => None,
        }
    }
}

impl Setting for Vec<Voter> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Voters(voters)) => voters,
            _ => Self::new(),
        }
    }
}

impl Setting for Vec<ListenerAddress> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Listeners(listeners)) => listeners,
            _ => Self::new(),
        }
    }
}

impl Setting for Option<Address> {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Address(address)) => Some(address),
            _ => None,
        }
    }
}

impl Setting for &'static str {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Choice(word)) => Some(word),
            _ => None,
        }
        .expect("the key is a choice with a default")
    }
}

impl Setting for ConsoleUse {
    fn from_value(value: Option<Value>) -> Self {
        match value {
            Some(Value::Choice("all")) => Self::All,
            Some(Value::Choice("off")) => Self::Nobody,
            _ => Self::Local,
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
    fn there_are_few_keys_each_with_a_name_of_its_own() {
        let names: BTreeSet<_> = keys().map(|key| key.name).collect();
        assert_eq!(names.len(), keys().count());
        assert!(NODE_KEYS.len() <= 56, "{}", NODE_KEYS.len());
        assert!(TOPIC_KEYS.len() <= 20, "{}", TOPIC_KEYS.len());
    }

    #[test]
    fn no_key_is_the_beginning_of_another() {
        // In TOML a name cannot be both a value and a table.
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
    fn every_key_takes_its_own_default_and_sets_its_field() {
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
