//! Tests the precedence of config sources, and how DescribeConfigs reports it.

use std::sync::Arc;
use std::time::Duration;

use controller::image::Run;
use controller::request::{
    ConfigAlteration, ConfigChanges, ConfigOperation, ConfigResource, Mode, NewTopic, Registration,
};
use controller::{Controller, Image, Request, Settings};
use record::{Compression, TimestampType};
use storage::{Compaction, Durability, LogConfig, Window};
use types::{ByteCount, NodeId, TimestampMs, TopicId, TopicName};

use crate::describe::{ConfigEntry, describe_all_brokers, describe_broker, describe_topic};
use crate::key::ConfigType;
use crate::layers::ConfigSource;
use crate::node::NodeConfig;
use crate::schema::Schema;
use crate::topic::TopicConfig;

/// A node with one topic, and a controller that uses the real schema.
struct Fixture {
    node: Arc<NodeConfig>,
    topic: TopicName,
    controller: Controller,
}

impl Fixture {
    fn new(settings: &[&str]) -> Self {
        Self::with_topic("t", settings)
    }

    fn with_topic(name: &str, settings: &[&str]) -> Self {
        let topic: TopicName = name.parse().unwrap();
        let node = Arc::new(NodeConfig::parse("", settings).unwrap());
        let schema = Box::new(Schema::new(Arc::clone(&node)));
        let controller = Controller::new(Settings::default(), schema, Image::empty());
        let mut fixture = Self {
            node,
            topic: topic.clone(),
            controller,
        };
        let registration = Registration::new(NodeId(1), Run::default());
        fixture.commit(&Request::RegisterBroker(registration));
        let topic = NewTopic {
            id: TopicId([1; 16]),
            name: topic,
            partition_count: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: Vec::new(),
        };
        fixture.commit(&Request::CreateTopics {
            topics: vec![topic],
            mode: Mode::Commit,
        });
        fixture
    }

    fn commit(&mut self, request: &Request) {
        let decision = self.controller.decide(TimestampMs(0), request).unwrap();
        assert!(!decision.records.is_empty(), "{decision:?}");
        for record in decision.records {
            self.controller.apply(&record).unwrap();
        }
    }

    fn set(&mut self, resource: ConfigResource, name: &str, value: &str) {
        let operation = ConfigOperation::Set(value.to_owned());
        let change = ConfigChanges::Edit(vec![(name.to_owned(), operation)]);
        let resources = vec![ConfigAlteration { resource, change }];
        self.commit(&Request::AlterConfigs {
            resources,
            mode: Mode::Commit,
        });
    }

    fn set_topic(&mut self, name: &str, value: &str) {
        self.set(ConfigResource::Topic(self.topic.clone()), name, value);
    }

    fn effective(&self) -> TopicConfig {
        let image = self.controller.image();
        TopicConfig::effective(
            &self.node,
            image,
            image.topic_named(self.topic.as_str()).unwrap(),
        )
    }

    fn entry(&self, name: &str) -> ConfigEntry {
        let image = self.controller.image();
        let topic = image.topic_named(self.topic.as_str()).unwrap();
        let entries = describe_topic(
            &self.node,
            image,
            &topic.configs,
            topic.replication_factor(),
        );
        entries
            .into_iter()
            .find(|entry| entry.name == name)
            .unwrap()
    }
}

const IN_A_CLUSTER: [&str; 2] = ["quorum.voters=1@localhost:9093", "min.insync.replicas=2"];

#[test]
fn in_a_cluster_min_insync_replicas_is_shown_as_it_is_enforced() {
    const KEY: &str = "min.insync.replicas";
    let assert_is = |fixture: &Fixture, want: usize| {
        let image = fixture.controller.image();
        assert_eq!(
            image
                .min_insync_replicas(image.topic_named("t").unwrap())
                .with_replicas(1),
            want
        );
        assert_eq!(fixture.entry(KEY).value, Some(want.to_string()));
    };
    // The per-broker value is left over from when the node ran standalone.
    let mut fixture = Fixture::new(&[]);
    fixture.set(ConfigResource::Broker(NodeId(1)), KEY, "5");
    fixture.node = Arc::new(NodeConfig::parse("", &IN_A_CLUSTER).unwrap());
    assert_is(&fixture, 1);
    fixture.set(ConfigResource::AllBrokers, KEY, "3");
    assert_is(&fixture, 3);
    fixture.set_topic(KEY, "4");
    assert_is(&fixture, 4);
}

