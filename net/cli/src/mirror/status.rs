//! `riverrun mirror status`.

use mirror::{self, TopicStatus};
use serde_json::json;

use super::args::{Clusters, Selection};
use crate::args::OutputFormat;
use crate::failure::Failure;
use crate::output::{Stdout, counted};
use crate::table::{Align, Table, escape_control, or_dash};

pub(super) fn run(clusters: &Clusters, selection: &Selection) -> Result<(), Failure> {
    let topics = clusters.finish(mirror::status(clusters.options(selection)?))??;
    let mut stdout = Stdout::open()?;
    match clusters.common.output {
        OutputFormat::Text if topics.is_empty() => {}
        OutputFormat::Text => stdout.write(text(&topics).as_bytes())?,
        OutputFormat::Json => {
            for topic in &topics {
                stdout.line(to_json(topic))?;
            }
        }
    }
    stdout.flush()?;
    let stopped = topics.iter().filter(|it| !it.state.is_healthy()).count();
    match (topics.len(), stopped) {
        (0, _) => Err("no topic matches".into()),
        (_, 0) => Ok(()),
        (all, _) => Err(format!("not mirroring: {stopped} of {}", counted(all, "topic")).into()),
    }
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
        if let Some(reason) = &it.reason {
            reasons.push('\n');
            reasons.push_str(&escape_control(&format!("{}: {reason}", it.topic)));
        }
    }
    if !reasons.is_empty() {
        reasons.push('\n');
    }
    format!("{table}{reasons}")
}

fn to_json(topic: &TopicStatus) -> serde_json::Value {
    let groups = topic.groups.iter();
    let groups =
        groups.map(|it| json!({ "group": it.group, "behind": it.behind, "ahead": it.ahead }));
    json!({
        "topic": topic.topic,
        "state": topic.state.name(),
        "reason": topic.reason,
        "partitions": topic.partitions,
        "lag": topic.lag,
        "groups": groups.collect::<Vec<_>>(),
    })
}
