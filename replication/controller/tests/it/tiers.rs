//! The tiers of topics, their commits, and the cluster's claim.

use std::collections::BTreeSet;

use controller::image::{BrokerEpoch, LEVEL_TIERS, REMOTE_STORAGE_ENABLE};
use controller::request::{
    ConfigChanges, ConfigOperation, ConfigResource, Mode, NewPartitions, NewTopic, Registration,
    TopicReference,
};
use controller::{
    ApplyError, ConfigRefusal, DecideError, Record, RecoveryTime, Reply, Request, Settings,
    snapshot,
};
use tier::{Attempt, Claim, ClaimName, Commit, Fate, Refusal, Tier, TierId, TierName};
use types::{NodeId, Offset, PartitionIndex, TopicPartition};

use crate::cluster::{P0, cluster};
use crate::support::{Harness, NOW, name, registration, topic};

pub(crate) fn tiered(topic: NewTopic) -> NewTopic {
    NewTopic {
        configs: vec![(REMOTE_STORAGE_ENABLE.to_owned(), "true".to_owned())],
        ..topic
    }
}

fn set(harness: &mut Harness, config: &str, value: &str) -> Result<(), DecideError> {
    let value = ConfigOperation::Set(value.to_owned());
    harness.edit(ConfigResource::Topic(name("t0")), config, value)
}

/// Returns a cluster in which broker 1 leads a tiered partition that starts at offset 5.
fn started() -> Harness {
    let mut harness = cluster(2, &[&[1, 2]]);
    set(&mut harness, REMOTE_STORAGE_ENABLE, "true").unwrap();
    let commit = start_commit(&harness, 5);
    assert_eq!(advance(&mut harness, 1, &[commit]), [Ok(())]);
    harness
}

fn current(harness: &Harness) -> Tier {
    harness.image().tier(P0).unwrap()
}

fn start_commit(harness: &Harness, to: u32) -> Commit {
    let (to, epoch) = (Offset::ZERO.advance(to), harness.partition(P0).leader_epoch);
    let commit = current(harness).start_commit(to, Offset::ZERO, epoch);
    commit.unwrap()
}

fn object_commit(harness: &Harness, random: u32) -> Commit {
    let attempt = Attempt {
        leader_epoch: harness.partition(P0).leader_epoch,
        random,
        page_length: 2,
    };
    current(harness).next_object(None, None, attempt).commit
}

fn request(node: i32, epoch: BrokerEpoch, commits: &[Commit]) -> Request {
    Request::AdvanceTiers {
        node: NodeId(node),
        epoch,
        commits: commits.iter().map(|&it| (P0, it)).collect(),
    }
}

fn advance(harness: &mut Harness, node: i32, commits: &[Commit]) -> Vec<Result<(), Refusal>> {
    let request = request(node, harness.epoch(node), commits);
    match harness.commit(&request).unwrap() {
        Reply::AdvanceTiers(results) => results,
        other => unreachable!("{other:?}"),
    }
}

fn change_claim(harness: &mut Harness, previous: Claim, number: u64) -> bool {
    let name = ClaimName { number, nonce: 7 };
    harness.commit(&Request::ChangeClaim { previous, name }) == Ok(Reply::ChangeClaim(true))
}

fn fate(harness: &Harness, id: TierId) -> Fate {
    let topic = P0.topic;
    harness.image().tier_fate(TierName { id, topic })
}

fn is_conflict(result: &Result<(), DecideError>) -> bool {
    matches!(
        result,
        Err(DecideError::ConfigRefused {
            refusal: ConfigRefusal::Conflict { .. },
            ..
        })
    )
}

#[test]
fn each_period_of_tiering_has_its_own_id() {
    let mut harness = started();
    let (first, late) = (current(&harness).id, object_commit(&harness, 1));
    assert_eq!(fate(&harness, first), Fate::InUse);
    assert_eq!(fate(&harness, TierId(first.0 + 1)), Fate::Unknown);
    set(&mut harness, "remote.log.delete.on.disable", "true").unwrap();
    assert_eq!(current(&harness).id, first);

    set(&mut harness, REMOTE_STORAGE_ENABLE, "false").unwrap();
    assert!(harness.image().tier(P0).is_none() && !harness.image().has_tiers());
    set(&mut harness, REMOTE_STORAGE_ENABLE, "true").unwrap();
    let second = TierId(first.0 + 1);
    assert_eq!(current(&harness), Tier::new(second));
    assert_eq!(fate(&harness, first), Fate::Retired);
    assert_eq!(advance(&mut harness, 1, &[late]), [Err(Refusal::OtherTier)]);

    let commit = start_commit(&harness, 7);
    assert_eq!(advance(&mut harness, 1, &[commit]), [Ok(())]);
    let deletion = Request::DeleteTopics(vec![TopicReference::Id(P0.topic)]);
    harness.commit(&deletion).unwrap();
    assert_eq!(fate(&harness, second), Fate::Retired);
    let stored = snapshot::decode(&snapshot::encode(harness.image())).unwrap();
    assert_eq!(&stored, harness.image());
}

#[test]
fn no_way_of_disabling_deletes_objects_without_consent() {
    let mut harness = started();
    let resource = || ConfigResource::Topic(name("t0"));
    let results = [
        set(&mut harness, REMOTE_STORAGE_ENABLE, "false"),
        harness.edit(resource(), REMOTE_STORAGE_ENABLE, ConfigOperation::Delete),
        harness.alter(resource(), ConfigChanges::Replace(Vec::new())),
    ];
    assert!(results.iter().all(is_conflict), "{results:?}");
    assert!(harness.image().tier(P0).is_some());
}

