//! The targets of the consumer protocol: patterns, permissions, jobs and memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator::{
    Catalog, CatalogChange, ConsumerHeartbeat, Event, GroupError, MemberUpdate, Request, Response,
    Settings,
};
use types::{ByteCount, Principal};

use crate::consumer::beat;
use crate::support::{Harness, commit, group, modern_join, non_member, topic};

/// A member that gives up partitions at once.
struct Member {
    beat: ConsumerHeartbeat,
}

impl Member {
    fn of(id: &str, topics: &[impl AsRef<str>]) -> Self {
        let mut beat = beat(id, 0);
        beat.topics = Some(
            topics
                .iter()
                .map(|it| it.as_ref().parse().unwrap())
                .collect(),
        );
        Self { beat }
    }

    fn matching(user: &str, pattern: &str) -> Self {
        let mut member = Self::of(user, &[""; 0]);
        member.beat.pattern = Some(pattern.parse().unwrap());
        member.beat.subscriber.principal = Principal::user(user);
        member
    }

    fn try_beat(&mut self, harness: &mut Harness) -> Result<MemberUpdate, GroupError> {
        let request = Request::ConsumerHeartbeat(Box::new(self.beat.clone()));
        let Response::ConsumerHeartbeat(update) = harness.call(request) else {
            panic!("another response");
        };
        let update = update?;
        self.beat.epoch = update.epoch;
        self.beat.owned.clone_from(&update.assignment);
        Ok(update)
    }

    /// Returns the topic of each assigned partition.
    fn beat(&mut self, harness: &mut Harness) -> Vec<String> {
        let assigned = self.try_beat(harness).unwrap().assignment.unwrap();
        let names = (assigned.iter()).map(|it| harness.topics.topic_name(it.topic).unwrap());
        let mut names: Vec<String> = names.map(|it| it.to_string()).collect();
        names.sort();
        names
    }
}

fn settle<const N: usize>(
    harness: &mut Harness,
    mut members: [&mut Member; N],
) -> [Vec<String>; N] {
    let mut round = || {
        harness.advance(0);
        harness.run_jobs();
        members.each_mut().map(|it| it.beat(harness))
    };
    (0..4).map(|_| round()).last().unwrap()
}

fn change(harness: &mut Harness, change: &CatalogChange) {
    let now = harness.now();
    harness.coordinator.catalog_changed(now, change);
}

#[test]
fn a_pattern_is_resolved_as_the_members_that_remain() {
    let mut harness = Harness::new();
    harness.topics.create("a1", 2);
    let (mut old, mut new) = (
        Member::matching("old", "a.*"),
        Member::matching("new", "a.*"),
    );
    assert_eq!(settle(&mut harness, [&mut old, &mut new]), [["a1"], ["a1"]]);
    harness.call(Request::ConsumerHeartbeat(Box::new(beat("old", -1))));
    harness.topics.toggle_denial("old", "a1");
    harness.topics.toggle_denial("old", "a2");
    harness.topics.create("a2", 1);
    change(&mut harness, &CatalogChange::Everything);
    assert_eq!(settle(&mut harness, [&mut new]), [["a1", "a1", "a2"]]);
}

#[test]
fn a_member_gets_only_the_matches_that_it_may_see_also_after_a_failover() {
    let mut harness = Harness::new();
    harness.topics.create("a1", 2);
    harness.topics.create("a2", 2);
    harness.topics.toggle_denial("y", "a2");
    let (mut x, mut y) = (Member::matching("x", "a.*"), Member::matching("y", "a.*"));
    let expected = [["a2", "a2"], ["a1", "a1"]];
    assert_eq!(settle(&mut harness, [&mut x, &mut y]), expected);
    let epoch = x.beat.epoch;
    harness.restart();
    assert_eq!(settle(&mut harness, [&mut x, &mut y]), expected);
    assert_eq!(x.beat.epoch, epoch, "a failover causes no rebalance");

    harness.topics.toggle_denial("y", "a1");
    harness.restart();
    let [all, none] = settle(&mut harness, [&mut x, &mut y]);
    assert_eq!((all.len(), none.len()), (4, 0));
}

