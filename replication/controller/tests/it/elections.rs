//! Tests for explicit leader elections.

use controller::request::{
    ConfigOperation, ConfigResource, Election, PartitionName, Registration, ReplicaAssignment,
    Resignation,
};
use controller::{DecideError, LogEnd, LogEnds, Reply, Request};
use types::{LeaderEpoch, NodeId, Offset};

use crate::cluster::{P0, cluster, partition};
use crate::support::{Machine, name, registration};

fn named(number: u8) -> PartitionName {
    let topic = name(&format!("t{number}"));
    PartitionName { topic, index: 0 }
}

fn elect(machine: &mut Machine, election: Election, number: u8) -> Result<(), DecideError> {
    let partitions = Some(vec![named(number)]);
    let request = Request::ElectLeaders {
        election,
        partitions,
    };
    match machine.commit(&request)? {
        Reply::ElectLeaders(mut results) => results.pop().unwrap().1,
        other => unreachable!("{other:?}"),
    }
}

/// Builds a broker's log end report for the first partition, using the current epochs.
fn end(machine: &Machine, node: i32, last_epoch: i32, end: i64) -> LogEnd {
    let replica = machine.partition(P0).replica(NodeId(node));
    LogEnd {
        incarnation: replica.unwrap().incarnation,
        broker_epoch: machine.epoch(node),
        leader_epoch: machine.partition(P0).leader_epoch,
        last_epoch: LeaderEpoch::new(last_epoch).unwrap(),
        end: Offset::new(end).unwrap(),
        is_synced: None,
    }
}

#[test]
fn the_preferred_leader_leads_if_it_is_in_sync() {
    let mut machine = cluster(2, &[&[1, 2]]);
    let needless = Err(DecideError::ElectionNotNeeded);
    assert_eq!(elect(&mut machine, Election::Preferred, 0), needless);
    machine.fence(&[1]);
    machine.unfence(1);
    let refusal = Err(DecideError::PreferredLeaderNotAvailable);
    assert_eq!(elect(&mut machine, Election::Preferred, 0), refusal);
    machine.set_isr(0, &[1, 2]);
    assert_eq!(elect(&mut machine, Election::Preferred, 0), Ok(()));
    assert_eq!(machine.shown(0), "1@2 1i 2i");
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
        let told = vec![(partition, Err(unknown))];
        assert_eq!(machine.commit(&request), Ok(Reply::ElectLeaders(told)));
    }
}

#[test]
fn an_election_of_all_tells_only_what_was_not_as_it_should_be() {
    let mut machine = cluster(3, &[&[1, 2], &[2, 3], &[1, 3]]);
    machine.restart(1);
    machine.set_isr(2, &[3]);
    let request = Request::ElectLeaders {
        election: Election::Preferred,
        partitions: None,
    };
    let told = vec![
        (named(0), Ok(())),
        (named(2), Err(DecideError::PreferredLeaderNotAvailable)),
    ];
    assert_eq!(machine.commit(&request), Ok(Reply::ElectLeaders(told)));
    assert_eq!(machine.shown(0), "1@2 1i 2i");
}

#[test]
fn leaderships_return_to_the_preferred_leaders() {
    let mut machine = cluster(3, &[&[1, 2], &[2, 3], &[1, 3]]);
    machine.restart(1);
    assert_eq!(machine.shown(2), "3@1 1i 3i");
    let balanced = Ok(Reply::BalanceLeaders { more: false });
    assert_eq!(machine.commit(&Request::BalanceLeaders), balanced);
    assert_eq!(machine.shown(0), "1@2 1i 2i");
    assert_eq!(machine.shown(2), "1@2 1i 3i");
    let length = machine.log.len();
    assert_eq!(machine.commit(&Request::BalanceLeaders), balanced);
    assert_eq!(machine.log.len(), length);
}

/// Resigns from the first partition. Returns whether it changed, and its summary.
fn resigned(machine: &mut Machine, node: i32, resignation: Resignation) -> (bool, String) {
    let request = Request::Resign {
        node: NodeId(node),
        epoch: machine.epoch(node),
        partitions: vec![(P0, resignation)],
    };
    let has_changed = machine.commit(&request).unwrap() == Reply::Resign(1);
    (has_changed, machine.shown(0))
}

fn in_favor_of(node: i32) -> Resignation {
    let successor = Some(NodeId(node));
    Resignation::Leadership { successor }
}

