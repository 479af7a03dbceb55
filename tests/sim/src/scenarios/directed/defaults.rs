//! Nodes whose files differ or set nothing. No single file may delete records, and a default cluster
//! keeps three copies.

use std::rc::Rc;
use std::time::Duration;

use config::{NodeConfig, TopicConfig};
use controller::mutants::Mutant;
use runtime::sim::Crash;
use types::{ErrorCode, NodeId};
use wire::messages::{create_topics, elect_leaders};

use super::{Run, TOPIC, plain_produce};
use crate::checkers::{Checked, fail};
use crate::harness::cluster::Cluster;
use crate::harness::driver::Driver as _;
use crate::harness::settings::FIRST_DIRECTORY;
use crate::rng::Rng;

/// The checker for what the defaults have deleted, or failed to protect.
const DEFAULTS: &str = "defaults";

/// The lines of a file that keep the records of a run, and those that delete them within seconds.
const KEEPS: &[&str] = &["log.retention.ms=-1"];
const DELETES: &[&str] = &["log.retention.ms=1000"];

impl Run {
    fn unstarted(seed: u64, count: i32) -> Self {
        let rng = Rng::new(seed);
        let mut cluster = Cluster::with_seed(seed, count, &rng);
        cluster.has_many_shards = false;
        cluster.use_latest_version();
        let cluster = Rc::new(cluster);
        Self { cluster, rng }
    }

    /// Starts a node with these lines in its file.
    fn start_with(&self, node: NodeId, voters: &[NodeId], lines: &[&str]) {
        let mut settings = self.cluster.membership(node, voters);
        settings.push(format!("data.dir={FIRST_DIRECTORY}"));
        settings.push("log.retention.check.interval.ms=200".to_owned());
        settings.push("log.message.timestamp.type=LogAppendTime".to_owned());
        settings.extend(lines.iter().map(|&it| it.to_owned()));
        let broker = self.cluster.node(node);
        let mut config = NodeConfig::parse("", &settings).unwrap();
        // The command line does the same for a dedicated controller.
        if !config.is_broker() {
            config.listen.clear();
        }
        broker.configure(config);
        broker.start(1);
    }

    /// Asks for [`TOPIC`] with the default replication factor.
    fn create_with_defaults(&self, node: i32) -> create_topics::TopicResult {
        let request = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: TOPIC.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                ..Default::default()
            }],
            timeout_ms: 2_000,
            validate_only: false,
        };
        self.call(node, &request).topics.remove(0)
    }
}

/// Node 1, which leads, restarts with other files, and so do the others. The record must stay until
/// all files have the short retention.
fn differing_files(seed: u64, count: i32) -> Checked {
    let mut run = Run::unstarted(seed, count);
    let nodes = run.cluster.ids();
    let voters = if count > 1 { &nodes[..] } else { &[] };
    for &node in &nodes {
        run.start_with(node, voters, KEEPS);
    }
    run.heal()?;
    run.create(TOPIC, &Vec::from_iter(1..=count))?;
    run.write(1, 0);
    let mut files = vec![KEEPS; nodes.len()];
    let drawn = (0..6).map(|_| {
        let index = usize::try_from(run.rng.pick(&nodes).0 - 1).unwrap();
        (index, run.rng.pick(&[KEEPS, DELETES, &[], &[]]))
    });
    let lose_line = (0..nodes.len()).map(|it| (it, &[][..]));
    let agree = (0..nodes.len()).map(|it| (it, DELETES));
    let restarts: Vec<_> = lose_line.chain(drawn).chain(agree).collect();
    for (index, lines) in restarts {
        files[index] = lines;
        run.stop(nodes[index].0)?;
        run.start_with(nodes[index], voters, lines);
        run.heal()?;
        run.call(
            1,
            &elect_leaders::Request {
                topic_partitions: None,
                timeout_ms: 5_000,
                ..Default::default()
            },
        );
        run.simulation().run_for(Duration::from_secs(3));
        let agrees = files.iter().all(|it| *it == DELETES);
        let want = if agrees {
            Some(Duration::from_secs(1))
        } else {
            None
        };
        for node in 1..=count {
            let replica = run.replica(node).unwrap();
            let shard = run.cluster.node(NodeId(node)).shards().unwrap().remove(0);
            let image = shard.image();
            let retention = TopicConfig::effective(
                &run.cluster.node(NodeId(node)).config(),
                &image,
                image.topic_named(TOPIC).unwrap(),
            )
            .retention_age();
            let is_deleted = replica.start_offset().get() > 0;
            if is_deleted != agrees || retention != want {
                let what = format!(
                    "with the files {files:?}, node {node} has the retention {retention:?} and the log start {}",
                    replica.start_offset()
                );
                return fail(DEFAULTS, what);
            }
        }
        if agrees {
            break;
        }
    }
    Ok(())
}

