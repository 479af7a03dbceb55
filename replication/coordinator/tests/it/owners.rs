//! Each user's share of a coordinator's limits.

use coordinator::{AppendFailure, OffsetCommit, Request, Response, Settings};
use types::Principal;

use crate::support::{Harness, commit, non_member};

fn request(group: &str, partition: i32) -> Request {
    Request::OffsetCommit(OffsetCommit {
        group: group.parse().unwrap(),
        ..commit(non_member(), "t", partition, 1)
    })
}

/// Sends commits without waiting, and returns how many of them succeed.
fn accepted(harness: &mut Harness, user: &str, requests: impl Iterator<Item = Request>) -> usize {
    let sent: Vec<_> = requests
        .map(|it| harness.send_as(Principal::user(user), it))
        .collect();
    harness.sync_log();
    let kept = Response::OffsetCommit(Ok(vec![Ok(())]));
    let responses = sent.into_iter().map(|it| harness.take_response(it));
    responses.filter(|it| *it == kept).count()
}

fn fill_groups(harness: &mut Harness, user: &str) -> usize {
    accepted(
        harness,
        user,
        (0..200).map(|it| request(&format!("{user}{it}"), 0)),
    )
}

#[test]
fn a_user_that_has_all_groups_leaves_others_a_share() {
    let mut harness = Harness::with(Settings {
        groups_max: 100,
        ..Settings::default()
    });
    // Neither a failed creation nor a deleted group keeps its place.
    harness.send_as(Principal::user("alice"), request("lost", 0));
    harness.fail_one(AppendFailure::Unavailable);
    assert_eq!(fill_groups(&mut harness, "alice"), 100);
    assert_eq!(fill_groups(&mut harness, "bob"), 20);
    assert_eq!(fill_groups(&mut harness, "alice"), 100);
    for number in 0..100 {
        let group = format!("alice{number}").parse().unwrap();
        harness.call(Request::DeleteGroup(group));
    }
    assert_eq!(fill_groups(&mut harness, "bob"), 100);
    assert_eq!(fill_groups(&mut harness, "alice"), 20);
}

#[test]
fn a_user_that_has_all_offsets_leaves_others_a_share() {
    let mut harness = Harness::with(Settings {
        offsets_max: 100,
        ..Settings::default()
    });
    let mut fill = |user: &str| {
        let commits = (0..200).map(|it| request(&format!("{user}{}", it % 4), it));
        accepted(&mut harness, user, commits)
    };
    assert_eq!([fill("alice"), fill("bob"), fill("carol")], [100, 20, 4]);
}
