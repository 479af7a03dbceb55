//! Large workloads that must finish quickly even in a debug build.

use coordinator::{Join, Request};

use crate::support::{DELAY_MS, Harness, claim, commit, legacy_join, sync};

#[test]
fn a_thousand_groups_of_three_become_stable() {
    let mut harness = Harness::new();
    let mut request_ids = Vec::new();
    for index in 0..1_000 {
        for client in ["a", "b", "c"] {
            let join = Join {
                group: format!("group-{index}").parse().unwrap(),
                ..legacy_join(client)
            };
            request_ids.push(harness.send(Request::Join(Box::new(join))));
        }
    }
    harness.sync_log();
    harness.advance(2 * DELAY_MS);
    for members in request_ids.chunks(3) {
        let joined: Vec<_> = members
            .iter()
            .map(|&request_id| harness.joined(request_id))
            .collect();
        let leaders = joined.iter().filter(|joined| joined.members.len() == 3);
        assert_eq!(leaders.count(), 1);
    }
}

#[test]
fn five_hundred_members_share_one_generation_and_commit() {
    let mut harness = Harness::new();
    let request_ids: Vec<_> = (0..500)
        .map(|index| harness.send_join(legacy_join(&format!("client-{index}"))))
        .collect();
    harness.advance(2 * DELAY_MS);
    let joined: Vec<_> = request_ids
        .iter()
        .map(|&request_id| harness.joined(request_id))
        .collect();
    let claims: Vec<_> = joined.iter().map(claim).collect();
    let waiting: Vec<_> = claims
        .iter()
        .map(|claim| harness.send(Request::Sync(sync(claim, &claims))))
        .collect();
    harness.sync_log();
    for request_id in waiting {
        let synced = harness.sync_response(request_id).unwrap();
        assert!(!synced.assignment.is_empty());
    }
    for offset in 0..10 {
        for (claim, partition) in claims.iter().zip(0..) {
            let commit = commit(claim.clone(), "t", partition, offset);
            harness.send(Request::OffsetCommit(commit));
        }
        harness.sync_log();
    }
    assert_eq!(harness.coordinator.persistent().offset_count(), 500);
}
