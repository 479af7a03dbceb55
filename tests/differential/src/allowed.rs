//! The allowed differences between Kafka's and riverrun's responses, each with a reason.
//!
//! `docs/compatibility.md` contains this table, and a test keeps the two in sync.

use std::fmt::{self, Write};

use wire::api::ApiKey;

use self::Value::Number;
use crate::cases::Case::{self, DefaultMinIsr, HiddenId, PastEnd, Served, UnknownId};
use crate::tree::Tree;

/// A relaxation of the comparison for one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The field is not compared.
    Ignored,
    /// Only the presence of a string or a positive number is compared, not its value.
    Presence,
    /// All timestamps that come from a broker's clock are considered equal.
    Clock,
    /// The value is replaced by a symbol, like a broker-generated ID.
    Named,
    /// The list is compared as a set.
    AnyOrder,
    /// The list is compared as a set, restricted to the items that this run created.
    Ours,
    /// The list is compared as a set, restricted to the items that both brokers support.
    Shared,
    /// List elements with one of these names are skipped.
    Without(&'static [&'static str]),
    /// Kafka may return the first value where riverrun returns the second. Any other mismatch is a
    /// difference.
    Instead(Value, Value),
    /// Record batches are compared after decompression.
    Decompressed,
    /// Kafka may return a lower offset, if riverrun's is the end of the returned records. Any other
    /// mismatch is a difference.
    Lower,
    /// The field may differ if the structures that contain it fit the case.
    When(Case),
}

/// A pattern for a field's value in [`Rule::Instead`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Number(i64),
}

/// One row of the table. A row without an API key applies to every field of that name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowed {
    pub(crate) key: Option<ApiKey>,
    /// The field's name, preceded by the names of the lists that contain it.
    pub(crate) path: &'static str,
    pub(crate) rule: Rule,
    pub(crate) reason: &'static str,
}

macro_rules! allowed {
    ($($key:ident $path:literal $rule:ident $(($($detail:expr),+))? $reason:literal;)*) => {
        pub(crate) const ALLOWED: &[Allowed] = &[$(Allowed {
            key: allowed!(@ $key),
            path: $path,
            rule: Rule::$rule $(($($detail),+))?,
            reason: $reason,
        }),*];
    };
    (@ any) => { None };
    (@ $key:ident) => { Some(ApiKey::$key) };
}