#[test]
fn a_lost_permission_applies_while_another_member_is_silent_after_a_failover() {
    let mut harness = Harness::new();
    harness.topics.create("a1", 3);
    let [mut x, mut y, mut silent] = ["x", "y", "z"].map(|it| Member::matching(it, "a.*"));
    settle(&mut harness, [&mut x, &mut y, &mut silent]);
    harness.restart();
    assert_eq!(settle(&mut harness, [&mut x, &mut y]), [["a1"], ["a1"]]);
    harness.topics.toggle_denial("y", "a1");
    change(&mut harness, &CatalogChange::Everything);
    let [kept, lost] = settle(&mut harness, [&mut x, &mut y]);
    assert_eq!((kept.len(), lost.len()), (2, 0));
}

#[test]
fn the_first_response_revokes_a_dropped_topic_despite_the_assignment_interval() {
    let mut settings = Settings::default();
    settings.consumer.timing.assignment_interval = std::time::Duration::from_secs(15);
    let mut harness = Harness::with(settings);
    harness.topics.create("kept", 1);
    harness.topics.create("dropped", 1);
    let mut member = Member::of("a", &["kept", "dropped"]);
    assert_eq!(member.beat(&mut harness), ["dropped", "kept"]);
    member.beat.topics = Member::of("a", &["kept"]).beat.topics;
    assert_eq!(member.beat(&mut harness), ["kept"]);
    assert_eq!(member.beat(&mut harness), ["kept"]);
}

#[test]
fn a_large_assignment_is_left_to_a_job_and_written_in_several_batches() {
    let mut harness = Harness::new();
    harness.topics.create("t", 24_000);
    let mut members = ["a", "b", "c"].map(|id| Member::of(id, &["t"]));
    for member in &mut members {
        let update = member.try_beat(&mut harness).unwrap();
        assert_eq!(update.assignment.unwrap().len(), 0);
        assert_eq!(update.interval.as_millis(), 400);
    }
    let describe = |harness: &mut Harness| match harness.call(Request::ConsumerDescribe(group())) {
        Response::ConsumerDescribe(Ok(it)) => it,
        other => panic!("{other:?}"),
    };
    // The first job knows only `a`, and the second serves both members that have joined since.
    for epoch in [1, 2] {
        assert_eq!(harness.run_jobs(), 1);
        assert_eq!(describe(&mut harness).assignment_epoch, epoch);
        harness.advance(0);
    }
    let done = describe(&mut harness);
    assert_eq!(done.assignment_epoch, 4);
    assert!(done.members.iter().all(|it| it.target.len() == 8_000));
}

#[test]
fn the_coordinator_itself_matches_few_names_and_no_costly_pattern() {
    let mut harness = Harness::new();
    harness.topics.create("a", 1);
    let mut costly = Member::matching("x", "(.?){500}");
    assert!(costly.beat(&mut harness).is_empty());
    assert_eq!(harness.run_jobs(), 1);
    assert_eq!(costly.beat(&mut harness), ["a"]);

    let mut harness = Harness::new();
    (0..5_000).for_each(|it| harness.topics.create(&format!("t{it}"), 1));
    let mut member = Member::matching("x", "t7|new");
    assert_eq!(settle(&mut harness, [&mut member]), [["t7"]]);
    change(&mut harness, &CatalogChange::Everything);
    harness.advance(0);
    assert_eq!(harness.run_jobs(), 1);
    // A new topic needs no pass over the others.
    harness.topics.create("new", 1);
    change(
        &mut harness,
        &CatalogChange::Topics(Arc::new([topic("new")].into())),
    );
    harness.advance(0);
    assert_eq!(harness.run_jobs(), 0);
    assert_eq!(member.beat(&mut harness), ["new", "t7"]);
}

