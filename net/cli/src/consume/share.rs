//! Prints records as a member of a share group, and accepts each once it is flushed.

use std::time::Duration;

use client::blocking::{Admin, Cluster, ShareConsumer, ShareOptions};
use client::consumer::ConsumerOptions;
use client::share::Verdict;
use types::ErrorCode;

use super::args::Consume;
use super::printer::Printer;
use crate::connect::{describe_error, partitions_of, refusal_code};
use crate::failure::Failure;
use crate::interrupt::Interrupt;
use crate::output::Stdout;
use crate::progress::Progress;

/// The number of records in one fetch, as in Kafka's clients.
const RECORDS_MAX: u16 = 500;

/// The longest wait of a fetch, and so for a reaction to a signal.
const FETCH_WAIT: Duration = Duration::from_millis(250);

/// With `--exit`, the time without records after which a partition counts as finished although its
/// lag is unknown. Kafka reports none before the first acknowledgement.
const UNKNOWN_LAG_WAIT: Duration = Duration::from_secs(6);

pub(super) fn run(
    (args, group): (&Consume, &str),
    cluster: Cluster,
    stdout: Stdout,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let now = cluster.now();
    let options = ShareOptions {
        group: group.to_owned(),
        topics: args.topics.clone(),
        is_batch_optimized: false,
        fetch_size: ConsumerOptions::default().fetch_size,
    };
    let mut consumer = ShareConsumer::new(cluster, options)?;
    let printer = Printer::new(args, stdout, Progress::silent(now), now);
    let read = print_all((args, group), &mut consumer, printer, interrupt);
    let closed = consumer.close();
    read?;
    closed.map_err(|error| not_accepted(&error).into())
}

fn print_all(
    (args, group): (&Consume, &str),
    consumer: &mut ShareConsumer,
    mut printer: Printer<'_>,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let mut active_at = consumer.cluster().now();
    while !interrupt.is_requested() && !printer.is_count_reached() {
        let left = args.count.map_or(u64::MAX, |it| it - printer.count());
        let records_max = u16::try_from(left).map_or(RECORDS_MAX, |it| it.min(RECORDS_MAX));
        let deliveries = match consumer.poll(records_max.into(), FETCH_WAIT) {
            Err(error) if refusal_code(&error) == Some(ErrorCode::GroupIdNotFound) => {
                return Err(format!("{group} is not a share group").into());
            }
            result => result?,
        };
        if let Some(error) = consumer.take_ack_failure() {
            printer.note(&not_accepted(&error));
        }
        // Before Kafka 4.2, a broker can send more records than were asked for.
        for delivery in deliveries.iter().take(records_max.into()) {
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
            && let Ok(known) = Admin::new(cluster).group_offsets(group, true)
        {
            let is_late = cluster.now().since(active_at) > UNKNOWN_LAG_WAIT;
            let lag = |key| known.get(&key)?.as_ref().ok()?.lag;
            let mut keys = args.topics.iter().flat_map(|it| partitions_of(cluster, it));
            if keys.all(|it| lag(it).map_or(is_late, |lag| lag == 0)) {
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