allowed! {
    any "error_message" Ignored "riverrun has its own messages, and more of them";
    any "acknowledge_error_message" Ignored "riverrun has its own messages, and more of them";
    any "batch_index_error_message" Ignored "riverrun has its own messages, and more of them";
    any "throttle_time_ms" Ignored "depends on the load";
    any "cluster_id" Named "generated with the cluster";
    any "producer_id" Named "assigned by the cluster";
    any "port" Ignored "depends on the test";
    any "log_dir" Named "depends on the test";
    any "documentation" Presence "riverrun has its own texts; only their presence is compared";
    any "total_bytes" Ignored "depends on the disk";
    any "usable_bytes" Ignored "depends on the disk";
    any "partition_size" Ignored "the brokers store different files besides the records";
    any "finalized_features_epoch" Ignored "counts metadata changes";
    any "log_append_time_ms" Clock "from the broker's clock";
    ListOffsets "topics.partitions.timestamp" Clock "from the broker's clock";
    DescribeProducers "topics.partitions.active_producers.last_timestamp" Clock "from the broker's clock";
    DescribeProducers "topics.partitions.active_producers" AnyOrder "Kafka's order is that of a hash map";
    DescribeQuorum "topics.partitions.leader_epoch" Ignored "depends on the history of the metadata log";
    DescribeQuorum "topics.partitions.high_watermark" Ignored "depends on the history of the metadata log";
    DescribeQuorum "topics.partitions.current_voters.log_end_offset" Ignored "depends on the history of the metadata log";
    DescribeQuorum "topics.partitions.current_voters.last_fetch_timestamp" Clock "from the broker's clock";
    DescribeQuorum "topics.partitions.current_voters.last_caught_up_timestamp" Clock "from the broker's clock";
    DescribeQuorum "nodes.listeners" Ignored "Kafka's controller has a separate listener";
    any "controller_id" Presence "in a cluster, Kafka names any broker";
    any "isr_nodes" AnyOrder "Kafka's order is that in which replicas joined";
    DescribeQuorum "topics.partitions.leader_id" Presence "any voter can lead";
    DescribeQuorum "topics.partitions.current_voters.replica_directory_id" Ignored "Kafka has none if its voters are fixed";
    DescribeQuorum "topics.partitions.current_voters" AnyOrder "Kafka's order is that of a hash map";
    DescribeQuorum "nodes" AnyOrder "Kafka's order is that of a hash map";
    ElectLeaders "replica_election_results.partition_result" AnyOrder "Kafka's order is that of a hash map";
    Fetch "session_id" Presence "chosen by the broker";
    Fetch "responses" AnyOrder "Kafka returns refused items last";
    Fetch "responses.partitions.high_watermark" Lower "Kafka determines it before it reads, and a write can come in between";
    Fetch "responses.partitions.last_stable_offset" Lower "Kafka determines it before it reads, and a write can come in between";
    Fetch "responses.partitions.records" Decompressed "the brokers compress with different libraries";
    JoinGroup "members" AnyOrder "Kafka keeps members in a hash map";
    DescribeGroups "groups.members" AnyOrder "Kafka keeps members in a hash map";
    DescribeGroups "groups" AnyOrder "Kafka orders groups by coordinator";
    DeleteGroups "results" AnyOrder "Kafka's order is that of a hash map";
    OffsetCommit "topics" AnyOrder "Kafka returns refused items first";
    OffsetCommit "topics.partitions" AnyOrder "Kafka returns refused items first";
    OffsetDelete "topics" AnyOrder "Kafka returns refused items first";
    OffsetDelete "topics.partitions" AnyOrder "Kafka returns refused items first";
    OffsetFetch "topics" AnyOrder "Kafka's order is that of a hash map";
    OffsetFetch "topics.partitions" AnyOrder "Kafka's order is that of a hash map";
    OffsetFetch "groups.topics" AnyOrder "Kafka's order is that of a hash map";
    OffsetFetch "groups.topics.partitions" AnyOrder "Kafka's order is that of a hash map";
    DescribeAcls "resources" AnyOrder "Kafka's order is that of a hash map";
    DescribeAcls "resources.acls" AnyOrder "Kafka's order is that of a hash map";
    DeleteAcls "filter_results.matching_acls" AnyOrder "Kafka's order is that of a hash map";
    OffsetFetch "groups" AnyOrder "Kafka returns refused items first";
    OffsetForLeaderEpoch "topics" AnyOrder "Kafka returns refused items last";
    ListGroups "groups" Ours "other groups may exist";
    Metadata "topics" Ours "other topics may exist";
    ElectLeaders "replica_election_results" Ours "other topics may exist";
    DescribeTopicPartitions "topics" Ours "other topics may exist";
    DescribeLogDirs "results.topics" Ours "other topics may exist";
    DescribeLogDirs "results.topics.partitions" AnyOrder "Kafka's order is that of a hash map";
    AlterReplicaLogDirs "results" AnyOrder "Kafka's order is that of a hash map";
    AlterReplicaLogDirs "results.partitions" AnyOrder "Kafka's order is that of a hash map";
    ListConfigResources "config_resources" Ours "other resources may exist";
    CreateTopics "topics" AnyOrder "Kafka's order is that of a hash map";
    CreateTopics "topics.configs" Shared "Kafka has configs that riverrun lacks, and riverrun has `durability`";
    DeleteTopics "responses" AnyOrder "Kafka's order is random";
    CreatePartitions "results" AnyOrder "Kafka's order is that of a hash map";
    DescribeConfigs "results" AnyOrder "Kafka's order is that of a hash map";
    DescribeConfigs "results.configs" Shared "Kafka has configs that riverrun lacks, and riverrun has `durability`";
    DescribeConfigs "results.configs.synonyms" Without(&["log.retention.ms", "log.roll.ms", "log.roll.jitter.ms"]) "Kafka's defaults come from configs in another unit";
    ApiVersions "api_keys" Shared "riverrun does not support all of Kafka's APIs";
    ListOffsets "topics" AnyOrder "Kafka's order is that of a hash map";
    ListOffsets "topics.partitions" AnyOrder "Kafka's order is that of a hash map";
    DeleteRecords "topics" AnyOrder "Kafka's order is that of a hash map";
    DeleteRecords "topics.partitions" AnyOrder "Kafka's order is that of a hash map";
    DescribeClientQuotas "entries" AnyOrder "Kafka's order is that of a hash map";
    DescribeClientQuotas "entries.entity" AnyOrder "Kafka's order is that of a hash map";
    DescribeClientQuotas "entries.values" AnyOrder "Kafka's order is that of a hash map";
    AlterClientQuotas "entries" AnyOrder "Kafka's order is that of a hash map";
    AlterClientQuotas "entries.entity" AnyOrder "Kafka's order is that of a hash map";
    ApiVersions "supported_features" Shared "riverrun does not support all of Kafka's features";
    ApiVersions "supported_features.min_version" Instead(Number(7), Number(33)) "riverrun does not support older metadata versions";
    ApiVersions "finalized_features" Shared "riverrun does not support all of Kafka's features";
    ListTransactions "transaction_states" Ours "other transactional IDs may exist";
    DescribeTransactions "transaction_states.transaction_start_time_ms" Clock "from the broker's clock";
    DescribeTransactions "transaction_states.topics" Without(&["__consumer_offsets"]) "the partition depends on the group ID, which differs between runs";
    AddPartitionsToTxn "results_by_topic_v3_and_below.results_by_partition" AnyOrder "Kafka's order is that of a hash map";
    WriteTxnMarkers "markers.topics.partitions" AnyOrder "Kafka's order is that of a hash map";
    WriteTxnMarkers "markers.topics.partitions.error_code" Instead(Number(-1), Number(0)) "Kafka fails if the producer ID is -1";
    WriteTxnMarkers "markers.topics.partitions.error_code" Instead(Number(-1), Number(3)) "Kafka fails if the producer ID is -1";
    ApiVersions "api_keys.max_version" Instead(Number(5), Number(3)) "only Kafka's brokers send AddPartitionsToTxn 4 and 5";
    TxnOffsetCommit "topics.partitions" AnyOrder "Kafka returns refused items first";
    AlterUserScramCredentials "results" AnyOrder "Kafka's order is that of a hash map";
    DescribeUserScramCredentials "results.credential_infos" AnyOrder "Kafka's order is that of a hash map";
    DescribeUserScramCredentials "results" AnyOrder "Kafka's order is that of a hash map";
    ShareFetch "responses.partitions.current_leader.leader_id" Instead(Number(0), Number(-1)) "Kafka sends 0 if it names no leader";
    ShareFetch "responses.partitions.current_leader.leader_epoch" Instead(Number(0), Number(-1)) "Kafka sends 0 if it names no leader";
    ShareAcknowledge "responses.partitions.current_leader.leader_id" Instead(Number(0), Number(-1)) "Kafka sends 0 if it names no leader";
    ShareAcknowledge "responses.partitions.current_leader.leader_epoch" Instead(Number(0), Number(-1)) "Kafka sends 0 if it names no leader";
    DescribeShareGroupOffsets "groups.topics.partitions.leader_epoch" Instead(Number(0), Number(-1)) "Kafka sends 0 until a leader has served the group";
    ShareFetch "error_code" When(UnknownId) "Kafka throws a NullPointerException if it authorizes or fetches an unknown topic ID";
    ShareFetch "acquisition_lock_timeout_ms" When(UnknownId) "Kafka throws a NullPointerException if it authorizes or fetches an unknown topic ID";
    ShareFetch "responses" When(UnknownId) "Kafka throws a NullPointerException if it authorizes or fetches an unknown topic ID";
    ShareAcknowledge "error_code" When(UnknownId) "Kafka throws a NullPointerException if it authorizes or fetches an unknown topic ID";
    ShareAcknowledge "acquisition_lock_timeout_ms" When(UnknownId) "Kafka throws a NullPointerException if it authorizes or fetches an unknown topic ID";
    ShareAcknowledge "responses" When(UnknownId) "Kafka throws a NullPointerException if it authorizes or fetches an unknown topic ID";
    AlterShareGroupOffsets "responses.topic_id" When(HiddenId) "Kafka tells a user who may not describe a topic that it exists";
    DescribeShareGroupOffsets "groups.topics.partitions.start_offset" When(Served) "Kafka updates the start offset some time after the acknowledgements";
    DescribeShareGroupOffsets "groups.topics.partitions.lag" When(PastEnd) "Kafka's lag is negative if the start offset is past the end of the log";
    CreateTopics "topics.configs.value" When(DefaultMinIsr) "a partition with three replicas commits a record only when two have it";
    DescribeConfigs "results.configs.value" When(DefaultMinIsr) "a partition with three replicas commits a record only when two have it";
    DescribeConfigs "results.configs.synonyms.value" When(DefaultMinIsr) "a partition with three replicas commits a record only when two have it";
}

