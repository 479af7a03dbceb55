//! Tests with several data directories: partition placement and directory failures.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use types::{ErrorCode, TopicId};
use wire::messages::{
    alter_replica_log_dirs, create_topics, delete_topics, describe_groups, describe_log_dirs,
    describe_topic_partitions, fetch, list_groups, list_offsets, metadata, offset_fetch,
};

use crate::support::admin::{get, sample};
use crate::support::librdkafka::{Consumed, Producer, read_partition};
use crate::support::requests::{await_coordinators, call_latest, commit, produce_request};
use crate::support::scratch::copy_directory;
use crate::support::{Caller, Node, NodeBuilder, Scratch, equal, riverrun, such_that, wait_for};

/// Creates a replacement at the path of the second directory.
type Replace = fn(&Path);

const PARTITIONS: i32 = 4;
/// `KAFKA_STORAGE_ERROR`.
const OFFLINE: i16 = 56;
/// `LEADER_NOT_AVAILABLE`.
const LEADERLESS: i16 = 5;

/// The two data directories of a node.
struct Disks {
    first: PathBuf,
    second: PathBuf,
    scratch: Scratch,
}

impl Disks {
    fn new(name: &str) -> Self {
        let scratch = Scratch::new(name);
        let (first, second) = (scratch.path().join("a"), scratch.path().join("b"));
        Self {
            first,
            second,
            scratch,
        }
    }

    fn node(&self) -> NodeBuilder {
        let (first, second) = (self.first.display(), self.second.display());
        Node::dev(&self.first)
            .set(&format!("data.dir={first},{second}"))
            .admin()
    }

    /// Asserts that the stopped node logged `count` errors. The first must name the second
    /// directory, and the last must count at least as many offline partitions as `partitions` has.
    fn assert_logged(&self, log: &str, count: usize, partitions: &[i32]) {
        let errors: Vec<&str> = log
            .lines()
            .filter(|line| line.contains(" ERROR "))
            .collect();
        assert_eq!(errors.len(), count, "{log}");
        let directory = format!("directory={} ", self.second.display());
        assert!(errors[0].contains(&directory), "{log}");
        let reported = errors[count - 1].split_once("partitions=").unwrap().1;
        let (reported, example) = reported.split_once(' ').unwrap();
        assert!(
            reported.parse::<usize>().unwrap() >= partitions.len(),
            "{log}"
        );
        assert!(example.starts_with("example="), "{log}");
    }

    fn away(&self) -> PathBuf {
        self.scratch.path().join("away")
    }

    /// Moves the second directory away and creates a replacement.
    fn replace_second(&self, replace: Replace) {
        fs::rename(&self.second, self.away()).unwrap();
        replace(&self.second);
    }

    /// Asserts that the admin port reports the second directory as offline.
    fn assert_reported_offline(&self, broker: &Node) {
        let (status, page) = get(broker.admin(), "/healthz");
        assert_eq!(status, 503);
        let named = format!("offline: {}: ", self.second.display());
        assert!(page.contains(&named), "{page}");
        let (_, page) = get(broker.admin(), "/metrics");
        for (path, offline) in [(&self.first, 0_f64), (&self.second, 1_f64)] {
            let path = path.display();
            let labels = format!("{{shard=\"0\",directory=\"{path}\"}}");
            let reported = sample(&page, &format!("riverrun_log_directory_offline{labels}"));
            assert_eq!(reported.to_bits(), offline.to_bits(), "{path}");
        }
    }

    /// Moves the second directory back, and removes its replacement.
    fn restore_second(&self) {
        let _is_a_file = fs::remove_dir_all(&self.second);
        let _was_a_directory = fs::remove_file(&self.second);
        fs::rename(self.away(), &self.second).unwrap();
    }
}

fn create(broker: &Node, name: &str) -> TopicId {
    let topic = create_topics::Topic {
        name: name.to_owned(),
        num_partitions: PARTITIONS,
        replication_factor: 1,
        ..create_topics::Topic::default()
    };
    let request = create_topics::Request {
        topics: vec![topic],
        ..create_topics::Request::default()
    };
    let created = call_latest(broker, &request).topics.remove(0);
    assert_eq!(created.error_code, 0, "{created:?}");
    created.topic_id
}

