//! Without its copy, a flipped bit in the last unit of the metadata log looks like a torn write. The
//! partitions that the unit describes may disappear, but their records must be kept.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::admin::get;
use crate::support::librdkafka::{Producer, read_partition};
use crate::support::{Node, Scratch, riverrun};

fn produce(broker: &Node, topic: &str, records: usize) {
    let producer = Producer::new(&broker.bootstrap(), &[]);
    for number in 0..records {
        producer.send(topic, 0, number, format!("{topic} {number}").as_bytes());
    }
    let reports = producer.flush();
    assert!(reports.iter().all(|report| report.position.is_some()));
}

fn assert_holds(broker: &Node, topic: &str, records: usize) {
    let found = read_partition(&broker.bootstrap(), topic, 0);
    let values = found.iter().map(|record| record.value.clone());
    let want = (0..records).map(|number| format!("{topic} {number}").into_bytes());
    assert!(values.eq(want), "{topic} has {} records", found.len());
}

/// Flips a bit in the last unit of the metadata log, and removes its copy.
fn damage(data: &Path) {
    fs::remove_file(data.join("metadata/tail")).unwrap();
    let listed = fs::read_dir(data.join("metadata")).unwrap();
    let logs = listed.map(|entry| entry.unwrap().path());
    let log = logs.filter(|path| path.to_str().unwrap().contains("/log-"));
    let log = log.max().unwrap();
    let mut bytes = fs::read(&log).unwrap();
    let last = bytes.windows(4).rposition(|window| window == b"rrmu");
    bytes[last.unwrap() + 40] ^= 1;
    fs::write(log, bytes).unwrap();
}

fn set_aside(data: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(data.join("unknown")).into_iter().flatten();
    listed.map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn logs_missing_from_the_metadata_are_kept_and_never_reused() {
    let scratch = Scratch::new("lost_topic");
    let data = scratch.path();
    let broker = Node::dev(data).start();
    produce(&broker, "kept", 300);
    produce(&broker, "lost", 200);
    broker.kill();
    damage(data);

    let broker = Node::dev(data).admin().start();
    assert_holds(&broker, "kept", 300);
    let [lost] = &set_aside(data)[..] else {
        panic!("{:?}", set_aside(data));
    };
    let segment = fs::read(lost.join("00000000000000000000.log")).unwrap();
    let contains = |text: &[u8]| segment.windows(text.len()).any(|window| window == text);
    assert!(contains(b"lost 0") && contains(b"lost 199"));
    let (status, page) = get(broker.admin(), "/healthz");
    assert_eq!(status, 200);
    assert!(
        page.contains(lost.parent().unwrap().to_str().unwrap()),
        "{page}"
    );
    // A new topic must get a new log, even after a crash.
    produce(&broker, "next", 100);
    broker.kill();
    for _ in 0..2 {
        let broker = Node::dev(data).start();
        assert_holds(&broker, "kept", 300);
        assert_holds(&broker, "next", 100);
        assert_eq!(set_aside(data), std::slice::from_ref(lost));
        assert!(broker.terminate().0.success());
    }
    let doctor = riverrun("doctor --data").arg(data).output().unwrap();
    let report = String::from_utf8(doctor.stdout).unwrap();
    assert!(report.contains("1 logs of partitions missing"), "{report}");
}

/// The deleted topic's files are gone, but the node still serves all other topics.
#[test]
fn a_lost_deletion_record_affects_no_other_topic() {
    for is_clean_shutdown in [true, false] {
        let scratch = Scratch::new("lost_deletion");
        let data = scratch.path();
        let broker = Node::dev(data).start();
        produce(&broker, "kept", 300);
        produce(&broker, "deleted", 2_000);
        let deleted = riverrun("topic delete deleted -b")
            .arg(broker.bootstrap())
            .status();
        assert!(deleted.unwrap().success());
        if is_clean_shutdown {
            assert!(broker.terminate().0.success());
        } else {
            broker.kill();
        }
        damage(data);
        for _ in 0..2 {
            let broker = Node::dev(data).start();
            assert_holds(&broker, "kept", 300);
            produce(&broker, "other", 10);
            broker.kill();
        }
    }
}