#[test]
fn a_config_is_refused_in_a_scope_where_it_would_have_no_effect() {
    let fixture = Fixture::new(&IN_A_CLUSTER);
    let broker = ConfigResource::Broker(NodeId(1));
    for (resource, name, value, allowed) in [
        (
            broker,
            "min.insync.replicas",
            "3",
            "a topic or for all brokers",
        ),
        (
            ConfigResource::AllBrokers,
            "quorum.vote",
            "false",
            "a single broker",
        ),
    ] {
        let set = ConfigOperation::Set(value.to_owned());
        let change = ConfigChanges::Edit(vec![(name.to_owned(), set)]);
        let request = Request::AlterConfigs {
            resources: vec![ConfigAlteration { resource, change }],
            mode: Mode::Commit,
        };
        let decision = fixture.controller.decide(TimestampMs(0), &request).unwrap();
        let refused = controller::DecideError::ConfigRefused {
            name: name.to_owned(),
            refusal: controller::ConfigRefusal::Scope { allowed },
        };
        assert_eq!(
            decision.reply,
            controller::Reply::AlterConfigs(vec![Err(refused)])
        );
    }
}

#[test]
fn offsets_expire_by_time_alone_only_if_every_file_says_so() {
    let days = |count: u64| Some(Duration::from_hours(24 * count));
    let line = ["offsets.retention.minutes=14d"];
    let mut fixture = Fixture::new(&line);
    let node = Arc::clone(&fixture.node);
    let epoch = fixture.controller.image().broker(NodeId(1)).unwrap().epoch;
    fixture.commit(&Request::ReportDefaults {
        node: NodeId(1),
        epoch,
        defaults: node.defaults_to_store(),
    });
    let image = fixture.controller.image();
    assert_eq!(node.offsets_retention(image), days(14));
    assert!(node.expires_offsets_by_time(image));
    let without = NodeConfig::default();
    fixture.commit(&Request::RegisterBroker(Registration {
        defaults: without.defaults_to_store(),
        ..Registration::new(NodeId(2), Run::default())
    }));
    let image = fixture.controller.image();
    for config in [&*node, &without] {
        assert_eq!(config.offsets_retention(image), days(14));
        assert!(!config.expires_offsets_by_time(image));
    }
}

#[test]
fn a_removed_cleanup_policy_stays_in_force() {
    let line = NodeConfig::parse("", &["log.cleanup.policy=compact"]).unwrap();
    let mut fixture = Fixture::new(&[]);
    let epoch = fixture.controller.image().broker(NodeId(1)).unwrap().epoch;
    for config in [line, NodeConfig::default()] {
        fixture.commit(&Request::ReportDefaults {
            node: NodeId(1),
            epoch,
            defaults: config.defaults_to_store(),
        });
    }
    let image = fixture.controller.image();
    assert_eq!(image.stored_default("log.cleanup.policy"), Some("compact"));
}

#[test]
fn the_most_specific_source_wins() {
    let mut fixture = Fixture::new(&["log.retention.ms=2"]);
    let age = |fixture: &Fixture| fixture.effective().retention_age();
    let milliseconds = |count| Some(Duration::from_millis(count));
    assert_eq!(age(&Fixture::new(&[])), milliseconds(604_800_000));
    assert_eq!(age(&fixture), milliseconds(2));
    fixture.set(ConfigResource::AllBrokers, "log.retention.ms", "3");
    assert_eq!(age(&fixture), milliseconds(3));
    fixture.set(ConfigResource::Broker(NodeId(1)), "log.retention.ms", "4");
    assert_eq!(age(&fixture), milliseconds(4));
    fixture.set_topic("retention.ms", "5");
    assert_eq!(age(&fixture), milliseconds(5));

    let entry = fixture.entry("retention.ms");
    let synonyms: Vec<_> = entry
        .synonyms
        .iter()
        .map(|synonym| {
            (
                synonym.source.code(),
                &*synonym.name,
                synonym.value.as_str(),
            )
        })
        .collect();
    assert_eq!(
        synonyms,
        [
            (1, "retention.ms", "5"),
            (2, "log.retention.ms", "4"),
            (3, "log.retention.ms", "3"),
            (4, "log.retention.ms", "2"),
            (5, "log.retention.ms", "604800000"),
        ]
    );
    assert_eq!(entry.value.as_deref(), Some("5"));
    assert_eq!(entry.source, ConfigSource::Topic);
    assert_eq!(entry.kind, ConfigType::Long);
    assert!(!entry.read_only);
}

