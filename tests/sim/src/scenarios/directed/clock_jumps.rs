//! Jumps of the wall clock that exceed every retention time. A brief one must delete nothing, and a
//! lasting one must be followed, also if it happens between two runs of a node.

use std::rc::Rc;
use std::time::Duration;

use config::NodeConfig;
use record::{BatchBuilder, Compression, NewRecord};
use runtime::clock_jumps::{self, Mutant};
use runtime::sim::{Crash, DiskImage};
use types::{NodeId, ProducerId, TimestampMs};
use wire::Call;
use wire::messages::describe_configs::RESOURCE_TOPIC;
use wire::messages::{
    describe_producers, describe_transactions, find_coordinator,
    incremental_alter_configs as alter, init_producer_id, offset_commit, offset_fetch,
};

use super::{Run, TOPIC, builder_of, plain_produce, produce_with};
use crate::checkers::{Checked, fail};
use crate::harness::cluster::Cluster;
use crate::harness::driver::{Driver as _, PROGRESS};
use crate::harness::settings::FIRST_DIRECTORY;
use crate::rng::Rng;

/// The checker for what a jump of the clock has deleted.
const CLOCK: &str = "clock";

const DAY_MS: i64 = 86_400_000;

/// Within this time all nodes have asked the voters again. Earlier votes would hide a jump.
const VOTE_TIME: Duration = Duration::from_secs(12);

/// The name of the topic, group and transactional ID that are first used during the jump.
const LATE: &str = "late";

const SETTINGS: [&str; 5] = [
    "log.retention.check.interval.ms=1000",
    "offsets.retention.check.interval.ms=1000",
    "log.message.timestamp.type=LogAppendTime",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
];

impl Run {
    /// Starts nodes that check often for what has expired, and creates both topics.
    fn with_quick_expiry(seed: u64, count: i32) -> Checked<Self> {
        Self::with_quick_expiry_and(seed, count, &[])
    }

    pub(super) fn with_quick_expiry_and(seed: u64, count: i32, more: &[&str]) -> Checked<Self> {
        let rng = Rng::new(seed);
        let mut cluster = Cluster::with_seed(seed, count, &rng);
        cluster.has_many_shards = false;
        cluster.use_latest_version();
        let voters = if count > 1 { cluster.ids() } else { Vec::new() };
        for (id, node) in cluster.nodes() {
            let mut settings = cluster.membership(id, &voters);
            settings.push(format!("data.dir={FIRST_DIRECTORY}"));
            settings.extend(SETTINGS.iter().chain(more).map(|&it| it.to_owned()));
            node.configure(NodeConfig::parse("", &settings).unwrap());
            node.start(2);
        }
        let cluster = Rc::new(cluster);
        let run = Self { cluster, rng };
        run.heal()?;
        let replicas: Vec<i32> = (1..=count).collect();
        run.create(TOPIC, &replicas)?;
        run.create(LATE, &replicas)?;
        Ok(run)
    }

    /// Offers a request to the running nodes until `accept` takes the response.
    pub(super) fn ask<C: Call, T>(
        &self,
        request: &C,
        accept: impl Fn(C::Response) -> Option<T>,
    ) -> Checked<T> {
        let running = self.cluster.nodes().filter(|it| it.1.is_ready());
        let nodes: Vec<i32> = running.map(|it| it.0.0).collect();
        let mut attempts = nodes.iter().cycle().take(300);
        let attempt = |&node| {
            self.simulation().run_for(Duration::from_millis(20));
            accept(self.call(node, request))
        };
        match attempts.find_map(attempt) {
            Some(result) => Ok(result),
            None => fail(PROGRESS, format!("no node accepts {}", C::KEY)),
        }
    }

    fn write_as(&self, topic: &str, producer: i64) -> Checked {
        let request = produce_with(&[topic], builder_of(ProducerId(producer), 0));
        self.ask(&request, |it| {
            (it.responses[0].partition_responses[0].error_code == 0).then_some(())
        })
    }

