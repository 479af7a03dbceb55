//! Workloads of the OpenMessaging Benchmark: YAML files of one key a line.
//!
//! *Source*: `Workload.java` of openmessaging/benchmark, whose fields are the keys.

use std::num::{NonZeroU16, NonZeroU32};

use types::ByteCount;

use super::workload::{Rate, Workload};
use crate::units::Size;

/// The OpenMessaging Benchmark's Kafka drivers send batches of up to 1 MiB and linger for 1 ms.
const BATCH_SIZE: Size = Size(ByteCount::mib(1));
const LINGER_MS: u32 = 1;

/// The number of distinct keys for an OpenMessaging workload that uses keys.
const KEYS: u32 = 10_000;

/// A line number, starting at 1, and an error message.
pub(super) type Fault = (usize, String);

/// Parses an OpenMessaging Benchmark workload, and returns a warning for each ignored key.
///
/// Only flat YAML with one key per line is supported. The keys are the fields of `Workload.java` in
/// openmessaging/benchmark.
pub(super) fn read(text: &str) -> Result<(Workload, Vec<String>), Fault> {
    let mut workload = Workload {
        batch_size: BATCH_SIZE,
        linger_ms: LINGER_MS,
        ..Workload::default()
    };
    let mut ignored = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split_once(" #").map_or(line, |(line, _)| line);
        let line = line.trim_end();
        if line.is_empty() || line.starts_with('#') || line == "---" {
            continue;
        }
        let fault = |why: &str| (index + 1, format!("{why}: {line}"));
        let (key, value) = line
            .split_once(':')
            .filter(|(key, _)| !key.starts_with([' ', '-']))
            .ok_or_else(|| fault("expected `key: value`"))?;
        let value = value.trim().trim_matches(['"', '\'']);
        let known = set(&mut workload, key, value).map_err(|()| fault("no valid value"))?;
        if !known {
            ignored.push(format!("ignored: {key}: {value}{}", reason(key)));
        }
    }
    Ok((workload, ignored))
}

/// Applies one OpenMessaging key and returns whether it is supported.
fn set(workload: &mut Workload, key: &str, value: &str) -> Result<bool, ()> {
    fn number<T: std::str::FromStr>(value: &str) -> Result<T, ()> {
        value.parse().map_err(|_| ())
    }
    let minutes = |value| number::<u32>(value)?.checked_mul(60).ok_or(());
    match key {
        "name" => value.clone_into(&mut workload.name),
        "topics" => workload.topics = number(value)?,
        "partitionsPerTopic" => workload.partitions = number(value)?,
        "messageSize" => workload.record_size = number(value)?,
        "producersPerTopic" => workload.producers = number(value)?,
        "subscriptionsPerTopic" => workload.subscriptions = number(value)?,
        "consumerPerSubscription" => {
            workload.consumers = NonZeroU16::new(number(value)?).unwrap_or(NonZeroU16::MIN);
        }
        // In OpenMessaging, 0 means a search for the highest rate.
        "producerRate" => {
            let rate = NonZeroU32::new(number(value)?);
            workload.rate = rate.map_or(Rate::Max, Rate::PerSecond);
        }
        "testDurationMinutes" => {
            workload.duration = NonZeroU32::new(minutes(value)?).ok_or(())?;
        }
        "warmupDurationMinutes" => workload.warm_up = minutes(value)?,
        "keyDistributor" => workload.keys = if value == "NO_KEY" { 0 } else { KEYS },
        // A backlog of zero needs no support.
        "consumerBacklogSizeGB" if value == "0" => {}
        _ => return Ok(false),
    }
    Ok(true)
}

fn reason(key: &str) -> &'static str {
    match key {
        "payloadFile"
        | "useRandomizedPayloads"
        | "randomBytesRatio"
        | "randomizedPayloadPoolSize" => " (values are random bytes)",
        "consumerBacklogSizeGB" | "backlogDrainRatio" => " (`riverrun-bench cold` reads a backlog)",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_is_taken_over_and_each_ignored_key_gets_a_line() {
        let text = "# Licensed\n---\nname: \"1 topic / 16 partitions\"\n\ntopics: 1\n\
            partitionsPerTopic: 16 # many\nmessageSize: 1024\nuseRandomizedPayloads: true\n\
            payloadFile: \"payload/payload-1Kb.data\"\nsubscriptionsPerTopic: 1\n\
            consumerPerSubscription: 4\nproducersPerTopic: 2\nproducerRate: 50000\n\
            consumerBacklogSizeGB: 0\nkeyDistributor: \"NO_KEY\"\ntestDurationMinutes: 15\n";
        let (workload, ignored) = read(text).unwrap();
        assert_eq!(workload.name, "1 topic / 16 partitions");
        assert_eq!(workload.partitions.get(), 16);
        assert_eq!(workload.record_size.0, ByteCount::kib(1));
        assert_eq!(workload.rate.to_string(), "50000");
        assert_eq!(workload.duration.get(), 900);
        assert_eq!((workload.consumers.get(), workload.keys), (4, 0));
        assert_eq!(ignored.len(), 2, "{ignored:?}");
        assert!(ignored[0].contains("useRandomizedPayloads"), "{ignored:?}");
    }

    #[test]
    fn what_is_no_workload_is_refused_with_its_line() {
        for (text, line) in [
            ("topics: 1\ntopics: none", 2),
            ("name: x\n  - nested: 1", 2),
            ("testDurationMinutes: 0", 1),
            ("words", 1),
        ] {
            assert_eq!(read(text).unwrap_err().0, line, "{text:?}");
        }
    }
}
