//! Leaders: the high watermark, ISR changes, fetch validation and leadership checks.

use std::collections::BTreeSet;
use std::time::Duration;

use replica::{
    Acknowledgement, Broker, BrokerEpoch, EpochEnd, Error, Fetch, Leader, Proposal, Relation,
};
use types::{Incarnation, NodeId};

use crate::support::{Committed, at, broker, calm, epoch, fetch, log, offset};

const LIMITS: replica::LagLimits = crate::support::limits(Duration::from_secs(30));

/// Returns a leader with 100 persisted records of epoch 4 and a high watermark of 90.
pub(crate) fn leader(committed: &Committed) -> Leader {
    let (node, log) = (NodeId(0), log(100, 100));
    let partition = committed.partition();
    Leader::new(node, &partition, log, offset(90), LIMITS, at(0)).unwrap()
}

/// Delivers a fetch from a follower whose log matches.
pub(crate) fn fetched(leader: &mut Leader, node: i32, persisted_end: i64, end: i64, ms: u64) {
    let known = EpochEnd {
        epoch: epoch(4),
        end: offset(100_000),
    };
    let fetch = fetch(persisted_end, end);
    let relation = leader.fetched(broker(node), &fetch, Some(known), None, at(ms));
    assert_eq!(relation, Ok(Relation::Matches));
}

pub(crate) fn proposed(leader: &mut Leader, ms: u64) -> Option<Vec<i32>> {
    let nodes = |proposal: &Proposal| proposal.isr.iter().map(|it| it.node.0).collect();
    leader.poll(&calm, at(ms)).map(nodes)
}

#[test]
fn a_single_replica_commits_its_persisted_records() {
    let mut leader = leader(&Committed::new(1, 1, 1));
    assert_eq!(leader.high_watermark(), offset(100));
    leader.update_log(log(100, 105), at(1));
    assert_eq!(
        leader.acknowledgement(offset(105)),
        Acknowledgement::Pending
    );
    leader.update_log(log(105, 105), at(2));
    assert_eq!(
        leader.acknowledgement(offset(105)),
        Acknowledgement::Committed
    );
    assert_eq!(leader.poll(&calm, at(99_999)), None);
    assert_eq!(leader.deadline(at(99_999)), None);
}

#[test]
fn the_log_starts_of_followers_count_only_in_the_isr() {
    let mut leader = leader(&Committed::new(4, 3, 1));
    let known = EpochEnd {
        epoch: epoch(4),
        end: offset(100),
    };
    for (node, log_start) in [(1, 40), (3, 80)] {
        let fetch = Fetch {
            log_start: offset(log_start),
            ..fetch(100, 100)
        };
        let relation = leader.fetched(broker(node), &fetch, Some(known), None, at(1));
        assert_eq!(relation, Ok(Relation::Matches));
    }
    assert_eq!(
        leader.follower_log_starts().collect::<Vec<_>>(),
        [offset(40)]
    );
}

#[test]
fn the_high_watermark_waits_for_every_in_sync_replica() {
    let mut leader = leader(&Committed::new(3, 3, 2));
    fetched(&mut leader, 1, 100, 100, 1);
    assert_eq!(
        (leader.high_watermark(), leader.latest_offset()),
        (offset(90), None)
    );
    fetched(&mut leader, 2, 95, 100, 2);
    assert_eq!(
        (leader.high_watermark(), leader.latest_offset()),
        (offset(95), None)
    );
    fetched(&mut leader, 2, 100, 100, 3);
    assert_eq!(leader.latest_offset(), Some(offset(100)));
    leader.update_log(log(100, 110), at(4));
    fetched(&mut leader, 1, 110, 110, 5);
    fetched(&mut leader, 2, 110, 110, 5);
    // The high watermark also waits for the leader's own sync.
    assert_eq!(leader.high_watermark(), offset(100));
    leader.update_log(log(107, 110), at(6));
    assert_eq!(leader.high_watermark(), offset(107));
}