    /// Stores a record, a producer, a committed offset and a transactional ID under one name.
    fn store_state(&self, name: &str) -> Checked {
        self.write_as(name, 1)?;
        for key_type in [0, 1] {
            let find = find_coordinator::Request {
                key_type,
                coordinator_keys: vec![name.to_owned()],
                ..Default::default()
            };
            self.ask(&find, |it| {
                (it.coordinators[0].error_code == 0).then_some(())
            })?;
        }
        let topic_id = self.cluster.shards()[0]
            .image()
            .topic_named(name)
            .unwrap()
            .id;
        let commit = offset_commit::Request {
            group_id: name.to_owned(),
            generation_id_or_member_epoch: -1,
            topics: vec![offset_commit::Topic {
                name: name.to_owned(),
                topic_id,
                partitions: vec![offset_commit::Partition::default()],
            }],
            ..Default::default()
        };
        self.ask(&commit, |it| {
            (it.topics[0].partitions[0].error_code == 0).then_some(())
        })?;
        let init = init_producer_id::Request {
            transactional_id: Some(name.to_owned()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        self.ask(&init, |it| (it.error_code == 0).then_some(()))
    }

    /// Returns which parts of [`Self::store_state`] are gone.
    fn losses(&self, name: &str) -> Checked<Vec<&'static str>> {
        let mut lost = Vec::new();
        let shards = self.cluster.shards();
        let topic = shards[0].image().topic_named(name).unwrap().id;
        let mut replicas = shards.iter().flat_map(|it| it.partitions());
        if replicas.any(|it| it.id().topic == topic && it.start_offset().get() > 0) {
            lost.push("records");
        }
        let producers = describe_producers::Request {
            topics: vec![describe_producers::Topic {
                name: name.to_owned(),
                partition_indexes: vec![0],
            }],
        };
        let has_producer = self.ask(&producers, |it| {
            let it = &it.topics[0].partitions[0];
            (it.error_code == 0).then(|| it.active_producers.iter().any(|it| it.producer_id == 1))
        })?;
        let offsets = offset_fetch::Request {
            groups: vec![offset_fetch::Group {
                group_id: name.to_owned(),
                topics: None,
                ..Default::default()
            }],
            ..Default::default()
        };
        let has_offset = self.ask(&offsets, |it| {
            (it.groups[0].error_code == 0).then(|| !it.groups[0].topics.is_empty())
        })?;
        let transactional_ids = vec![name.to_owned()];
        let has_id = self.ask(
            &describe_transactions::Request { transactional_ids },
            |it| {
                let code = it.transaction_states[0].error_code;
                let is_unknown = code == types::ErrorCode::TransactionalIdNotFound.code();
                (code == 0 || is_unknown).then_some(code == 0)
            },
        )?;
        lost.extend((!has_producer).then_some("producer"));
        lost.extend((!has_offset).then_some("offset"));
        lost.extend((!has_id).then_some("transactional ID"));
        Ok(lost)
    }

    fn step_clocks(&self, by_ms: i64) {
        for (_, node) in self.cluster.nodes() {
            node.host.step_wall_clock(by_ms);
        }
    }

    /// Moves the transaction coordinator, which then derives each ID's age from the wall clock.
    /// Returns the node that it has killed.
    fn kill_coordinator(&self) -> Checked<NodeId> {
        let find = find_coordinator::Request {
            key_type: 1,
            coordinator_keys: vec![TOPIC.to_owned()],
            ..Default::default()
        };
        let node = NodeId(self.ask(&find, |it| {
            (it.coordinators[0].error_code == 0).then_some(it.coordinators[0].node_id)
        })?);
        self.cluster.crash(node, Crash::Process);
        self.simulation().run_for(Duration::from_secs(10));
        Ok(node)
    }
}

fn check(when: &str, lost: &[&str], expected: &[&str]) -> Checked {
    if lost == expected {
        return Ok(());
    }
    fail(CLOCK, format!("{when}, {lost:?} had expired"))
}

/// Even seeds jump forward, and odd ones backward.
fn brief_jump(seed: u64) -> Checked {
    let mut run = Run::with_quick_expiry(seed, 3)?;
    let direction = if seed.is_multiple_of(2) { 1 } else { -1 };
    let by_ms = direction * run.rng.pick(&[8, 30, 3_650]) * DAY_MS;
    run.store_state(TOPIC)?;
    run.step_clocks(by_ms);
    run.simulation().run_for(VOTE_TIME);
    run.store_state(LATE)?;
    // A producer expires at the append of another.
    run.write_as(TOPIC, 2)?;
    // A restart or another leader can bring a producer back, so look before each kill too.
    let mut lost = run.losses(TOPIC)?;
    let killed = run.kill_coordinator()?;
    let seconds = run.rng.pick(&[0, 20, 300]);
    run.simulation().run_for(Duration::from_secs(seconds));
    run.step_clocks(-by_ms);
    run.cluster.node(killed).start(2);
    run.heal()?;
    run.simulation().run_for(VOTE_TIME);
    run.write_as(LATE, 2)?;
    lost.extend(run.losses(LATE)?);
    let killed = run.kill_coordinator()?;
    run.cluster.node(killed).start(2);
    run.heal()?;
    lost.extend([run.losses(TOPIC)?, run.losses(LATE)?].concat());
    check("after a brief jump", &lost, &[])
}

fn lasting_jump() -> Checked {
    let run = Run::with_quick_expiry(1, 1)?;
    run.store_state(TOPIC)?;
    run.step_clocks(30 * DAY_MS);
    run.simulation().run_for(Duration::from_mins(59));
    let lost = run.losses(TOPIC)?;
    check("within the hour", &lost, &[])?;
    run.simulation().run_for(Duration::from_mins(2));
    run.write_as(TOPIC, 2)?;
    // The timer of a transactional ID is monotonic.
    let lost = run.losses(TOPIC)?;
    check("after the hour", &lost, &["records", "producer", "offset"])
}

/// Starts a standalone node twice with a wrong clock. Even seeds have it ahead, and odd ones behind.
fn wrong_start(seed: u64) -> Checked {
    let run = Run::with_quick_expiry(seed, 1)?;
    let by_ms = if seed.is_multiple_of(2) { 30 } else { -30 } * DAY_MS;
    run.store_state(TOPIC)?;
    let mut lost = Vec::new();
    for (number, step_ms) in [by_ms, 0, -by_ms].into_iter().enumerate() {
        if seed < 2 {
            run.stop(1)?;
        } else {
            run.cluster.crash(NodeId(1), Crash::Power);
        }
        run.step_clocks(step_ms);
        run.cluster.start_all();
        run.heal()?;
        if number == 0 {
            run.store_state(LATE)?;
        }
        run.simulation().run_for(Duration::from_secs(5));
        for name in [TOPIC, LATE] {
            run.write_as(name, 2 + i64::try_from(number).unwrap())?;
            lost.extend(run.losses(name)?);
        }
    }
    check("after a start with a wrong clock", &lost, &[])
}

/// A node stays down for a month, and then never runs for an hour.
fn short_runs() -> Checked {
    let run = Run::with_quick_expiry(1, 1)?;
    run.store_state(TOPIC)?;
    for (down_ms, minutes, expected) in [(30 * DAY_MS, 40, false), (DAY_MS / 2, 22, true)] {
        run.stop(1)?;
        run.step_clocks(down_ms);
        run.cluster.start_all();
        run.simulation().run_for(Duration::from_mins(minutes));
        let is_deleted = run.losses(TOPIC)?.contains(&"records");
        if is_deleted != expected {
            return fail(CLOCK, format!("deleted={is_deleted} after short runs"));
        }
    }
    Ok(())
}

/// A node that knows no earlier time comes to lead with a wrong clock, which is never corrected.
fn wrong_clock_on_new_disk(by_ms: i64) -> Checked {
    let run = Run::with_quick_expiry(1, 3)?;
    let restart = |node, change: &dyn Fn()| {
        run.cluster.crash(node, Crash::Process);
        run.simulation().run_for(Duration::from_secs(5));
        change();
        run.cluster.start(node);
        run.heal()
    };
    run.store_state(TOPIC)?;
    restart(NodeId(1), &|| {
        let host = run.cluster.host(NodeId(1));
        host.restore_disk(&DiskImage::default());
        host.step_wall_clock(by_ms);
    })?;
    for other in [2, 3] {
        restart(NodeId(other), &|| ())?;
    }
    assert_eq!(run.leader(1), Some(NodeId(1)));
    run.store_state(LATE)?;
    run.simulation().run_for(Duration::from_secs(5));
    // The other nodes now judge the times that it has stored.
    restart(NodeId(1), &|| ())?;
    let lost = [run.losses(TOPIC)?, run.losses(LATE)?].concat();
    check("with one wrong clock", &lost, &[])
}

/// Returns the violation of a run with a mutant.
fn violation(mutant: Mutant, run: impl FnOnce() -> Checked) -> String {
    clock_jumps::choose(Some(mutant));
    let checked = run();
    clock_jumps::choose(None);
    format!("{:?}", checked.unwrap_err())
}

#[test]
fn a_brief_jump_of_the_clock_deletes_nothing() -> Checked {
    (0..6).try_for_each(brief_jump)
}

#[test]
fn a_jump_while_a_node_waits_for_the_quorum_deletes_nothing() -> Checked {
    let run = Run::with_quick_expiry(1, 3)?;
    run.store_state(TOPIC)?;
    for id in 1..=3 {
        run.cluster.crash(NodeId(id), Crash::Process);
    }
    let first = run.cluster.node(NodeId(1));
    first.start(2);
    run.simulation().run_for(Duration::from_secs(3));
    first.host.step_wall_clock(30 * DAY_MS);
    for id in 2..=3 {
        run.cluster.node(NodeId(id)).start(2);
    }
    run.heal()?;
    run.simulation().run_for(Duration::from_secs(20));
    first.host.step_wall_clock(-30 * DAY_MS);
    check("after a jump during a start", &run.losses(TOPIC)?, &[])
}

#[test]
fn a_jump_before_the_shards_run_deletes_nothing() -> Checked {
    let run = Run::with_quick_expiry(1, 1)?;
    run.store_state(TOPIC)?;
    run.cluster.crash(NodeId(1), Crash::Process);
    run.cluster.node(NodeId(1)).start(2);
    run.step_clocks(30 * DAY_MS);
    run.heal()?;
    run.simulation().run_for(Duration::from_secs(20));
    check("after a jump during a start", &run.losses(TOPIC)?, &[])
}

#[test]
fn a_brief_jump_does_not_move_the_earliest_timestamp_that_is_accepted() -> Checked {
    let run = Run::with_quick_expiry(1, 1)?;
    let configs = [
        ("message.timestamp.type", "CreateTime"),
        ("message.timestamp.before.max.ms", "60000"),
    ];
    let configs = configs.map(|(name, value)| alter::Change {
        name: name.to_owned(),
        config_operation: alter::OPERATION_SET,
        value: Some(value.to_owned()),
    });
    let resources = vec![alter::Resource {
        resource_type: RESOURCE_TOPIC,
        resource_name: TOPIC.to_owned(),
        configs: configs.into(),
    }];
    let request = alter::Request {
        resources,
        validate_only: false,
    };
    assert_eq!(run.call(1, &request).responses[0].error_code, 0);
    let now = run.simulation().block_on(async { runtime::wall_clock() });
    let write = |timestamp| {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp,
            key: None,
            value: None,
            headers: &[],
        };
        builder.push(&record).unwrap();
        let mut request = plain_produce();
        request.topic_data[0].partition_data[0].records = Some(builder.build().unwrap());
        run.call(1, &request).responses[0].partition_responses[0].error_code
    };
    let invalid = types::ErrorCode::InvalidTimestamp.code();
    for by_ms in [30 * DAY_MS, -30 * DAY_MS] {
        run.step_clocks(by_ms);
        assert_eq!([TimestampMs(now.0 - DAY_MS), now].map(write), [invalid, 0]);
        run.step_clocks(-by_ms);
    }
    Ok(())
}