/// Writes to every partition and waits for the acknowledgements.
fn produce(broker: &Node, topic: &str, count: usize) {
    let producer = Producer::new(&broker.bootstrap(), &[]);
    for number in 0..count {
        for partition in 0..PARTITIONS {
            let value = format!("{partition} {number}").repeat(1 + number % 50);
            producer.send(topic, partition, number, value.as_bytes());
        }
    }
    let reports = producer.flush();
    assert!(reports.iter().all(|report| report.position.is_some()));
}

fn read(broker: &Node, topic: &str) -> Vec<Vec<Consumed>> {
    let read = |partition| read_partition(&broker.bootstrap(), topic, partition);
    (0..PARTITIONS).map(read).collect()
}

/// Returns the path, the error code and the topic's partitions for each directory.
fn described(broker: &Node, topic: &str) -> Vec<(String, i16, Vec<i32>)> {
    let response = call_latest(broker, &describe_log_dirs::Request::default());
    let reported = response.results.into_iter().map(|dir| {
        let topics = dir.topics.into_iter().filter(|it| it.name == topic);
        let partitions = topics.flat_map(|it| it.partitions);
        let partitions = partitions.map(|it| it.partition_index).collect();
        let is_known = dir.error_code == 0;
        assert_eq!(dir.total_bytes > 0, is_known);
        (dir.log_dir, dir.error_code, partitions)
    });
    reported.collect()
}

fn move_to(broker: &Node, path: &Path, partition: i32) -> i16 {
    let topic = alter_replica_log_dirs::Topic {
        name: "t".to_owned(),
        partitions: vec![partition],
    };
    let dir = alter_replica_log_dirs::LogDir {
        path: path.to_str().unwrap().to_owned(),
        topics: vec![topic],
    };
    let request = alter_replica_log_dirs::Request { dirs: vec![dir] };
    call_latest(broker, &request).results[0].partitions[0].error_code
}

/// Returns the error code of a fetch at offset `from`.
fn fetch_code(broker: &Node, topic: TopicId, partition: i32, from: i64) -> i16 {
    let request = fetch::Request {
        max_bytes: 1_000_000,
        topics: vec![fetch::Topic {
            topic: String::new(),
            topic_id: topic,
            partitions: vec![fetch::Partition {
                partition,
                fetch_offset: from,
                partition_max_bytes: 1_000_000,
                ..fetch::Partition::default()
            }],
        }],
        ..fetch::Request::default()
    };
    call_latest(broker, &request).responses[0].partitions[0].error_code
}

/// Returns the error code of a ListOffsets request.
fn list_offsets_code(broker: &Node, partition: i32, timestamp: i64) -> i16 {
    let request = list_offsets::Request {
        replica_id: -1,
        topics: vec![list_offsets::Topic {
            name: "t".to_owned(),
            partitions: vec![list_offsets::Partition {
                partition_index: partition,
                timestamp,
                ..list_offsets::Partition::default()
            }],
        }],
        ..list_offsets::Request::default()
    };
    call_latest(broker, &request).topics[0].partitions[0].error_code
}

/// The error code, leader and offline replicas of a partition.
type Leader = (i16, i32, Vec<i32>);

/// Returns the state of each partition according to Metadata.
fn leaders(broker: &Node, topic: &str) -> Vec<Leader> {
    let requested = metadata::RequestTopic {
        name: Some(topic.to_owned()),
        ..metadata::RequestTopic::default()
    };
    let request = metadata::Request {
        topics: Some(vec![requested]),
        ..metadata::Request::default()
    };
    let reported = call_latest(broker, &request).topics.remove(0).partitions;
    let reported = reported.into_iter();
    reported
        .map(|it| (it.error_code, it.leader_id, it.offline_replicas))
        .collect()
}

/// Returns the state of each partition according to DescribeTopicPartitions.
fn leaders_by_page(broker: &Node, topic: &str) -> Vec<Leader> {
    let requested = describe_topic_partitions::Topic {
        name: topic.to_owned(),
    };
    let request = describe_topic_partitions::Request {
        topics: vec![requested],
        response_partition_limit: 100,
        ..describe_topic_partitions::Request::default()
    };
    let reported = call_latest(broker, &request).topics.remove(0).partitions;
    let reported = reported.into_iter();
    reported
        .map(|it| (it.error_code, it.leader_id, it.offline_replicas))
        .collect()
}

