//! Tests for explicit leader elections.

use controller::request::{
    ConfigOperation, ConfigResource, Election, PartitionName, Registration, ReplicaAssignment,
    Resignation,
};
use controller::{DecideError, LogEnd, LogEnds, Reply, Request};
use types::{LeaderEpoch, NodeId, Offset};

use crate::cluster::{P0, cluster, partition};
use crate::support::{Harness, name, registration};

fn named(number: u8) -> PartitionName {
    let topic = name(&format!("t{number}"));
    PartitionName { topic, index: 0 }
}

fn elect(harness: &mut Harness, election: Election, number: u8) -> Result<(), DecideError> {
    let partitions = Some(vec![named(number)]);
    let request = Request::ElectLeaders {
        election,
        partitions,
    };
    match harness.commit(&request)? {
        Reply::ElectLeaders(mut results) => results.pop().unwrap().1,
        other => unreachable!("{other:?}"),
    }
}

/// Builds a broker's log end report for the first partition, using the current epochs.
fn end(harness: &Harness, node: i32, last_epoch: i32, end: i64) -> LogEnd {
    let replica = harness.partition(P0).replica(NodeId(node));
    LogEnd {
        incarnation: replica.unwrap().incarnation,
        broker_epoch: harness.epoch(node),
        leader_epoch: harness.partition(P0).leader_epoch,
        last_epoch: LeaderEpoch::new(last_epoch).unwrap(),
        end: Offset::new(end).unwrap(),
        high_watermark: Offset::ZERO,
        is_synced: None,
        was_unsynced: false,
    }
}

#[test]
fn the_preferred_leader_leads_if_it_is_in_sync() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let not_needed = Err(DecideError::ElectionNotNeeded);
    assert_eq!(elect(&mut harness, Election::Preferred, 0), not_needed);
    harness.fence(&[1]);
    harness.unfence(1);
    let refusal = Err(DecideError::PreferredLeaderNotAvailable);
    assert_eq!(elect(&mut harness, Election::Preferred, 0), refusal);
    harness.set_isr(0, &[1, 2]);
    assert_eq!(elect(&mut harness, Election::Preferred, 0), Ok(()));
    assert_eq!(harness.summary(0), "1@2 1i 2i");
    for index in [1, -1] {
        let topic = name("t0");
        let unknown = DecideError::UnknownPartition {
            topic: topic.clone(),
            index,
        };
        let partition = PartitionName { topic, index };
        let request = Request::ElectLeaders {
            election: Election::Preferred,
            partitions: Some(vec![partition.clone()]),
        };
        let results = vec![(partition, Err(unknown))];
        assert_eq!(harness.commit(&request), Ok(Reply::ElectLeaders(results)));
    }
}

#[test]
fn electing_all_partitions_omits_those_that_need_no_election() {
    let mut harness = cluster(3, &[&[1, 2], &[2, 3], &[1, 3]]);
    harness.restart(1);
    harness.set_isr(2, &[3]);
    let request = Request::ElectLeaders {
        election: Election::Preferred,
        partitions: None,
    };
    let results = vec![
        (named(0), Ok(())),
        (named(2), Err(DecideError::PreferredLeaderNotAvailable)),
    ];
    assert_eq!(harness.commit(&request), Ok(Reply::ElectLeaders(results)));
    assert_eq!(harness.summary(0), "1@2 1i 2i");
}

#[test]
fn leaderships_return_to_the_preferred_leaders() {
    let mut harness = cluster(3, &[&[1, 2], &[2, 3], &[1, 3]]);
    harness.restart(1);
    assert_eq!(harness.summary(2), "3@1 1i 3i");
    let balanced = Ok(Reply::BalanceLeaders { more: false });
    assert_eq!(harness.commit(&balance(&[])), balanced);
    assert_eq!(harness.summary(0), "1@2 1i 2i");
    assert_eq!(harness.summary(2), "1@2 1i 3i");
    let length = harness.log.len();
    assert_eq!(harness.commit(&balance(&[])), balanced);
    assert_eq!(harness.log.len(), length);
}