#[test]
fn a_lasting_jump_of_the_clock_is_followed_after_an_hour() -> Checked {
    lasting_jump()
}

#[test]
fn a_wrong_clock_at_a_start_deletes_nothing() -> Checked {
    (0..4).try_for_each(wrong_start)
}

#[test]
fn a_node_that_restarts_often_follows_its_clock_after_an_hour_in_all() -> Checked {
    short_runs()
}

#[test]
fn most_voters_overrule_the_clock_of_a_node_with_a_new_disk() -> Checked {
    wrong_clock_on_new_disk(30 * DAY_MS)?;
    wrong_clock_on_new_disk(-30 * DAY_MS)
}

#[test]
fn the_mutants_of_wrong_clocks_at_a_start_are_caught() {
    for seed in 0..2 {
        let found = violation(Mutant::StartBelieved, || wrong_start(seed));
        for part in ["records", "producer", "transactional ID"] {
            assert!(found.contains(part), "{found}");
        }
    }
    let found = violation(Mutant::RestartRenewsDoubt, short_runs);
    assert!(found.contains("deleted=false"), "{found}");
    let found = violation(Mutant::VotesIgnored, || {
        wrong_clock_on_new_disk(30 * DAY_MS)
    });
    assert!(found.contains("records"), "{found}");
}

#[test]
fn the_mutants_of_clock_jumps_are_caught() {
    for (mutant, seed) in [
        (Mutant::ExpiryFollowsJump, 0),
        (Mutant::StampsFollowJump, 1),
    ] {
        let found = violation(mutant, || brief_jump(seed));
        for part in ["records", "producer", "offset", "transactional ID"] {
            assert!(found.contains(part), "{mutant:?}: {found}");
        }
    }
    let found = violation(Mutant::JumpNeverBelieved, lasting_jump);
    assert!(found.contains("after the hour, [] had expired"), "{found}");
}