/// Waits until exactly these partitions of `t` have no leader.
fn assert_leaderless(broker: &Node, partitions: &[i32]) {
    let leader = |partition| {
        if partitions.contains(&partition) {
            (LEADERLESS, -1, vec![1])
        } else {
            (0, 1, Vec::new())
        }
    };
    let wanted: Vec<Leader> = (0..PARTITIONS).map(leader).collect();
    wait_for("the leaders", || equal(&leaders(broker, "t"), &wanted));
    assert_eq!(leaders_by_page(broker, "t"), wanted);
}

/// Runs a command. Returns whether it succeeded, and its combined standard output and error.
fn cli(broker: &Node, arguments: &[&str]) -> (bool, String) {
    let mut command = riverrun("");
    command.args(arguments).args(["-b", &broker.bootstrap()]);
    let output = command.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(printed).unwrap())
}

/// Asserts that the CLI reports the leaderless partitions and can still read the others.
fn assert_cli_reports(broker: &Node, lost: &[i32]) {
    let (is_healthy, text) = cli(broker, &["cluster", "health"]);
    assert!(!is_healthy && text.contains("no leader"), "{text}");
    let (is_healthy, reported) = cli(broker, &["cluster", "health", "-o", "json"]);
    assert!(!is_healthy);
    let (is_described, described) = cli(broker, &["topic", "describe", "t"]);
    assert!(is_described, "{described}");
    for partition in 0..PARTITIONS {
        let problem = format!("t partition {partition}: no leader");
        assert_eq!(
            reported.contains(&problem),
            lost.contains(&partition),
            "{reported}"
        );
        if !lost.contains(&partition) {
            let number = partition.to_string();
            let one = ["consume", "t", "-p", &number, "-o", "beginning", "--exit"];
            let (is_read, read) = cli(broker, &one);
            assert!(is_read, "{read}");
        }
    }
}

/// Asserts that Fetch and ListOffsets return `KAFKA_STORAGE_ERROR` at every offset. Any other
/// result could make a consumer reset its position.
fn assert_offline(broker: &Node, topic: TopicId, partitions: &[i32]) {
    for &partition in partitions {
        for from in [0, 5, 1_000_000] {
            let code = fetch_code(broker, topic, partition, from);
            assert_eq!(code, OFFLINE, "{partition} from {from}");
        }
        for timestamp in [list_offsets::EARLIEST, list_offsets::LATEST, 0] {
            assert_eq!(
                list_offsets_code(broker, partition, timestamp),
                OFFLINE,
                "{partition}"
            );
        }
    }
}

#[test]
fn partitions_are_balanced_over_directories_and_do_not_move() {
    let disks = Disks::new("directories-share");
    let (first, second) = (disks.first.clone(), disks.second.clone());
    // Each shard balances its own partitions, starting at a different directory, so use one shard
    // for an even split.
    let broker = disks.node().cores(1).start();
    create(&broker, "t");
    let before = described(&broker, "t");
    let [a, b] = before.as_slice() else {
        panic!("{before:?}");
    };
    assert_eq!((a.0.as_str(), a.1), (first.to_str().unwrap(), 0));
    assert_eq!((b.0.as_str(), b.1), (second.to_str().unwrap(), 0));
    assert_eq!((a.2.len(), b.2.len()), (2, 2), "{before:?}");
    let (in_a, in_b) = (a.2[0], b.2[0]);
    assert_eq!(move_to(&broker, &first, in_a), 0);
    assert_eq!(move_to(&broker, &second, in_b), 0);
    assert_eq!(move_to(&broker, &first, in_b), 44, "POLICY_VIOLATION");
    assert_eq!(move_to(&broker, &second, in_a), 44);
    assert_eq!(move_to(&broker, &second, PARTITIONS), 3);
    assert_eq!(move_to(&broker, Path::new("/nowhere"), PARTITIONS), 57);
    produce(&broker, "t", 20);
    let written = read(&broker, "t");
    // Every partition is found again after a kill and a change in the number of shards.
    broker.kill();
    let broker = disks.node().start();
    assert_eq!(read(&broker, "t"), written);
    assert_eq!(described(&broker, "t"), before);
    let (status, _) = broker.terminate();
    assert!(status.success());
    let broker = disks.node().cores(1).start();
    assert_eq!(read(&broker, "t"), written);
    assert_eq!(described(&broker, "t"), before);
}

