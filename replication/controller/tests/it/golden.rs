//! Golden files with the released encoding of every record kind and snapshot version.
//!
//! A failure here means that a format has changed. Add a new version instead, and keep the old one
//! readable. `UPDATE_GOLDEN=1 cargo test -p riverrun-controller` writes missing files but never
//! overwrites one.

use std::path::PathBuf;
use std::sync::Arc;

use controller::credential::{CredentialChange, ScramMechanism};
use controller::image::{
    Broker, BrokerEpoch, DirectoryId, Endpoint, Partition, PartitionEpoch, Reassignment, Replica,
    ReplicaState, Run,
};
use controller::quota::{EntityName, QuotaEntity, QuotaKind, QuotaValue};
use controller::record::{
    BrokerChanged, ConfigScope, ConfigsChanged, GroupConfigsChanged, PartitionChanged,
    PartitionsAdded, ProducerIdsAllocated, QuotasChanged, TopicCreated,
};
use controller::{ApplyError, Image, Record, snapshot};
use tier::{ClaimName, Head, Key, LastBatch, Tier, TierId};
use types::{
    ByteCount, Incarnation, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId, TimestampMs,
    TopicId, TopicPartition,
};

use crate::security::{acl, credential};
use crate::support::name;

fn topic() -> TopicId {
    TopicId(*b"0123456789abcdef")
}

fn endpoint(listener: &str, port: u16) -> Endpoint {
    Endpoint {
        listener: listener.to_owned(),
        host: "broker-1.example.net".to_owned(),
        port,
    }
}

/// Returns one record of each kind at level 1, in an order that can be applied.
pub(crate) fn records() -> Vec<(&'static str, Record)> {
    let text = str::to_owned;
    let mut records = vec![
        ("level_raised.v1", Record::LevelRaised { level: 1 }),
        (
            "broker_registered.v1",
            Record::BrokerRegistered {
                node: NodeId(1),
                broker: Arc::new(Broker {
                    epoch: BrokerEpoch(0),
                    registered_at: TimestampMs(1_700_000_000_000),
                    run: Run::default(),
                    rack: Some(text("rack-1")),
                    endpoints: vec![endpoint("PLAINTEXT", 9092)],
                    internal_endpoints: Vec::new(),
                    directories: Vec::new(),
                    level_max: 1,
                    is_fenced: false,
                    is_shutting_down: false,
                }),
            },
        ),
        (
            "topic_created.v1",
            Record::TopicCreated(TopicCreated {
                topic: topic(),
                name: name("orders.placed"),
                created_at: TimestampMs(1_700_000_000_001),
                first_incarnation: Incarnation(0),
                assignments: vec![vec![NodeId(1)], vec![NodeId(1)]],
                configs: vec![(text("retention.ms"), text("3600000"))],
            }),
        ),
        (
            "partitions_added.v1",
            Record::PartitionsAdded(PartitionsAdded {
                topic: topic(),
                first_partition: 2,
                first_incarnation: Incarnation(2),
                assignments: vec![vec![NodeId(1)]],
            }),
        ),
    ];
    records.extend(configs_changed());
    records.extend([
        (
            "producer_ids_allocated.v1",
            Record::ProducerIdsAllocated(ProducerIdsAllocated {
                node: NodeId(1),
                first: ProducerId(0),
                count: 1_000,
            }),
        ),
        ("quotas_changed.v1", Record::QuotasChanged(quotas_changed())),
        (
            "incarnations_skipped.v1",
            Record::IncarnationsSkipped {
                next: Incarnation(9),
            },
        ),
        ("topic_deleted.v1", Record::TopicDeleted { topic: topic() }),
    ]);
    records
}

