//! `riverrun topic verify`: makes every replica of a topic read its records from disk, and compares
//! the replicas.

use std::collections::BTreeMap;

use client::blocking::{Cluster, Peer};
use client::{BrokerError, Error};
use serde_json::{Value, json};
use types::{ByteCount, ErrorCode, NodeId};
use wire::messages::verify_replica::{Batch, REWRITTEN, Request, Response};

use super::comparison::{Comparison, Difference};
use crate::args::OutputFormat;
use crate::connect::{describe_error, find_topic};
use crate::failure::Failure;
use crate::output::{Report, counted, line};
use crate::progress::{Progress, Unit};

/// Prints the result. Fails unless every replica was checked and has no problem.
pub(super) fn verify(
    cluster: &mut Cluster,
    name: &str,
    format: OutputFormat,
) -> Result<(), Failure> {
    find_topic(cluster, name)?;
    let partitions = cluster.metadata().topics[name].partitions.clone();
    let total = ByteCount::from(partitions.len()).0;
    let mut progress = Progress::start(Unit::Partitions, Some(total), cluster.now());
    let mut brokers = Brokers::default();
    let mut results = Vec::new();
    for partition in partitions {
        let result = Comparison::of(&partition.replicas, |node, offset| {
            progress.advance(cluster.now(), 0);
            let request = Request {
                topic: name.to_owned(),
                partition_index: partition.index,
                offset,
                lists_lost: false,
            };
            brokers.call(cluster, node, &request)
        });
        if let Some(refusal) = brokers.denial {
            let needs = "Alter on the cluster and Read on the topic";
            return Err(format!("verifying {name} needs {needs}: {refusal}").into());
        }
        results.push((partition.index, result));
        progress.advance(cluster.now(), 1);
    }
    drop(progress);
    let report = report(name, &results);
    let printed = report.print(format);
    // A closed pipe counts as success, which must not hide a problem.
    if report.json["verified"] != true {
        return Err(format!("{name} did not pass the verification").into());
    }
    Ok(printed?)
}

/// The failures that concern more than one partition.
#[derive(Default)]
struct Brokers {
    /// These brokers are not asked again, because each partition would wait for a timeout.
    failed: BTreeMap<NodeId, String>,
    denial: Option<BrokerError>,
}

impl Brokers {
    fn call(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        request: &Request,
    ) -> Result<Response, String> {
        if let Some(reason) = self.failed.get(&node) {
            return Err(reason.clone());
        }
        if !cluster.metadata().brokers.contains_key(&node) {
            return Err("the broker is down".to_owned());
        }
        let response = cluster.call(Peer::Node(node), request).map_err(|error| {
            let mut reason = describe_error(&error);
            if !matches!(error, Error::Unreachable { .. } | Error::TimedOut { .. }) {
                reason.push_str(" (Kafka and older releases do not support this command)");
            }
            self.failed.insert(node, reason.clone());
            reason
        })?;
        let message = response.error_message.clone();
        let Err(refusal) = BrokerError::check(response.error_code, message) else {
            return Ok(response);
        };
        let reason = refusal.to_string();
        if let Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed) =
            refusal.known()
        {
            self.denial = Some(refusal);
        }
        Err(reason)
    }
}

fn report(name: &str, results: &[(i32, Comparison)]) -> Report {
    let mut text = String::new();
    let mut documents = Vec::new();
    for (partition, result) in results {
        for (message, mut document) in problems(result) {
            let message = format!("{name} partition {partition}: {message}");
            text.push_str(&line(&message));
            document["partition"] = (*partition).into();
            document["message"] = message.into();
            documents.push(document);
        }
    }
    let batches: u64 = results.iter().map(|(_, it)| it.batches).sum();
    let compacted: u64 = results.iter().map(|(_, it)| it.compacted).sum();
    if compacted > 0 {
        let count = counted(compacted, "batch");
        text.push_str(&line(&format!(
            "note: compaction prevents a full comparison of {count}"
        )));
    }
    let partitions = counted(results.len(), "partition");
    let totals = format!("{name}: {partitions}, {}", counted(batches, "batch"));
    text.push_str(&line(&match documents.len() {
        0 => format!("verified {totals}"),
        count => format!("{} in {totals}", counted(count, "problem")),
    }));
    let partitions = results.iter().map(|(partition, it)| {
        json!({ "partition": partition, "end_offset": it.end, "batches": it.batches, "compacted_batches": it.compacted })
    });
    let json = json!({
        "name": name,
        "verified": documents.is_empty(),
        "partitions": partitions.collect::<Vec<_>>(),
        "problems": documents,
    });
    Report { text, json }
}

/// Returns the message and the JSON fields of each problem.
fn problems(result: &Comparison) -> Vec<(String, Value)> {
    let mut found = Vec::new();
    for (node, ranges) in &result.damage {
        for (range, reason) in ranges {
            let first = range.start;
            let last = range.end - 1;
            found.push((
                format!("broker {node} cannot read offsets {first} to {last}: {reason}"),
                json!({ "kind": "damaged", "broker": node.0, "first_offset": first, "last_offset": last }),
            ));
        }
    }
    for (node, reason) in &result.unchecked {
        found.push((
            format!("the replica on broker {node} cannot be checked: {reason}"),
            json!({ "kind": "unchecked", "broker": node.0 }),
        ));
    }
    if let Some(Difference {
        count,
        offset,
        copies,
    }) = &result.difference
    {
        let copies = copies.iter().map(|(node, copy)| {
            let copy = copy
                .as_ref()
                .map_or_else(|| "no batch".to_owned(), describe);
            format!("broker {node} has {copy}")
        });
        let copies = copies.collect::<Vec<_>>().join("; ");
        let batches = counted(count, "batch");
        found.push((
            format!("the replicas differ in {batches}, first at offset {offset}: {copies}"),
            json!({ "kind": "different", "first_offset": offset, "batches": count }),
        ));
    }
    found
}

fn describe(batch: &Batch) -> String {
    let epoch = batch.leader_epoch;
    match batch.crc {
        REWRITTEN => format!(
            "a compacted batch up to offset {} in epoch {epoch}",
            batch.end_offset
        ),
        crc => format!("CRC {crc:08x} in epoch {epoch}"),
    }
}
