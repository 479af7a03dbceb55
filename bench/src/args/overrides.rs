//! One option for each key of a workload.

use std::fs;
use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use record::Compression;
use types::ByteCount;

use super::shared::key_and_value;
use crate::error::Error;
use crate::units::{self, Size};
use crate::workload::{Acks, Rate, RecordSizes, Requirement, Role, Style, Workload};

/// The keys of a workload that the command line replaces.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Overrides of the workload")]
pub(crate) struct Overrides {
    /// The name of the workload in reports
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// The way in which clients form their requests
    #[arg(long)]
    style: Option<Style>,
    /// Run only the producers or only the consumers, on a --topic that they share
    #[arg(long)]
    role: Option<Role>,
    /// With --role consumer, also read the records that the topic already has
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    from_beginning: Option<bool>,
    /// Records per second, or max
    #[arg(long, value_name = "RATE")]
    rate: Option<Rate>,
    /// Warm up at this rate, and then change it evenly to --rate; 0 disables the ramp
    #[arg(long, value_name = "RATE")]
    ramp_from: Option<u32>,
    /// Search for the highest sustainable rate, and measure at it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    search: Option<bool>,
    /// The time to measure, such as 30s or 2m
    #[arg(long = "seconds", value_name = "TIME", visible_alias = "duration", value_parser = units::seconds::<NonZeroU32>)]
    duration: Option<NonZeroU32>,
    /// The time of load before the measurement
    #[arg(long, value_name = "TIME", value_parser = units::seconds::<u32>)]
    warm_up: Option<u32>,
    /// The size of each record's value
    #[arg(long, value_name = "SIZE")]
    record_size: Option<Size>,
    /// Sizes or ranges with weights, such as 200:9,1KiB-4KiB:1, in place of --record-size
    #[arg(long, value_name = "SIZES")]
    record_sizes: Option<RecordSizes>,
    /// Headers per record
    #[arg(long, value_name = "COUNT")]
    headers: Option<u8>,
    /// The size of each header's value
    #[arg(long, value_name = "SIZE")]
    header_size: Option<Size>,
    /// The size at which a batch is sent
    #[arg(long, value_name = "SIZE")]
    batch_size: Option<Size>,
    /// The age at which a batch is sent; 0 disables batching
    #[arg(long, value_name = "TIME", alias = "linger", value_parser = units::millis::<u32>)]
    linger_ms: Option<u32>,
    /// Distinct keys, or 0 for records without keys
    #[arg(long, value_name = "COUNT")]
    keys: Option<u32>,
    /// The exponent of a Zipf distribution of keys, such as 1; with 0 all are equally frequent
    #[arg(long, value_name = "EXPONENT")]
    key_skew: Option<f64>,
    /// The acknowledgement to wait for: 0, 1 or all
    #[arg(long, value_name = "ACKS", value_parser = Acks::from_str)]
    acks: Option<Acks>,
    /// Requests per connection, at rate max or with --adaptive
    #[arg(long, value_name = "COUNT")]
    in_flight: Option<NonZeroUsize>,
    /// Batch like Kafka's producer
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    adaptive: Option<bool>,
    /// Send producer IDs and sequence numbers
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    idempotent: Option<bool>,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC")]
    compression: Option<Compression>,
    /// A file with one value for all records, whose start is replaced to tell them apart; it also
    /// sets the record size
    #[arg(long, value_name = "FILE")]
    payload_file: Option<PathBuf>,
    /// The share of each value that is random
    #[arg(long, value_name = "SHARE")]
    random_ratio: Option<f64>,
    /// Distinct values, apart from their first 8 bytes, or 0 for no limit
    #[arg(long, value_name = "COUNT")]
    payload_pool: Option<u32>,
    /// With false, repeat one batch, which saves compressing each but weakens the check
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    distinct: Option<bool>,
    /// The number of topics
    #[arg(long, value_name = "COUNT")]
    topics: Option<NonZeroU32>,
    /// Partitions per topic
    #[arg(long, value_name = "COUNT")]
    partitions: Option<NonZeroU32>,
    /// Replicas per partition
    #[arg(long, value_name = "COUNT")]
    replication_factor: Option<NonZeroU16>,
    /// Producers per topic
    #[arg(long, value_name = "COUNT")]
    producers: Option<NonZeroU16>,
    /// Subscriptions per topic, each of which reads every record
    #[arg(long, value_name = "COUNT")]
    subscriptions: Option<u16>,
    /// Consumers per subscription
    #[arg(long, value_name = "COUNT")]
    consumers: Option<NonZeroU16>,
    /// Make each subscription a consumer group
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    groups: Option<bool>,
    /// The size by which consumers fall behind after the warm-up
    #[arg(long, value_name = "SIZE")]
    backlog: Option<Size>,
    /// The share of the backlog that consumers must catch up
    #[arg(long, value_name = "SHARE")]
    backlog_drain_ratio: Option<f64>,
    /// Fail with exit code 4 unless this holds, as in 'end_to_end.p99 < 10ms'; can be repeated, and
    /// adds to the workload's requirements
    #[arg(long, value_name = "THRESHOLD")]
    require: Vec<Requirement>,
    /// A config for the topics; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    topic_config: Vec<(String, String)>,
    /// The most bytes that a fetch takes from one partition
    #[arg(long, value_name = "SIZE")]
    partition_max: Option<Size>,
    /// The most bytes in a fetch response
    #[arg(long, value_name = "SIZE")]
    fetch_max: Option<Size>,
    /// The bytes that a fetch waits for
    #[arg(long, value_name = "SIZE")]
    fetch_min: Option<Size>,
    /// The longest wait of a fetch
    #[arg(long, value_name = "TIME", value_parser = units::millis::<u16>)]
    wait_ms: Option<u16>,
    /// The time between commits; 0 commits after every fetch
    #[arg(long, value_name = "TIME", value_parser = units::millis::<u32>)]
    commit_interval_ms: Option<u32>,
}