#[test]
fn the_high_watermark_does_not_fall_when_a_replica_reports_a_lower_end() {
    let mut leader = leader(&Committed::new(3, 3, 2));
    fetched(&mut leader, 1, 100, 100, 1);
    fetched(&mut leader, 2, 100, 100, 1);
    assert_eq!(leader.high_watermark(), offset(100));
    fetched(&mut leader, 2, 95, 95, 2);
    assert_eq!(leader.high_watermark(), offset(100));
    assert_eq!(
        leader.acknowledgement(offset(100)),
        Acknowledgement::Committed
    );
}

#[test]
fn nothing_is_accepted_or_committed_below_min_isr() {
    let mut committed = Committed::new(3, 2, 2);
    let mut leader = leader(&committed);
    leader.update_log(log(110, 110), at(1));
    fetched(&mut leader, 1, 105, 110, 1);
    assert_eq!(leader.high_watermark(), offset(105));
    leader.update_metadata(&committed.next(&[0]).partition(), at(2));
    assert!(!leader.has_enough_replicas());
    let statuses = [105, 110].map(|end| leader.acknowledgement(offset(end)));
    let want = [
        Acknowledgement::Committed,
        Acknowledgement::NotEnoughReplicas,
    ];
    assert_eq!(statuses, want);
    committed.min_isr = 1;
    leader.update_metadata(&committed.partition(), at(3));
    assert_eq!(leader.high_watermark(), offset(110));
}

#[test]
fn a_proposed_replica_counts_while_the_proposal_is_pending() {
    let mut leader = leader(&Committed::new(3, 2, 2));
    fetched(&mut leader, 1, 100, 100, 1);
    fetched(&mut leader, 2, 100, 100, 1);
    assert_eq!(proposed(&mut leader, 1), Some(vec![0, 1, 2]));
    leader.update_log(log(110, 110), at(2));
    fetched(&mut leader, 1, 110, 110, 3);
    assert_eq!(leader.high_watermark(), offset(100));
}

#[test]
fn a_replica_counts_until_its_removal_is_committed() {
    let mut committed = Committed::new(3, 3, 2);
    let mut leader = leader(&committed);
    fetched(&mut leader, 1, 100, 100, 1);
    fetched(&mut leader, 2, 100, 100, 1);
    leader.update_log(log(110, 110), at(1_000));
    fetched(&mut leader, 1, 110, 110, 1_001);
    assert_eq!(leader.deadline(at(1_001)), Some(at(2_250)));
    assert_eq!(proposed(&mut leader, 2_249), None);
    assert_eq!(proposed(&mut leader, 2_250), Some(vec![0, 1]));
    leader.update_log(log(110, 111), at(2_251));
    assert_eq!(leader.high_watermark(), offset(100));
    leader.update_metadata(&committed.next(&[0, 1]).partition(), at(2_300));
    assert_eq!(leader.high_watermark(), offset(110));
}

#[test]
fn a_proposal_is_repeated_unchanged_until_the_partition_epoch_moves() {
    let mut committed = Committed::new(4, 2, 2);
    let mut leader = leader(&committed);
    fetched(&mut leader, 1, 100, 100, 1);
    fetched(&mut leader, 2, 100, 100, 1);
    let first = leader.poll(&calm, at(1)).cloned().unwrap();
    assert_eq!(first.isr, [0, 1, 2].map(broker));
    fetched(&mut leader, 3, 100, 100, 2);
    // The broker registers again, so the controller will reject the proposal and increment the
    // partition epoch.
    committed.replicas[2].broker.epoch = BrokerEpoch(77);
    leader.update_metadata(&committed.partition(), at(3));
    assert_eq!(leader.poll(&calm, at(300)), None);
    assert_eq!(leader.deadline(at(300)), Some(at(301)));
    assert_eq!(leader.poll(&calm, at(301)), Some(&first));
    leader.resend(at(302));
    assert_eq!(leader.poll(&calm, at(302)), Some(&first));
    leader.update_metadata(&committed.next(&[0, 1]).partition(), at(303));
    assert_eq!(proposed(&mut leader, 303), Some(vec![0, 1, 3]));
}

#[test]
fn a_replica_joins_only_once_it_reaches_the_epoch_start() {
    let mut leader = leader(&Committed::new(3, 2, 2));
    // The follower is past the high watermark, but has not reached the start of the epoch.
    fetched(&mut leader, 2, 95, 100, 1);
    assert_eq!(proposed(&mut leader, 1), None);
    fetched(&mut leader, 2, 100, 100, 2);
    assert_eq!(proposed(&mut leader, 2), Some(vec![0, 1, 2]));
}

