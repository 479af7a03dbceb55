//! `riverrun mirror status`.

use mirror::{self, GroupStatus, TopicStatus};
use serde_json::json;

use super::args::{Clusters, Selection};
use crate::args::OutputFormat;
use crate::failure::Failure;
use crate::output::{Stdout, counted};
use crate::table::{Align, Table, escape_control, or_dash};

pub(super) fn run(clusters: &Clusters, selection: &Selection) -> Result<(), Failure> {
    let options = clusters.options(selection)?;
    let topics = match clusters.finish(mirror::status(options.clone()))? {
        Ok(topics) => topics,
        Err(problem) => {
            // Whoever decides on a failover needs to know what the target has.
            let mirrors = clusters.finish(mirror::target_status(options))?;
            show(clusters, &mirrors.unwrap_or_default())?;
            return Err(problem.into());
        }
    };
    show(clusters, &topics)?;
    let stopped = topics.iter().filter(|it| !it.state.is_healthy()).count();
    match (topics.len(), stopped) {
        (0, _) => Err("no topic matches".into()),
        (_, 0) => Ok(()),
        (all, _) => Err(format!("not mirroring: {stopped} of {}", counted(all, "topic")).into()),
    }
}

fn show(clusters: &Clusters, topics: &[TopicStatus]) -> Result<(), Failure> {
    let mut stdout = Stdout::open()?;
    match clusters.common.output {
        OutputFormat::Text if topics.is_empty() => {}
        OutputFormat::Text => stdout.write(text(topics).as_bytes())?,
        OutputFormat::Json => {
            for topic in topics {
                stdout.line(to_json(topic))?;
            }
        }
    }
    stdout.flush()?;
    Ok(())
}

fn text(topics: &[TopicStatus]) -> String {
    let mut table = Table::new([
        ("topic", Align::Left),
        ("state", Align::Left),
        ("partitions", Align::Right),
        ("lag", Align::Right),
        ("groups", Align::Left),
    ]);
    let mut reasons = String::new();
    for it in topics {
        let groups = it.groups.iter().map(|it| match (it.behind, it.ahead) {
            (0, 0) => it.group.clone(),
            (0, _) => format!("{} (ahead)", it.group),
            _ => format!("{} (behind)", it.group),
        });
        let groups = groups.reduce(|all, next| format!("{all}, {next}"));
        table.row([
            it.topic.clone(),
            it.state.name().to_owned(),
            it.partitions.to_string(),
            or_dash(it.lag),
            or_dash(groups),
        ]);
        let risks = it.groups.iter().filter_map(risk);
        for reason in it.reason.iter().cloned().chain(risks) {
            reasons.push('\n');
            reasons.push_str(&escape_control(&format!("{}: {reason}", it.topic)));
        }
    }
    if topics.iter().any(|it| !it.groups.is_empty()) && topics.iter().any(delays_groups) {
        reasons.push_str(
            "\ngroup offsets wait for the records of stopped topics, so a failover repeats work",
        );
    }
    if !reasons.is_empty() {
        reasons.push('\n');
    }
    format!("{table}{reasons}")
}

fn delays_groups(topic: &TopicStatus) -> bool {
    topic.is_awaited && !topic.state.is_healthy() && topic.doubt.is_none()
}

/// Describes what a failover would do to a group that is behind.
fn risk(status: &GroupStatus) -> Option<String> {
    let group = &status.group;
    if status.missing > 0 {
        let count = counted(status.missing, "partition");
        return Some(format!(
            "after a failover, group {group} would have no offset in {count}, and could skip records"
        ));
    }
    let count = counted(status.repeats, "offset");
    (status.repeats > 0).then(|| format!("after a failover, group {group} would repeat {count}"))
}

fn to_json(topic: &TopicStatus) -> serde_json::Value {
    let groups = topic.groups.iter();
    let groups = groups.map(|it| {
        json!({
            "group": it.group,
            "behind": it.behind,
            "ahead": it.ahead,
            "missing": it.missing,
            "repeats": it.repeats,
        })
    });
    json!({
        "topic": topic.topic,
        "state": topic.state.name(),
        "reason": topic.reason,
        "partitions": topic.partitions,
        "lag": topic.lag,
        "delays_groups": delays_groups(topic),
        "groups": groups.collect::<Vec<_>>(),
    })
}