#[test]
fn partitions_of_an_unusable_directory_are_offline_and_return_intact() {
    let disks = Disks::new("directories-lost");
    let broker = disks.node().start();
    let topic = create(&broker, "t");
    let idle = create(&broker, "idle");
    produce(&broker, "t", 200);
    let written = read(&broker, "t");
    let before = described(&broker, "t");
    let (in_a, in_b) = (before[0].2.clone(), before[1].2.clone());
    let idle_in = described(&broker, "idle").into_iter().map(|it| it.2);
    let idle_in: Vec<Vec<i32>> = idle_in.collect();
    broker.kill();
    let faults: [(&str, Replace); 3] = [
        ("not mounted", |path| fs::create_dir(path).unwrap()),
        ("a file", |path| fs::write(path, "x").unwrap()),
        ("damaged", |path| {
            fs::create_dir(path).unwrap();
            fs::write(path.join("meta"), "x").unwrap();
        }),
    ];
    for (index, (fault, replace)) in faults.into_iter().enumerate() {
        disks.replace_second(replace);
        let broker = disks
            .node()
            .args(if index == 0 { &["--cores", "1"] } else { &[] })
            .start();
        assert_offline(&broker, topic, &in_b);
        for &partition in &in_a {
            let index = usize::try_from(partition).unwrap();
            let found = read_partition(&broker.bootstrap(), "t", partition);
            assert_eq!(found, written[index], "{fault}: {partition}");
        }
        assert_leaderless(&broker, &in_b);
        assert_cli_reports(&broker, &in_b);
        // The directory of a partition is known even if it was never written to.
        for (partitions, code) in idle_in.iter().zip([0, OFFLINE]) {
            for &partition in partitions {
                assert_eq!(fetch_code(&broker, idle, partition, 0), code, "{fault}");
            }
        }
        let now = described(&broker, "t");
        assert_eq!((now[0].1, &now[0].2), (0, &in_a), "{fault}");
        assert_eq!((now[1].1, now[1].2.len()), (OFFLINE, 0), "{fault}");
        assert_eq!(move_to(&broker, &disks.second, in_a[0]), OFFLINE);
        assert_eq!(move_to(&broker, &disks.first, in_b[0]), OFFLINE);
        disks.assert_reported_offline(&broker);
        // New partitions go to the working directory, and stay there.
        let name = format!("new-{index}");
        create(&broker, &name);
        produce(&broker, &name, 5);
        assert_eq!(described(&broker, &name)[0].2.len(), 4, "{fault}");
        if index == 1 {
            broker.kill();
        } else {
            assert!(broker.terminate().0.success());
        }
        if index == 0 {
            assert_eq!(fs::read_dir(&disks.second).unwrap().count(), 0);
        }
        disks.restore_second();
    }
    let broker = disks.node().start();
    assert_eq!(described(&broker, "t"), before);
    assert_eq!(read(&broker, "t"), written, "byte for byte");
    assert_leaderless(&broker, &[]);
    for index in 0..3 {
        let name = format!("new-{index}");
        assert_eq!(described(&broker, &name)[0].2.len(), 4);
        assert_eq!(read_partition(&broker.bootstrap(), &name, 0).len(), 5);
    }
    produce(&broker, "t", 1);
    assert_eq!(get(broker.admin(), "/healthz").0, 200);
}

#[test]
fn the_log_names_a_directory_that_cannot_be_used_and_counts_its_partitions() {
    let disks = Disks::new("directories-log");
    let broker = disks.node().start();
    create(&broker, "t");
    produce(&broker, "t", 1);
    let in_b = described(&broker, "t")[1].2.clone();
    assert!(broker.terminate().0.success());
    disks.replace_second(|path| fs::write(path, "x").unwrap());
    let broker = disks.node().start();
    assert_leaderless(&broker, &in_b);
    disks.assert_reported_offline(&broker);
    let (status, log) = broker.terminate();
    assert!(status.success());
    // There are two errors, because the node cannot know that the missing partitions are in that
    // directory.
    disks.assert_logged(&log, 2, &in_b);
}