#[test]
fn a_replica_does_not_join_below_the_high_watermark_or_while_it_is_fenced() {
    let mut committed = Committed::new(3, 2, 2);
    committed.replicas[2].may_join = false;
    let mut leader = leader(&committed);
    leader.update_log(log(120, 120), at(1));
    fetched(&mut leader, 1, 120, 120, 1);
    fetched(&mut leader, 2, 120, 120, 1);
    assert_eq!(proposed(&mut leader, 1), None);
    committed.replicas[2].may_join = true;
    leader.update_metadata(&committed.partition(), at(2));
    fetched(&mut leader, 2, 119, 120, 2);
    assert_eq!(proposed(&mut leader, 2), None);
    fetched(&mut leader, 2, 120, 120, 3);
    assert_eq!(proposed(&mut leader, 3), Some(vec![0, 1, 2]));
}

#[test]
pub(crate) fn a_readded_replica_does_not_inherit_earlier_progress() {
    let mut committed = Committed::new(3, 2, 2);
    let mut leader = leader(&committed);
    fetched(&mut leader, 1, 100, 100, 1);
    fetched(&mut leader, 2, 100, 100, 1);
    assert_eq!(proposed(&mut leader, 1), Some(vec![0, 1, 2]));
    // The leader sees the removal and the addition in one update.
    committed.replicas[2].incarnation = Incarnation(7);
    leader.update_metadata(&committed.next(&[0, 1]).partition(), at(2));
    assert_eq!(proposed(&mut leader, 2), None);
    fetched(&mut leader, 2, 100, 100, 3);
    assert_eq!(proposed(&mut leader, 3), Some(vec![0, 1, 2]));
}

#[test]
fn a_distant_follower_joins_and_stays_under_continuous_load() {
    const SYNC_MS: i64 = 10;
    for round_trip in [40, 100, 200] {
        let mut committed = Committed::new(3, 2, 2);
        let mut leader = leader(&committed);
        let mut joined_at = None;
        // One record is appended every millisecond, and follower 1 persists it immediately.
        for ms in 0..10_000_i64 {
            let (now, end) = (ms.unsigned_abs(), 1_000 + ms);
            leader.update_log(log(end, end), at(now));
            fetched(&mut leader, 1, end, end, now);
            let received = end - ms % round_trip - round_trip;
            if ms % round_trip == 0 {
                fetched(&mut leader, 2, received - round_trip, received, now);
            } else if ms % round_trip == SYNC_MS {
                let progress = Fetch {
                    wants_records: false,
                    last_epoch: None,
                    ..fetch(received, received)
                };
                leader
                    .fetched(broker(2), &progress, None, None, at(now))
                    .unwrap();
            }
            if let Some(isr) = proposed(&mut leader, now) {
                assert_eq!(isr, [0, 1, 2], "at {ms} ms, round trip {round_trip} ms");
                leader.update_metadata(&committed.next(&isr).partition(), at(now));
                joined_at = Some(ms);
            }
        }
        assert!(joined_at.is_some_and(|ms| ms < 1_000), "{joined_at:?}");
    }
}

#[test]
fn the_high_watermark_waits_only_briefly_for_a_follower_that_does_not_join() {
    let mut leader = leader(&Committed::new(3, 2, 2));
    fetched(&mut leader, 2, 50, 50, 1);
    leader.update_log(log(110, 110), at(2));
    fetched(&mut leader, 1, 110, 110, 2);
    fetched(&mut leader, 2, 100, 100, 40);
    leader.update_log(log(120, 120), at(41));
    fetched(&mut leader, 1, 120, 120, 41);
    assert_eq!(leader.high_watermark(), offset(110));
    assert_eq!(leader.deadline(at(41)), Some(at(540)));
    assert_eq!(proposed(&mut leader, 540), None);
    assert_eq!(leader.high_watermark(), offset(120));
}