#[test]
fn a_leader_alone_in_sync_changes_places_only_with_an_eligible_replica_that_runs() {
    let mut machine = cluster(4, &[&[1, 2, 3, 4]]);
    machine.set_min_isr(3);
    machine.set_isr(0, &[1, 3, 4]);
    machine.set_isr(0, &[1]);
    machine.fence(&[4]);
    let unchanged = (false, "1@0 1i 2o 3e 4e".to_owned());
    let unnamed = Resignation::Leadership { successor: None };
    assert_eq!(resigned(&mut machine, 1, unnamed), unchanged);
    for successor in [1, 2, 4, 5] {
        assert_eq!(resigned(&mut machine, 1, in_favor_of(successor)), unchanged);
    }
    assert_eq!(resigned(&mut machine, 2, in_favor_of(3)), unchanged);
    let changed = (true, "3@1 1e 2o 3i 4e".to_owned());
    assert_eq!(resigned(&mut machine, 1, in_favor_of(3)), changed);
    // An in-sync replica takes precedence over the named successor.
    machine.set_isr(0, &[2, 3]);
    let changed = (true, "2@2 1e 2i 3i 4e".to_owned());
    assert_eq!(resigned(&mut machine, 3, in_favor_of(1)), changed);
}

#[test]
fn a_follower_gives_up_being_eligible_only_while_there_is_a_leader() {
    let mut machine = cluster(3, &[&[1, 2, 3]]);
    machine.set_min_isr(3);
    machine.set_isr(0, &[1]);
    let give_up = |machine: &mut Machine, node| resigned(machine, node, Resignation::Eligibility);
    assert_eq!(give_up(&mut machine, 1), (false, "1@0 1i 2e 3e".to_owned()));
    assert_eq!(give_up(&mut machine, 2), (true, "1@0 1i 2o 3e".to_owned()));
    machine.fence(&[3, 1]);
    assert_eq!(give_up(&mut machine, 3), (false, "-@1 1e 2o 3e".to_owned()));
}

#[test]
fn a_leader_that_resigns_is_followed_by_each_in_turn() {
    let mut machine = cluster(4, &[&[1, 2, 3, 4], &[1]]);
    machine.set_isr(0, &[1, 3, 4]);
    let resignation = Resignation::Leadership { successor: None };
    let mut resign = |node| {
        let request = Request::Resign {
            node: NodeId(node),
            epoch: machine.epoch(node),
            partitions: vec![(P0, resignation), (partition(1), resignation)],
        };
        (machine.commit(&request), machine.shown(0))
    };
    let one = Ok(Reply::Resign(1));
    assert_eq!(resign(1), (one.clone(), "3@1 1i 2o 3i 4i".to_owned()));
    assert_eq!(resign(3), (one.clone(), "4@2 1i 2o 3i 4i".to_owned()));
    assert_eq!(resign(4), (one, "1@3 1i 2o 3i 4i".to_owned()));
    // Resigning has no effect for a follower, or for a leader that is alone in the ISR.
    let none = Ok(Reply::Resign(0));
    assert_eq!(resign(2), (none, "1@3 1i 2o 3i 4i".to_owned()));
    assert_eq!(machine.shown(1), "1@0 1i");
}

#[test]
fn only_an_order_elects_outside_the_eligible_and_then_the_greatest_log() {
    let mut machine = cluster(4, &[&[1, 2, 3, 4]]);
    machine.set_isr(0, &[1]);
    machine.fence(&[1]);
    assert_eq!(machine.shown(0), "-@1 1e 2o 3o 4o");
    let mut ends = LogEnds::default();
    let unclean = |ends: &LogEnds| Election::Unclean(ends.clone());
    assert!(ends.tell(machine.image(), P0, end(&machine, 2, 0, 9)));
    assert!(ends.tell(machine.image(), P0, end(&machine, 3, 1, 5)));
    let unknown = Err(DecideError::LogEndUnknown { node: NodeId(4) });
    assert_eq!(elect(&mut machine, unclean(&ends), 0), unknown);
    assert!(ends.tell(machine.image(), P0, end(&machine, 4, 1, 4)));
    // A restart invalidates the broker's earlier report.
    machine.restart(2);
    let unknown = Err(DecideError::LogEndUnknown { node: NodeId(2) });
    assert_eq!(elect(&mut machine, unclean(&ends), 0), unknown);
    assert!(ends.tell(machine.image(), P0, end(&machine, 2, 0, 8)));
    assert_eq!(elect(&mut machine, unclean(&ends), 0), Ok(()));
    assert_eq!(machine.shown(0), "3@2 1o 2o 3i 4o");
    let partition = machine.partition(P0);
    assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
    let needless = Err(DecideError::ElectionNotNeeded);
    assert_eq!(elect(&mut machine, unclean(&ends), 0), needless);
    // The unclean epoch outlives its leader, because other replicas may still have records from
    // earlier epochs.
    machine.set_isr(0, &[2, 3]);
    machine.fence(&[3]);
    assert_eq!(machine.shown(0), "2@3 1o 2i 3o 4o");
    assert_eq!(machine.partition(P0).unclean_epoch, LeaderEpoch::new(2));
}

