//! `riverrun salvage`: prints the records that are left in the files from before a rebuild.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker::causes::with_causes;
use broker::node::LogNames;
use broker::{OldFiles, OldLog};
use bytes::Bytes;
use client::consumer::Fetched;
use record::{AbortedFilter, Batch, read_marker};
use types::{Offset, TopicPartition, TransactionResult};
use wire::messages::fetch;

use crate::failure::{Failure, is_broken_pipe, print_stderr};
use crate::json_record::JsonRecord;
use crate::output::{Stdout, counted};
use crate::shard::on_shard;

/// Arguments of `riverrun salvage`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
The records are printed as by `consume --format json`, without those of aborted transactions. The
last ones may never have been acknowledged. The command changes no file.

Examples:
  riverrun salvage /var/lib/riverrun/removed/rebuild-4
  riverrun salvage /var/lib/riverrun/removed/rebuild-4 17 --from 2900 > saved.json")]
pub(crate) struct Salvage {
    /// A folder removed/rebuild-N, or the data directory of a node that does not start
    folder: PathBuf,
    /// The number of the log to print; without it, the logs are listed
    log: Option<u64>,
    /// The first offset to print
    #[arg(long, value_name = "OFFSET", requires = "log", value_parser = clap::value_parser!(i64).range(0..))]
    from: Option<i64>,
    /// The last offset to print
    #[arg(long, value_name = "OFFSET", requires = "log", value_parser = clap::value_parser!(i64).range(0..))]
    to: Option<i64>,
    /// Also print the records of aborted transactions
    #[arg(long, requires = "log")]
    aborted: bool,
    /// The node's first data directory, whose metadata log has the names of the topics [default:
    /// the directory that has the logs]
    #[arg(long, value_name = "DIR")]
    metadata: Option<PathBuf>,
}

pub(crate) fn run(args: Salvage) -> Result<(), Failure> {
    if args.to.is_some() && args.to < args.from {
        return Err("--to is below --from".into());
    }
    let work = async move || match Box::pin(salvage(&args)).await {
        Err(error) if !is_broken_pipe(error.as_ref()) => Err(with_causes(error.as_ref())),
        _ => Ok(()),
    };
    Ok(on_shard(None, work)??)
}

async fn salvage(args: &Salvage) -> Result<(), Failure> {
    let files = OldFiles::open(&args.folder).await?;
    let folder = args.folder.display();
    if files.logs().next().is_none() {
        return Err(format!(
            "{folder} has no logs: name a folder removed/rebuild-N or a data directory"
        )
        .into());
    }
    let names = names(args).await?;
    let Some(number) = args.log else {
        return list(&files, &names);
    };
    let log = files.logs().find(|it| it.end.incarnation().0 == number);
    let log = log
        .ok_or_else(|| format!("{folder} has no log {number}: omit the number to list its logs"))?;
    let from = args.from.and_then(Offset::new).unwrap_or(Offset::ZERO);
    let from = from.max(log.end.start());
    let id = names.partition(&log);
    let topic = id.and_then(|it| names.topic(it.topic));
    let mut printer = Printer {
        stdout: Stdout::open()?,
        topic: topic.map_or("", |it| it.as_str()).into(),
        partition: id.map_or(-1, |it| it.partition.get()),
        aborted: if args.aborted {
            AbortedFilter::default()
        } else {
            find_aborted(&files, log, from).await?
        },
        wanted: from.get()..args.to.unwrap_or(i64::MAX).saturating_add(1),
        next: from.get(),
        missing: 0,
        first_missing: None,
    };
    let mut printed = Ok(());
    let mut visit = |bytes: &[u8]| {
        printed = printer.print(bytes);
        printed.is_ok()
    };
    files.read(log, from, &mut visit).await?;
    printed?;
    printer.skip_to(log.end.end().get());
    printer.stdout.flush()?;
    if printer.next < printer.wanted.end {
        let end = printer.next;
        print_stderr(&format!(
            "the files have no record from offset {end} on, but damage may hide some"
        ));
    }
    if let Some(first) = printer.first_missing {
        let count = counted(printer.missing, "offset");
        print_stderr(&format!(
            "damage or compaction has removed {count}, beginning with {first}"
        ));
    }
    Ok(())
}