#[test]
fn tombstones_are_kept_for_a_follower_while_it_catches_up() {
    let mut leader = leader(&Committed::new(3, 2, 2));
    fetched(&mut leader, 1, 100, 100, 1);
    assert_eq!(leader.tombstones_needed_from(at(1)), None);
    fetched(&mut leader, 2, 30, 40, 1);
    assert_eq!(leader.tombstones_needed_from(at(30_000)), Some(offset(30)));
    assert_eq!(leader.tombstones_needed_from(at(30_001)), None);
}

/// Appends `count` records one at a time, which followers 1 and 2 persist after `latencies`
/// milliseconds. Returns the time and ISR of the first proposal.
fn append_records(leader: &mut Leader, latencies: [u64; 2], count: i64) -> Option<(u64, Vec<i32>)> {
    let [fast, slow] = latencies;
    for round in 0..count {
        let start = 10_000 + round.unsigned_abs() * (slow + 1);
        let end = 101 + round;
        leader.update_log(log(end, end), at(start));
        for (node, latency) in [(1, fast), (2, slow)] {
            while let Some(due) = leader
                .deadline(at(start))
                .filter(|&due| due < at(start + latency))
            {
                let ms = u64::try_from(due.since_start().as_millis()).unwrap();
                if let Some(nodes) = proposed(leader, ms) {
                    return Some((ms, nodes));
                }
            }
            fetched(leader, node, end, end, start + latency);
        }
    }
    None
}

#[test]
fn a_replica_that_is_slower_than_its_peers_for_a_second_leaves() {
    let new = || {
        let mut leader = leader(&Committed::new(3, 3, 2));
        fetched(&mut leader, 1, 100, 100, 1);
        fetched(&mut leader, 2, 100, 100, 1);
        leader
    };
    assert_eq!(append_records(&mut new(), [5, 240], 50), None);
    assert_eq!(append_records(&mut new(), [5, 300], 3), None);
    // The follower is slow from 10,250 ms. One second later, it next exceeds the limit during the
    // fifth append.
    let removal = append_records(&mut new(), [5, 300], 50);
    assert_eq!(removal, Some((11_454, vec![0, 1])));
    // The follower stays if its peer is almost as slow.
    assert_eq!(append_records(&mut new(), [100, 300], 50), None);
}

#[test]
fn a_stalled_replica_with_a_hung_disk_leaves_early_unless_it_is_needed() {
    for (min_isr, peer_end, isr) in [(2, 110, Some(vec![0, 1])), (3, 110, None), (2, 100, None)] {
        let mut leader = leader(&Committed::new(3, 3, min_isr));
        fetched(&mut leader, 1, 100, 100, 1);
        fetched(&mut leader, 2, 100, 100, 1);
        leader.set_hung_disks(&[broker(1).node, broker(2).node]);
        leader.update_log(log(110, 110), at(1_000));
        fetched(&mut leader, 1, peer_end, peer_end, 1_005);
        assert_eq!(proposed(&mut leader, 1_299), None);
        assert_eq!(proposed(&mut leader, 1_300), isr);
    }
}

#[test]
fn replicas_needed_for_min_isr_leave_only_after_the_maximum_lag_time() {
    let mut leader = leader(&Committed::new(2, 2, 2));
    fetched(&mut leader, 1, 100, 100, 1);
    leader.update_log(log(110, 110), at(1_000));
    assert_eq!(leader.deadline(at(9_000)), Some(at(31_000)));
    assert_eq!(proposed(&mut leader, 30_999), None);
    assert_eq!(proposed(&mut leader, 31_000), Some(vec![0]));
}

#[test]
fn a_removed_replica_rejoins_only_after_a_new_fetch() {
    let mut committed = Committed::new(2, 2, 2);
    let mut leader = leader(&committed);
    fetched(&mut leader, 1, 100, 100, 1);
    // The follower still has all committed records, because nothing can be committed without it.
    leader.update_metadata(&committed.next(&[0]).partition(), at(2));
    assert_eq!(proposed(&mut leader, 3), None);
    fetched(&mut leader, 1, 100, 100, 4);
    assert_eq!(proposed(&mut leader, 4), Some(vec![0, 1]));
}

