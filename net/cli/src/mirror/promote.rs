//! `riverrun mirror promote`.

use std::fmt::{self, Write as _};
use std::time::Duration;

use broker::causes::with_causes;
use mirror::{self, Options, Patience, Problem, Promotion, PromotionError, State, TopicStatus};
use serde_json::{Value, json};

use super::args::{Clusters, Selection};
use super::verify;
use crate::ambiguity;
use crate::failure::{Failure, print_stderr};
use crate::output::{Report, counted};
use crate::table::{Align, Table, escape_control};

/// The request timeout with which `--force` asks a source that is probably down.
const LOSS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub(super) struct Promote {
    #[command(flatten)]
    selection: Selection,
    /// Give up if there is still an obstacle after this time
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = ambiguity::duration)]
    wait: Duration,
    /// The time for which nothing may change on the source
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = ambiguity::duration)]
    quiet_for: Duration,
    /// Accept groups whose offsets are higher on the target, or only there, although they have no
    /// members there, and groups that have moved early and were rewound there
    #[arg(long, conflicts_with = "force")]
    keep_groups_ahead: bool,
    /// Promote the mirrors as they are and abort their open transactions, for when the source is
    /// lost. Records that were not copied are lost too
    #[arg(long, conflicts_with = "quiet_for")]
    pub(super) force: bool,
    /// Promote only the mirrors of the cluster with this ID, which `topic describe` shows
    #[arg(
        long,
        value_name = "ID",
        requires = "force",
        allow_hyphen_values = true
    )]
    source_cluster_id: Option<String>,
}

pub(super) fn run(clusters: &Clusters, command: &Promote) -> Result<(), Failure> {
    let mut options = Options {
        source_cluster: command.source_cluster_id.clone(),
        keeps_groups_ahead: command.keep_groups_ahead,
        ..clusters.options(&command.selection)?
    };
    let (promotion, before) = if command.force {
        let before = last_status(clusters, &mut options)?;
        let promotion = clusters.finish(mirror::force(options, command.wait))??;
        (promotion, Some(before))
    } else {
        let verified = verify::check_compacted(clusters, &command.selection, command.wait);
        verified.map_err(|it| PromotionError::Refused(Problem(with_causes(it.as_ref()))))?;
        let patience = Patience {
            wait: command.wait,
            quiet_for: command.quiet_for,
        };
        (clusters.finish(mirror::promote(options, patience))??, None)
    };
    report(&promotion, before.as_deref())?.print(clusters.common.output)?;
    match promotion.unfinished {
        Some(problem) => Err(format!("the promotion is not complete: {problem}").into()),
        None => Ok(()),
    }
}

/// Returns how far the mirrors are behind, if there is a source that can tell. Such a source also
/// limits `options` to its own mirrors.
fn last_status(clusters: &Clusters, options: &mut Options) -> Result<Vec<TopicStatus>, Failure> {
    if options.source.is_empty() {
        return Ok(Vec::new());
    }
    let quick = Options {
        request_timeout: LOSS_TIMEOUT,
        ..options.clone()
    };
    let mut identity = clusters.driver(mirror::source_cluster(quick.clone()))?;
    let status = match identity.run_for(3 * LOSS_TIMEOUT) {
        Some(Ok(id)) => {
            options.source_cluster.get_or_insert(id);
            clusters
                .driver(mirror::status(quick))?
                .run_for(3 * LOSS_TIMEOUT)
        }
        Some(Err(problem)) => Some(Err(problem)),
        None => None,
    };
    match status {
        Some(Ok(topics)) => return Ok(topics),
        Some(Err(problem)) => print_stderr(&format!("the loss is not known: {problem}")),
        None => print_stderr("the loss is not known: the source does not respond"),
    }
    Ok(Vec::new())
}

