//! Followers: fetching, appending and truncating.

use std::time::Duration;

use replica::{
    Durability, EpochEnd, EpochStart, Fetch, FetchTimeouts, Follower, Halted, LeaderMarks,
    LogMarks, Step,
};
use types::{NodeId, Offset};

use crate::support::{Committed, at, epoch, leader_marks, log, offset};

pub(crate) const TIMEOUTS: FetchTimeouts = FetchTimeouts {
    response: Duration::from_millis(500),
    initial_backoff: Duration::from_millis(2),
};

/// Returns a follower of broker 0 and its first fetch. Its log has 100 records of epoch 4, and its
/// high watermark is 90.
fn follower_of(committed: &Committed) -> (Follower, Fetch) {
    let (partition, log) = (committed.partition(), log(100, 100));
    let mut follower = Follower::new(&partition, log, offset(90), TIMEOUTS, at(0));
    let fetch = follower.poll(at(0)).unwrap();
    (follower, fetch)
}

fn follower() -> (Follower, Fetch) {
    follower_of(&Committed::new(2, 2, 1))
}

fn truncate(to: i64) -> Step {
    let (to, keeps_copy) = (offset(to), false);
    Step::Truncate { to, keeps_copy }
}

fn restart(at: i64) -> Step {
    let (at, keeps_copy) = (offset(at), false);
    Step::Restart { at, keeps_copy }
}

/// Returns a diverging epoch that is older than the follower's last epoch and ends at `end`.
fn theirs(end: i64) -> EpochEnd {
    EpochEnd {
        epoch: epoch(3),
        end: offset(end),
    }
}

#[test]
fn a_follower_fetches_again_immediately_and_reports_its_progress() {
    let (mut follower, first) = follower();
    assert_eq!(
        (first.offset, first.last_epoch),
        (offset(100), Some(epoch(4)))
    );
    assert_eq!(follower.leader(), Some(NodeId(0)));
    assert_eq!(follower.poll(at(1)), None);
    let step = follower.matched(&first, &leader_marks(100), at(2));
    assert_eq!(step, Some(Step::Append));
    assert_eq!((follower.poll(at(2)), follower.deadline()), (None, None));
    follower.step_completed(log(100, 120), at(2));
    let second = follower.poll(at(2)).unwrap();
    assert_eq!(
        (second.offset, second.persisted_end),
        (offset(120), offset(100))
    );
    follower.update_log(log(120, 120));
    let progress = follower.poll(at(3)).unwrap();
    let want = Fetch {
        persisted_end: offset(120),
        wants_records: false,
        ..second
    };
    assert_eq!((progress, follower.poll(at(3))), (want, None));
}

#[test]
fn a_follower_retries_after_a_timeout_or_an_error() {
    let (mut follower, first) = follower();
    assert_eq!(follower.deadline(), Some(at(500)));
    let second = follower.poll(at(500)).unwrap();
    assert_eq!(second.number, first.number + 1);
    follower.fetch_failed(&first, at(510));
    assert_eq!(follower.deadline(), Some(at(1_000)));
    follower.fetch_failed(&second, at(510));
    // The backoff doubles up to its maximum.
    for retry_at in [512, 516, 524, 540, 572, 622, 672] {
        assert_eq!(follower.deadline(), Some(at(retry_at)));
        let fetch = follower.poll(at(retry_at)).unwrap();
        follower.fetch_failed(&fetch, at(retry_at));
    }
}

#[test]
fn a_high_watermark_alone_needs_no_new_fetch() {
    let (mut follower, first) = follower();
    follower.matched(&first, &leader_marks(100), at(1));
    follower.step_completed(log(110, 120), at(1));
    let waiting = follower.poll(at(1)).unwrap();
    follower.committed(&first, offset(105), at(2));
    assert_eq!(follower.high_watermark(), offset(100));
    for (sent, known) in [(105, 105), (120, 110), (100, 110)] {
        follower.committed(&waiting, offset(sent), at(2));
        assert_eq!(follower.high_watermark(), offset(known));
        assert_eq!(follower.poll(at(2)), None);
    }
    follower.update_log(log(120, 120));
    assert_eq!(follower.high_watermark(), offset(120));
    let step = follower.matched(&waiting, &leader_marks(120), at(3));
    assert_eq!(step, Some(Step::Append));
}