/// Resigns from the first partition. Returns whether it changed, and its summary.
fn resigned(harness: &mut Harness, node: i32, resignation: Resignation) -> (bool, String) {
    let request = Request::Resign {
        node: NodeId(node),
        epoch: harness.epoch(node),
        partitions: vec![(P0, resignation)],
    };
    let has_changed = harness.commit(&request).unwrap() == Reply::Resign(1);
    (has_changed, harness.summary(0))
}

fn balance(except: &[i32]) -> Request {
    let except = except.iter().copied().map(NodeId).collect();
    Request::BalanceLeaders { except }
}

#[test]
fn balancing_passes_over_the_excepted_brokers_only() {
    let mut harness = cluster(2, &[&[1, 2]]);
    resigned(&mut harness, 1, Resignation::Leadership { successor: None });
    harness.commit(&balance(&[1])).unwrap();
    assert_eq!(harness.summary(0), "2@1 1i 2i");
    harness.commit(&balance(&[2])).unwrap();
    assert_eq!(harness.summary(0), "1@2 1i 2i");
}

fn in_favor_of(node: i32) -> Resignation {
    let successor = Some(NodeId(node));
    Resignation::Leadership { successor }
}

#[test]
fn a_named_successor_that_is_in_sync_goes_before_the_next_replica() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let changed = (true, "3@1 1i 2i 3i".to_owned());
    assert_eq!(resigned(&mut harness, 1, in_favor_of(3)), changed);
}

#[test]
fn a_preferred_successor_is_elected_only_while_it_is_in_sync() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.set_min_isr(3);
    let prefer = |node| Resignation::Handover {
        preferred: NodeId(node),
    };
    let changed = (true, "3@1 1i 2i 3i".to_owned());
    assert_eq!(resigned(&mut harness, 1, prefer(3)), changed);
    harness.set_isr(0, &[3]);
    let unchanged = (false, "3@1 1e 2e 3i".to_owned());
    assert_eq!(resigned(&mut harness, 3, prefer(2)), unchanged);
}

#[test]
fn the_only_isr_member_hands_over_only_to_an_active_eligible_replica() {
    let mut harness = cluster(4, &[&[1, 2, 3, 4]]);
    harness.set_min_isr(3);
    harness.set_isr(0, &[1, 3, 4]);
    harness.set_isr(0, &[1]);
    harness.fence(&[4]);
    let unchanged = (false, "1@0 1i 2o 3e 4e".to_owned());
    let unnamed = Resignation::Leadership { successor: None };
    assert_eq!(resigned(&mut harness, 1, unnamed), unchanged);
    for successor in [1, 2, 4, 5] {
        assert_eq!(resigned(&mut harness, 1, in_favor_of(successor)), unchanged);
    }
    assert_eq!(resigned(&mut harness, 2, in_favor_of(3)), unchanged);
    let changed = (true, "3@1 1e 2o 3i 4e".to_owned());
    assert_eq!(resigned(&mut harness, 1, in_favor_of(3)), changed);
    // An in-sync replica takes precedence over the named successor.
    harness.set_isr(0, &[2, 3]);
    let changed = (true, "2@2 1e 2i 3i 4e".to_owned());
    assert_eq!(resigned(&mut harness, 3, in_favor_of(1)), changed);
}

#[test]
fn a_follower_gives_up_eligibility_only_while_there_is_a_leader() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    harness.set_min_isr(3);
    harness.set_isr(0, &[1]);
    let give_up = |harness: &mut Harness, node| resigned(harness, node, Resignation::Eligibility);
    assert_eq!(give_up(&mut harness, 1), (false, "1@0 1i 2e 3e".to_owned()));
    assert_eq!(give_up(&mut harness, 2), (true, "1@0 1i 2o 3e".to_owned()));
    harness.fence(&[3, 1]);
    assert_eq!(give_up(&mut harness, 3), (false, "-@1 1e 2o 3e".to_owned()));
}

