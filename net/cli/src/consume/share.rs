//! Prints records as a member of a share group, and accepts each once it is flushed.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::{OffsetQuery, PartitionKey};
use client::blocking::{Admin, Cluster, ShareConsumer, ShareOptions};
use client::consumer::{ConsumerOptions, Start};
use client::share::Verdict;
use types::{CollectMap, ErrorCode, Offset, OffsetRange};

use super::args::Consume;
use super::position::Position;
use super::printer::Printer;
use crate::connect::{describe_error, refusal_code};
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::offsets::{offsets, offsets_error};
use crate::output::Stdout;
use crate::progress::Progress;

/// The number of records in one fetch, as in Kafka's clients.
const RECORDS_MAX: i32 = 500;

/// The longest wait of a fetch, and so for a reaction to a signal.
const FETCH_WAIT: Duration = Duration::from_millis(250);

/// With `--exit`, the time without records after which a partition counts as finished although its
/// lag is unknown. Kafka reports none before the first acknowledgement.
const UNKNOWN_LAG_WAIT: Duration = Duration::from_secs(6);

/// `logs` has the current offset range of each partition.
pub(super) fn run(
    (args, group): (&Consume, &str),
    mut cluster: Cluster,
    logs: &BTreeMap<PartitionKey, OffsetRange>,
    (stdout, interrupt): (Stdout, &Interrupt),
) -> Result<(), Failure> {
    set_start_offsets(&mut cluster, group, args.offset, logs)?;
    let now = cluster.now();
    let options = ShareOptions {
        group: group.to_owned(),
        topics: args.topics.clone(),
        is_batch_optimized: false,
        fetch_size: ConsumerOptions::default().fetch_size,
    };
    let mut consumer = ShareConsumer::new(cluster, options)?;
    let printer = Printer::new(args, stdout, Progress::silent(now), now);
    let read = print_all((args, group), &mut consumer, printer, logs, interrupt);
    let closed = consumer.close();
    read?;
    closed
        .map(drop)
        .map_err(|error| not_accepted(&error).into())
}

/// Applies `--offset` to the partitions without a start offset. If the group already has members,
/// they start where its config says.
fn set_start_offsets(
    cluster: &mut Cluster,
    group: &str,
    position: Position,
    logs: &BTreeMap<PartitionKey, OffsetRange>,
) -> Result<(), Failure> {
    let known = Admin::new(cluster).share_offsets(group)?;
    let new = logs.iter().filter(|it| !known.contains_key(it.0));
    let mut starts: BTreeMap<PartitionKey, Offset> = match position {
        Position::Absolute(Start::Beginning) => {
            new.map(|it| (it.0.clone(), it.1.start)).collect_map()
        }
        Position::Absolute(Start::End | Start::Since(_)) => {
            new.map(|it| (it.0.clone(), it.1.end)).collect_map()
        }
        _ => {
            let text = format!(
                "with --share-group, --offset applies to partitions without a start offset, and \
                 can be beginning, end or a time; to change start offsets: riverrun group reset \
                 {group}"
            );
            return Err(text.into());
        }
    };
    if starts.is_empty() {
        return Ok(());
    }
    if let Position::Absolute(Start::Since(time)) = position {
        let keys: Vec<PartitionKey> = starts.keys().cloned().collect();
        for (key, found) in offsets(cluster, &keys, OffsetQuery::Since(time))? {
            let found = found.map_err(|refusal| offsets_error(key.clone(), refusal))?;
            starts.extend(found.map(|offset| (key, offset)));
        }
    }
    match Admin::new(cluster).reset_share_offsets(group, &starts) {
        Ok(results) => results.into_iter().try_for_each(|((topic, _), result)| {
            result.map_err(|refusal| client::Error::refused(topic, refusal).into())
        }),
        Err(error) => match refusal_code(&error) {
            Some(ErrorCode::NonEmptyGroup) => Ok(()),
            Some(ErrorCode::GroupIdNotFound) => Err(format!("{group} is not a share group").into()),
            _ => Err(error.into()),
        },
    }
}

fn print_all(
    (args, group): (&Consume, &str),
    consumer: &mut ShareConsumer,
    mut printer: Printer<'_>,
    logs: &BTreeMap<PartitionKey, OffsetRange>,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let mut active_at = consumer.cluster().now();
    while !interrupt.is_requested() && !printer.is_count_reached() {
        let left = args
            .count
            .and_then(|it| i32::try_from(it - printer.count()).ok());
        let records_max = left.map_or(RECORDS_MAX, |it| it.min(RECORDS_MAX));
        let deliveries = consumer.poll(records_max, FETCH_WAIT)?;
        if let Some(error) = consumer.take_ack_failure() {
            printer.note(&not_accepted(&error));
        }
        // Before Kafka 4.2, a broker can send more records than were asked for.
        for delivery in deliveries
            .iter()
            .take(usize::try_from(records_max).unwrap_or(0))
        {
            printer.print(&delivery.record)?;
            printer.flush()?;
            consumer.acknowledge(delivery, Verdict::Accept);
        }
        let cluster = consumer.cluster();
        if !deliveries.is_empty() {
            active_at = cluster.now();
            printer.on_records(active_at, 0);
            continue;
        }
        printer.check_idle(cluster)?;
        // The idle check reports a cluster that stays unreachable.
        if args.exit
            && let Ok(known) = Admin::new(cluster).share_offsets(group)
        {
            let is_late = cluster.now().since(active_at) > UNKNOWN_LAG_WAIT;
            let lag = |key| known.get(key)?.as_ref().ok()?.lag;
            if logs
                .keys()
                .all(|it| lag(it).map_or(is_late, |lag| lag == 0))
            {
                break;
            }
        }
    }
    Ok(())
}

fn not_accepted(error: &client::Error) -> String {
    let reason = describe_error(error);
    format!("some printed records may be delivered again: {reason}")
}
