//! `riverrun produce` and `riverrun consume`

use std::path::PathBuf;

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;
use client::consumer::Start;

use super::shared::{Bootstrap, OutputFormat, Setting};
use crate::cli::start_at;

/// How records are written and printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RecordFormat {
    /// One value per line
    Lines,
    /// One JSON object per line
    Json,
}

/// Compression of what is produced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Codec {
    /// No compression
    None,
    /// gzip
    Gzip,
    /// snappy
    Snappy,
    /// lz4
    Lz4,
    /// zstd
    Zstd,
}

const PRODUCE_HELP: &str = "\
Lines: each line is one value, without its newline; an empty line is an empty value. If the last
line has no newline, `consume` prints it with one.

JSON: each line is an object like those that `consume --format json` prints:
  {\"key\":\"k\",\"value\":\"v\",\"headers\":[{\"key\":\"h\",\"value\":\"x\"}],\"timestamp\":1767225600000}
All fields are optional; without a value, the record is a tombstone. `key_base64` and
`value_base64` hold bytes that are not UTF-8. `topic`, `partition` and `offset` are ignored.
`timestamp` is in milliseconds, or text: \"2026-01-31T12:00:00Z\". Blank lines are skipped.

A file is checked completely before anything is sent, standard input as it arrives.

Examples:
  riverrun produce logs --from access.log -z zstd
  echo 'user7:signed in' | riverrun produce events -K :
  riverrun consume events -f json --exit | riverrun produce copy -f json";

/// `riverrun produce`
#[derive(Debug, clap::Args)]
#[command(after_help = PRODUCE_HELP)]
pub struct Produce {
    /// The topic; created if the broker creates topics automatically
    pub topic: String,
    /// How to reach the cluster.
    #[command(flatten)]
    pub bootstrap: Bootstrap,
    /// Read from a file instead of standard input
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// The format of the input
    #[arg(short, long, value_enum, default_value = "lines")]
    pub format: RecordFormat,
    /// Split each line into key and value at the first TEXT; a line without TEXT has no key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    pub key_separator: Option<String>,
    /// Write to this partition only [default: chosen by key; without a key, in turn]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..), allow_negative_numbers = true)]
    pub partition: Option<i32>,
    /// Add a header to every record; can be repeated
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE")]
    pub headers: Vec<Setting>,
    /// Compress batches
    #[arg(short = 'z', long, value_enum, default_value = "none")]
    pub compression: Codec,
    /// The format of the result
    #[arg(short, long, value_enum, default_value = "text")]
    pub output: OutputFormat,
}

impl Produce {
    /// Returns whether batches become smaller than their records.
    pub fn is_compressed(&self) -> bool {
        self.compression != Codec::None
    }
}

const CONSUME_HELP: &str = "\
Where to start:
  beginning, end           the start or the end of the log
  1000                     this offset
  2026-01-31T12:00:00Z     the first record at or after this time (RFC 3339)
  @1767225600000           the same, in milliseconds since 1970

Lines: each value and a newline; null prints as an empty line. JSON: one object per line,
  {\"topic\":\"t\",\"partition\":0,\"offset\":7,\"timestamp\":1767225600000,\"key\":\"k\",\"value\":\"v\",
   \"headers\":[{\"key\":\"h\",\"value\":\"x\"}]}
Keys and values that are not UTF-8 are printed as `key_base64` and `value_base64` instead.

Records are in order within each partition. Ctrl-C ends the command with exit code 0.

With --group, the members of the group share the partitions and continue at the committed offsets;
--offset applies to partitions without one. Offsets of printed records are committed every 5
seconds, at each rebalance and at the end. --exit stops at the end of the partitions that the
member has then.

Examples:
  riverrun consume logs --exit > access.log
  riverrun consume events -o end -f json | jq .value
  riverrun consume events -p 0 -o 1000 -n 10
  riverrun consume events --group billing";

/// `riverrun consume`
#[derive(Debug, clap::Args)]
#[command(after_help = CONSUME_HELP)]
pub struct Consume {
    /// The topic
    pub topic: String,
    /// How to reach the cluster.
    #[command(flatten)]
    pub bootstrap: Bootstrap,
    /// Where to start
    #[arg(
        short,
        long,
        default_value = "beginning",
        value_name = "beginning|end|N|TIME",
        value_parser = start_at::parse,
        allow_negative_numbers = true
    )]
    pub offset: Start,
    /// Start at the beginning, which is the default
    #[arg(long, conflicts_with = "offset", hide = true)]
    pub from_beginning: bool,
    /// Read this partition only
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..), allow_negative_numbers = true)]
    pub partition: Option<i32>,
    /// Join this consumer group, and commit the offsets of printed records
    #[arg(
        short,
        long,
        value_name = "NAME",
        conflicts_with = "partition",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub group: Option<String>,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N", allow_negative_numbers = true)]
    pub count: Option<u64>,
    /// Stop at the current end of the topic instead of waiting for more
    #[arg(short, long)]
    pub exit: bool,
    /// The output format of records
    #[arg(short, long, value_enum, default_value = "lines")]
    pub format: RecordFormat,
    /// Print each key, followed by TEXT, before its value
    #[arg(short = 'K', long, value_name = "TEXT")]
    pub key_separator: Option<String>,
}