#[test]
fn repeated_resignations_rotate_through_the_isr() {
    let mut harness = cluster(4, &[&[1, 2, 3, 4], &[1]]);
    harness.set_isr(0, &[1, 3, 4]);
    let resignation = Resignation::Leadership { successor: None };
    let mut resign = |node| {
        let request = Request::Resign {
            node: NodeId(node),
            epoch: harness.epoch(node),
            partitions: vec![(P0, resignation), (partition(1), resignation)],
        };
        (harness.commit(&request), harness.summary(0))
    };
    let one = Ok(Reply::Resign(1));
    assert_eq!(resign(1), (one.clone(), "3@1 1i 2o 3i 4i".to_owned()));
    assert_eq!(resign(3), (one.clone(), "4@2 1i 2o 3i 4i".to_owned()));
    assert_eq!(resign(4), (one, "1@3 1i 2o 3i 4i".to_owned()));
    // Resigning has no effect for a follower, or for a leader that is alone in the ISR.
    let none = Ok(Reply::Resign(0));
    assert_eq!(resign(2), (none, "1@3 1i 2o 3i 4i".to_owned()));
    assert_eq!(harness.summary(1), "1@0 1i");
}

#[test]
fn an_unclean_election_chooses_the_longest_log() {
    let mut harness = cluster(4, &[&[1, 2, 3, 4]]);
    harness.set_isr(0, &[1]);
    harness.fence(&[1]);
    assert_eq!(harness.summary(0), "-@1 1e 2o 3o 4o");
    let mut ends = LogEnds::default();
    let unclean = |ends: &LogEnds| Election::Unclean(ends.clone());
    assert!(ends.report(harness.image(), P0, end(&harness, 2, 0, 9)));
    assert!(ends.report(harness.image(), P0, end(&harness, 3, 1, 5)));
    let unknown = Err(DecideError::LogEndUnknown { node: NodeId(4) });
    assert_eq!(elect(&mut harness, unclean(&ends), 0), unknown);
    assert!(ends.report(harness.image(), P0, end(&harness, 4, 1, 4)));
    // A restart invalidates the broker's earlier report.
    harness.restart(2);
    let unknown = Err(DecideError::LogEndUnknown { node: NodeId(2) });
    assert_eq!(elect(&mut harness, unclean(&ends), 0), unknown);
    assert!(ends.report(harness.image(), P0, end(&harness, 2, 0, 8)));
    assert_eq!(elect(&mut harness, unclean(&ends), 0), Ok(()));
    assert_eq!(harness.summary(0), "3@2 1o 2o 3i 4o");
    let partition = harness.partition(P0);
    assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
    let not_needed = Err(DecideError::ElectionNotNeeded);
    assert_eq!(elect(&mut harness, unclean(&ends), 0), not_needed);
    // The unclean epoch outlives its leader, because other replicas may still have records from
    // earlier epochs.
    harness.set_isr(0, &[2, 3]);
    harness.fence(&[3]);
    assert_eq!(harness.summary(0), "2@3 1o 2i 3o 4o");
    assert_eq!(harness.partition(P0).unclean_epoch, LeaderEpoch::new(2));
}

#[test]
fn an_unclean_election_fails_without_an_active_replica() {
    let mut harness = cluster(3, &[&[1, 2]]);
    harness.fence(&[1, 2]);
    let unclean = Election::Unclean(LogEnds::default());
    let refusal = Err(DecideError::EligibleLeadersNotAvailable);
    assert_eq!(elect(&mut harness, unclean, 0), refusal);
}

/// Creates a topic with the given durability whose three brokers all lose power and records at
/// once.
fn after_power_loss(durability: &str) -> Harness {
    after_loss_of("t0", durability)
}

fn after_loss_of(topic_name: &str, durability: &str) -> Harness {
    use controller::request::{LogCondition, ReportedLogs};

    let mut harness = cluster(3, &[]);
    let mut new = crate::support::topic(1, topic_name);
    new.assignments = vec![(0, [1, 2, 3].map(NodeId).into())];
    harness.create(new).unwrap();
    let value = ConfigOperation::Set(durability.to_owned());
    let resource = ConfigResource::Topic(name(topic_name));
    harness.edit(resource, "durability", value).unwrap();
    for node in 1..=3 {
        let again = Registration {
            logs: ReportedLogs {
                others: LogCondition::Lost,
                ..ReportedLogs::ALL_INTACT
            },
            ..registration(node)
        };
        harness.register(again).unwrap();
    }
    assert_eq!(harness.summary(0), "-@3 1o 2o 3o");
    harness
}