impl Overrides {
    /// Fails if the payload file does not exist.
    pub(crate) fn apply(&self, workload: &mut Workload) -> Result<(), Error> {
        macro_rules! replace {
            ($target:expr, $($key:ident)*) => {
                $($target.$key = self.$key.unwrap_or($target.$key);)*
            };
        }
        if let Some(path) = &self.payload_file {
            let file = fs::metadata(path).map_err(Error::file("read the payload file", path))?;
            workload.record_size = Size(ByteCount(file.len()));
            workload.payload_file = Some(path.clone());
        }
        if let Some(name) = &self.name {
            workload.name = name.replace(char::is_control, "");
        }
        if self.record_sizes.is_some() || self.record_size.is_some() || self.payload_file.is_some()
        {
            workload.record_sizes.clone_from(&self.record_sizes);
        }
        // A given rate is measured as it is, unless --search is given too.
        workload.search &= self.rate.is_none();
        replace!(workload,
            rate search duration warm_up record_size batch_size linger_ms keys acks
            in_flight adaptive idempotent compression random_ratio payload_pool
            topics partitions replication_factor producers subscriptions consumers
            groups backlog backlog_drain_ratio style role from_beginning ramp_from
            headers header_size key_skew distinct
        );
        replace!(workload.consumer,
            partition_max fetch_max fetch_min wait_ms commit_interval_ms
        );
        workload.topic_config.extend(self.topic_config.clone());
        workload.require.extend(self.require.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        overrides: Overrides,
    }

    #[test]
    fn options_set_every_key_as_a_file_does() {
        let keys = r#"name="n" rate=7 search=true duration="2m" warm-up=1 record-size="1KiB"
            batch-size=9 linger-ms="2s" keys=3 acks=1 in-flight=2 adaptive=true idempotent=true
            compression="lz4" payload-file="Cargo.toml" random-ratio=0.5 payload-pool=4 topics=2
            partitions=5 replication-factor=3 producers=6 subscriptions=7 consumers=8 groups=true
            backlog=10 backlog-drain-ratio=0.25 consumer.partition-max=11 consumer.fetch-max=12
            consumer.fetch-min=13 consumer.wait-ms=14 consumer.commit-interval-ms=15
            style="java" role="consumer" from-beginning=true ramp-from=3 record-sizes="20-30:2"
            headers=2 header-size=5 key-skew=1.5 distinct=false
            topic-config.a="b" require=["records>1"]"#;
        let keys: Vec<_> = keys.split_whitespace().collect();
        let wanted: Workload = toml::from_str(&keys.join("\n")).unwrap();
        let option = |it: &&str| {
            let plain = it
                .trim_start_matches("consumer.")
                .replace(['"', '[', ']'], "");
            format!("--{}", plain.replace("config.", "config="))
        };
        let line = Line::parse_from([String::new()].into_iter().chain(keys.iter().map(option)));
        let mut workload = Workload::default();
        line.overrides.apply(&mut workload).unwrap();
        assert_eq!(workload, wanted);

        let [set, unset] =
            [workload, Workload::default()].map(|it| serde_json::to_value(it).unwrap());
        for (key, default) in unset.as_object().unwrap() {
            assert_ne!(&set[key], default, "{key} has no option");
        }
    }
}