#[test]
fn each_call_after_a_change_of_the_acls_matches_a_bounded_number_of_names() {
    const GROUP_COUNT: usize = 40;
    // The coordinator resolves a pattern for few topics itself, and leaves many to a job.
    for topic_count in [200, 2_000] {
        let mut harness = Harness::new();
        (0..topic_count).for_each(|it| harness.topics.create(&format!("topic-{it:04}"), 1));
        for index in 0..GROUP_COUNT {
            let mut member = Member::matching("x", &format!(".*-{index:04}"));
            member.beat.group = index.to_string().parse().unwrap();
            member.beat(&mut harness);
            harness.run_jobs();
        }
        let listed = std::rc::Rc::clone(&harness.topics.listed_count);
        listed.set(0);
        change(&mut harness, &CatalogChange::Everything);
        assert_eq!(listed.take(), 0);
        let mut counts = Vec::new();
        harness.run_timers(0, |_| counts.push(listed.take()));
        // Each of these names is three units of work.
        let count_max = harness.settings.consumer.inline_work_max / 3;
        assert!(counts.iter().all(|it| *it <= count_max), "{counts:?}");
        harness.run_jobs();
        let total = counts.iter().sum::<usize>() + listed.take();
        assert!(total >= GROUP_COUNT * topic_count, "a group was skipped");
    }
}

#[test]
fn a_member_that_returns_sees_the_changes_made_while_no_member_had_its_pattern() {
    let created = CatalogChange::Topics(Arc::new([topic("a2")].into()));
    for missed in [created, CatalogChange::Everything] {
        let mut settings = Settings::default();
        settings.consumer.timing.assignment_interval = std::time::Duration::from_secs(1);
        let mut harness = Harness::with(settings);
        harness.topics.create("a1", 1);
        assert_eq!(Member::matching("x", "a.*").beat(&mut harness), ["a1"]);
        harness.call(Request::ConsumerHeartbeat(Box::new(beat("x", -1))));
        harness.topics.create("a2", 1);
        change(&mut harness, &missed);
        harness.advance(0);
        let mut member = Member::matching("x", "a.*");
        member.beat(&mut harness);
        harness.advance(1_000);
        assert_eq!(settle(&mut harness, [&mut member]), [["a1", "a2"]]);
    }
}

fn small_coordinator() -> Harness {
    Harness::with(Settings {
        members_bytes_max: ByteCount::mib(1),
        offsets_max: 10_000,
        ..Settings::default()
    })
}

fn long_names(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("{it:0200}")).collect()
}

fn another_group_can_join(harness: &mut Harness) -> bool {
    let mut other = Member::of("other", &long_names(100));
    other.beat.group = "other".parse().unwrap();
    other.try_beat(harness).is_ok()
}

#[test]
fn equal_subscriptions_share_their_memory_also_after_loading() {
    let (mut harness, names) = (small_coordinator(), long_names(100));
    for id in 0..100 {
        Member::of(&id.to_string(), &names).beat(&mut harness);
    }
    harness.restart();
    Member::of("last", &names).beat(&mut harness);
    assert!(another_group_can_join(&mut harness));
}

#[test]
fn no_group_takes_all_memory_with_members_matches_or_partitions() {
    let mut harness = small_coordinator();
    let refused = (0..100).find_map(|it| {
        let mut member = Member::of(&it.to_string(), &long_names(100 + it));
        member.try_beat(&mut harness).err()
    });
    assert_eq!(refused, Some(GroupError::CoordinatorFull));
    assert!(another_group_can_join(&mut harness));

    let mut harness = small_coordinator();
    for name in long_names(5_000) {
        harness.topics.create(&name, 1);
    }
    Member::matching("x", ".*").beat(&mut harness);
    harness.run_jobs();
    let mut events = harness.coordinator.take_events();
    events.retain(|it| !matches!(it, Event::Rebalance { .. }));
    assert_eq!(events, [Event::TooManyMatches(group())]);
    assert!(another_group_can_join(&mut harness));

    let mut harness = small_coordinator();
    harness.topics.create("t", 11_000);
    let mut member = Member::of("a", &["t"]);
    member.beat(&mut harness);
    harness.run_jobs();
    assert_eq!(member.beat(&mut harness).len(), 11_000);
    assert!(another_group_can_join(&mut harness));
}