#[test]
fn no_order_elects_a_replica_that_is_not_there() {
    let mut machine = cluster(3, &[&[1, 2]]);
    machine.fence(&[1, 2]);
    let unclean = Election::Unclean(LogEnds::default());
    let refusal = Err(DecideError::EligibleLeadersNotAvailable);
    assert_eq!(elect(&mut machine, unclean, 0), refusal);
}

/// Creates a topic with the given durability whose three brokers all lose power and records at
/// once.
fn after_power_loss(durability: &str) -> Machine {
    use controller::request::{FoundLogs, LogCondition};

    let mut machine = cluster(3, &[&[1, 2, 3]]);
    let value = ConfigOperation::Set(durability.to_owned());
    let resource = ConfigResource::Topic(name("t0"));
    machine.edit(resource, "durability", value).unwrap();
    for node in 1..=3 {
        let again = Registration {
            logs: FoundLogs {
                others: LogCondition::Lost,
                ..FoundLogs::ALL_INTACT
            },
            ..registration(node)
        };
        machine.register(again).unwrap();
    }
    assert_eq!(machine.shown(0), "-@3 1o 2o 3o");
    machine
}

#[test]
fn the_durability_that_the_replicas_report_counts_and_not_that_of_the_controller() {
    for (of_controller, is_synced, elected) in [("os", true, 0), ("group", false, 1)] {
        let mut machine = after_power_loss(of_controller);
        let mut ends = LogEnds::default();
        for node in 1..=3 {
            let end = LogEnd {
                is_synced: Some(is_synced),
                ..end(&machine, node, 0, 50)
            };
            assert!(ends.tell(machine.image(), P0, end));
        }
        let reply = machine.commit(&Request::RecoverPartitions(ends));
        assert_eq!(reply, Ok(Reply::RecoverPartitions(elected)));
    }
}

#[test]
fn after_a_power_failure_the_greatest_log_leads_where_the_topic_allows_it() {
    let mut machine = after_power_loss("os");
    let mut ends = LogEnds::default();
    let recovered = |count| Ok(Reply::RecoverPartitions(count));
    for (node, last_epoch, offset) in [(1, 0, 50), (2, 0, 70)] {
        assert!(ends.tell(machine.image(), P0, end(&machine, node, last_epoch, offset)));
        let early = machine.commit(&Request::RecoverPartitions(ends.clone()));
        assert_eq!(early, recovered(0), "the third log may be the greatest");
    }
    assert!(ends.tell(machine.image(), P0, end(&machine, 3, 0, 70)));
    // All replicas must be available, because a fenced one may have the longest log.
    machine.fence(&[3]);
    let early = machine.commit(&Request::RecoverPartitions(ends.clone()));
    assert_eq!(early, recovered(0));
    machine.unfence(3);
    let elected = machine.commit(&Request::RecoverPartitions(ends.clone()));
    assert_eq!(elected, recovered(1));
    assert_eq!(machine.shown(0), "2@4 1o 2i 3o");
    ends.retain_leaderless(machine.image());
    assert_eq!(ends, LogEnds::default());
}

#[test]
fn where_acknowledged_records_are_synced_nobody_is_elected_without_an_order() {
    let mut machine = after_power_loss("group");
    let mut ends = LogEnds::default();
    for node in 1..=3 {
        assert!(ends.tell(machine.image(), P0, end(&machine, node, 0, 1)));
    }
    let recovered = machine.commit(&Request::RecoverPartitions(ends.clone()));
    assert_eq!(recovered, Ok(Reply::RecoverPartitions(0)));
    assert_eq!(elect(&mut machine, Election::Unclean(ends), 0), Ok(()));
    assert_eq!(machine.shown(0), "1@4 1i 2o 3o");
}

#[test]
fn log_ends_count_only_for_the_present_epochs() {
    let mut machine = cluster(2, &[&[1, 2]]);
    let mut ends = LogEnds::default();
    let early = end(&machine, 2, 0, 1);
    assert!(!ends.tell(machine.image(), P0, early), "there is a leader");
    machine.fence(&[1, 2]);
    assert!(
        !ends.tell(machine.image(), P0, early),
        "of an earlier epoch"
    );
    assert!(ends.tell(machine.image(), P0, end(&machine, 2, 0, 1)));
}

/// Registers a broker whose data directory was not shut down cleanly by its last run.
fn restart_uncleanly(machine: &mut Machine, node: i32, restarting: &[i32]) {
    let again = Registration {
        stopped_runs: vec![[0xEE; 16]],
        restarting: restarting.iter().copied().map(NodeId).collect(),
        ..registration(node)
    };
    machine.register(again).unwrap();
}