#[test]
fn a_replica_that_was_slow_to_catch_up_joins_an_idle_partition_after_a_second() {
    let mut leader = leader(&Committed::new(3, 2, 2));
    fetched(&mut leader, 1, 100, 100, 1);
    fetched(&mut leader, 2, 50, 50, 1);
    fetched(&mut leader, 2, 100, 100, 300);
    assert_eq!(proposed(&mut leader, 300), None);
    // The partition is idle, so only the deadline can trigger the proposal.
    assert_eq!(leader.deadline(at(300)), Some(at(1_300)));
    assert_eq!(proposed(&mut leader, 1_300), Some(vec![0, 1, 2]));
}

#[test]
fn a_fetch_with_a_stale_broker_epoch_is_rejected() {
    let mut committed = Committed::new(2, 2, 2);
    let mut leader = leader(&committed);
    fetched(&mut leader, 1, 100, 100, 1);
    leader.update_log(log(110, 110), at(2));
    fetched(&mut leader, 1, 100, 110, 2);
    committed.replicas[1].broker.epoch = BrokerEpoch(77);
    leader.update_metadata(&committed.partition(), at(3));
    let (current, got) = (BrokerEpoch(77), BrokerEpoch(1));
    let refused = leader.fetched(broker(1), &fetch(110, 110), None, None, at(4));
    assert_eq!(refused, Err(Error::BrokerEpochMismatch { current, got }));
    assert_eq!(leader.high_watermark(), offset(100));
}

#[test]
fn fetches_with_a_wrong_epoch_or_sender_are_rejected() {
    let mut leader = leader(&Committed::new(2, 2, 2));
    let in_epoch = |number| Fetch {
        leader_epoch: epoch(number),
        ..fetch(100, 100)
    };
    let mut send = |from: Broker, fetch: Fetch| leader.fetched(from, &fetch, None, None, at(1));
    let (current, got) = (epoch(5), epoch(4));
    let ended = Err(Error::LeaderEpochEnded { current, got });
    assert_eq!(send(broker(1), in_epoch(4)), ended);
    let got = epoch(6);
    let unknown = Err(Error::LeaderEpochUnknown { current, got });
    assert_eq!(send(broker(1), in_epoch(6)), unknown);
    for node in [0, 2, -1] {
        let refused = Err(Error::NotReplica { node: NodeId(node) });
        assert_eq!(send(broker(node), in_epoch(5)), refused);
    }
    // The first fetch has a persisted end above its offset. The second has an epoch that the log
    // does not know.
    assert_eq!(send(broker(1), fetch(101, 100)), Err(Error::InvalidFetch));
    assert_eq!(send(broker(1), fetch(100, 100)), Err(Error::InvalidFetch));
}

#[test]
fn a_log_with_the_same_epochs_and_another_last_batch_does_not_match() {
    let known = EpochEnd {
        epoch: epoch(4),
        end: offset(100),
    };
    for (last_checksum, ours, want, high_watermark) in [
        (Some(7), Some(8), Relation::Conflicts, 90),
        (Some(7), Some(7), Relation::Matches, 100),
        (Some(7), None, Relation::Matches, 100),
        (None, Some(8), Relation::Matches, 100),
    ] {
        let mut leader = leader(&Committed::new(2, 2, 2));
        let fetch = Fetch {
            last_checksum,
            ..fetch(100, 100)
        };
        let relation = leader.fetched(broker(1), &fetch, Some(known), ours, at(1));
        assert_eq!(relation, Ok(want));
        assert_eq!(leader.high_watermark(), offset(high_watermark));
    }
}

#[test]
fn a_diverging_fetch_does_not_advance_the_high_watermark() {
    let mut leader = leader(&Committed::new(2, 2, 2));
    let ends_at = |number, end| EpochEnd {
        epoch: epoch(number),
        end: offset(end),
    };
    // The leader's log either lacks the epoch or ends it earlier.
    for known in [ends_at(3, 80), ends_at(4, 98)] {
        let relation = leader.fetched(broker(1), &fetch(100, 100), Some(known), None, at(1));
        assert_eq!(relation, Ok(Relation::Diverges(known)));
        assert_eq!(leader.high_watermark(), offset(90));
    }
    fetched(&mut leader, 1, 100, 100, 2);
    assert_eq!(leader.high_watermark(), offset(100));
}