#[test]
fn a_high_watermark_counts_only_after_a_match_in_its_epoch() {
    let mut committed = Committed::new(2, 2, 1);
    let (mut follower, first) = follower_of(&committed);
    follower.committed(&first, offset(100), at(1));
    assert_eq!(follower.high_watermark(), offset(90));
    let repeated = follower.poll(at(1)).unwrap();
    assert!(repeated.wants_records);

    committed.leader_epoch += 1;
    follower.update_metadata(&committed.partition(), at(2));
    let current = follower.poll(at(2)).unwrap();
    follower.matched(&current, &leader_marks(90), at(3));
    follower.step_completed(log(100, 100), at(3));
    follower.poll(at(3)).unwrap();
    follower.committed(&repeated, offset(100), at(4));
    assert_eq!(follower.high_watermark(), offset(90));
}

#[test]
fn records_are_appended_once() {
    let (mut follower, first) = follower();
    let second = follower.poll(at(500)).unwrap();
    let marks = leader_marks(100);
    assert_eq!(
        follower.matched(&first, &marks, at(501)),
        Some(Step::Append)
    );
    assert_eq!(follower.matched(&second, &marks, at(502)), None);
    follower.step_completed(log(100, 120), at(503));
    assert_eq!(follower.matched(&second, &marks, at(504)), None);
    let third = follower.poll(at(504)).unwrap();
    assert_eq!(third.offset, offset(120));
}

#[test]
fn the_high_watermark_does_not_pass_the_persisted_end() {
    let (mut follower, first) = follower();
    assert_eq!(follower.high_watermark(), offset(90));
    follower.matched(&first, &leader_marks(500), at(1));
    assert_eq!(follower.high_watermark(), offset(100));
    follower.step_completed(log(100, 120), at(2));
    assert_eq!(follower.high_watermark(), offset(100));
    follower.update_log(log(110, 120));
    assert_eq!(follower.high_watermark(), offset(110));
}

#[test]
fn a_diverging_log_is_truncated_to_the_common_prefix() {
    let (mut follower, first) = follower();
    let marks = leader_marks(90);
    let step = follower.diverged(&first, &marks, theirs(95), offset(99), at(1));
    assert_eq!(step, Ok(Some(truncate(95))));
    assert_eq!(follower.poll(at(1_000)), None);
    follower.step_completed(log(95, 95), at(1_000));
    assert_eq!(follower.poll(at(1_000)).unwrap().offset, offset(95));
}

#[test]
fn a_stale_response_does_not_truncate() {
    let (mut follower, first) = follower();
    let marks = leader_marks(90);
    let diverge = |follower: &mut Follower, fetch: &Fetch| {
        follower.diverged(fetch, &marks, theirs(95), offset(99), at(600))
    };
    let second = follower.poll(at(500)).unwrap();
    assert_eq!(diverge(&mut follower, &first), Ok(None));
    let step = follower.matched(&second, &marks, at(500));
    assert_eq!(step, Some(Step::Append));
    follower.step_completed(log(100, 120), at(500));
    assert_eq!(diverge(&mut follower, &second), Ok(None));
    let third = follower.poll(at(500)).unwrap();
    assert_eq!(diverge(&mut follower, &third), Ok(Some(truncate(95))));
}

#[test]
fn a_divergence_with_nothing_to_truncate_backs_off() {
    let (mut follower, first) = follower();
    let step = follower.diverged(&first, &leader_marks(90), theirs(100), offset(100), at(1));
    assert_eq!((step, follower.deadline()), (Ok(None), Some(at(51))));
}