/// Reports log ends, all in epoch 0, and returns the resulting summary of the partition.
fn report(machine: &mut Machine, offsets: &[(i32, i64)]) -> String {
    let mut ends = LogEnds::default();
    for &(node, offset) in offsets {
        assert!(ends.tell(machine.image(), P0, end(machine, node, 0, offset)));
    }
    machine.commit(&Request::RecoverPartitions(ends)).unwrap();
    machine.shown(0)
}

#[test]
fn a_replica_keeps_its_place_only_if_its_last_run_shut_down_every_directory() {
    for (other_directory, shown) in [(None, "1@2 1i 2e"), (Some([0xEE; 16]), "-@1 1k 2e")] {
        let mut machine = cluster(2, &[&[1, 2]]);
        machine.set_min_isr(2);
        machine.fence(&[2, 1]);
        let last_run = machine.image().broker(NodeId(1)).unwrap().run.id;
        let again = Registration {
            stopped_runs: vec![last_run, other_directory.unwrap_or(last_run)],
            ..registration(1)
        };
        machine.register(again).unwrap();
        assert_eq!(machine.shown(0), shown);
    }
}

#[test]
fn after_a_crash_of_all_nodes_the_longer_of_two_logs_is_elected() {
    for min_isr in [1, 2] {
        let mut machine = cluster(3, &[&[1, 2, 3]]);
        machine.set_min_isr(min_isr);
        machine.fence(&[1]);
        restart_uncleanly(&mut machine, 2, &[3]);
        assert_eq!(report(&mut machine, &[(2, 500)]), "-@2 1o 2k 3k");
        // Restarting the restored node does not make it electable, even after a clean shutdown.
        machine.restart(2);
        restart_uncleanly(&mut machine, 3, &[]);
        assert_eq!(report(&mut machine, &[(2, 500)]), "-@2 1o 2k 3k");
        assert!(report(&mut machine, &[(2, 500), (3, 600)]).starts_with("3@3"));
        assert_eq!(machine.partition(P0).unclean_epoch, None);
    }
}

#[test]
fn the_last_in_sync_replica_is_compared_with_all_others_after_a_crash() {
    for (own_end, shown) in [(500, "2@2 1o 2i 3o"), (600, "1@2 1i 2o 3o")] {
        let mut machine = cluster(3, &[&[1, 2, 3]]);
        machine.set_isr(0, &[1]);
        restart_uncleanly(&mut machine, 1, &[]);
        let waiting = report(&mut machine, &[(1, own_end), (3, 400)]);
        assert_eq!(waiting, "-@1 1k 2o 3o");
        let all = [(1, own_end), (2, 550), (3, 400)];
        assert_eq!(report(&mut machine, &all), shown);
    }
}

#[test]
fn of_equal_logs_the_one_that_was_in_sync_is_elected() {
    let mut machine = cluster(2, &[&[1, 2]]);
    machine.fence(&[1]);
    machine.restart(1);
    restart_uncleanly(&mut machine, 2, &[]);
    assert_eq!(report(&mut machine, &[(1, 500), (2, 500)]), "2@3 1o 2i");
}

#[test]
fn a_replica_that_waits_for_a_comparison_leads_when_the_other_is_taken_away() {
    let mut machine = cluster(2, &[&[1]]);
    let reassign = |replicas| Request::AlterPartitionReassignments {
        assignments: vec![ReplicaAssignment {
            partition: named(0),
            replicas,
        }],
        allow_replication_factor_change: true,
    };
    machine
        .commit(&reassign(Some(vec![NodeId(1), NodeId(2)])))
        .unwrap();
    restart_uncleanly(&mut machine, 1, &[]);
    assert_eq!(machine.partition(P0).leader, None);
    machine.commit(&reassign(None)).unwrap();
    assert_eq!(machine.shown(0), "1@2 1i");
}

#[test]
fn an_order_elects_the_only_replica_after_its_disk_was_lost() {
    let mut machine = cluster(2, &[&[1]]);
    machine.fence(&[1]);
    let unregister = Request::UnregisterBroker(NodeId(1));
    machine.commit(&unregister).unwrap();
    machine.restart(1);
    assert_eq!(machine.shown(0), "-@1 1o");
    let unclean = Election::Unclean(LogEnds::default());
    assert_eq!(elect(&mut machine, unclean, 0), Ok(()));
    assert_eq!(machine.shown(0), "1@2 1i");
}

#[test]
fn the_last_in_sync_replica_leads_at_once_if_its_disk_is_newer_than_the_departure_of_the_others() {
    let mut machine = cluster(2, &[&[1, 2]]);
    machine.fence(&[2, 1]);
    let again = Registration {
        stopped_runs: vec![[0xEE; 16]],
        recent_logs: [machine.partition(P0).replicas[0].incarnation].into(),
        ..registration(1)
    };
    machine.register(again).unwrap();
    assert_eq!(machine.shown(0), "1@2 1i 2o");
}