/// Returns whether a rule allows Kafka to return `left` where riverrun returns `right`.
/// `record_ends` has the offset after the records of each partition in the response.
pub(crate) fn is_allowed(
    key: ApiKey,
    path: &str,
    [left, right]: [&Tree; 2],
    record_ends: &[i64],
) -> bool {
    rules(key, path).any(|rule| match rule {
        Rule::Instead(one, other) => one.is(left) && other.is(right),
        Rule::Lower => matches!((left, right), (Tree::Int(one), Tree::Int(other)) if one < other && record_ends.contains(other)),
        _ => false,
    })
}

/// Returns whether a rule allows a field to differ in the two structures that contain it.
pub(crate) fn is_allowed_in(key: ApiKey, path: &str, parents: [&Tree; 2]) -> bool {
    rules(key, path).any(|rule| matches!(rule, Rule::When(case) if case.fits(parents)))
}

/// Returns the normalization rule for a field, if it has one.
pub(crate) fn rule(key: ApiKey, path: &str) -> Option<Rule> {
    rules(key, path).find(|rule| !matches!(rule, Rule::Instead(..) | Rule::Lower | Rule::When(_)))
}

fn rules(key: ApiKey, path: &str) -> impl Iterator<Item = Rule> {
    let applies = move |allowed: &&Allowed| match allowed.key {
        Some(of) => of == key && allowed.path == path,
        None => path.rsplit('.').next() == Some(allowed.path),
    };
    ALLOWED.iter().filter(applies).map(|allowed| allowed.rule)
}