/// A standalone node grows into a cluster whose other voters come late. A topic is created during an
/// outage, and then loses its other follower.
fn default_copies() -> Checked {
    let run = Run::unstarted(1, 5);
    let all = run.cluster.ids();
    let (nodes, controllers) = all.split_at(3);
    run.start_with(nodes[0], &[], &[]);
    run.cluster.node(nodes[0]).wait_ready()?;
    run.stop(1)?;
    run.start_with(nodes[0], &all, &[]);
    run.cluster.node(nodes[0]).wait_ready()?;
    let early = run.create_with_defaults(1);
    if early.error_code != ErrorCode::LeaderNotAvailable.code() {
        return fail(
            DEFAULTS,
            format!("a forming cluster has responded {early:?}"),
        );
    }
    for &node in &nodes[1..] {
        run.start_with(node, &all, &[]);
    }
    for &node in controllers {
        run.start_with(node, &all, &["process.roles=controller"]);
    }
    run.heal()?;
    // All five become voters, so that a quorum outlives two brokers.
    run.simulation().run_for(Duration::from_secs(10));
    run.cluster.crash(nodes[2], Crash::Process);
    run.simulation().run_for(Duration::from_secs(10));
    let created = run.create_with_defaults(1);
    if created.replication_factor != 3 {
        return fail(
            DEFAULTS,
            format!("a cluster with an outage has responded {created:?}"),
        );
    }
    run.simulation().run_for(Duration::from_secs(1));
    let leader = run.leader(1).unwrap().0;
    run.write(leader, 0);
    run.cluster.crash(NodeId(3 - leader), Crash::Process);
    run.simulation().run_for(Duration::from_secs(10));
    let response = run.call(leader, &plain_produce());
    let code = response.responses[0].partition_responses[0].error_code;
    if code != ErrorCode::NotEnoughReplicas.code() {
        return fail(
            DEFAULTS,
            format!("a write to the last replica has the code {code}"),
        );
    }
    Ok(())
}

#[test]
fn no_single_file_deletes_the_records_of_a_cluster() -> Checked {
    (0..3).try_for_each(|seed| differing_files(seed, 3))
}

#[test]
fn a_standalone_node_without_its_file_keeps_its_retention() -> Checked {
    (0..3).try_for_each(|seed| differing_files(seed, 1))
}

#[test]
fn a_default_cluster_keeps_three_copies_from_its_first_topic_on() -> Checked {
    default_copies()
}

#[test]
fn the_mutants_of_the_defaults_are_caught() {
    let assert_caught = |checked: Checked| {
        let violation = checked.unwrap_err();
        assert_eq!(violation.checker, DEFAULTS, "{}", violation.what);
    };
    for mutant in [Mutant::FirstFileWins, Mutant::MissingLineIsDefault] {
        controller::mutants::choose(Some(mutant));
        assert_caught((0..3).try_for_each(|seed| differing_files(seed, 3)));
    }
    for mutant in [Mutant::AbsentBrokersIgnored, Mutant::OneCopyCommits] {
        controller::mutants::choose(Some(mutant));
        assert_caught(default_copies());
    }
    controller::mutants::choose(None);
    config::mutants::choose(Some(config::mutants::Mutant::OwnFileDeletes));
    assert_caught(differing_files(0, 1));
    config::mutants::choose(None);
}
