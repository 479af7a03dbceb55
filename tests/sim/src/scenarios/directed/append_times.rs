//! Records with old timestamps. They must stay for the retention time after their append, and no
//! longer, whatever happens to their replicas meanwhile.

use std::path::Path;
use std::time::Duration;

use record::NewRecord;
use runtime::sim::Crash;
use storage::mutants::append_times::{self, Mutant};
use types::{NodeId, ProducerId, TimestampMs};
use wire::messages::describe_producers;

use super::{Run, TOPIC, builder_of, move_to, plain_produce};
use crate::checkers::{Checked, fail};
use crate::harness::driver::Driver as _;
use crate::harness::settings::FIRST_DIRECTORY;

/// The checker for the time at which records are deleted.
const RETENTION: &str = "retention";

const SETTINGS: [&str; 3] = [
    "log.message.timestamp.type=CreateTime",
    "log.retention.ms=30s",
    "log.roll.ms=10s",
];

/// The event that occurs ten seconds after the append.
#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    Crash,
    Failover,
    Move,
}

impl Run {
    fn write_old(&self, producer: i64, sequence: i32) -> Checked {
        let mut builder = builder_of(ProducerId(producer), sequence);
        let record = NewRecord {
            timestamp: TimestampMs(1_000),
            key: None,
            value: None,
            headers: &[],
        };
        builder.push(&record).unwrap();
        let mut request = plain_produce();
        request.topic_data[0].partition_data[0].records = Some(builder.build().unwrap());
        self.ask(&request, |it| {
            (it.responses[0].partition_responses[0].error_code == 0).then_some(())
        })
    }

    fn has_deleted(&self) -> bool {
        let mut replicas = self
            .cluster
            .ids()
            .into_iter()
            .filter_map(|it| self.replica(it.0));
        replicas.any(|it| it.start_offset().get() > 0)
    }

    /// Restarts the first node without its saved clock, so that it follows a step at once.
    fn follow_step(&self, days: i64) -> Checked {
        self.stop(1)?;
        self.empty(1, &Path::new(FIRST_DIRECTORY).join("clock"));
        (self.cluster.host(NodeId(1))).step_wall_clock(days * 86_400_000);
        self.cluster.start_all();
        self.heal()
    }

    fn move_replicas(&self, node: i32) -> Checked {
        self.call(node, &move_to(&[node]));
        self.expect("the other replicas stay", |run| {
            (1..=3).all(|it| run.replica(it).is_some() == (it == node))
        })
    }
}

fn import(event: Event) -> Checked {
    let is_cluster = matches!(event, Event::Failover | Event::Move);
    let run = Run::with_quick_expiry_and(1, if is_cluster { 3 } else { 1 }, &SETTINGS)?;
    if matches!(event, Event::Move) {
        run.move_replicas(1)?;
    }
    run.write_old(1, 0)?;
    let written = run.simulation().now();
    let wait_until = |seconds| {
        let passed = run.simulation().now().since(written);
        (run.simulation()).run_for(Duration::from_secs(seconds).saturating_sub(passed));
    };
    wait_until(10);
    match event {
        Event::Restart => run.restart_with(1, 3)?,
        Event::Crash => {
            run.cluster.crash(NodeId(1), Crash::Power);
            run.cluster.start_all();
        }
        Event::Failover => run.cluster.crash(NodeId(1), Crash::Process),
        Event::Move => run.move_replicas(2)?,
    }
    wait_until(29);
    if run.has_deleted() {
        return fail(RETENTION, format!("{event:?}: deleted too early"));
    }
    // The last appends before a crash count from the next start.
    wait_until(if matches!(event, Event::Crash) {
        44
    } else {
        34
    });
    if !run.has_deleted() {
        return fail(RETENTION, format!("{event:?}: kept too long"));
    }
    Ok(())
}

/// A node follows a clock that is behind after the append, or one that is ahead during it.
fn followed_clock(is_ahead: bool) -> Checked {
    let run = Run::with_quick_expiry_and(1, 1, &SETTINGS)?;
    if is_ahead {
        run.follow_step(30)?;
    }
    run.write_old(1, 0)?;
    run.follow_step(-30)?;
    run.follow_step(if is_ahead { 0 } else { 30 })?;
    run.simulation().run_for(Duration::from_secs(15));
    if run.has_deleted() {
        return fail(RETENTION, "deleted too early".to_owned());
    }
    run.simulation().run_for(Duration::from_secs(18));
    if run.has_deleted() {
        return Ok(());
    }
    fail(RETENTION, "kept too long".to_owned())
}

/// A producer keeps writing with one timestamp.
fn standing_timestamps() -> Checked {
    let run = Run::with_quick_expiry_and(1, 1, &SETTINGS)?;
    for sequence in 0..50 {
        run.write_old(1, sequence)?;
        run.simulation().run_for(Duration::from_secs(1));
    }
    if run.has_deleted() {
        return Ok(());
    }
    fail(RETENTION, "kept too long".to_owned())
}

fn producer_after_crash() -> Checked {
    let run = Run::with_quick_expiry_and(1, 1, &SETTINGS)?;
    run.write_old(1, 0)?;
    run.cluster.crash(NodeId(1), Crash::Process);
    run.cluster.start_all();
    run.heal()?;
    // A producer expires at the append of another.
    run.write_old(2, 0)?;
    let topics = vec![describe_producers::Topic {
        name: TOPIC.to_owned(),
        partition_indexes: vec![0],
    }];
    let response = run.call(1, &describe_producers::Request { topics });
    if response.topics[0].partitions[0].active_producers.len() == 2 {
        return Ok(());
    }
    fail(RETENTION, "a producer was forgotten too early".to_owned())
}

#[test]
fn old_records_stay_for_the_retention_time_after_their_append() -> Checked {
    let events = [Event::Restart, Event::Crash, Event::Failover, Event::Move];
    events.into_iter().try_for_each(import)
}

#[test]
fn a_wrong_clock_that_was_followed_neither_shortens_nor_stops_retention() -> Checked {
    [false, true].into_iter().try_for_each(followed_clock)
}

#[test]
fn a_segment_rolls_and_expires_although_its_timestamps_stand_still() -> Checked {
    standing_timestamps()
}

#[test]
fn a_producer_of_old_records_is_remembered_after_a_crash() -> Checked {
    producer_after_crash()
}

#[test]
fn the_mutants_of_append_times_are_caught() {
    for &mutant in Mutant::ALL {
        append_times::choose(Some(mutant));
        let (checked, expected) = match mutant {
            Mutant::AppendTimesIgnored | Mutant::SavedTimesIgnored => {
                (import(Event::Restart), "too early")
            }
            Mutant::UnsavedAppendsExpire => (import(Event::Crash), "too early"),
            Mutant::LeaderTimesIgnored => (import(Event::Move), "too long"),
            Mutant::FutureTimesLowered => (followed_clock(false), "too early"),
            Mutant::FutureTimesBelieved => (followed_clock(true), "too long"),
            Mutant::RollsByTimestampsOnly => (standing_timestamps(), "too long"),
            Mutant::ProducerSeenAtTimestamp => (producer_after_crash(), "too early"),
        };
        append_times::choose(None);
        let found = format!("{checked:?}");
        assert!(found.contains(expected), "{mutant:?}: {found}");
    }
}