/// Formats the table for `docs/compatibility.md`, with one row per rule and reason.
pub(crate) fn table() -> String {
    let mut table = String::from("| fields | comparison | reason |\n|---|---|---|\n");
    let alike = |a: &Allowed, b: &Allowed| (a.rule, a.reason) == (b.rule, b.reason);
    let mut printed: Vec<&Allowed> = Vec::new();
    for row in ALLOWED {
        if printed.iter().any(|other| alike(other, row)) {
            continue;
        }
        printed.push(row);
        let fields = ALLOWED.iter().filter(|other| alike(other, row));
        let fields: Vec<String> = fields.map(Allowed::field).collect();
        let (fields, rule) = (fields.join(", "), row.rule.description());
        writeln!(table, "| {fields} | {rule} | {} |", row.reason)
            .expect("writing to a String cannot fail");
    }
    table
}

impl Allowed {
    /// Formats the field's path, preceded by its API if the row applies to only one.
    fn field(&self) -> String {
        match self.key {
            Some(key) => format!("{key} `{}`", self.path),
            None => format!("`{}`", self.path),
        }
    }
}

impl Rule {
    fn description(self) -> String {
        let description = match self {
            Self::Ignored => "ignored",
            Self::Presence => "present or absent",
            Self::Clock => "set or not set",
            Self::Named => "same or different IDs",
            Self::AnyOrder => "as a set",
            Self::Ours => "as a set, only items of the test",
            Self::Shared => "as a set, only items that both have",
            Self::Decompressed => "as they were before compression",
            Self::Lower => {
                "equal; Kafka's may be lower if riverrun's is the end of the returned records"
            }
            Self::When(case) => case.description(),
            Self::Without(names) => return format!("without `{}`", names.join("`, `")),
            Self::Instead(kafka, riverrun) => {
                return format!("equal, or {kafka} in Kafka and {riverrun} in riverrun");
            }
        };
        description.to_owned()
    }
}

impl Value {
    fn is(self, value: &Tree) -> bool {
        match (self, value) {
            (Self::Number(number), Tree::Int(value)) => *value == number,
            _ => false,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{env, fs};

    use super::*;

    const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/compatibility.md");
    const MARK: &str = "<!-- allowed differences -->\n";

    #[test]
    fn the_documented_table_is_up_to_date() {
        let text = fs::read_to_string(DOCUMENT).unwrap();
        let parts: Vec<&str> = text.split(MARK).collect();
        let [before, shown, after] = parts[..] else {
            panic!("docs/compatibility.md marks the table twice with {MARK}")
        };
        if env::var_os("UPDATE_DOCS").is_some() {
            let table = table();
            fs::write(DOCUMENT, [before, &table, after].join(MARK)).unwrap();
        } else {
            assert_eq!(
                shown,
                table(),
                "UPDATE_DOCS=1 cargo test -p differential updates it"
            );
        }
    }
}
