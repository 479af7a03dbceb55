//! Random histories of groups that pause, on topics with different retentions. An offset must stay
//! while a consumer could skip records without it, and must go once it cannot.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::{Catalog as _, GroupId, LogRanges, Request, Settings};
use rng::Rng;
use types::{Offset, OffsetRange};

use crate::consumer::beat;
use crate::support::{Harness, commit, non_member, partition, topic};

/// The default retention of offsets in these runs. Time passes in steps of a second.
const RETENTION_S: u64 = 30;
const STEP_MS: u64 = 1_000;

/// The offset that every group commits.
const COMMITTED: i64 = 5;

fn harness(settings: Settings) -> Harness {
    Harness::with(Settings {
        offsets_retention: Duration::from_secs(RETENTION_S),
        offsets_retention_check_interval: Duration::from_millis(STEP_MS),
        ..settings
    })
}

/// Lets time pass, while the leader of `t` reports these records, or does not respond.
fn pass(harness: &mut Harness, seconds: u64, records: Option<(i64, i64)>) {
    let range = records.map(|(start, end)| OffsetRange {
        start: Offset::new(start).unwrap(),
        end: Offset::new(end).unwrap(),
    });
    harness.run_timers(seconds * STEP_MS, |harness| {
        harness.sync_log();
        if let Some(logs) = harness.coordinator.take_wanted_logs() {
            let ranges: LogRanges = logs
                .into_iter()
                .filter_map(|it| Some((it, range?)))
                .collect();
            harness.coordinator.logs_found(harness.now(), ranges);
        }
    });
}

fn commit_as(harness: &mut Harness, group: &str) {
    let mut commit = commit(non_member(), "t", 0, COMMITTED);
    commit.group = group.parse().unwrap();
    commit.offsets[0].topic_id = harness.topics.topic("t").unwrap().id;
    harness.commit(commit).unwrap();
}

fn has_offset(harness: &Harness, group: &str) -> bool {
    let group: GroupId = group.parse().unwrap();
    let group = harness.coordinator.persistent().group(&group);
    group.is_some_and(|it| it.offset(&topic("t"), partition(0)).is_some())
}

/// One member stays, while the other leaves `t` and returns to it at random times.
fn member_pauses(rng: &mut Rng) {
    let mut harness = harness(Settings::default());
    harness.topics.create("t", 1);
    harness.topics.create("other", 1);
    commit_as(&mut harness, "g");
    let join = |harness: &mut Harness, member: &str, name: &str| {
        let mut beat = beat(member, 0);
        beat.topics = Some([name.parse().unwrap()].into_iter().collect());
        harness.call(Request::ConsumerHeartbeat(Box::new(beat)));
    };
    let idle = |harness: &mut Harness, seconds, members: &[(&str, &str)]| {
        for _ in 0..seconds {
            for (member, name) in members {
                join(harness, member, name);
            }
            pass(harness, 1, Some((0, COMMITTED)));
        }
    };
    let (stays, pauses) = (("stays", "other"), ("pauses", "t"));
    for _ in 0..3 {
        idle(
            &mut harness,
            rng.between(1, 2 * RETENTION_S),
            &[stays, pauses],
        );
        harness.call(Request::ConsumerHeartbeat(Box::new(beat("pauses", -1))));
        if rng.percent(30) {
            harness.restart();
        }
        idle(&mut harness, rng.between(1, RETENTION_S - 2), &[stays]);
        assert!(has_offset(&harness, "g"), "a pause has cost the offset");
    }
    // Rebalances do not restart the time.
    for round in 0..RETENTION_S + 3 {
        let name = format!("new-{round}");
        idle(&mut harness, 1, &[stays, (name.as_str(), "other")]);
    }
    assert!(!has_offset(&harness, "g"), "an abandoned offset stays");
}

/// A job commits once, and its topic gains and loses records at random.
fn job_pauses(rng: &mut Rng) {
    let mut harness = harness(Settings::default());
    let of_records = rng.between(0, 3 * RETENTION_S);
    let configured = rng.percent(20).then(|| rng.between(1, 2 * RETENTION_S));
    harness.topics.create("t", 1);
    harness
        .topics
        .record_retention
        .set(Duration::from_secs(of_records));
    (harness.topics.offsets_retention).set(configured.map(Duration::from_secs));
    commit_as(&mut harness, "job");
    let unread = Some((0, COMMITTED + 1));
    let read = Some((0, COMMITTED));
    let passed = Some((COMMITTED + 1, COMMITTED + 2));
    let mut is_kept = true;
    for age in 1..5 * RETENTION_S {
        let records = rng.choose(&[unread, unread, unread, None, read, passed]);
        pass(&mut harness, 1, records);
        is_kept &= match configured {
            Some(configured) => age < configured,
            None => age < of_records.max(RETENTION_S) || records == unread || records.is_none(),
        };
        assert_eq!(
            has_offset(&harness, "job"),
            is_kept,
            "after {age} s with {records:?}"
        );
    }
}

/// Short-lived groups keep coming on a topic that keeps its records forever.
fn groups_pile_up(rng: &mut Rng) {
    const LIMIT: usize = 10;
    let mut settings = Settings::default();
    if rng.percent(50) {
        settings.groups_max = LIMIT;
    } else {
        settings.offsets_max = LIMIT;
    }
    let mut harness = harness(settings);
    harness.topics.create("t", 1);
    harness.topics.record_retention.set(Duration::MAX);
    let mut groups = BTreeMap::new();
    for number in 0..3 * LIMIT {
        // The order of the names is not that of the ages.
        let name = format!("{}-{number}", rng.below(100));
        commit_as(&mut harness, &name);
        groups.insert(number, name);
        if rng.percent(10) {
            harness.restart();
        }
        pass(&mut harness, rng.between(5, 9), None);
        for (&older, name) in &groups {
            let is_recent = number - older < LIMIT - 1;
            assert_eq!(
                has_offset(&harness, name),
                is_recent,
                "group {older} of {number}"
            );
        }
    }
}

pub(crate) fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    member_pauses(&mut rng);
    job_pauses(&mut rng);
    groups_pile_up(&mut rng);
}

#[test]
fn offsets_expire_only_when_no_record_can_be_skipped_or_room_is_needed() {
    (0..20).for_each(run);
}