/// `forced` has the topics' status before a forced promotion.
fn report(promotion: &Promotion, forced: Option<&[TopicStatus]>) -> Result<Report, Failure> {
    let mut text = match &promotion.topics[..] {
        [] => "no chosen topic is a mirror\n".to_owned(),
        topics => format!(
            "promoted {}: {}\n",
            counted(topics.len(), "topic"),
            topics.join(", ")
        ),
    };
    let lost = forced.into_iter().flatten();
    let lost: Vec<_> = lost
        .filter(|it| it.state != State::Promoted)
        .filter(|it| it.lag != Some(0) || it.reason.is_some())
        .collect();
    if forced.is_none() && !promotion.topics.is_empty() {
        writeln!(
            text,
            "the offsets of {} are copied",
            counted(promotion.groups, "group")
        )?;
    }
    if forced.is_some() && !promotion.ends.is_empty() {
        let mut table = Table::new([
            ("topic", Align::Left),
            ("partition", Align::Right),
            ("copied up to", Align::Right),
        ]);
        for ((topic, partition), end) in &promotion.ends {
            table.row([topic.clone(), partition.to_string(), end.to_string()]);
        }
        writeln!(
            text,
            "\n{table}\nwhatever the source had from these offsets on is lost"
        )?;
    }
    for it in &lost {
        match it.lag.filter(|&lag| lag > 0 && it.state.is_healthy()) {
            Some(lag) => writeln!(text, "{} lacks {}", it.topic, counted(lag, "offset"))?,
            None => writeln!(text, "{}", escape_control(&it.describe()))?,
        }
    }
    if forced.is_some() && !promotion.topics.is_empty() {
        let groups = counted(promotion.groups, "group");
        writeln!(
            text,
            "the target has offsets of {groups}; any other starts by its auto.offset.reset"
        )?;
    }
    write_remarks(&mut text, promotion)?;
    let is_loss_known = forced.is_none_or(|it| !it.is_empty());
    let json = to_json(promotion, is_loss_known.then_some(&lost[..]));
    Ok(Report { text, json })
}

fn write_remarks(text: &mut String, promotion: &Promotion) -> fmt::Result {
    for it in &promotion.aborted {
        let ((topic, partition), producer, offset) =
            (&it.partition, it.producer_id, it.first_offset);
        writeln!(
            text,
            "aborted the transaction of producer {producer} at offset {offset} of {topic} \
             partition {partition}"
        )?;
    }
    for group in &promotion.groups_ahead {
        let group = escape_control(group);
        writeln!(
            text,
            "group {group} is further on the target than on the source"
        )?;
    }
    for group in &promotion.groups_at_start {
        let group = escape_control(group);
        writeln!(text, "group {group} will read a partition from its start")?;
    }
    for topic in &promotion.unverified {
        writeln!(
            text,
            "{topic} may have keys that its source had deleted, or transactions with another result; \
             rebuild or check it, and then set its {} again",
            mirror::Doubt::KEY
        )?;
    }
    for topic in &promotion.without_policy {
        writeln!(
            text,
            "{topic} has no cleanup.policy, so it deletes nothing; check all of its configs"
        )?;
    }
    Ok(())
}

fn to_json(promotion: &Promotion, lost: Option<&[&TopicStatus]>) -> Value {
    let ends = promotion.ends.iter().map(
        |((topic, partition), end)| json!({ "topic": topic, "partition": partition, "end": end }),
    );
    let aborted = promotion.aborted.iter().map(|it| {
        json!({
            "topic": it.partition.0,
            "partition": it.partition.1,
            "producer_id": it.producer_id,
            "first_offset": it.first_offset,
        })
    });
    let loss =
        |it: &&TopicStatus| json!({ "topic": it.topic, "state": it.state.name(), "lag": it.lag });
    json!({
        "promoted": promotion.topics,
        "ends": ends.collect::<Vec<_>>(),
        "groups_ahead": promotion.groups_ahead,
        "groups_at_start": promotion.groups_at_start,
        "without_policy": promotion.without_policy,
        "unverified": promotion.unverified,
        "aborted": aborted.collect::<Vec<_>>(),
        "lost": lost.map(|topics| topics.iter().map(loss).collect::<Vec<_>>()),
    })
}
