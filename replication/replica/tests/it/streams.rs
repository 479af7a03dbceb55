//! Fetches that stay open, and the windows that limit them.

use std::collections::VecDeque;
use std::time::Duration;

use replica::{
    CatchUpWindow, EpochEnd, Fetch, Follower, LeaderMarks, Progress, Step, StreamWindow,
};
use types::ByteCount;

use crate::follower::TIMEOUTS;
use crate::support::{Committed, at, epoch, leader_marks, log, offset};

/// Returns a follower that is appending the streamed records from 100 to 110, and the fetch that
/// the next response continues.
fn appending() -> (Follower, Fetch) {
    let committed = Committed::new(2, 2, 1);
    let mut follower = Follower::new(
        &committed.partition(),
        log(100, 100),
        offset(90),
        TIMEOUTS,
        at(0),
    );
    let mut fetch = follower.poll(at(0)).unwrap();
    let step = follower.streamed(&fetch, &leader_marks(90), offset(110), at(1));
    assert_eq!(step, Some(Step::Append));
    fetch.offset = offset(110);
    (follower, fetch)
}

fn streaming() -> (Follower, Fetch) {
    let (mut follower, fetch) = appending();
    follower.step_completed(log(100, 110), at(1));
    (follower, fetch)
}

#[track_caller]
fn assert_fetches_from(follower: &mut Follower, from: i64) {
    let fetch = follower.poll(at(10)).unwrap();
    assert_eq!((fetch.wants_records, fetch.offset), (true, offset(from)));
}

#[test]
fn a_follower_in_a_stream_reports_only_its_syncs() {
    let (mut follower, fetch) = streaming();
    assert_eq!(follower.poll(at(1)), None);
    let step = follower.streamed(&fetch, &leader_marks(90), offset(120), at(2));
    assert_eq!(step, Some(Step::Append));
    follower.committed(&fetch, offset(105), at(2));
    follower.step_completed(log(110, 120), at(2));
    assert_eq!(follower.high_watermark(), offset(105));
    let report = follower.poll(at(2)).unwrap();
    assert_eq!(
        (report.wants_records, report.persisted_end),
        (false, offset(110))
    );
}

#[test]
fn a_gap_ends_a_stream() {
    let (mut follower, mut fetch) = streaming();
    for from in [115, 110] {
        fetch.offset = offset(from);
        assert_eq!(
            follower.streamed(&fetch, &leader_marks(90), offset(120), at(2)),
            None
        );
    }
    assert_fetches_from(&mut follower, 110);
}

#[test]
pub(crate) fn dropped_records_are_fetched_again() {
    let (mut follower, _) = appending();
    follower.step_completed(log(100, 100), at(2));
    assert_fetches_from(&mut follower, 100);
}

#[test]
fn a_stream_that_ends_during_an_append_is_opened_again() {
    let events: [fn(&mut Follower, &Fetch); 4] = [
        |it, fetch| it.fetch_failed(fetch, at(2)),
        |it, fetch| assert_eq!(it.matched(fetch, &leader_marks(90), at(2)), None),
        |it, fetch| {
            assert_eq!(
                it.streamed(fetch, &leader_marks(90), offset(120), at(2)),
                None
            );
        },
        |it, _| {
            let mut committed = Committed::new(2, 2, 1);
            committed.leader_epoch += 1;
            it.update_metadata(&committed.partition(), at(2));
        },
    ];
    for event in events {
        let (mut follower, fetch) = appending();
        event(&mut follower, &fetch);
        follower.step_completed(log(100, 110), at(3));
        assert_fetches_from(&mut follower, 110);
        assert_eq!(
            follower.streamed(&fetch, &leader_marks(90), offset(120), at(11)),
            None
        );
    }
}

#[test]
fn a_stream_never_removes_records() {
    let marks = LeaderMarks {
        log_start: offset(200),
        ..leader_marks(200)
    };
    let theirs = EpochEnd {
        epoch: epoch(3),
        end: offset(95),
    };
    for relation in 0..3 {
        let (mut follower, fetch) = streaming();
        let step = match relation {
            0 => follower.diverged(&fetch, &marks, theirs, offset(95), at(2)),
            1 => follower.conflicted(&fetch, &marks),
            _ => Ok(follower.out_of_range(&fetch, &marks, at(2))),
        };
        assert_eq!(step, Ok(None));
        assert_fetches_from(&mut follower, 110);
    }
}