/// Reads the names of the topics. The records matter more, so this fails only for `--metadata`.
async fn names(args: &Salvage) -> Result<LogNames, Failure> {
    let folder = (args.folder.canonicalize()).unwrap_or_else(|_| args.folder.clone());
    let removed = folder.parent().filter(|it| it.ends_with("removed"));
    let own = removed.and_then(Path::parent).unwrap_or(&folder);
    let data_dir = args.metadata.as_deref().unwrap_or(own);
    let reason = match LogNames::read(data_dir).await {
        Ok(Some(names)) => return Ok(names),
        Ok(None) => format!("{} has no metadata log", data_dir.display()),
        Err(error) => with_causes(error.as_ref()),
    };
    if args.metadata.is_some() {
        return Err(format!("cannot read the names of the topics: {reason}").into());
    }
    if args.log.is_none() {
        print_stderr(&format!(
            "the names of the topics are unknown: {reason}; use --metadata with the first data directory of any node of the cluster"
        ));
    }
    Ok(LogNames::default())
}

fn list(files: &OldFiles, names: &LogNames) -> Result<(), Failure> {
    let mut stdout = Stdout::open()?;
    for log in files.logs() {
        let owner = match names.partition(&log) {
            None => "unknown partition".to_owned(),
            Some(TopicPartition { topic, partition }) => match names.topic(topic) {
                Some(name) => format!("topic {name} partition {partition} (topic ID {topic})"),
                None => format!("topic ID {topic} partition {partition}"),
            },
        };
        let end = log.end;
        let number = end.incarnation();
        stdout.line(format!(
            "log {number}: {owner}, start offset {}, end offset {}",
            end.start(),
            end.end()
        ))?;
    }
    Ok(stdout.flush()?)
}

/// Finds the aborted transactions by their markers, and warns about those that have none.
async fn find_aborted(
    files: &OldFiles,
    log: OldLog,
    from: Offset,
) -> Result<AbortedFilter, Failure> {
    let mut open = BTreeMap::new();
    let mut aborted = Vec::new();
    let mut next = 0;
    let mut first_gap = None;
    let mut visit = |bytes: &[u8]| {
        let Ok(batch) = Batch::parse(bytes) else {
            return true;
        };
        let header = batch.header();
        if header.base_offset().get() > next && !open.is_empty() {
            first_gap.get_or_insert(next);
        }
        next = Fetched::end(bytes).ok().flatten().unwrap_or(next);
        if let Some(marker) = read_marker(&batch) {
            let first = open.remove(&marker.producer);
            if marker.result == TransactionResult::Abort {
                aborted.extend(first.map(|it| (it, marker.producer)));
            }
        } else if let Some(producer) = header.producer_id()
            && header.attributes().is_transactional()
            && header.record_count() > 0
        {
            let first = header.base_offset().get();
            open.entry(producer).or_insert(first);
        }
        true
    };
    files.read(log, from, &mut visit).await?;
    if let Some(gap) = first_gap {
        print_stderr(&format!(
            "markers may be missing from offset {gap} on, so a transaction may have the result of its producer's next one; --aborted prints all records"
        ));
    }
    for first in open.into_values() {
        print_stderr(&format!(
            "the transaction at offset {first} has no marker, and may have been aborted"
        ));
    }
    Ok(AbortedFilter::new(aborted.into_iter()))
}

struct Printer {
    stdout: Stdout,
    /// Empty if it is unknown.
    topic: Arc<str>,
    partition: i32,
    aborted: AbortedFilter,
    wanted: Range<i64>,
    /// The offset after the batches so far.
    next: i64,
    /// The number of wanted offsets that are in no batch.
    missing: i64,
    first_missing: Option<i64>,
}

impl Printer {
    fn print(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let batch = Batch::parse(bytes)?;
        let first = batch.header().base_offset().get();
        self.skip_to(first);
        self.next = self.next.max(Fetched::end(bytes)?.unwrap_or(first));
        if !self.aborted.admits(&batch) || first >= self.wanted.end {
            return Ok(());
        }
        let response = fetch::PartitionResponse {
            partition_index: self.partition,
            records: Some(Bytes::copy_from_slice(bytes)),
            ..Default::default()
        };
        let mut fetched = Fetched::unassigned(self.wanted.start, response);
        while let Some(records) = fetched.next_records(usize::MAX)? {
            let records = records.into_iter();
            for mut record in records.filter(|it| it.offset.get() < self.wanted.end) {
                record.topic = Arc::clone(&self.topic);
                self.stdout.json(&JsonRecord(&record))?;
                self.stdout.write(b"\n")?;
            }
        }
        Ok(())
    }

    fn skip_to(&mut self, offset: i64) {
        let end = offset.min(self.wanted.end);
        if end > self.next {
            self.missing += end - self.next;
            self.first_missing.get_or_insert(self.next);
            self.next = end;
        }
    }
}