#[test]
fn reported_durability_overrides_the_controller_config() {
    for (of_controller, is_synced, elected) in [("os", true, 0), ("group", false, 1)] {
        let mut harness = after_power_loss(of_controller);
        let mut ends = LogEnds::default();
        for node in 1..=3 {
            let end = LogEnd {
                is_synced: Some(is_synced),
                ..end(&harness, node, 0, 50)
            };
            assert!(ends.report(harness.image(), P0, end));
        }
        let reply = harness.commit(&Request::RecoverPartitions(ends));
        assert_eq!(reply, Ok(Reply::RecoverPartitions(elected)));
    }
}

#[test]
fn the_longest_log_leads_after_a_power_failure_with_os_durability() {
    let mut harness = after_power_loss("os");
    let mut ends = LogEnds::default();
    let recovered = |count| Ok(Reply::RecoverPartitions(count));
    for (node, last_epoch, offset) in [(1, 0, 50), (2, 0, 70)] {
        assert!(ends.report(harness.image(), P0, end(&harness, node, last_epoch, offset)));
        let early = harness.commit(&Request::RecoverPartitions(ends.clone()));
        assert_eq!(early, recovered(0), "the third log may be the longest");
    }
    assert!(ends.report(harness.image(), P0, end(&harness, 3, 0, 70)));
    // All replicas must be available, because a fenced one may have the longest log.
    harness.fence(&[3]);
    let early = harness.commit(&Request::RecoverPartitions(ends.clone()));
    assert_eq!(early, recovered(0));
    harness.unfence(3);
    let elected = harness.commit(&Request::RecoverPartitions(ends.clone()));
    assert_eq!(elected, recovered(1));
    assert_eq!(harness.summary(0), "2@4 1o 2i 3o");
    ends.retain_leaderless(harness.image());
    assert_eq!(ends, LogEnds::default());
}

#[test]
fn a_synced_topic_needs_an_unclean_election_after_data_loss() {
    let mut harness = after_power_loss("group");
    let mut ends = LogEnds::default();
    for node in 1..=3 {
        assert!(ends.report(harness.image(), P0, end(&harness, node, 0, 1)));
    }
    let recovered = harness.commit(&Request::RecoverPartitions(ends.clone()));
    assert_eq!(recovered, Ok(Reply::RecoverPartitions(0)));
    assert_eq!(elect(&mut harness, Election::Unclean(ends), 0), Ok(()));
    assert_eq!(harness.summary(0), "1@4 1i 2o 3o");
}

#[test]
fn unsynced_commits_allow_no_automatic_unclean_election() {
    let mut harness = after_loss_of("__consumer_offsets", "os");
    let mut ends = LogEnds::default();
    for node in 1..=3 {
        assert!(ends.report(harness.image(), P0, end(&harness, node, 0, 1)));
    }
    let recovered = harness.commit(&Request::RecoverPartitions(ends));
    assert_eq!(recovered, Ok(Reply::RecoverPartitions(0)));
}

#[test]
fn log_ends_are_valid_only_for_the_current_epochs() {
    let mut harness = cluster(2, &[&[1, 2]]);
    let mut ends = LogEnds::default();
    let early = end(&harness, 2, 0, 1);
    assert!(
        !ends.report(harness.image(), P0, early),
        "there is a leader"
    );
    harness.fence(&[1, 2]);
    assert!(
        !ends.report(harness.image(), P0, early),
        "the epoch is stale"
    );
    assert!(ends.report(harness.image(), P0, end(&harness, 2, 0, 1)));
}

/// Registers a broker whose data directory was not shut down cleanly by its last run.
fn restart_uncleanly(harness: &mut Harness, node: i32, restarting: &[i32]) {
    let again = Registration {
        stopped_runs: vec![[0xEE; 16]],
        restarting: restarting.iter().copied().map(NodeId).collect(),
        ..registration(node)
    };
    harness.register(again).unwrap();
}

