//! Prints records as a member of a share group, and accepts each once it is flushed. While the
//! output is blocked, a second thread keeps the membership and renews the locks.

use std::collections::VecDeque;
use std::time::Duration;

use client::blocking::{Admin, Cluster, ShareConsumer, ShareOptions};
use client::consumer::ConsumerOptions;
use client::share::{Delivery, Verdict};
use types::ErrorCode;

use super::args::Consume;
use super::keeper::Kept;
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

struct Worker {
    consumer: ShareConsumer,
    /// The records that are locked for this member, and not printed yet.
    unprinted: VecDeque<Delivery>,
    /// Why their locks could not be renewed, until that is reported.
    renewal_failure: Option<client::Error>,
}

impl Worker {
    fn keep_alive(&mut self) {
        if let Err(error) = self.consumer.keep_alive(self.unprinted.iter()) {
            // Printing them would repeat what the next holder prints.
            self.unprinted.clear();
            self.renewal_failure = Some(error);
        }
    }
}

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
    let worker = Worker {
        consumer: ShareConsumer::new(cluster, options)?,
        unprinted: VecDeque::new(),
        renewal_failure: None,
    };
    let printer = Printer::new(args, stdout, Progress::silent(now), now);
    let (worker, read) = Kept::run(worker, Worker::keep_alive, |worker| {
        print_all((args, group), worker, printer, interrupt)
    });
    let closed = worker.consumer.close();
    read?;
    closed.map_err(|error| not_accepted(&error).into())
}

fn print_all(
    (args, group): (&Consume, &str),
    worker: &Kept<Worker>,
    mut printer: Printer<'_>,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let mut active_at = worker.lock().consumer.cluster().now();
    let mut fetch_max = RECORDS_MAX;
    while !interrupt.is_requested() && !printer.is_count_reached() {
        let ack_failure = worker.lock().consumer.take_ack_failure();
        if let Some(error) = ack_failure {
            printer.note(&not_accepted(&error));
        }
        let renewal_failure = worker.lock().renewal_failure.take();
        if let Some(error) = renewal_failure {
            let reason = describe_error(&error);
            printer.note(&format!(
                "the unprinted records return to the queue: {reason}"
            ));
            // Without renewals, records that wait for a slow output would use up their attempts.
            fetch_max = 1;
        }
        if !printer.is_ready() || print_next(worker, &mut printer)? {
            active_at = worker.lock().consumer.cluster().now();
            printer.on_records(active_at, 0);
            continue;
        }
        let left = args.count.map_or(u64::MAX, |it| it - printer.count());
        let records_max = u16::try_from(left).map_or(fetch_max, |it| it.min(fetch_max));
        let worker = &mut *worker.lock();
        worker.unprinted = match worker.consumer.poll(records_max.into(), FETCH_WAIT) {
            Err(error) if refusal_code(&error) == Some(ErrorCode::GroupIdNotFound) => {
                return Err(format!("{group} is not a share group").into());
            }
            result => result?.into(),
        };
        if !worker.unprinted.is_empty() {
            continue;
        }
        let cluster = worker.consumer.cluster();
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

/// Prints and accepts the next locked record, and returns whether there was one.
fn print_next(worker: &Kept<Worker>, printer: &mut Printer<'_>) -> Result<bool, Failure> {
    let Some(delivery) = worker.lock().unprinted.front().cloned() else {
        return Ok(false);
    };
    printer.print(&delivery.record)?;
    printer.flush()?;
    let mut worker = worker.lock();
    worker.unprinted.pop_front();
    worker.consumer.acknowledge(&delivery, Verdict::Accept);
    Ok(true)
}

fn not_accepted(error: &client::Error) -> String {
    let reason = describe_error(error);
    format!("some printed records may be delivered again: {reason}")
}