#[test]
fn the_matches_of_members_with_different_permissions_count_against_the_memory_limit() {
    let (mut harness, names) = (small_coordinator(), long_names(300));
    for name in &names {
        harness.topics.create(name, 1);
    }
    let mut join = |index: usize| {
        let user = index.to_string();
        harness.topics.toggle_denial(&user, &names[index]);
        let joined = Member::matching(&user, ".*").try_beat(&mut harness);
        harness.run_jobs();
        joined.map(drop)
    };
    // Each view takes 63 KiB, and the group's share is about 830 KiB.
    let results: Vec<_> = (0..20).map(&mut join).collect();
    assert_eq!(results[..12], [Ok(()); 12]);
    assert_eq!(results[14..], [Err(GroupError::CoordinatorFull); 6]);
    assert!(another_group_can_join(&mut harness));
    for id in ["0", "1", "2"] {
        harness.call(Request::ConsumerHeartbeat(Box::new(beat(id, -1))));
        harness.run_jobs();
    }
    Member::matching("0", ".*").beat(&mut harness);
}

#[test]
fn no_group_takes_all_offsets() {
    let mut harness = small_coordinator();
    let many = |first: i32| {
        let offsets = (first..first + 500).flat_map(|it| commit(non_member(), "t", it, 1).offsets);
        let mut many = commit(non_member(), "t", 0, 1);
        many.offsets = offsets.collect();
        many
    };
    let accepted = (0..20).take_while(|it| harness.commit(many(it * 500)).is_ok());
    assert_eq!(accepted.count(), 16);
    assert_eq!(harness.commit(many(0)), Ok(()));
    let mut other = many(0);
    other.group = "other".parse().unwrap();
    assert_eq!(harness.commit(other), Ok(()));
}

#[test]
fn offsets_are_kept_for_the_retention_time_after_the_last_member_has_left() {
    let mut harness = Harness::with(Settings {
        offsets_retention: std::time::Duration::from_secs(30),
        offsets_retention_check_interval: std::time::Duration::from_secs(1),
        ..Settings::default()
    });
    harness.commit(commit(non_member(), "t", 0, 7)).unwrap();
    Member::of("a", &["t"]).beat(&mut harness);
    harness.advance(40_000);
    harness.call(Request::ConsumerHeartbeat(Box::new(beat("a", -1))));
    harness.restart();
    harness.advance(29_000);
    assert_eq!(harness.offset("t", 0), Some(7));
    harness.advance(2_000);
    assert_eq!(harness.offset("t", 0), None);
}

#[test]
fn offsets_outlast_conversions_after_which_no_member_joins() {
    let mut harness = Harness::with(Settings {
        offsets_retention: std::time::Duration::from_secs(30),
        offsets_retention_check_interval: std::time::Duration::from_secs(1),
        ..Settings::default()
    });
    harness.commit(commit(non_member(), "t", 0, 7)).unwrap();
    Member::of("a", &["t"]).beat(&mut harness);
    harness.advance(40_000);
    harness.call(Request::ConsumerHeartbeat(Box::new(beat("a", -1))));
    let error = harness.join_error(modern_join("b"));
    assert_eq!(error, GroupError::MemberIdRequired);
    harness.advance(15_000);
    assert_eq!(harness.offset("t", 0), Some(7));
    let refused = Member::of("c", &long_names(5_000)).try_beat(&mut harness);
    assert_eq!(refused, Err(GroupError::GroupFull));
    harness.advance(14_000);
    assert_eq!(harness.offset("t", 0), Some(7));
    harness.advance(2_000);
    assert_eq!(harness.offset("t", 0), None);
}

#[test]
fn a_client_that_times_out_after_its_interval_is_not_hurried() {
    let mut harness = Harness::new();
    harness.topics.create("t", 3);
    Member::of("a", &["t"]).beat(&mut harness);
    let intervals = [false, true].map(|is_interval_timeout| {
        let mut member = Member::of(&is_interval_timeout.to_string(), &["t"]);
        member.beat.is_interval_timeout = is_interval_timeout;
        member.try_beat(&mut harness).unwrap().interval.as_millis()
    });
    assert_eq!(BTreeSet::from(intervals), BTreeSet::from([100, 400]));
}