#[test]
fn the_low_watermark_advances_once_followers_adopt_the_log_start() {
    let mut leader = leader(&Committed::new(2, 2, 1));
    let mut deleted = log(100, 100);
    deleted.start = offset(50);
    leader.update_log(deleted, at(1));
    for end in [0, 49] {
        let relation = leader.fetched(broker(1), &fetch(end, end), None, None, at(1));
        assert_eq!(relation, Ok(Relation::StartsLater));
    }
    assert_eq!(leader.low_watermark(), offset(0));
    let follower = Fetch {
        log_start: offset(50),
        last_epoch: None,
        ..fetch(50, 50)
    };
    let relation = leader.fetched(broker(1), &follower, None, None, at(2));
    assert_eq!(relation, Ok(Relation::Matches));
    assert_eq!(leader.low_watermark(), offset(50));
}

#[test]
fn a_deletion_waits_for_a_replica_that_is_down_only_while_it_can_be_elected() {
    for (min_isr, low_watermark) in [(1, 50), (2, 0)] {
        let mut committed = Committed::new(2, 1, min_isr);
        committed.replicas[1].may_join = false;
        let mut leader = leader(&committed);
        let mut deleted = log(100, 100);
        deleted.start = offset(50);
        leader.update_log(deleted, at(1));
        assert_eq!(leader.low_watermark(), offset(low_watermark));
    }
}

#[test]
fn a_log_that_has_reached_an_epoch_cannot_lead_in_it() {
    let mut committed = Committed::new(1, 1, 1);
    committed.leader_epoch = 4;
    let partition = committed.partition();
    let refused = Leader::new(NodeId(0), &partition, log(9, 9), offset(9), LIMITS, at(0));
    let (epoch, reached) = (epoch(4), epoch(4));
    assert_eq!(refused.unwrap_err(), Error::EpochInLog { epoch, reached });
}

/// Returns whether responses from the replicas in `confirmed_by` are enough to confirm the
/// leadership.
fn is_confirmed_by(committed: &Committed, confirmed_by: &[i32]) -> bool {
    let partition = committed.partition();
    let lag = LIMITS;
    let leader = Leader::new(NodeId(0), &partition, log(100, 100), offset(90), lag, at(0));
    let confirmed_by: BTreeSet<NodeId> = confirmed_by.iter().copied().map(NodeId).collect();
    leader
        .unwrap()
        .leadership_check()
        .is_confirmed(&confirmed_by)
}

#[test]
pub(crate) fn leadership_is_confirmed_when_no_newer_leader_can_have_committed() {
    // Any in-sync replica may have been elected, and may commit with followers that this leader
    // does not know about.
    let all_in_sync = Committed::new(3, 3, 2);
    assert!(!is_confirmed_by(&all_in_sync, &[]));
    assert!(!is_confirmed_by(&all_in_sync, &[2]));
    assert!(is_confirmed_by(&all_in_sync, &[1, 2]));
    // Replicas outside the ISR cannot be elected.
    assert!(is_confirmed_by(&Committed::new(3, 2, 1), &[1]));
    assert!(is_confirmed_by(&Committed::new(3, 1, 1), &[]));
    // Below `min.insync.replicas`, former ISR members can be elected too.
    assert!(!is_confirmed_by(&Committed::new(3, 1, 2), &[]));
    assert!(is_confirmed_by(&Committed::new(1, 1, 1), &[]));
}

#[test]
fn a_proposed_replica_must_also_confirm_leadership() {
    let committed = Committed::new(3, 2, 1);
    let partition = committed.partition();
    let lag = LIMITS;
    let leader = Leader::new(NodeId(0), &partition, log(100, 100), offset(90), lag, at(0));
    let mut leader = leader.unwrap();
    let matching = Fetch {
        last_epoch: None,
        ..fetch(100, 100)
    };
    leader
        .fetched(broker(2), &matching, None, None, at(1))
        .unwrap();
    assert!(
        leader.poll(&calm, at(2)).is_some(),
        "the follower is proposed"
    );
    let confirmed_by = |nodes: &[i32]| nodes.iter().copied().map(NodeId).collect();
    assert!(!leader.leadership_check().is_confirmed(&confirmed_by(&[1])));
    assert!(
        leader
            .leadership_check()
            .is_confirmed(&confirmed_by(&[1, 2]))
    );
}
