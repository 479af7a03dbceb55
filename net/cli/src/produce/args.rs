//! Arguments of `riverrun produce`.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;

use crate::ambiguity;
use crate::args::{Bootstrap, InvalidSetting, OutputFormat, RecordFormat, Setting};
use crate::escapes::Separator;

/// The values of `--compression`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Codec {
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
With --format lines, each line is one value, without its newline. An empty line is an empty value.
If the last line has no newline, `consume` prints it with one.

With --format json, each line is an object like those that `consume --format json` prints:
  {\"key\":\"k\",\"value\":\"v\",\"headers\":[{\"key\":\"h\",\"value\":\"x\"}],\"timestamp\":1767225600000}
All fields are optional; without a value, the record is a tombstone. `key_base64` and
`value_base64` hold bytes that are not UTF-8. `topic` and `offset` are ignored, and so is
`partition` without --keep-partitions. `timestamp` is a number of milliseconds or a string such as
\"2026-01-31T12:00:00Z\" or \"2026-01-31 13:00 +0100\". Blank lines are skipped. The output of
`kcat -J` is accepted too.

A file is validated before anything is sent. Standard input is validated as it arrives.

Examples:
  riverrun produce logs --from access.log -z zstd
  echo 'user7:signed in' | riverrun produce events -K :
  echo | riverrun produce users -k user7 -Z
  riverrun consume events -f json --exit | riverrun produce copy -f json --keep-partitions";

/// Arguments of `riverrun produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = PRODUCE_HELP)]
pub(crate) struct Produce {
    /// The topic to write to; it is created if the broker allows automatic topic creation
    pub(crate) topic: String,
    #[command(flatten)]
    pub(crate) bootstrap: Bootstrap,
    /// Read from a file instead of standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// The input format
    #[arg(short, long, value_enum, default_value = "lines")]
    pub(crate) format: RecordFormat,
    /// Split each line into key and value at the first TEXT, such as : or \t; a line without TEXT has no key
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = Separator::within_line)]
    pub(crate) key_separator: Option<Separator>,
    /// The key of every record that has none of its own
    #[arg(short, long, value_name = "TEXT")]
    pub(super) key: Option<String>,
    /// Write an empty value as null, which deletes its key from a compacted topic
    #[arg(short = 'Z', long)]
    pub(super) tombstone: bool,
    /// Send each record without a key to the next partition in turn
    #[arg(long, conflicts_with_all = ["partition", "key"])]
    pub(super) spread: bool,
    /// Write only to this partition [default: chosen by key; records without a key stay in one
    /// partition until a batch is full]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..), allow_negative_numbers = true)]
    pub(crate) partition: Option<i32>,
    /// With --format json, write each record to the partition in its field `partition`, if it has one
    #[arg(long, conflicts_with = "partition")]
    pub(super) keep_partitions: bool,
    /// Add a header to every record, also as KEY:VALUE if there is no =; can be repeated
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", value_parser = header)]
    pub(crate) headers: Vec<Setting>,
    /// The compression codec
    #[arg(short = 'z', long, value_enum, default_value = "none")]
    pub(super) compression: Codec,
    /// Write all records in one transaction, which is aborted if anything fails
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(super) transactional_id: Option<String>,
    /// The time after which the broker aborts the transaction
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = ambiguity::duration, requires = "transactional_id")]
    pub(super) transaction_timeout: Duration,
    /// The output format of the summary
    #[arg(short, long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
}

impl Produce {
    pub(super) fn is_compressed(&self) -> bool {
        self.compression != Codec::None
    }
}

/// Parses a header in the form of kcat, or else in that of rpk.
fn header(text: &str) -> Result<Setting, InvalidSetting> {
    if text.contains('=') {
        text.parse()
    } else {
        text.replacen(':', "=", 1).parse()
    }
}
