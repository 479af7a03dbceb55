//! `riverrun group describe`: a group's state, members and partition assignments.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use client::admin::{GroupMember, PartitionKey};
use client::blocking::Cluster;
use serde_json::json;

use super::position::Anomalies;
use super::state::{GroupStatus, host, no_such_group};
use super::totals::anomalies;
use crate::failure::Failure;
use crate::output::{Report, counted, line};
use crate::table::{Align, Table, or_dash};

pub(super) fn describe(cluster: &mut Cluster, name: &str) -> Result<Report, Failure> {
    let status = GroupStatus::of(cluster, name)?;
    let mut report = report(name, &status)?;
    let found = anomalies(cluster, name, status.is_share());
    report.text += &found.unwrap_or_default().warnings();
    Anomalies::add_to(found, &mut report.json);
    Ok(report)
}

pub(super) fn report(name: &str, status: &GroupStatus) -> Result<Report, Failure> {
    let group = match status {
        GroupStatus::Absent => return Err(no_such_group(name)),
        GroupStatus::Other { state, kind } => {
            return Ok(Report {
                text: line(&format!(
                    "{name}: {state}, type {kind}; members cannot be listed"
                )),
                json: json!({ "group": name, "state": state, "type": kind, "members": null }),
            });
        }
        GroupStatus::Described(group) => group,
    };
    let count = counted(group.members.len(), "member");
    let mut text = format!("{name}: {}, {count}", group.state);
    if let Some(epochs) = group.epochs {
        let kind = if group.is_share() {
            "share group"
        } else {
            "consumer protocol"
        };
        write!(
            text,
            ", {kind}, assignor {}, epoch {}",
            group.protocol, epochs.group
        )?;
    } else if !group.protocol.is_empty() {
        write!(text, ", protocol {}", group.protocol)?;
    }
    let mut text = line(&text);
    let mut members: Vec<&GroupMember> = group.members.iter().collect();
    members.sort_by_key(|member| (&member.client_id, &member.id));
    if !members.is_empty() {
        write!(text, "\n{}", table(&members))?;
    }
    let mut json = json!({
        "group": name,
        "state": group.state,
        "type": "classic",
        "protocol_type": group.protocol_type,
        "protocol": group.protocol,
        "members": members.iter().copied().map(member_json).collect::<Vec<_>>(),
    });
    if let Some(epochs) = group.epochs {
        json["type"] = json!(group.protocol_type);
        json["epoch"] = json!(epochs.group);
        json["assignment_epoch"] = json!(epochs.assignment);
    }
    Ok(Report { text, json })
}

fn member_json(member: &GroupMember) -> serde_json::Value {
    let entry =
        |(topic, partition): &PartitionKey| json!({ "topic": topic, "partition": partition });
    let mut json = json!({
        "id": member.id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": host(member),
        "partitions": member.partitions().iter().map(entry).collect::<Vec<_>>(),
    });
    if let Some(target) = &member.target {
        json["type"] = json!(if target.is_classic {
            "classic"
        } else {
            "consumer"
        });
        json["epoch"] = json!(target.epoch);
        json["target"] = target.partitions.iter().map(entry).collect();
    }
    json
}

fn table(members: &[&GroupMember]) -> Table<5> {
    let mut table = Table::new([
        ("client id", Align::Left),
        ("host", Align::Left),
        ("static name", Align::Left),
        ("member id", Align::Left),
        ("reads", Align::Left),
    ]);
    for member in members {
        let mut parts = format_partitions(member.partitions());
        let target = member.target.as_ref();
        let target = target.map(|it| format_partitions(it.partitions.clone()));
        if let Some(target) = target.filter(|target| *target != parts) {
            let shown = |parts: String| or_dash(Some(parts).filter(|it| !it.is_empty()));
            parts = format!("{} (target {})", shown(parts), shown(target));
        }
        table.row([
            member.client_id.clone(),
            host(member).to_owned(),
            or_dash(member.instance_id.as_ref()),
            member.id.clone(),
            or_dash(Some(parts).filter(|parts| !parts.is_empty())),
        ]);
    }
    table
}

/// Formats partitions by topic, with consecutive ones as a range: `t:0-2,5 u:1`.
fn format_partitions(keys: Vec<PartitionKey>) -> String {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in keys {
        topics.entry(topic).or_default().push(partition);
    }
    let topic = |(topic, mut partitions): (String, Vec<i32>)| {
        partitions.sort_unstable();
        let runs = partitions.chunk_by(|one, next| next.checked_sub(*one) == Some(1));
        let run = |run: &[i32]| match run {
            [first, .., last] => format!("{first}-{last}"),
            one => one.iter().map(ToString::to_string).collect(),
        };
        format!("{topic}:{}", runs.map(run).collect::<Vec<_>>().join(","))
    };
    topics.into_iter().map(topic).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_names_of_a_group_and_its_protocol_stay_in_their_line() {
        let status = GroupStatus::Described(client::admin::DescribedGroup {
            state: "Empty".into(),
            protocol_type: "consumer".into(),
            protocol: "p\nq".into(),
            members: Vec::new(),
            epochs: None,
        });
        let text = report("g\u{1b}[2J", &status).unwrap().text;
        assert_eq!(text, "g\\u{1b}[2J: Empty, 0 members, protocol p\\nq\n");
    }

    #[test]
    fn partitions_are_listed_by_topic_and_in_ranges() {
        let keys = [("u", 1), ("t", 5), ("t", 2), ("t", 0), ("t", 1)];
        let keys = keys.map(|(topic, partition)| (topic.to_owned(), partition));
        assert_eq!(format_partitions(keys.to_vec()), "t:0-2,5 u:1");
        assert_eq!(format_partitions(Vec::new()), "");
    }
}