/// Returns one record for each config scope.
fn configs_changed() -> [(&'static str, Record); 3] {
    let text = str::to_owned;
    [
        (
            "configs_changed_topic.v1",
            Record::ConfigsChanged(ConfigsChanged {
                scope: ConfigScope::Topic(topic()),
                changes: vec![
                    (text("cleanup.policy"), Some(text("delete"))),
                    (text("retention.ms"), None),
                ],
            }),
        ),
        (
            "configs_changed_broker.v1",
            Record::ConfigsChanged(ConfigsChanged {
                scope: ConfigScope::Broker(NodeId(1)),
                changes: vec![(text("log.retention.ms"), Some(text("1")))],
            }),
        ),
        (
            "configs_changed_all_brokers.v1",
            Record::ConfigsChanged(ConfigsChanged {
                scope: ConfigScope::AllBrokers,
                changes: vec![(text("message.max.bytes"), Some(text("2")))],
            }),
        ),
    ]
}

fn quotas_changed() -> QuotasChanged {
    let value = |kind, number| (kind, Some(QuotaValue::new(kind, number).unwrap()));
    QuotasChanged {
        entity: QuotaEntity::UserClientId {
            user: EntityName::Default,
            client_id: EntityName::Named("loader-1".to_owned()),
        },
        changes: vec![
            value(QuotaKind::ProducerByteRate, 262_144.0),
            value(QuotaKind::RequestPercentage, 12.5),
        ],
    }
}

/// The image after all records but the last, which deletes the only topic.
pub(crate) fn image() -> Image {
    let mut image = Image::empty();
    let mut records = records();
    records.pop();
    for (_, record) in records {
        image.apply(&record).unwrap();
    }
    image
}

/// Returns one record of each kind that level 2 adds, in an order that can be applied to [`image`].
pub(crate) fn cluster_records() -> Vec<(&'static str, Record)> {
    let broker = Broker {
        epoch: BrokerEpoch(1),
        registered_at: TimestampMs(1_700_000_000_002),
        run: Run {
            generation: 7,
            id: *b"random-run-00000",
        },
        rack: None,
        endpoints: vec![endpoint("PLAINTEXT", 9092)],
        internal_endpoints: vec![endpoint("INTERNAL", 9093)],
        directories: vec![DirectoryId(*b"directory-000000")],
        level_max: 2,
        is_fenced: true,
        is_shutting_down: false,
    };
    let node = NodeId(2);
    vec![
        ("level_raised_to_2.v1", Record::LevelRaised { level: 2 }),
        (
            "broker_registered.v2",
            Record::BrokerRegistered {
                node,
                broker: Arc::new(broker),
            },
        ),
        (
            "partitions_changed.v1",
            Record::PartitionsChanged(partitions_changed()),
        ),
        (
            "broker_changed.v1",
            Record::BrokerChanged(BrokerChanged {
                node,
                epoch: BrokerEpoch(1),
                is_fenced: false,
                is_shutting_down: true,
            }),
        ),
        (
            "broker_unregistered.v1",
            Record::BrokerUnregistered {
                node,
                epoch: BrokerEpoch(1),
            },
        ),
    ]
}

/// Returns one partition that is being reassigned, and one that lost its leader after an unclean
/// election.
fn partitions_changed() -> Vec<PartitionChanged> {
    let id = |index| TopicPartition {
        topic: topic(),
        partition: PartitionIndex::new(index).unwrap(),
    };
    let replica = |node, incarnation, state| Replica {
        node: NodeId(node),
        incarnation: Incarnation(incarnation),
        state,
        is_offline: false,
        reassignment: None,
    };
    let moving = Partition {
        leader: Some(NodeId(1)),
        leader_epoch: LeaderEpoch::ZERO,
        partition_epoch: PartitionEpoch(1),
        unclean_epoch: None,
        replicas: vec![
            Replica {
                reassignment: Some(Reassignment::Adding),
                ..replica(2, 9, ReplicaState::OutOfSync)
            },
            Replica {
                reassignment: Some(Reassignment::Removing),
                ..replica(1, 0, ReplicaState::InSync)
            },
        ],
    };
    let leaderless = Partition {
        leader: None,
        leader_epoch: LeaderEpoch::new(1).unwrap(),
        partition_epoch: PartitionEpoch(1),
        unclean_epoch: Some(LeaderEpoch::new(1).unwrap()),
        replicas: vec![
            Replica {
                is_offline: true,
                ..replica(1, 1, ReplicaState::Eligible)
            },
            replica(2, 10, ReplicaState::LastKnownEligible),
        ],
    };
    [(id(0), moving), (id(1), leaderless)]
        .map(|(id, partition)| PartitionChanged { id, partition })
        .into()
}

/// The level 2 image after all records but the last.
pub(crate) fn cluster_image() -> Image {
    let mut image = image();
    let mut records = cluster_records();
    records.pop();
    for (_, record) in records {
        image.apply(&record).unwrap();
    }
    image
}

/// The records that level 3 adds.
pub(crate) fn epoch_records() -> Vec<(&'static str, Record)> {
    let next = LeaderEpoch::new(7).unwrap();
    vec![
        ("level_raised_to_3.v1", Record::LevelRaised { level: 3 }),
        (
            "leader_epochs_skipped.v1",
            Record::LeaderEpochsSkipped { next },
        ),
    ]
}

pub(crate) fn epoch_image() -> Image {
    let mut image = cluster_image();
    for (_, record) in epoch_records() {
        image.apply(&record).unwrap();
    }
    image
}

/// The records that levels 4 and 5 add.
pub(crate) fn security_records() -> Vec<(&'static str, Record)> {
    let acls = [
        "Allow User:alice * Read orders",
        "Deny User:* 10.0.0.1 All orders.+",
    ];
    let acls = acls.map(|text| Arc::new(acl(text)));
    let bob = credential("bob", ScramMechanism::Sha256);
    let deletion = CredentialChange {
        credential: None,
        ..bob.clone()
    };
    let configs = GroupConfigsChanged {
        group: "billing".to_owned(),
        changes: vec![(
            "consumer.session.timeout.ms".to_owned(),
            Some("50000".to_owned()),
        )],
    };
    vec![
        ("level_raised_to_5.v1", Record::LevelRaised { level: 5 }),
        ("acls_created.v1", Record::AclsCreated(acls.to_vec())),
        ("acls_deleted.v1", Record::AclsDeleted(acls[..1].to_vec())),
        ("credential_set_sha_256.v1", Record::CredentialChanged(bob)),
        (
            "credential_set_sha_512.v1",
            Record::CredentialChanged(credential("alice", ScramMechanism::Sha512)),
        ),
        ("credential_deleted.v1", Record::CredentialChanged(deletion)),
        (
            "group_configs_changed.v1",
            Record::GroupConfigsChanged(configs),
        ),
    ]
}

pub(crate) fn security_image() -> Image {
    let mut image = epoch_image();
    for (_, record) in security_records() {
        image.apply(&record).unwrap();
    }
    image
}

/// The records that level 9 adds.
pub(crate) fn tier_records() -> Vec<(&'static str, Record)> {
    let (topic, id) = (topic(), TierId(11));
    let epoch = LeaderEpoch::new(1).unwrap();
    let head = Head {
        key: Key {
            epoch,
            sequence: 2,
            end: Offset::ZERO.advance(300),
            nonce: 4,
            previous: 5,
        },
        last_batch: Some(LastBatch { epoch, crc: 6 }),
        size: ByteCount(700),
        max_timestamp: TimestampMs(1_700_000_000_003),
        is_empty: false,
    };
    let tier = Tier {
        start: Some(Offset::ZERO.advance(10)),
        head: Some(head),
        ..Tier::new(id)
    };
    let partition = PartitionIndex::ZERO;
    let advanced = vec![(TopicPartition { topic, partition }, tier)];
    let changed = |tier| Record::TierChanged { topic, tier };
    let (number, nonce) = (0, 0x1234_5678);
    let name = ClaimName { number, nonce };
    vec![
        ("level_raised_to_9.v1", Record::LevelRaised { level: 9 }),
        ("tier_created.v1", changed(Some(id))),
        ("tiers_advanced.v1", Record::TiersAdvanced(advanced)),
        ("claim_changed.v1", Record::ClaimChanged { name }),
        ("tier_removed.v1", changed(None)),
    ]
}

/// The level 9 image after all records but the last.
pub(crate) fn tier_image() -> Image {
    let mut image = security_image();
    let mut records = tier_records();
    records.pop();
    for (_, record) in records {
        image.apply(&record).unwrap();
    }
    image
}

fn golden(file: &str, fresh: &[u8]) -> Vec<u8> {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let path = folder.join(file);
    if !path.exists() && std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::create_dir_all(folder).unwrap();
        std::fs::write(&path, fresh).unwrap();
    }
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn records_match_their_golden_files() {
    for (kind, record) in [
        records(),
        cluster_records(),
        epoch_records(),
        security_records(),
        tier_records(),
    ]
    .concat()
    {
        let fresh = record.encode();
        let kept = golden(&format!("{kind}.record"), &fresh);
        assert_eq!(fresh, kept, "{kind}");
        assert_eq!(Record::decode(&kept).unwrap(), record, "{kind}");
    }
}

/// Level 1 keeps the snapshot format of the releases that support only that level.
#[test]
fn snapshots_match_their_golden_files() {
    for (file, image) in [
        ("image.v3.snapshot", image()),
        ("image.v4.snapshot", cluster_image()),
        ("image.v5.snapshot", epoch_image()),
        ("image.v6.snapshot", security_image()),
        ("image.v7.snapshot", tier_image()),
    ] {
        let fresh = snapshot::encode(&image);
        let kept = golden(file, &fresh);
        assert_eq!(fresh, kept, "{file}");
        assert_eq!(snapshot::decode(&kept).unwrap(), image, "{file}");
    }
}

#[test]
fn records_above_the_current_level_are_rejected() {
    let mut image = image();
    for (kind, record) in cluster_records().into_iter().skip(1) {
        let early = image.apply(&record);
        let (have, want) = (1, 2);
        assert_eq!(early, Err(ApplyError::LevelTooLow { have, want }), "{kind}");
    }
}

/// Version 1 has no quotas, and version 2 has no skipped incarnations.
#[test]
fn older_snapshot_versions_can_be_decoded() {
    for (file, first_missing) in [
        ("image.v1.snapshot", "quotas_changed.v1"),
        ("image.v2.snapshot", "incarnations_skipped.v1"),
    ] {
        let mut want = Image::empty();
        let records = records().into_iter();
        for (_, record) in records.take_while(|(kind, _)| *kind != first_missing) {
            want.apply(&record).unwrap();
        }
        assert_eq!(
            snapshot::decode(&golden(file, &[])).unwrap(),
            want,
            "{file}"
        );
    }
}
