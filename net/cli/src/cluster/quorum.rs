//! `riverrun cluster quorum`: shows and changes the members of the controller quorum.

use std::time::Duration;

use client::admin::QuorumMember;
use client::blocking::{Admin, Cluster, wall_clock};
use indicatif::HumanDuration;
use serde_json::{Value, json};
use types::{NodeId, TimestampMs};

use crate::failure::Failure;
use crate::output::Report;
use crate::table::{Align, Table, or_dash};

pub(crate) fn describe(cluster: &mut Cluster) -> Result<Report, Failure> {
    let quorum = Admin::new(cluster).quorum()?;
    let now = wall_clock();
    let leader = quorum.leader.map(|node| node.0);
    let leader_end = (quorum.voters.iter())
        .find(|it| Some(it.node) == quorum.leader)
        .and_then(|it| it.log_end);
    let mut table = Table::new([
        ("node", Align::Right),
        ("role", Align::Left),
        ("log end", Align::Right),
        ("behind", Align::Right),
        ("caught up", Align::Left),
    ]);
    let behind = |it: &QuorumMember| Some(leader_end? - it.log_end?);
    let members = (quorum.voters.iter().map(|it| ("voter", it)))
        .chain(quorum.observers.iter().map(|it| ("observer", it)));
    let mut documents = Vec::new();
    for (role, member) in members {
        table.row([
            member.node.to_string(),
            display_role(role, member.node, quorum.leader).to_owned(),
            or_dash(member.log_end),
            or_dash(behind(member)),
            or_dash(member.caught_up.map(|time| ago(time, now))),
        ]);
        documents.push(to_json(role, member, behind(member)));
    }
    let (epoch, watermark) = (quorum.epoch, quorum.high_watermark);
    Ok(Report {
        text: format!(
            "controller {}, epoch {epoch}, high watermark {watermark}\n\n{table}",
            or_dash(leader)
        ),
        json: json!({
            "controller": leader,
            "epoch": epoch,
            "high_watermark": watermark,
            "members": documents,
        }),
    })
}

pub(super) fn add_voter(cluster: &mut Cluster, node: NodeId) -> Result<(), Failure> {
    let quorum = Admin::new(cluster).quorum()?;
    let member = quorum.observers.into_iter().find(|it| it.node == node);
    // A node that is not an observer yet has no known directory ID. The controller waits for it to
    // catch up.
    let member = member.unwrap_or(QuorumMember {
        node,
        directory: [0; 16],
        log_end: None,
        caught_up: None,
    });
    Ok(Admin::new(cluster).add_voter(&member)?)
}

pub(super) fn remove_voter(cluster: &mut Cluster, node: NodeId) -> Result<(), Failure> {
    let quorum = Admin::new(cluster).quorum()?;
    let member = quorum.voters.iter().find(|it| it.node == node);
    let member = member.ok_or_else(|| format!("node {node} does not vote"))?;
    Ok(Admin::new(cluster).remove_voter(member)?)
}

fn display_role(role: &'static str, node: NodeId, leader: Option<NodeId>) -> &'static str {
    if Some(node) == leader { "leader" } else { role }
}

fn ago(time: TimestampMs, now: TimestampMs) -> String {
    let elapsed = u64::try_from(now.0 - time.0).unwrap_or(0);
    match Duration::from_millis(elapsed) {
        elapsed if elapsed < Duration::from_secs(1) => "now".to_owned(),
        elapsed => format!("{} ago", HumanDuration(elapsed)),
    }
}

fn to_json(role: &str, member: &QuorumMember, behind: Option<i64>) -> Value {
    json!({
        "node": member.node.0,
        "role": role,
        "log_end": member.log_end,
        "behind": behind,
        "caught_up_ms": member.caught_up.map(|time| time.0),
    })
}