#[test]
fn a_tier_needs_its_level_and_an_ordinary_topic() {
    let mut harness = Harness::empty(Settings::default());
    let (have, want) = (LEVEL_TIERS - 1, LEVEL_TIERS);
    let older = Registration {
        level_max: have,
        ..registration(1)
    };
    harness.register(older).unwrap();
    let refused = harness.create(tiered(topic(1, "t0")));
    assert_eq!(refused, Err(DecideError::LevelTooLow { have, want }));
    assert_eq!(snapshot::encode(harness.image())[8], 6);

    let mut harness = Harness::new();
    let internal = harness.create(tiered(topic(2, "__consumer_offsets")));
    assert!(is_conflict(&internal));
    harness.create(tiered(topic(1, "t0"))).unwrap();
    assert_eq!(current(&harness), Tier::new(TierId(1)));
    let partition = PartitionIndex::new(1).unwrap();
    let absent = TopicPartition { partition, ..P0 };
    assert_eq!(harness.image().tier(absent), None);
}

#[test]
fn only_the_current_leader_commits() {
    let mut harness = started();
    let (commit, epoch) = (object_commit(&harness, 1), harness.epoch(1));
    let refused = [Err(Refusal::NotLeader)];
    assert_eq!(advance(&mut harness, 2, &[commit]), refused);
    harness.restart(1);
    assert_eq!(advance(&mut harness, 1, &[commit]), refused);
    let stale = harness.commit(&request(1, epoch, &[commit]));
    assert!(matches!(stale, Err(DecideError::StaleBrokerEpoch { .. })));
    assert_eq!(current(&harness).head, None);
}

#[test]
fn the_commits_of_one_request_are_applied_in_order() {
    let mut harness = started();
    let commits = [
        start_commit(&harness, 9),
        object_commit(&harness, 1),
        object_commit(&harness, 2),
        start_commit(&harness, 7),
    ];
    let results = advance(&mut harness, 1, &commits);
    assert_eq!(results, [Ok(()), Ok(()), Err(Refusal::Outdated), Ok(())]);
    let (tier, revision) = (current(&harness), harness.image().revision());
    assert_eq!(tier.start, Offset::new(9));
    assert_eq!(tier.head, commits[1].head);

    assert_eq!(advance(&mut harness, 1, &commits[..1]), [Ok(())]);
    assert_eq!(harness.image().revision(), revision);
    let back = Record::TiersAdvanced(vec![(P0, Tier { head: None, ..tier })]);
    assert_eq!(harness.image().check(&back), Err(ApplyError::Tier));
}

#[test]
fn a_claim_replaces_only_the_one_that_its_node_has_checked() {
    let mut harness = started();
    let first = harness.image().claim();
    assert!(!change_claim(&mut harness, first, 1));
    assert!(change_claim(&mut harness, first, 0));
    let (second, revision) = (harness.image().claim(), harness.image().revision());
    assert!(!change_claim(&mut harness, first, revision));
    assert!(!change_claim(&mut harness, second, revision + 1));
    assert!(change_claim(&mut harness, second, revision));
    assert_eq!(harness.image().claim().name.number, revision);
}

#[test]
fn only_a_single_node_moves_its_claim() {
    let mut single = Harness::new();
    single.create(tiered(topic(1, "t0"))).unwrap();
    for (mut harness, may_move) in [(single, true), (started(), false)] {
        assert!(change_claim(&mut harness, Claim::default(), 0));
        let claim = harness.image().claim();
        assert_eq!(change_claim(&mut harness, claim, 0), may_move);
    }
}

#[test]
fn a_restored_cluster_keeps_a_lost_tier_whose_id_it_has_used_again() {
    let (mut lost, mut restored) = (Harness::new(), Harness::new());
    lost.create(tiered(topic(1, "t0"))).unwrap();
    for (number, topic_name) in [(2, "first"), (3, "second")] {
        restored.create(topic(number, topic_name)).unwrap();
    }
    let id = current(&lost).id;
    assert!(restored.image().was_allocated(id));
    assert_eq!(fate(&restored, id), Fate::Unknown);
}

#[test]
fn a_recovery_makes_the_log_of_a_sole_replica_suspect() {
    let mut harness = Harness::new();
    harness.create(tiered(topic(1, "t0"))).unwrap();
    let image = harness.image().clone();
    let image = image.recovered(&BTreeSet::new(), RecoveryTime::new(NOW));
    let partition = image.partition(P0).unwrap();
    assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
    assert_eq!(partition.leader, Some(NodeId(1)));
}

#[test]
fn a_recovery_distrusts_the_claim_and_all_present_and_future_partitions() {
    let mut harness = started();
    assert!(change_claim(&mut harness, Claim::default(), 0));
    let before = current(&harness);
    let image = harness.image().clone();
    let image = image.recovered(&BTreeSet::new(), RecoveryTime::new(NOW));
    assert_eq!(snapshot::decode(&snapshot::encode(&image)).unwrap(), image);
    let claim = image.claim();
    assert_eq!(
        (claim.name.number, claim.is_committed),
        (image.revision(), false)
    );
    harness.controller.restore(image);
    assert_eq!(fate(&harness, before.id), Fate::InUse);
    assert_eq!(fate(&harness, TierId(before.id.0 + 1)), Fate::Unknown);

    let topics = vec![NewPartitions {
        topic: name("t0"),
        partition_count: 2,
        assignments: None,
        only_mirror: false,
    }];
    let mode = Mode::Commit;
    let addition = Request::CreatePartitions { topics, mode };
    harness.commit(&addition).unwrap();
    let partition = PartitionIndex::new(1).unwrap();
    let added = harness.image().tier(TopicPartition { partition, ..P0 });
    assert!(!added.unwrap().is_verified && !current(&harness).is_verified);
    assert_eq!(current(&harness).start, before.start);
}