#[test]
fn a_follower_halts_rather_than_truncate_committed_records() {
    let mut committed = Committed::new(2, 2, 1);
    let (mut follower, first) = follower_of(&committed);
    let halted = follower.diverged(&first, &leader_marks(80), theirs(80), offset(80), at(1));
    let (to, high_watermark) = (offset(80), offset(90));
    assert_eq!(halted, Err(Halted { to, high_watermark }));
    assert_eq!(
        (follower.poll(at(9_999)), follower.deadline()),
        (None, None)
    );
    committed.leader_epoch = 6;
    follower.update_metadata(&committed.partition(), at(9_999));
    assert_eq!(follower.poll(at(9_999)).unwrap().leader_epoch, epoch(6));
}

#[test]
fn an_electable_follower_removes_only_the_batch_that_conflicts() {
    for durability in [Durability::Synced, Durability::Written] {
        let mut committed = Committed::new(2, 2, 1);
        committed.is_electable = true;
        committed.durability = durability;
        let (mut follower, first) = follower_of(&committed);
        let want = Step::Truncate {
            to: offset(99),
            keeps_copy: true,
        };
        assert_eq!(
            follower.conflicted(&first, &leader_marks(100)),
            Ok(Some(want))
        );
    }
}

#[test]
fn a_conflict_removes_committed_records_only_after_an_unclean_election() {
    let keeps_copy = true;
    let halted = Halted {
        to: offset(0),
        high_watermark: offset(90),
    };
    let copied_again = Step::Restart {
        at: offset(0),
        keeps_copy,
    };
    for (unclean_epoch, want) in [
        (None, Err(halted)),
        (Some(epoch(5)), Ok(Some(copied_again))),
    ] {
        let mut committed = Committed::new(2, 2, 1);
        committed.unclean_epoch = unclean_epoch;
        let (mut follower, first) = follower_of(&committed);
        let to = offset(90);
        let step = follower.conflicted(&first, &leader_marks(100));
        assert_eq!(step, Ok(Some(Step::Truncate { to, keeps_copy })));
        follower.step_completed(log(90, 90), at(1));
        let second = follower.poll(at(1)).unwrap();
        assert!(follower.needs_checksum());
        assert_eq!(follower.conflicted(&first, &leader_marks(100)), Ok(None));
        assert_eq!(follower.conflicted(&second, &leader_marks(100)), want);
    }
}

#[test]
fn committed_records_are_truncated_after_an_unclean_election_or_with_durability_os() {
    let diverge = |committed: &Committed| {
        let (mut follower, first) = follower_of(committed);
        follower.diverged(&first, &leader_marks(80), theirs(80), offset(80), at(1))
    };
    let mut committed = Committed::new(2, 2, 1);
    committed.unclean_epoch = Some(epoch(5));
    let (to, keeps_copy) = (offset(80), true);
    assert_eq!(
        diverge(&committed),
        Ok(Some(Step::Truncate { to, keeps_copy }))
    );
    // The log already contains that election's epoch, so the election cannot explain the loss.
    committed.unclean_epoch = Some(epoch(4));
    assert!(diverge(&committed).is_err());
    committed.durability = Durability::Written;
    assert_eq!(
        diverge(&committed),
        Ok(Some(Step::Truncate { to, keeps_copy }))
    );
}

#[test]
fn a_refused_truncation_stops_the_follower_until_the_next_epoch() {
    let mut committed = Committed::new(2, 2, 1);
    committed.durability = Durability::Written;
    let (mut follower, first) = follower_of(&committed);
    let step = follower.diverged(&first, &leader_marks(80), theirs(80), offset(80), at(1));
    assert!(matches!(step, Ok(Some(_))));
    follower.halt();
    follower.step_completed(log(100, 100), at(2));
    assert_eq!(follower.deadline(), None);
    assert_eq!(follower.poll(at(99_999)), None);
    committed.leader_epoch = 6;
    follower.update_metadata(&committed.partition(), at(99_999));
    assert_eq!(follower.poll(at(99_999)).unwrap().offset, offset(100));
}