#[test]
fn a_topic_without_configs_has_the_engines_defaults() {
    let fixture = Fixture::new(&[]);
    let image = fixture.controller.image();
    let min_isr = image.min_insync_replicas(image.topic_named("t").unwrap());
    assert_eq!(min_isr.with_replicas(1), 1);
    let config = fixture.effective();
    assert_eq!(config.log(), LogConfig::default());
    assert_eq!(
        config.batch_size_max(),
        types::limits::BATCH_SIZE_MAX_DEFAULT
    );
    assert_eq!(config.compression(), None);
    assert_eq!(config.timestamp_before_max_ms(), i64::MAX.unsigned_abs());
    assert_eq!(config.timestamp_after_max_ms(), 3_600_000);
}

#[test]
fn every_config_of_a_topic_reaches_its_field() {
    let mut fixture = Fixture::new(&[]);
    for (name, value) in [
        ("retention.ms", "-1"),
        ("retention.bytes", "7"),
        ("segment.bytes", "1048576"),
        ("segment.ms", "8"),
        ("index.interval.bytes", "9"),
        ("max.message.bytes", "10"),
        ("compression.type", "uncompressed"),
        ("message.timestamp.type", "LogAppendTime"),
        ("message.timestamp.before.max.ms", "11"),
        ("message.timestamp.after.max.ms", "12"),
        ("min.insync.replicas", "13"),
        ("segment.jitter.ms", "14"),
        ("durability", "os"),
    ] {
        fixture.set_topic(name, value);
    }
    let config = fixture.effective();
    assert_eq!(config.retention_age(), None);
    assert_eq!(config.retention_size(), Some(ByteCount(7)));
    assert_eq!(config.segment_size_max(), ByteCount::mib(1));
    assert_eq!(config.segment_age_max(), Duration::from_millis(8));
    assert_eq!(config.index_interval(), ByteCount(9));
    assert_eq!(config.batch_size_max(), ByteCount(10));
    assert_eq!(config.compression(), Some(Compression::None));
    assert_eq!(config.timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!(config.timestamp_before_max_ms(), 11);
    assert_eq!(config.timestamp_after_max_ms(), 12);
    assert_eq!(fixture.entry("min.insync.replicas").value.unwrap(), "13");
    assert_eq!(config.segment_jitter_max(), Duration::from_millis(14));
    assert_eq!(config.durability(), Durability::Os);
}

#[test]
fn every_compression_type_maps_to_its_codec() {
    let wanted = [
        ("producer", None),
        ("uncompressed", Some(Compression::None)),
        ("gzip", Some(Compression::Gzip)),
        ("snappy", Some(Compression::Snappy)),
        ("lz4", Some(Compression::Lz4)),
        ("zstd", Some(Compression::Zstd)),
    ];
    for (word, want) in wanted {
        let fixture = Fixture::new(&[&format!("compression.type={word}")]);
        assert_eq!(fixture.effective().compression(), want);
    }
}

#[test]
fn an_empty_cleanup_policy_keeps_everything() {
    let mut fixture = Fixture::new(&["log.retention.bytes=5"]);
    assert_eq!(fixture.effective().retention_size(), Some(ByteCount(5)));
    fixture.set_topic("cleanup.policy", "");
    assert_eq!(fixture.effective().retention_size(), None);
    assert_eq!(fixture.effective().retention_age(), None);
}

#[test]
fn compaction_follows_the_cleanup_policy() {
    let mut fixture = Fixture::new(&["log.cleaner.max.compaction.lag.ms=4"]);
    assert_eq!(fixture.effective().compaction(), None);
    for (name, value) in [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.25"),
        ("min.compaction.lag.ms", "3"),
        ("delete.retention.ms", "5"),
    ] {
        fixture.set_topic(name, value);
    }
    let want = Compaction {
        dirty_ratio_min: 0.25,
        lag_min: Duration::from_millis(3),
        lag_max: Duration::from_millis(4),
        delete_retention: Duration::from_millis(5),
    };
    assert_eq!(fixture.effective().compaction(), Some(want));
    // Lower the broker's maximum lag below the topic's minimum.
    let lag = "log.cleaner.max.compaction.lag.ms";
    fixture.set(ConfigResource::AllBrokers, lag, "2");
    let lag_max = Duration::from_millis(3);
    let want = Compaction { lag_max, ..want };
    assert_eq!(fixture.effective().compaction(), Some(want));
    let disabled = ["log.cleaner.enable=false"];
    let mut fixture = Fixture::with_topic("t", &disabled);
    fixture.set_topic("cleanup.policy", "compact");
    assert_eq!(fixture.effective().compaction(), None);
    let mut fixture = Fixture::with_topic("__consumer_offsets", &disabled);
    fixture.set_topic("cleanup.policy", "delete");
    fixture.set_topic("min.cleanable.dirty.ratio", "0.25");
    let compaction = fixture.effective().compaction().unwrap();
    assert!((compaction.dirty_ratio_min - 0.25).abs() < f64::EPSILON);
}

#[test]
fn internal_topics_ignore_retention_and_sync_all_but_offset_commits() {
    let named = |name| {
        let mut fixture = Fixture::with_topic(name, &["log.retention.ms=1"]);
        fixture.set_topic("cleanup.policy", "compact,delete");
        fixture.set_topic("retention.bytes", "0");
        fixture.set_topic("durability", "os");
        fixture.set_topic("max.message.bytes", "10");
        fixture
    };
    for (name, durability) in [
        ("__consumer_offsets", Durability::OsForKeys([0, 1])),
        ("__transaction_state", Durability::Group),
    ] {
        let inherited = Fixture::with_topic(name, &["durability=os"]).effective();
        assert_eq!(inherited.durability(), Durability::Group);
        let fixture = named(name);
        let config = fixture.effective();
        assert_eq!(config.retention_age(), None);
        assert_eq!(config.retention_size(), None);
        assert_eq!(config.durability(), durability);
        assert_eq!(config.batch_size_max(), ByteCount(10));
        assert_eq!(fixture.entry("durability").value.as_deref(), Some("os"));
    }
    let config = named("consumer_offsets").effective();
    assert_eq!(config.retention_age(), Some(Duration::from_millis(1)));
    assert_eq!(config.retention_size(), Some(ByteCount(0)));
    assert_eq!(config.durability(), Durability::Os);
}

#[test]
fn a_batch_limit_out_of_reach_is_kept_but_capped() {
    let mut fixture = Fixture::new(&[]);
    fixture.set_topic("max.message.bytes", "2147483647");
    assert_eq!(fixture.effective().batch_size_max(), ByteCount::mib(100));
    assert_eq!(
        fixture.entry("max.message.bytes").value.unwrap(),
        "2147483647"
    );
}

#[test]
fn a_broker_describes_every_key_and_which_of_them_are_fixed() {
    let mut fixture = Fixture::new(&["num.partitions=3", "cores=2"]);
    fixture.set(
        ConfigResource::Broker(NodeId(1)),
        "log.segment.bytes",
        "2097152",
    );
    let image = fixture.controller.image();
    let entries = describe_broker(&fixture.node, image, 2);
    let entry = |name: &str| entries.iter().find(|entry| entry.name == name).unwrap();

    let partitions = entry("num.partitions");
    assert_eq!(partitions.value.as_deref(), Some("3"));
    assert_eq!(partitions.source, ConfigSource::File);
    assert_eq!(partitions.kind, ConfigType::Int);
    assert!(partitions.read_only);
    assert_eq!(partitions.synonyms.len(), 2);

    let rack = entry("rack");
    assert_eq!(
        (rack.value.as_deref(), rack.source),
        (None, ConfigSource::Default)
    );
    assert_eq!(entry("cores").value.as_deref(), Some("2"));
    assert_eq!(entry("auto.create.topics.enable").kind, ConfigType::Boolean);
    assert_eq!(entry("listen").kind, ConfigType::String);
    assert_eq!(entry("log.cleanup.policy").kind, ConfigType::List);

    let segment = entry("log.segment.bytes");
    assert_eq!(segment.value.as_deref(), Some("2097152"));
    assert_eq!(segment.source, ConfigSource::Broker);
    assert!(!segment.read_only);
    assert_eq!(describe_all_brokers(image), []);
}

#[test]
fn kafka_aliases_report_the_equivalent_values() {
    let described = |settings: &[&str], name: &str| {
        let node = NodeConfig::parse("", settings).unwrap();
        let entries = describe_broker(&node, &Image::empty(), 3);
        let entry = entries
            .into_iter()
            .find(|entry| entry.name == name)
            .unwrap();
        assert_eq!(entry.read_only, name != "max.connections", "{name}");
        (entry.value.unwrap_or_default(), entry.source, entry.kind)
    };
    let settings = [
        "node.id=7",
        "rack=r",
        "listen=0.0.0.0:9",
        "data.dir=/a,/b",
        "connections.max=5",
    ];
    for (name, value, kind) in [
        ("broker.id", "7", ConfigType::Int),
        ("broker.rack", "r", ConfigType::String),
        ("listeners", "PLAINTEXT://0.0.0.0:9", ConfigType::List),
        ("log.dirs", "/a,/b", ConfigType::List),
        ("max.connections", "5", ConfigType::Int),
    ] {
        let want = (value.to_owned(), ConfigSource::File, kind);
        assert_eq!(described(&settings, name), want, "{name}");
    }
    for (name, value, kind) in [
        ("num.io.threads", "3", ConfigType::Int),
        ("delete.topic.enable", "true", ConfigType::Boolean),
        ("default.replication.factor", "1", ConfigType::Int),
        ("offsets.topic.replication.factor", "3", ConfigType::Int),
    ] {
        let want = (value.to_owned(), ConfigSource::Default, kind);
        assert_eq!(described(&settings, name), want, "{name}");
    }
    // Without `advertised`, the listen address is reported, unless it is a wildcard.
    let advertised = |settings: &[&str]| described(settings, "advertised.listeners").0;
    assert_eq!(advertised(&settings), "");
    assert_eq!(advertised(&["listen=h:9"]), "PLAINTEXT://h:9");
    let both = ["listen=0.0.0.0:9", "advertised=broker:9"];
    assert_eq!(advertised(&both), "PLAINTEXT://broker:9");
}

#[test]
fn cluster_defaults_list_only_configs_that_are_set() {
    let mut fixture = Fixture::new(&[]);
    fixture.set(ConfigResource::AllBrokers, "log.roll.ms", "9");
    let entries = describe_all_brokers(fixture.controller.image());
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0].name, "log.roll.ms");
    assert_eq!(entries[0].value.as_deref(), Some("9"));
    assert_eq!(entries[0].source.code(), 3);
}