/// Reports log ends, all in epoch 0, and returns the resulting summary of the partition.
fn report(harness: &mut Harness, offsets: &[(i32, i64)]) -> String {
    let mut ends = LogEnds::default();
    for &(node, offset) in offsets {
        assert!(ends.report(harness.image(), P0, end(harness, node, 0, offset)));
    }
    harness.commit(&Request::RecoverPartitions(ends)).unwrap();
    harness.summary(0)
}

#[test]
fn a_replica_stays_eligible_only_if_every_directory_was_shut_down_cleanly() {
    for (other_directory, summary) in [(None, "1@2 1i 2e"), (Some([0xEE; 16]), "-@1 1k 2e")] {
        let mut harness = cluster(2, &[&[1, 2]]);
        harness.set_min_isr(2);
        harness.fence(&[2, 1]);
        let last_run = harness.image().broker(NodeId(1)).unwrap().run.id;
        let again = Registration {
            stopped_runs: vec![last_run, other_directory.unwrap_or(last_run)],
            ..registration(1)
        };
        harness.register(again).unwrap();
        assert_eq!(harness.summary(0), summary);
    }
}

#[test]
fn after_a_crash_of_all_nodes_the_longer_of_two_logs_is_elected() {
    for min_isr in [1, 2] {
        let mut harness = cluster(3, &[&[1, 2, 3]]);
        harness.set_min_isr(min_isr);
        harness.fence(&[1]);
        restart_uncleanly(&mut harness, 2, &[3]);
        assert_eq!(report(&mut harness, &[(2, 500)]), "-@2 1o 2k 3k");
        // Restarting the restored node does not make it electable, even after a clean shutdown.
        harness.restart(2);
        restart_uncleanly(&mut harness, 3, &[]);
        assert_eq!(report(&mut harness, &[(2, 500)]), "-@2 1o 2k 3k");
        assert!(report(&mut harness, &[(2, 500), (3, 600)]).starts_with("3@3"));
        assert_eq!(harness.partition(P0).unclean_epoch, None);
    }
}

/// Crashes all three brokers. Broker 1 then reports a log that ends at 100, and broker 2 a longer
/// one of `last_epoch`.
fn crash_and_report(harness: &mut Harness, last_epoch: i32, high_watermark: i64) -> LogEnds {
    restart_uncleanly(harness, 1, &[2, 3]);
    let longer = LogEnd {
        high_watermark: Offset::new(high_watermark).unwrap(),
        ..end(harness, 2, last_epoch, 300)
    };
    let mut ends = LogEnds::default();
    assert!(ends.report(harness.image(), P0, end(harness, 1, last_epoch, 100)));
    assert!(ends.report(harness.image(), P0, longer));
    ends
}

fn recovered_leader(harness: &mut Harness, ends: &LogEnds) -> Option<NodeId> {
    let request = Request::RecoverPartitions(ends.clone());
    harness.commit(&request).unwrap();
    harness.partition(P0).leader
}

#[test]
fn a_log_that_ends_below_another_high_watermark_does_not_count_as_complete() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let ends = crash_and_report(&mut harness, 0, 100);
    assert_eq!(recovered_leader(&mut harness, &ends), Some(NodeId(2)));

    let mut harness = cluster(3, &[&[1, 2, 3]]);
    let mut ends = crash_and_report(&mut harness, 0, 101);
    assert_eq!(recovered_leader(&mut harness, &ends), None);
    assert!(ends.report(harness.image(), P0, end(&harness, 3, 0, 400)));
    assert_eq!(recovered_leader(&mut harness, &ends), Some(NodeId(3)));
}

#[test]
fn an_election_that_finds_an_older_copy_waits_for_all_replicas() {
    let mut harness = cluster(4, &[&[1, 2, 3, 4]]);
    restart_uncleanly(&mut harness, 4, &[1, 2, 3]);
    let mut ends = crash_and_report(&mut harness, 0, 200);
    assert!(ends.report(harness.image(), P0, end(&harness, 3, 0, 300)));
    assert_eq!(recovered_leader(&mut harness, &ends), None);
    assert!(ends.report(harness.image(), P0, end(&harness, 4, 0, 400)));
    assert_eq!(recovered_leader(&mut harness, &ends), Some(NodeId(4)));
}