#[test]
fn a_loss_is_blamed_on_a_power_failure_only_if_nothing_else_explains_it() {
    for (unclean, to, is_presumed) in [(4, 80, true), (5, 80, false), (4, 90, false)] {
        let mut committed = Committed::new(2, 2, 1);
        committed.durability = Durability::Written;
        committed.unclean_epoch = Some(epoch(unclean));
        let (mut follower, first) = follower_of(&committed);
        let step = follower.diverged(&first, &leader_marks(to), theirs(to), offset(to), at(1));
        assert!(matches!(step, Ok(Some(_))));
        let presumed = follower.presumed_loss().map(|it| it.to);
        assert_eq!(presumed, is_presumed.then(|| offset(to)));
    }
}

#[test]
fn records_above_the_high_watermark_are_kept_after_a_skip_of_epochs() {
    for (leader_epoch, keeps_copy) in [(20, false), (1_000, true)] {
        let mut committed = Committed::new(2, 2, 1);
        committed.leader_epoch = leader_epoch;
        let (mut follower, first) = follower_of(&committed);
        let to = offset(90);
        assert_eq!(
            follower.diverged(&first, &leader_marks(90), theirs(90), to, at(1)),
            Ok(Some(Step::Truncate { to, keeps_copy }))
        );
    }
}

#[test]
fn an_out_of_range_log_restarts_at_the_leaders_log_start() {
    let (mut follower, first) = follower();
    let marks = LeaderMarks {
        log_start: offset(300),
        ..leader_marks(400)
    };
    assert_eq!(
        follower.out_of_range(&first, &marks, at(1)),
        Some(restart(300))
    );
    let empty = LogMarks {
        start: offset(300),
        record_epoch: None,
        reached_epoch: None,
        ..log(300, 300)
    };
    follower.step_completed(empty, at(2));
    assert_eq!(follower.high_watermark(), offset(300));
    let second = follower.poll(at(2)).unwrap();
    assert_eq!((second.offset, second.last_epoch), (offset(300), None));
}

#[test]
fn abandoned_records_below_the_log_start_of_the_leader_are_saved() {
    let starting_at = |start| LeaderMarks {
        log_start: offset(start),
        ..leader_marks(500)
    };
    let mut committed = Committed::new(2, 1, 1);
    for (unclean, has_matched, want) in [(4, false, false), (5, true, false), (5, false, true)] {
        committed.unclean_epoch = Some(epoch(unclean));
        let (mut follower, mut fetch) = follower_of(&committed);
        assert_eq!(fetch.persisted_end == Offset::ZERO, unclean == 5);
        if has_matched {
            follower.matched(&fetch, &starting_at(0), at(1));
            follower.step_completed(log(100, 100), at(1));
            fetch = follower.poll(at(1)).unwrap();
            assert_eq!(fetch.persisted_end, offset(100));
        }
        let step = follower.out_of_range(&fetch, &starting_at(300), at(1));
        assert_eq!(step, Some(restart(300)));
        assert_eq!(follower.needs_backup(restart(300)), want);
    }
    // These leaders know of no epoch below their log start offsets.
    let (mut follower, first) = follower_of(&committed);
    let step = follower.matched(&first, &starting_at(100), at(1));
    assert_eq!(step, Some(restart(100)));
    assert!(follower.needs_backup(restart(100)));

    let marks = starting_at(80);
    let (mut follower, first) = follower_of(&committed);
    let step = follower.diverged(&first, &marks, theirs(80), offset(100), at(1));
    let (to, keeps_copy) = (offset(79), true);
    assert_eq!(step, Ok(Some(Step::Truncate { to, keeps_copy })));
    assert_eq!(follower.refetched(), None);
    follower.step_completed(log(79, 79), at(1));
    let second = follower.poll(at(1)).unwrap();
    let step = follower.out_of_range(&second, &marks, at(1));
    assert_eq!(step, Some(restart(80)));
    assert!(follower.needs_backup(restart(80)));
}