#[test]
fn stored_values_of_another_version_count_as_not_set() {
    let mut fixture = Fixture::new(&["log.roll.ms=2"]);
    let changes = vec![
        ("no.such".to_owned(), Some("1".to_owned())),
        ("segment.ms".to_owned(), Some("a week".to_owned())),
    ];
    let scope = controller::record::ConfigScope::Topic(TopicId([1; 16]));
    let record = controller::record::ConfigsChanged { scope, changes };
    fixture
        .controller
        .apply(&controller::Record::ConfigsChanged(record))
        .unwrap();
    assert_eq!(
        fixture.effective().segment_age_max(),
        Duration::from_millis(2)
    );
    assert_eq!(fixture.entry("segment.ms").source, ConfigSource::File);
}

#[test]
fn a_topic_has_kafkas_window_only_if_it_sets_one_of_its_configs() {
    let never = i64::MAX.unsigned_abs();
    let window = |configs: &[(&str, &str)]| {
        let mut fixture = Fixture::with_topic("t", &["durability=os"]);
        for (name, value) in configs {
            fixture.set_topic(name, value);
        }
        fixture.effective().log().window
    };
    let of = |ms, records| {
        let age = Duration::from_millis(ms);
        Some(Window { age, records })
    };
    assert_eq!(window(&[]), None);
    assert_eq!(window(&[("flush.ms", "900")]), of(900, never));
    assert_eq!(window(&[("flush.messages", "70")]), of(never, 70));
    assert_eq!(
        window(&[("flush.ms", &never.to_string())]),
        of(never, never)
    );
}