#[test]
fn unsynced_commits_do_not_hide_an_older_copy() {
    for topic in ["__consumer_offsets", "t0"] {
        let mut harness = cluster(3, &[]);
        let mut new = crate::support::topic(1, topic);
        new.assignments = vec![(0, [1, 2, 3].map(NodeId).into())];
        harness.create(new).unwrap();
        let value = ConfigOperation::Set("os".to_owned());
        let resource = ConfigResource::Topic(name(topic));
        harness.edit(resource, "durability", value).unwrap();
        harness.set_isr(0, &[1, 2]);
        let ends = crash_and_report(&mut harness, 0, 200);
        assert_eq!(recovered_leader(&mut harness, &ends), None, "{topic}");
    }
}

fn set_durability(harness: &mut Harness, durability: &str) {
    let value = ConfigOperation::Set(durability.to_owned());
    let resource = ConfigResource::Topic(name("t0"));
    harness.edit(resource, "durability", value).unwrap();
}

/// Like [`report`], for logs that were last written with `durability=os`.
fn report_unsynced(harness: &mut Harness, offsets: &[(i32, i64)]) -> String {
    let mut ends = LogEnds::default();
    for &(node, offset) in offsets {
        let end = LogEnd {
            was_unsynced: true,
            ..end(harness, node, 0, offset)
        };
        assert!(ends.report(harness.image(), P0, end));
    }
    harness.commit(&Request::RecoverPartitions(ends)).unwrap();
    harness.summary(0)
}

#[test]
fn a_change_of_durability_leaves_every_complete_replica_eligible() {
    for node in [1, 2] {
        let mut harness = cluster(2, &[&[1, 2]]);
        harness.set_min_isr(2);
        set_durability(&mut harness, "os");
        harness.fence(&[2, 1]);
        set_durability(&mut harness, "group");
        assert_eq!(harness.summary(0), "-@1 1e 2e");
        harness.unfence(node);
        assert_eq!(harness.partition(P0).leader, Some(NodeId(node)));
    }
}

#[test]
fn formerly_unsynced_logs_allow_no_automatic_unclean_election() {
    let mut harness = after_power_loss("group");
    let summary = report_unsynced(&mut harness, &[(1, 50), (2, 50), (3, 70)]);
    assert_eq!(summary, "-@3 1o 2o 3o");
}

#[test]
fn unsynced_logs_wait_for_the_last_replica_whatever_the_order_of_events() {
    let orders: [&[i32]; 5] = [&[3], &[3, 1, 2], &[1, 3, 2], &[1, 2, 3], &[2, 3]];
    for (fenced, min_isr) in orders
        .into_iter()
        .flat_map(|it| [(it, 1), (it, 2), (it, 3)])
    {
        // The topic begins to sync after this many brokers have returned, or never.
        for synced_after in [None, Some(0), Some(1), Some(2)] {
            let case = format!("{fenced:?}, {min_isr}, {synced_after:?}");
            let mut harness = cluster(3, &[&[1, 2, 3]]);
            harness.set_min_isr(min_isr);
            set_durability(&mut harness, "os");
            if synced_after == Some(0) {
                set_durability(&mut harness, "group");
            }
            harness.fence(fenced);
            for node in [1, 2] {
                restart_uncleanly(&mut harness, node, &[2]);
                if synced_after == Some(node) {
                    set_durability(&mut harness, "group");
                }
            }
            let waiting = report_unsynced(&mut harness, &[(1, 50), (2, 50)]);
            assert!(waiting.starts_with('-'), "{case}: {waiting}");
            restart_uncleanly(&mut harness, 3, &[]);
            let elected = report_unsynced(&mut harness, &[(1, 50), (2, 50), (3, 70)]);
            assert!(elected.starts_with('3'), "{case}: {elected}");
            assert_eq!(harness.partition(P0).unclean_epoch, None);
        }
    }
}