/// Returns a follower whose log is empty at offset 100, and its first fetch.
fn emptied(committed: &Committed) -> (Follower, Fetch) {
    let empty = LogMarks {
        start: offset(100),
        ..log(100, 100)
    };
    let mut follower = Follower::new(&committed.partition(), empty, offset(100), TIMEOUTS, at(0));
    let fetch = follower.poll(at(0)).unwrap();
    (follower, fetch)
}

#[test]
fn an_empty_log_reports_no_progress_while_it_may_restart_lower() {
    let (mut follower, first) = emptied(&Committed::new(2, 1, 1));
    assert_eq!(first.persisted_end, offset(0));
    let step = follower.matched(&first, &leader_marks(100), at(1));
    assert_eq!(step, Some(restart(0)));

    let (mut follower, first) = emptied(&Committed::new(2, 1, 1));
    let same_start = LeaderMarks {
        log_start: offset(100),
        ..leader_marks(100)
    };
    let step = follower.matched(&first, &same_start, at(1));
    assert_eq!(step, Some(Step::Append));
    let empty = LogMarks {
        start: offset(100),
        ..log(100, 100)
    };
    follower.step_completed(empty, at(1));
    assert_eq!(follower.poll(at(1)).unwrap().persisted_end, offset(100));
}

#[test]
pub(crate) fn an_electable_follower_never_restarts_at_a_lower_offset() {
    let mut committed = Committed::new(2, 2, 1);
    committed.is_electable = true;
    let (mut follower, first) = emptied(&committed);
    assert_eq!(first.persisted_end, offset(100));
    let step = follower.matched(&first, &leader_marks(100), at(1));
    assert_eq!(step, Some(Step::Append));

    // The follower leaves the ISR, but its fetch is in flight and may add it again.
    let (mut follower, first) = emptied(&committed);
    committed.is_electable = false;
    follower.update_metadata(&committed.next(&[0]).partition(), at(1));
    let step = follower.matched(&first, &leader_marks(100), at(2));
    assert_eq!(step, Some(Step::Append));
}

#[test]
pub(crate) fn a_follower_restarts_if_it_misses_tombstones_within_an_epoch() {
    let (mut follower, mut fetch) = follower();
    // The copy continues while the mark stays the same, and restarts only if the mark advances past
    // its end.
    let steps = [
        (0, log(100, 100), Step::Append),
        (100, log(110, 110), Step::Append),
        (200, log(0, 0), restart(0)),
        (200, log(50, 50), Step::Append),
        (200, log(80, 80), Step::Append),
        (201, log(0, 0), restart(0)),
    ];
    for (removed_to, after, want) in steps {
        let marks = LeaderMarks {
            tombstones_removed_to: offset(removed_to),
            ..leader_marks(500)
        };
        assert_eq!(follower.matched(&fetch, &marks, at(1)), Some(want));
        follower.step_completed(after, at(1));
        fetch = follower.poll(at(1)).unwrap();
    }
}

#[test]
fn missed_tombstones_are_detected_before_the_leader_knows_its_high_watermark() {
    let marks = LeaderMarks {
        epoch_start: offset(120),
        tombstones_removed_to: offset(110),
        ..leader_marks(0)
    };
    // An eligible replica has all committed records, so the mark is left over from an unclean
    // election.
    for (is_eligible, want) in [(false, restart(0)), (true, Step::Append)] {
        let (mut follower, first) = follower();
        let mut committed = Committed::new(2, 1, 2);
        (committed.is_electable, committed.is_eligible) = (true, is_eligible);
        follower.update_metadata(&committed.partition(), at(1));
        assert_eq!(follower.matched(&first, &marks, at(1)), Some(want));
    }
}