/// Returns the error code of a produce request to one partition of `t`.
fn produce_code(caller: &mut Caller, partition: i32, value: &[u8]) -> i16 {
    let mut request = produce_request("t", value);
    request.topic_data[0].partition_data[0].index = partition;
    let response = caller.call(&request, 9);
    response.responses[0].partition_responses[0].error_code
}

#[test]
fn a_directory_failure_at_runtime_affects_only_its_partitions() {
    let disks = Disks::new("directories-fail");
    // With one shard, the whole directory fails at once.
    let broker = disks.node().cores(1).start();
    let topic = create(&broker, "t");
    produce(&broker, "t", 10);
    let before = described(&broker, "t");
    let (in_a, in_b) = (before[0].2.clone(), before[1].2.clone());
    let written = read(&broker, "t");
    // The logs in this directory have no files yet, so creating the first file fails.
    disks.replace_second(|path| fs::write(path, "x").unwrap());
    let producer = Producer::new(&broker.bootstrap(), &[]);
    let large = vec![b'.'; 100_000];
    for number in 0..20 {
        for &partition in &in_a {
            producer.send("t", partition, number, &large);
        }
    }
    let reports = producer.flush();
    assert!(reports.iter().all(|report| report.position.is_some()));
    // Records are acknowledged from the journal, so the failure only shows at the first write to a
    // segment.
    let mut caller = Caller::new(broker.address(), "client");
    wait_for("the directory to refuse a write", || {
        equal(&produce_code(&mut caller, in_b[0], &large), &OFFLINE)
    });
    assert_offline(&broker, topic, &in_b);
    disks.assert_reported_offline(&broker);
    for &partition in &in_a {
        let found = read_partition(&broker.bootstrap(), "t", partition);
        assert_eq!(found.len(), 30, "{partition}");
    }
    assert_leaderless(&broker, &in_b);
    assert_eq!(described(&broker, "t")[1].1, OFFLINE);
    create(&broker, "new");
    assert_eq!(described(&broker, "new")[0].2.len(), 4);
    let (status, log) = broker.terminate();
    assert!(status.success(), "the node shuts down cleanly");
    disks.assert_logged(&log, 1, &in_b);
    disks.restore_second();
    let broker = disks.node().start();
    for (now, then) in read(&broker, "t").iter().zip(&written) {
        assert!(now.starts_with(then), "acknowledged records survive");
    }
    assert_eq!(get(broker.admin(), "/healthz").0, 200);
}

#[test]
fn partitions_of_an_unlisted_or_duplicated_directory_are_offline() {
    let disks = Disks::new("directories-twice");
    let broker = disks.node().start();
    let topic = create(&broker, "t");
    produce(&broker, "t", 3);
    let before = described(&broker, "t");
    let written = read(&broker, "t");
    broker.kill();
    let copy = disks.scratch.path().join("copy");
    copy_directory(&disks.second, &copy);
    let [first, second, copy] = [&disks.first, &disks.second, &copy].map(|path| path.display());
    let three = format!("data.dir={first},{second},{copy}");
    let broker = disks.node().set(&three).start();
    assert_offline(&broker, topic, &before[1].2);
    for &partition in &before[0].2 {
        let found = read_partition(&broker.bootstrap(), "t", partition);
        assert_eq!(found.len(), 3, "{partition}");
    }
    assert!(broker.terminate().0.success());
    let broker = disks.node().set(&format!("data.dir={first}")).start();
    assert_offline(&broker, topic, &before[1].2);
    let (status, page) = get(broker.admin(), "/healthz");
    assert_eq!(status, 503);
    assert!(page.starts_with("offline: missing: "), "{page}");
    assert!(broker.terminate().0.success());
    let broker = disks.node().start();
    assert_eq!(read(&broker, "t"), written);
}

/// Returns the error code and the topics for which the group has committed offsets.
fn committed(caller: &mut Caller, group: &str) -> (i16, Vec<String>) {
    let request = offset_fetch::Request {
        group_id: group.to_owned(),
        topics: None,
        ..offset_fetch::Request::default()
    };
    let response = caller.call(&request, 7);
    let topics = response.topics.into_iter().map(|topic| topic.name);
    (response.error_code, topics.collect())
}

