//! `riverrun txn`: list, describe and abort transactions.

use std::fmt::Write as _;
use std::time::Duration;

use clap::Subcommand;
use client::admin::PartitionKey;
use client::blocking::{Admin, Cluster, wall_clock};
use serde_json::{Value, json};
use types::{ErrorCode, TimestampMs};
use wire::messages::describe_producers::Producer;
use wire::messages::describe_transactions::Transaction;

use crate::args::Common;
use crate::connect::{connect, partitions_of, reach_topic, refusal_code};
use crate::failure::Failure;
use crate::output::Report;
use crate::table::{Align, Table, escape_control, or_dash};
use crate::{duration, timestamp};

/// The states in which a transaction holds back `read_committed` consumers.
pub(crate) const OPEN_STATES: &[&str] = &["Ongoing", "PrepareCommit", "PrepareAbort"];

const TXN_HELP: &str = "\
An open transaction holds back the read_committed consumers of its partitions until it ends or
times out.

Examples:
  riverrun txn list --open
  riverrun txn list --topic orders
  riverrun txn describe billing-1
  riverrun txn abort billing-1";

/// Arguments of `riverrun txn`.
#[derive(Debug, clap::Args)]
#[command(after_help = TXN_HELP)]
pub(crate) struct Txn {
    #[command(subcommand)]
    action: TxnAction,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
enum TxnAction {
    /// List transactional IDs, or the transactions that are open in a topic
    List {
        /// List only the IDs that have an open transaction
        #[arg(long)]
        open: bool,
        /// List the transactions that are open in this topic, as its leaders see them
        #[arg(long)]
        topic: Option<String>,
    },
    /// Show the state, age and partitions of a transactional ID's transaction
    Describe {
        /// The transactional ID
        id: String,
    },
    /// Abort an open transaction and fence its producer
    Abort {
        /// The transactional ID
        #[arg(required_unless_present = "topic", conflicts_with = "topic")]
        id: Option<String>,
        /// Abort a transaction that `list --topic` shows without a transactional ID
        #[arg(long, requires = "producer_id")]
        topic: Option<String>,
        /// The producer ID of that transaction
        #[arg(long, value_name = "N", requires = "topic")]
        producer_id: Option<i64>,
    },
}

pub(crate) fn run(command: &Txn) -> Result<(), Failure> {
    let cluster = &mut connect(&command.common.bootstrap)?;
    let report = match &command.action {
        TxnAction::List {
            topic: Some(topic), ..
        } => list_in_topic(cluster, topic)?,
        TxnAction::List { open, .. } => list(cluster, *open)?,
        TxnAction::Describe { id } => describe(&described(cluster, id)?)?,
        TxnAction::Abort {
            id,
            topic,
            producer_id,
        } => match (id, topic.as_ref().zip(*producer_id)) {
            (Some(id), _) => abort(cluster, id)?,
            (None, Some((topic, producer))) => abort_in_topic(cluster, topic, producer)?,
            (None, None) => return Err("name a transactional ID to abort".into()),
        },
    };
    Ok(report.print(command.common.output)?)
}

fn described(cluster: &mut Cluster, id: &str) -> Result<Transaction, Failure> {
    match Admin::new(cluster).describe_transaction(id) {
        Err(error) if is_not_found(&error) => {
            let id = escape_control(id);
            Err(format!("transactional ID {id} does not exist; see riverrun txn list").into())
        }
        other => Ok(other?),
    }
}

fn is_not_found(error: &client::Error) -> bool {
    refusal_code(error) == Some(ErrorCode::TransactionalIdNotFound)
}

/// Describes the open transaction of an ID. Returns `None` if it has ended.
pub(crate) fn open_transaction(
    cluster: &mut Cluster,
    id: &str,
) -> Result<Option<Transaction>, client::Error> {
    match Admin::new(cluster).describe_transaction(id) {
        Err(error) if is_not_found(&error) => Ok(None),
        described => Ok(Some(described?).filter(is_open)),
    }
}

fn is_open(transaction: &Transaction) -> bool {
    OPEN_STATES.contains(&transaction.transaction_state.as_str())
}

/// Returns the time for which a transaction has been open, by this machine's clock.
fn age(transaction: &Transaction) -> Option<Duration> {
    let start = TimestampMs(transaction.transaction_start_time_ms);
    timestamp::age(wall_clock(), start).filter(|_| is_open(transaction))
}

fn timeout(transaction: &Transaction) -> Duration {
    Duration::from_millis(transaction.transaction_timeout_ms.unsigned_abs().into())
}

fn list(cluster: &mut Cluster, only_open: bool) -> Result<Report, Failure> {
    let mut admin = Admin::new(cluster);
    let listed = admin.list_transactions(if only_open { OPEN_STATES } else { &[] })?;
    let mut table = Table::new([
        ("transactional ID", Align::Left),
        ("state", Align::Left),
        ("producer ID", Align::Right),
        ("open for", Align::Right),
    ]);
    let mut rows = Vec::new();
    for it in listed {
        let mut open_for = None;
        if OPEN_STATES.contains(&it.transaction_state.as_str()) {
            open_for = match admin.describe_transaction(&it.transactional_id) {
                Err(error) if is_not_found(&error) => continue,
                other => age(&other?),
            };
        }
        rows.push(json!({
            "transactional_id": it.transactional_id,
            "state": it.transaction_state,
            "producer_id": it.producer_id,
            "open_ms": open_for.map(|age| age.as_millis()),
        }));
        let (producer, open_for) = (it.producer_id.to_string(), open_for.map(duration::format));
        table.row([
            it.transactional_id,
            it.transaction_state,
            producer,
            or_dash(open_for),
        ]);
    }
    let if_empty = if only_open {
        "no open transactions"
    } else {
        "no transactional IDs"
    };
    Ok(Report::list(&table, rows, if_empty))
}

/// Returns the producers with an open transaction in each partition of a topic.
fn open_in(cluster: &mut Cluster, topic: &str) -> Result<Vec<(PartitionKey, Producer)>, Failure> {
    reach_topic(cluster, topic, false)?;
    let mut open = Vec::new();
    for key in partitions_of(cluster, topic) {
        let producers = Admin::new(cluster).producers(&key)?.into_iter();
        let producers = producers.filter(|it| it.current_txn_start_offset >= 0);
        open.extend(producers.map(|producer| (key.clone(), producer)));
    }
    open.sort_by_key(|(key, producer)| (key.1, producer.current_txn_start_offset));
    Ok(open)
}

fn list_in_topic(cluster: &mut Cluster, topic: &str) -> Result<Report, Failure> {
    let open = open_in(cluster, topic)?;
    let ids = Admin::new(cluster).list_transactions(OPEN_STATES)?;
    let mut table = Table::new([
        ("partition", Align::Right),
        ("first offset", Align::Right),
        ("producer ID", Align::Right),
        ("transactional ID", Align::Left),
    ]);
    let mut rows = Vec::new();
    for ((_, partition), it) in open {
        let id = ids.iter().find(|id| id.producer_id == it.producer_id);
        let (id, first) = (
            id.map(|id| &id.transactional_id),
            it.current_txn_start_offset,
        );
        table.row([
            partition.to_string(),
            first.to_string(),
            it.producer_id.to_string(),
            or_dash(id),
        ]);
        rows.push(json!({
            "partition": partition,
            "first_offset": first,
            "producer_id": it.producer_id,
            "transactional_id": id,
        }));
    }
    let if_empty = format!("no open transactions in {topic}");
    Ok(Report::list(&table, rows, &if_empty))
}

fn describe(it: &Transaction) -> Result<Report, Failure> {
    let mut text = String::new();
    writeln!(
        text,
        "transactional ID  {}",
        escape_control(&it.transactional_id)
    )?;
    writeln!(
        text,
        "state             {}",
        escape_control(&it.transaction_state)
    )?;
    writeln!(
        text,
        "producer          {}, epoch {}",
        it.producer_id, it.producer_epoch
    )?;
    writeln!(text, "timeout           {}", duration::format(timeout(it)))?;
    writeln!(
        text,
        "open for          {}",
        or_dash(age(it).map(duration::format))
    )?;
    for topic in &it.topics {
        let indexes: Vec<String> = topic.partitions.iter().map(i32::to_string).collect();
        let (name, indexes) = (escape_control(&topic.topic), indexes.join(", "));
        writeln!(text, "partitions        {name}: {indexes}")?;
    }
    let json = to_json(it);
    Ok(Report { text, json })
}

pub(crate) fn to_json(it: &Transaction) -> Value {
    let mut partitions = Vec::new();
    for topic in &it.topics {
        let to_json = |index| json!({ "topic": topic.topic, "partition": index });
        partitions.extend(topic.partitions.iter().map(to_json));
    }
    json!({
        "transactional_id": it.transactional_id,
        "state": it.transaction_state,
        "producer_id": it.producer_id,
        "producer_epoch": it.producer_epoch,
        "timeout_ms": it.transaction_timeout_ms,
        "open_ms": age(it).map(|age| age.as_millis()),
        "partitions": partitions,
    })
}

fn abort(cluster: &mut Cluster, id: &str) -> Result<Report, Failure> {
    let (transaction, name) = (described(cluster, id)?, escape_control(id));
    if transaction.transaction_state != "Ongoing" {
        let state = escape_control(&transaction.transaction_state);
        return Err(format!("{name} has no transaction to abort: its state is {state}").into());
    }
    Admin::new(cluster).fence_producer(id, timeout(&transaction))?;
    Ok(Report {
        text: format!("fenced the producer of {name}; what it had not committed is aborted\n"),
        json: json!({ "transactional_id": id, "producer_id": transaction.producer_id }),
    })
}

fn abort_in_topic(cluster: &mut Cluster, topic: &str, producer_id: i64) -> Result<Report, Failure> {
    let mut open = open_in(cluster, topic)?;
    open.retain(|(_, producer)| producer.producer_id == producer_id);
    if open.is_empty() {
        return Err(format!("producer {producer_id} has no open transaction in {topic}").into());
    }
    // Kafka would abort the transaction only in these partitions, and could still commit the rest.
    let ids = Admin::new(cluster).list_transactions(OPEN_STATES)?;
    if let Some(known) = ids.iter().find(|it| it.producer_id == producer_id) {
        return abort(cluster, &known.transactional_id);
    }
    for (key, producer) in &open {
        Admin::new(cluster).abort_transaction(key, producer)?;
    }
    let partitions: Vec<i32> = open.iter().map(|(key, _)| key.1).collect();
    Ok(Report {
        text: format!("aborted the transaction of producer {producer_id} in {topic}\n"),
        json: json!({ "topic": topic, "partitions": partitions, "producer_id": producer_id }),
    })
}