#[test]
fn a_copy_does_not_continue_from_a_less_compacted_leader() {
    for (end, inherited, of_leader, want) in [
        (70, 71, 0, restart(0)),
        (70, 71, 70, restart(0)),
        (70, 70, 0, Step::Append),
        (0, 71, 70, restart(0)),
        (0, 71, 71, Step::Append),
    ] {
        let marks = LeaderMarks {
            tombstones_removed_to: offset(of_leader),
            ..leader_marks(500)
        };
        let partial = LogMarks {
            tombstones_removed_to: offset(inherited),
            ..log(end, end)
        };
        let committed = Committed::new(2, 1, 1);
        let partition = committed.partition();
        let mut follower = Follower::new(&partition, partial, offset(0), TIMEOUTS, at(0));
        let fetch = follower.poll(at(1)).unwrap();
        assert_eq!(follower.matched(&fetch, &marks, at(1)), Some(want));
    }
}

#[test]
fn a_log_that_ends_below_removed_tombstones_is_copied_again() {
    let (mut follower, first) = follower();
    let removed_to = |end| LeaderMarks {
        tombstones_removed_to: offset(end),
        ..leader_marks(500)
    };
    assert_eq!(
        follower.matched(&first, &removed_to(101), at(1)),
        Some(restart(0))
    );
    assert_eq!(follower.refetched(), Some(offset(0)..offset(100)));
    let inherited = follower.inherited_state().tombstones_removed_to;
    assert_eq!(inherited, offset(0), "the log still has the deleted values");
    follower.step_completed(log(0, 0), at(2));
    let second = follower.poll(at(2)).unwrap();
    // The mark advances during the restart, but the copy proceeds and inherits the new mark.
    assert_eq!(
        follower.matched(&second, &removed_to(200), at(3)),
        Some(Step::Append)
    );
    assert_eq!(
        follower.inherited_state().tombstones_removed_to,
        offset(200)
    );
}

#[test]
fn a_compacted_log_that_has_missed_an_unclean_election_is_copied_again_even_after_a_crash() {
    let mut committed = Committed::new(2, 1, 1);
    committed.unclean_epoch = Some(epoch(5));
    let compacted = |end| LogMarks {
        is_compacted: true,
        ..log(end, end)
    };
    let start = |log| Follower::new(&committed.partition(), log, offset(0), TIMEOUTS, at(0));
    let marks = LeaderMarks {
        epoch_start: offset(80),
        ..leader_marks(0)
    };
    let next_step = |follower: &mut Follower| {
        let fetch = follower.poll(at(1)).unwrap();
        follower.matched(&fetch, &marks, at(1)).unwrap()
    };
    let mut follower = start(compacted(100));
    let fetch = follower.poll(at(0)).unwrap();
    let step = follower.diverged(&fetch, &marks, theirs(80), offset(100), at(1));
    let want = Step::Truncate {
        to: offset(79),
        keeps_copy: true,
    };
    assert_eq!(step, Ok(Some(want)));
    assert_eq!(follower.refetched(), Some(offset(79)..offset(80)));

    let mut follower = start(compacted(79));
    assert_eq!(next_step(&mut follower), restart(0));
    assert_eq!(follower.refetched(), Some(offset(0)..offset(79)));
    for end in [0, 50] {
        follower.step_completed(compacted(end), at(1));
        assert_eq!(next_step(&mut follower), Step::Append);
        assert_eq!(follower.refetched(), None);
    }
    // Only another unclean election interrupts the new copy.
    let mut later = committed.clone();
    for (leader_epoch, unclean, want) in [(6, 5, Step::Append), (7, 7, restart(0))] {
        later.leader_epoch = leader_epoch;
        later.unclean_epoch = Some(epoch(unclean));
        follower.step_completed(compacted(60), at(1));
        follower.update_metadata(&later.partition(), at(1));
        assert_eq!(next_step(&mut follower), want);
    }
    assert_eq!(next_step(&mut start(compacted(80))), Step::Append);
    assert_eq!(next_step(&mut start(log(79, 79))), Step::Append);
}

