//! Applies random pairs of files to brokers with different defaults. Without a flag, no record may
//! be lost. `PROPTEST_RNG_SEED` chooses the files.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use rng::Rng;

use crate::support::cli::stderr;
use crate::support::nodes::Nodes;
use crate::support::{such_that, wait_for};

const PAIRS: usize = 40;

/// Each round writes every key twice. They reach both partitions, and so both brokers.
const KEYS: usize = 8;
const RECORDS: usize = 2 * 2 * KEYS;

const CHOICES: [(&str, &[&str]); 12] = [
    (
        "cleanup.policy",
        &["", "delete", "compact", "compact,delete"],
    ),
    ("retention.ms", &["-1", "90d", "30d", "1s", "6M"]),
    ("retention.bytes", &["-1", "1GiB", "1"]),
    ("min.compaction.lag.ms", &["90d", "30d", "0"]),
    ("segment.ms", &["30d", "1h"]),
    ("min.cleanable.dirty.ratio", &["0", "0.5"]),
    ("delete.retention.ms", &["0", "30d"]),
    ("local.retention.ms", &["1", "-2"]),
    ("local.retention.bytes", &["1", "-2"]),
    ("segment.bytes", &["1MiB", "1GiB"]),
    ("message.timestamp.type", &["CreateTime", "LogAppendTime"]),
    ("durability", &["group", "os"]),
];

type Configs = BTreeMap<&'static str, &'static str>;

#[test]
fn no_file_deletes_a_record_without_a_flag() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    let mut rng = Rng::new(seed);
    let nodes = start();
    let pairs: Vec<_> = (0..PAIRS)
        .map(|it| (format!("t{it}"), pair(&mut rng, it % 4 == 0)))
        .collect();
    let first: String = pairs.iter().map(|(name, it)| entry(name, &it[0])).collect();
    nodes.run_ok("apply -", first.as_bytes());
    let mut accepted = 0;
    for (name, [_, second]) in &pairs {
        produce(&nodes, name, 2);
        let output = nodes.run("apply -", entry(name, second).as_bytes());
        let message = stderr(&output);
        let is_guarded = message.contains("--reduce-retention") || message.contains("ambiguous");
        assert!(output.status.success() || is_guarded, "{message}");
        accepted += usize::from(output.status.success());
        produce(&nodes, name, 1);
    }
    assert!((1..PAIRS).contains(&accepted), "seed {seed}: {accepted}");

    // The pass that cleans the first witness may not have reached the other topics yet.
    for pass in 0..2 {
        await_cleaning(&nodes, pass);
    }
    let topics = nodes.run_ok(r"consume ^t.* --exit -f %t\n", b"");
    for (name, pair) in &pairs {
        let count = topics.lines().filter(|it| it == name).count();
        assert_eq!(count, RECORDS, "seed {seed}: {pair:?}");
    }
}

/// Commands go to node 1, whose defaults delete nothing.
fn start() -> Nodes {
    let mut nodes = Nodes::reserve("apply-pairs", 2);
    for id in [1, 2] {
        let settings = [
            "log.retention.ms=-1".to_owned(),
            "log.cleaner.min.compaction.lag.ms=365d".to_owned(),
            "log.retention.check.interval.ms=200".to_owned(),
            "log.cleaner.backoff.ms=200".to_owned(),
            "broker.session.timeout.ms=30s".to_owned(),
        ];
        nodes.spawn(id, &settings);
    }
    for id in [1, 2] {
        nodes.await_log(id, " ready");
    }
    let own = "log.retention.ms=1s log.cleaner.min.compaction.lag.ms=0";
    nodes.run_ok(&format!("config set --broker 2 {own}"), b"");
    nodes
}

/// Returns configs that keep every record, often by one value alone, and a variation of them.
fn pair(rng: &mut Rng, exceeds_size: bool) -> [Configs; 2] {
    let mut first = Configs::new();
    for (key, values) in CHOICES {
        if rng.percent(50) {
            first.insert(key, rng.choose(values));
        }
    }
    first.retain(|_, it| *it != "6M");
    let policy = first.get("cleanup.policy").copied().unwrap_or("delete");
    if policy.contains("delete") {
        first.insert("retention.ms", rng.choose(&["-1", "30d"]));
        first.insert("retention.bytes", rng.choose(&["-1", "1GiB"]));
    }
    if policy.contains("compact") {
        first.insert(rng.choose(&["min.compaction.lag.ms", "segment.ms"]), "30d");
    }
    if exceeds_size {
        // The records stay only because the active segment is never deleted for its size.
        first.insert("cleanup.policy", rng.choose(&["delete", "compact,delete"]));
        first.extend([
            ("retention.ms", "-1"),
            ("retention.bytes", "1"),
            ("segment.ms", "30d"),
        ]);
    }
    let mut second = first.clone();
    if exceeds_size && rng.percent(60) {
        second.insert("segment.ms", "1h");
    }
    // The first five configs decide the most.
    for count in [5, CHOICES.len()] {
        let (key, values) = CHOICES[rng.below(count)];
        if rng.percent(40) {
            second.remove(key);
        } else {
            second.insert(key, rng.choose(values));
        }
    }
    [first, second]
}

fn entry(name: &str, configs: &Configs) -> String {
    let lines = configs
        .iter()
        .map(|(key, it)| format!("configs.{key} = '{it}'\n"));
    let lines = lines.collect::<Vec<_>>().concat();
    format!("[[topics]]\nname = '{name}'\npartitions = 2\nreplicas = 1\n{lines}")
}

fn produce(nodes: &Nodes, topic: &str, age_days: u128) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let time = now.as_millis() - age_days * 86_400_000;
    let record = |key| format!(r#"{{"key":"{key}","value":"v","timestamp":{time}}}"#);
    let records: Vec<_> = (0..KEYS).chain(0..KEYS).map(record).collect();
    nodes.run_ok(
        &format!("produce {topic} -f json"),
        records.join("\n").as_bytes(),
    );
}

/// Waits until retention and compaction have removed records like those of the other topics.
fn await_cleaning(nodes: &Nodes, pass: usize) {
    for (policy, age, size, left) in [
        ("delete", "1s", "-1", 0),
        ("delete", "-1", "1", RECORDS / 2),
        ("compact", "1s", "-1", RECORDS - KEYS),
    ] {
        let name = format!("witness-{policy}-{age}-{pass}");
        let configs = Configs::from([
            ("cleanup.policy", policy),
            ("retention.ms", age),
            ("retention.bytes", size),
            ("segment.ms", "1h"),
            ("min.compaction.lag.ms", "0"),
        ]);
        nodes.run_ok("apply -", entry(&name, &configs).as_bytes());
        produce(nodes, &name, 2);
        produce(nodes, &name, 1);
        wait_for(&format!("the cleaning of {name}"), || {
            let output = nodes.run(&format!("consume {name} --exit"), b"");
            such_that(output, |it| {
                it.status.success() && it.stdout.len() <= left * "v\n".len()
            })
        });
    }
}