#[test]
fn a_topic_that_began_to_sync_before_a_crash_waits_for_only_two_logs() {
    let mut harness = cluster(3, &[&[1, 2, 3]]);
    set_durability(&mut harness, "os");
    set_durability(&mut harness, "group");
    assert_eq!(harness.summary(0), "1@0 1i 2i 3i");
    let ends = crash_and_report(&mut harness, 0, 100);
    let resource = ConfigResource::Topic(name("t0"));
    harness
        .edit(resource, "durability", ConfigOperation::Delete)
        .unwrap();
    assert_eq!(recovered_leader(&mut harness, &ends), Some(NodeId(2)));
}

#[test]
fn a_high_watermark_from_before_an_unclean_election_proves_nothing() {
    let mut harness = cluster(4, &[&[1, 2, 3, 4]]);
    harness.fence(&[1, 2, 3, 4]);
    harness.unfence(1);
    elect(&mut harness, Election::Unclean(LogEnds::default()), 0).unwrap();
    let unclean_epoch = harness.partition(P0).leader_epoch.get();
    harness.unfence(2);
    harness.unfence(4);
    harness.set_isr(0, &[1, 2]);
    let mut ends = crash_and_report(&mut harness, unclean_epoch, 100);
    let given_up = LogEnd {
        high_watermark: Offset::new(900).unwrap(),
        ..end(&harness, 4, 0, 900)
    };
    assert!(ends.report(harness.image(), P0, given_up));
    assert_eq!(recovered_leader(&mut harness, &ends), Some(NodeId(2)));
}

#[test]
fn the_last_in_sync_replica_is_compared_with_all_others_after_a_crash() {
    for (own_end, summary) in [(500, "2@2 1o 2i 3o"), (600, "1@2 1i 2o 3o")] {
        let mut harness = cluster(3, &[&[1, 2, 3]]);
        harness.set_isr(0, &[1]);
        restart_uncleanly(&mut harness, 1, &[]);
        let waiting = report(&mut harness, &[(1, own_end), (3, 400)]);
        assert_eq!(waiting, "-@1 1k 2o 3o");
        let all = [(1, own_end), (2, 550), (3, 400)];
        assert_eq!(report(&mut harness, &all), summary);
    }
}

#[test]
fn the_former_isr_member_wins_a_tie_between_logs() {
    let mut harness = cluster(2, &[&[1, 2]]);
    harness.fence(&[1]);
    harness.restart(1);
    restart_uncleanly(&mut harness, 2, &[]);
    assert_eq!(report(&mut harness, &[(1, 500), (2, 500)]), "2@3 1o 2i");
}

#[test]
fn a_last_known_eligible_replica_leads_once_it_is_the_only_one() {
    let mut harness = cluster(2, &[&[1]]);
    let reassign = |replicas| Request::AlterPartitionReassignments {
        assignments: vec![ReplicaAssignment {
            partition: named(0),
            replicas,
        }],
        allow_replication_factor_change: true,
    };
    harness
        .commit(&reassign(Some(vec![NodeId(1), NodeId(2)])))
        .unwrap();
    restart_uncleanly(&mut harness, 1, &[]);
    assert_eq!(harness.partition(P0).leader, None);
    harness.commit(&reassign(None)).unwrap();
    assert_eq!(harness.summary(0), "1@2 1i");
}

#[test]
fn an_unclean_election_elects_a_sole_replica_that_lost_its_disk() {
    let mut harness = cluster(2, &[&[1]]);
    harness.fence(&[1]);
    let unregister = Request::UnregisterBroker(NodeId(1));
    harness.commit(&unregister).unwrap();
    harness.restart(1);
    assert_eq!(harness.summary(0), "-@1 1o");
    let unclean = Election::Unclean(LogEnds::default());
    assert_eq!(elect(&mut harness, unclean, 0), Ok(()));
    assert_eq!(harness.summary(0), "1@2 1i");
}

#[test]
fn the_last_isr_member_leads_immediately_if_its_log_is_recent() {
    let mut harness = cluster(2, &[&[1, 2]]);
    harness.fence(&[2, 1]);
    let again = Registration {
        stopped_runs: vec![[0xEE; 16]],
        recent_logs: [harness.partition(P0).replicas[0].incarnation].into(),
        ..registration(1)
    };
    harness.register(again).unwrap();
    assert_eq!(harness.summary(0), "1@2 1i 2o");
}