#[test]
fn a_complete_log_is_kept_after_an_unclean_election_unless_it_has_missed_tombstones() {
    let mut committed = Committed::new(2, 1, 1);
    committed.unclean_epoch = Some(epoch(5));
    let compacted = LogMarks {
        is_compacted: true,
        ..log(70, 70)
    };
    for (removed_to, want) in [(70, Step::Append), (71, restart(0))] {
        let marks = LeaderMarks {
            epoch_start: offset(80),
            tombstones_removed_to: offset(removed_to),
            ..leader_marks(80)
        };
        let mut follower = Follower::new(
            &committed.partition(),
            compacted,
            offset(0),
            TIMEOUTS,
            at(0),
        );
        let fetch = follower.poll(at(1)).unwrap();
        assert_eq!(follower.matched(&fetch, &marks, at(1)), Some(restart(0)));
        assert_eq!(follower.may_keep_log(), want == Step::Append);
        follower.keep_log();
        follower.step_completed(compacted, at(2));
        let fetch = follower.poll(at(2)).unwrap();
        assert_eq!(follower.matched(&fetch, &marks, at(2)), Some(want));
    }
}

#[test]
fn a_log_with_the_tombstone_mark_of_an_abandoned_history_is_not_kept() {
    let mut committed = Committed::new(2, 1, 1);
    committed.unclean_epoch = Some(epoch(5));
    for (of_leader, removed_to, is_kept) in [
        (60, 60, true),
        (60, 61, false),
        (60, 71, false),
        (70, 70, true),
        (70, 71, false),
        (71, 71, false),
    ] {
        let marks = LeaderMarks {
            epoch_start: offset(80),
            tombstones_removed_to: offset(of_leader),
            ..leader_marks(80)
        };
        let compacted = LogMarks {
            is_compacted: true,
            tombstones_removed_to: offset(removed_to),
            ..log(70, 70)
        };
        let partition = committed.partition();
        let mut follower = Follower::new(&partition, compacted, offset(0), TIMEOUTS, at(0));
        let fetch = follower.poll(at(1)).unwrap();
        assert_eq!(follower.matched(&fetch, &marks, at(1)), Some(restart(0)));
        assert_eq!(follower.may_keep_log(), is_kept);
    }
}

#[test]
pub(crate) fn a_log_inherits_the_log_start_and_epoch_of_its_leader() {
    let (mut follower, first) = follower();
    let marks = LeaderMarks {
        epoch_start: offset(110),
        log_start: offset(95),
        ..leader_marks(100)
    };
    let before = follower.inherited_state();
    assert_eq!((before.log_start, before.epoch), (offset(0), None));
    follower.matched(&first, &marks, at(1));
    assert_eq!(follower.inherited_state().log_start, offset(95));
    follower.step_completed(log(109, 109), at(1));
    assert_eq!(follower.inherited_state().epoch, None);
    // The log reaches the start of the epoch, which has no records yet.
    follower.update_log(log(110, 110));
    let (epoch, start) = (epoch(5), offset(110));
    assert_eq!(
        follower.inherited_state().epoch,
        Some(EpochStart { epoch, start })
    );
    let reached = LogMarks {
        reached_epoch: Some(epoch),
        ..log(110, 110)
    };
    follower.update_log(reached);
    assert_eq!(follower.inherited_state().epoch, None);
    assert_eq!(reached.position().last_epoch, Some(epoch));
}

#[test]
fn a_new_leader_is_fetched_from_only_after_the_current_step() {
    let mut committed = Committed::new(2, 2, 1);
    let (mut follower, first) = follower_of(&committed);
    follower.matched(&first, &leader_marks(100), at(1));
    committed.leader_epoch = 6;
    follower.update_metadata(&committed.partition(), at(2));
    assert_eq!(follower.poll(at(2)), None);
    follower.step_completed(log(100, 120), at(3));
    // The previous leader's response does not show which of the new records are committed.
    follower.update_log(log(120, 120));
    assert_eq!(
        follower.high_watermark(),
        Offset::min(offset(100), offset(120))
    );
    let second = follower.poll(at(3)).unwrap();
    assert_eq!(
        (second.leader_epoch, second.offset),
        (epoch(6), offset(120))
    );
    assert_eq!(follower.matched(&first, &leader_marks(100), at(4)), None);
}