/// Asserts that some groups have no coordinator, and that ListGroups returns all the others.
fn assert_some_groups_unavailable(caller: &mut Caller, groups: &[String]) {
    let list = list_groups::Request::default();
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    let response = wait_for("the coordinators to load", || {
        such_that(caller.call(&list, 4), |it| it.error_code != loading)
    });
    assert_eq!(response.error_code, 0);
    let listed = response.groups;
    let listed: BTreeSet<String> = listed.into_iter().map(|group| group.group_id).collect();
    let count = listed.len();
    assert!((1..groups.len()).contains(&count), "{count} are listed");
    for group in groups {
        let code = if listed.contains(group) {
            ErrorCode::None
        } else {
            ErrorCode::NotCoordinator
        };
        assert_eq!(committed(caller, group).0, code.code(), "{group}");
        let request = describe_groups::Request {
            groups: vec![group.clone()],
            ..describe_groups::Request::default()
        };
        let described = caller.call(&request, 5).groups.remove(0);
        assert_eq!(described.error_code, code.code(), "{group}");
    }
}

#[test]
fn groups_of_a_lost_directory_come_back_without_the_topics_deleted_meanwhile() {
    let disks = Disks::new("directories-groups");
    let arguments = ["--cores", "1", "--set", "offsets.topic.num.partitions=4"];
    let broker = disks.node().args(&arguments).start();
    for topic in ["t", "deleted", "kept"] {
        create(&broker, topic);
    }
    let mut caller = Caller::new(broker.address(), "client");
    await_coordinators(&mut caller);
    let groups: Vec<String> = (0..20).map(|number| format!("group-{number}")).collect();
    for group in &groups {
        for topic in ["t", "deleted", "kept"] {
            commit(&mut caller, group, topic, 0, 7);
        }
    }
    broker.kill();
    disks.replace_second(|path| fs::create_dir(path).unwrap());
    let broker = disks.node().args(&arguments).start();
    let delete = delete_topics::Request {
        topic_names: vec!["t".to_owned(), "deleted".to_owned()],
        timeout_ms: 30_000,
        ..delete_topics::Request::default()
    };
    let mut caller = Caller::new(broker.address(), "client");
    for deleted in caller.call(&delete, 5).responses {
        assert_eq!(deleted.error_code, 0);
    }
    // Recreate one topic. A consumer that resumed from its old offset would skip records.
    create(&broker, "t");
    assert_some_groups_unavailable(&mut caller, &groups);
    broker.kill();
    disks.restore_second();
    let broker = disks.node().args(&arguments).start();
    let mut caller = Caller::new(broker.address(), "client");
    await_coordinators(&mut caller);
    for group in &groups {
        let kept = (0, vec!["kept".to_owned()]);
        assert_eq!(committed(&mut caller, group), kept, "{group}");
    }
}

#[test]
fn without_its_first_directory_a_node_does_not_start_and_nothing_is_written() {
    let disks = Disks::new("directories-first");
    let broker = disks.node().start();
    create(&broker, "t");
    broker.kill();
    let (first, second) = (disks.first.display(), disks.second.display());
    let refusal = |directories: String| {
        Node::dev(&disks.first)
            .set(&format!("data.dir={directories}"))
            .fail()
    };
    let swapped = refusal(format!("{second},{first}"));
    assert!(
        swapped.contains("must be the first in data.dir"),
        "{swapped}"
    );
    let alone = refusal(second.to_string());
    assert!(alone.contains("is it the first?"), "{alone}");
    fs::rename(&disks.first, disks.away()).unwrap();
    let unmounted = refusal(format!("{first},{second}"));
    assert!(unmounted.contains("is its disk mounted"), "{unmounted}");
    assert_eq!(fs::read_dir(&disks.first).unwrap().count(), 0);
    fs::remove_dir(&disks.first).unwrap();
    fs::rename(disks.away(), &disks.first).unwrap();
    let broker = disks.node().start();
    assert_eq!(described(&broker, "t")[0].1, 0);
}
