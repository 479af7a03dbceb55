//! Followers of tiered partitions, which keep their own local records.

use replica::{EpochEnd, Fetch, Follower, LeaderMarks, LogMarks, Step, TierMarks};

use crate::follower::TIMEOUTS;
use crate::support::{Committed, at, epoch, leader_marks, log, offset};

fn tiered(end: i64, last_epoch: Option<i32>) -> Committed {
    Committed {
        tier: Some(TierMarks {
            end: offset(end),
            last_epoch: last_epoch.map(epoch),
        }),
        ..Committed::new(2, 2, 1)
    }
}

/// Returns a follower whose high watermark is 90 at most, and its first fetch.
fn start(committed: &Committed, log: LogMarks) -> (Follower, Fetch) {
    let mut follower = Follower::new(&committed.partition(), log, offset(90), TIMEOUTS, at(0));
    let fetch = follower.poll(at(0)).unwrap();
    (follower, fetch)
}

fn leader_from(log_start: i64) -> LeaderMarks {
    LeaderMarks {
        log_start: offset(log_start),
        ..leader_marks(200)
    }
}

fn empty_at(start: i64) -> LogMarks {
    LogMarks {
        start: offset(start),
        ..log(start, start)
    }
}

fn restart(at: i64, keeps_copy: bool) -> Step {
    let at = offset(at);
    Step::Restart { at, keeps_copy }
}

#[test]
fn the_leaders_log_start_is_inherited_only_without_a_tier() {
    let (mut follower, fetch) = start(&tiered(80, Some(4)), log(100, 100));
    let step = follower.matched(&fetch, &leader_from(50), at(1));
    assert_eq!(step, Some(Step::Append));
    follower.step_completed(log(100, 100), at(1));
    assert_eq!(follower.inherited_state().log_start, offset(0));

    follower.update_metadata(&Committed::new(2, 2, 1).partition(), at(2));
    let fetch = follower.poll(at(2)).unwrap();
    follower.matched(&fetch, &leader_from(50), at(3));
    assert_eq!(follower.inherited_state().log_start, offset(50));
}

#[test]
fn a_new_replica_skips_the_tiered_records_once() {
    let (mut follower, fetch) = start(&tiered(80, Some(4)), log(0, 0));
    let step = follower.matched(&fetch, &leader_from(0), at(1));
    assert_eq!(step, Some(restart(80, false)));
    follower.step_completed(empty_at(80), at(2));
    follower.update_metadata(&tiered(120, Some(5)).partition(), at(2));
    let fetch = follower.poll(at(2)).unwrap();
    let step = follower.matched(&fetch, &leader_from(0), at(3));
    assert_eq!(step, Some(Step::Append));
}

#[test]
fn a_replica_that_has_skipped_the_tier_needs_one_response_to_report_its_end() {
    let (mut follower, fetch) = start(&tiered(80, Some(4)), log(0, 0));
    assert!(!fetch.withholds_progress());
    follower.matched(&fetch, &leader_from(0), at(1));
    follower.step_completed(empty_at(80), at(2));
    let fetch = follower.poll(at(2)).unwrap();
    assert!(fetch.withholds_progress());
    follower.matched(&fetch, &leader_from(0), at(3));
    follower.step_completed(empty_at(80), at(4));
    let fetch = follower.poll(at(4)).unwrap();
    assert_eq!(fetch.persisted_end, offset(80));
    assert!(!fetch.withholds_progress());
}

#[test]
fn an_empty_log_above_the_tiered_end_restarts_there() {
    let (mut follower, fetch) = start(&tiered(80, Some(4)), empty_at(100));
    let step = follower.matched(&fetch, &leader_from(0), at(1));
    assert_eq!(step, Some(restart(80, false)));
}

#[test]
fn a_short_log_restarts_once_the_tier_has_reached_the_leaders_start() {
    let (mut follower, fetch) = start(&tiered(140, Some(4)), log(100, 100));
    let leader = leader_from(150);
    assert_eq!(follower.out_of_range(&fetch, &leader, at(1)), None);
    follower.update_metadata(&tiered(170, Some(5)).partition(), at(2));
    let fetch = follower.poll(at(100)).unwrap();
    let step = follower.out_of_range(&fetch, &leader, at(101));
    assert_eq!(step, Some(restart(170, false)));
}

#[test]
pub(crate) fn a_log_that_ends_at_the_leaders_start_is_compared_with_the_tier() {
    for (committed, want) in [
        (tiered(100, Some(4)), Some(Step::Append)),
        (tiered(100, None), Some(Step::Append)),
        (tiered(100, Some(3)), Some(restart(100, true))),
        (tiered(120, Some(5)), Some(restart(120, false))),
        (tiered(80, Some(4)), None),
    ] {
        let (mut follower, fetch) = start(&committed, log(100, 100));
        assert_eq!(follower.matched(&fetch, &leader_from(100), at(1)), want);
        let committed = if want == Some(Step::Append) { 100 } else { 90 };
        assert_eq!(follower.high_watermark(), offset(committed));
    }
}

#[test]
fn a_follower_stops_only_for_committed_records_above_the_tiered_end() {
    let theirs = EpochEnd {
        epoch: epoch(3),
        end: offset(60),
    };
    let diverge = |tiered_end, log| {
        let (mut follower, fetch) = start(&tiered(tiered_end, None), log);
        follower.diverged(&fetch, &leader_from(0), theirs, offset(60), at(1))
    };
    let (to, keeps_copy) = (offset(60), false);
    let truncated = Step::Truncate { to, keeps_copy };
    assert_eq!(diverge(90, log(100, 100)), Ok(Some(truncated)));
    assert_eq!(diverge(95, empty_at(90)), Ok(Some(restart(95, false))));
    assert!(diverge(89, log(100, 100)).is_err());
}