#[test]
pub(crate) fn only_persisted_records_leave_the_window() {
    let mut window = StreamWindow::new(ByteCount(300));
    for end in [10, 20, 30] {
        assert!(window.has_room());
        window.sent(offset(end), ByteCount(100), offset(end), None, at(0));
    }
    window.persisted(offset(9), &mut Progress::default(), at(0));
    assert!(!window.has_room());
    window.persisted(offset(10), &mut Progress::default(), at(0));
    assert!(window.has_room());
}

#[test]
pub(crate) fn catching_up_outruns_the_producers() {
    let mut window = StreamWindow::new(ByteCount::mib(16));
    window.fetched(offset(100), offset(1_000));
    assert!(window.is_catching_up(offset(120), offset(1_010)));
    assert!(!window.is_catching_up(offset(119), offset(1_010)));
    window.sent(offset(1_010), ByteCount(1), offset(1_010), None, at(0));
    assert!(!window.is_catching_up(offset(1_010), offset(1_011)));
}

#[test]
pub(crate) fn catching_up_fills_a_link_but_not_its_queue() {
    for (round_trip_us, bytes_per_us) in [(200, 125), (200, 1_250), (2_000, 1_250), (20_000, 500)] {
        let mut window = CatchUpWindow::new(ByteCount::mib(16));
        let mut reports = VecDeque::new();
        let mut now = at(0);
        let mut free_at = now;
        let mut sent = 0;
        while now < at(4_000) {
            while window.full_until().is_none() {
                let size = window.response_size();
                assert!(now < at(3_000) || free_at.since(now) < Duration::from_millis(2));
                assert!(free_at.since(now) < Duration::from_millis(5));
                free_at = free_at
                    .max(now)
                    .after(Duration::from_micros(size.0 / bytes_per_us));
                let reported_at = free_at.after(Duration::from_micros(round_trip_us));
                reports.push_back((reported_at, window.send(size, now)));
                sent += if now < at(3_000) { 0 } else { size.0 };
            }
            let (reported_at, ticket) = reports.pop_front().unwrap();
            now = reported_at;
            window.persisted(ticket, now);
        }
        assert!(
            sent > bytes_per_us * 900_000,
            "{sent} bytes at {round_trip_us} us"
        );
    }
}

#[test]
fn records_without_a_report_do_not_block_other_partitions() {
    let mut window = CatchUpWindow::new(ByteCount::mib(16));
    window.send(ByteCount::mib(1), at(0));
    assert_eq!(window.full_until(), Some(at(250)));
    window.expire();
    assert_eq!(window.full_until(), None);
    window.send(ByteCount::mib(1), at(250));
    let later = window.send(ByteCount(1), at(250));
    window.persisted(later, at(251));
    assert_eq!(window.full_until(), None);
}

#[test]
fn one_short_delay_does_not_keep_the_window_small() {
    let mut window = CatchUpWindow::new(ByteCount::mib(16));
    for round in 0..100 {
        let ticket = window.send(ByteCount::mib(16), at(30 * round));
        window.persisted(ticket, at(30 * round + if round == 0 { 20 } else { 30 }));
    }
    assert_eq!(window.response_size(), ByteCount::mib(8));
}

#[test]
fn a_leader_whose_reads_are_slow_sends_larger_responses() {
    let mut window = CatchUpWindow::new(ByteCount::mib(16));
    let ticket = window.send(ByteCount(1), at(0));
    window.persisted(ticket, at(100));
    for kib in [512, 256, 128, 64, 64] {
        assert_eq!(window.response_size(), ByteCount::kib(kib));
        window.send(ByteCount::kib(kib), at(100));
    }
    assert!(window.full_until().is_some());
}

#[test]
fn a_reduced_window_grows_back_to_its_size() {
    let mut window = StreamWindow::new(ByteCount::mib(16));
    let fill = |window: &mut StreamWindow| {
        let mut mib = 0;
        while window.has_room() {
            window.sent(offset(1), ByteCount::mib(1), offset(1), None, at(0));
            mib += 1;
        }
        mib
    };
    window.sent(offset(1), ByteCount(100), offset(1), None, at(0));
    window.reduce();
    for mib in [16, 8, 4] {
        assert_eq!(fill(&mut window), mib);
        window.reduce();
    }
    for _ in 0..40 {
        fill(&mut window);
        window.persisted(offset(1), &mut Progress::default(), at(0));
    }
    assert_eq!(fill(&mut window), 16);
}
