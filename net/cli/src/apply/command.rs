//! `riverrun apply`, as a command and at the start of a node.

use std::error::Error;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use broker::causes::with_causes;
use serde_json::json;
use types::ErrorCode;

use super::execute::Session;
use super::file;
use super::manifest::{Manifest, Mistake};
use super::plan::{Allowed, Plan};
use crate::args::{Common, OutputFormat};
use crate::connect::connect_to;
use crate::duration;
use crate::failure::{Failure, print_stderr};
use crate::output::{counted, line, print};
use crate::profile::Target;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The number of entries outside the file that the text names. JSON has all.
const UNLISTED_SHOWN_MAX: usize = 20;

/// Arguments of `riverrun apply`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A file looks like this, and `riverrun export` writes one:\n  \
    [[topics]]\n  \
    name = \"orders\"\n  \
    partitions = 6\n  \
    configs = { retention.ms = \"30d\" }"
)]
pub(crate) struct Apply {
    /// The TOML file, or - for standard input
    file: PathBuf,
    /// Only print the plan, and exit with 1 unless it is empty
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Only print the plan and let the broker validate it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    allowed: Allowed,
    /// Retry for this long while the cluster is unreachable or has too few brokers
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,
    #[command(flatten)]
    common: Common,
}

/// A failure, with what it means for the cluster.
#[derive(Debug, thiserror::Error)]
enum Stopped {
    #[error("nothing was changed")]
    Before(#[source] Failure),
    #[error("the plan may be partly applied")]
    Midway(#[source] Failure),
}

pub(crate) fn run(command: &Apply) -> Result<(), Failure> {
    let manifest = file::read(&command.file)?;
    let target = command.common.bootstrap.target()?;
    let is_text = command.common.output == OutputFormat::Text;
    let executes = !command.check && !command.dry_run;
    let wait = command.wait.unwrap_or_default();
    let mut last: Option<Plan> = None;
    let result = with_retries(&manifest, &target, command.allowed, wait, &mut |session| {
        let plan = session.plan()?;
        if let Some(earlier) = &last {
            plan.check_retry(earlier)?;
        }
        if is_text && last.as_ref().map(to_text) != Some(to_text(&plan)) {
            // A closed pipe must not count as success while the work is still to be done.
            print(to_text(&plan)).map_err(|error| with_causes(&error))?;
        }
        let plan = last.insert(plan);
        if executes {
            session.execute(plan)?;
        } else if command.dry_run {
            session.validate(plan)?;
        } else if !plan.changes().is_empty() || !plan.obstacles.is_empty() {
            return Err(format!("the cluster differs from {}", manifest.origin).into());
        }
        Ok(())
    });
    let Some(plan) = last else {
        return result;
    };
    if is_text {
        result?;
        return Ok(print(line(&summary(&plan, executes)))?);
    }
    let texts = |all: &[Mistake]| all.iter().map(Mistake::to_string).collect::<Vec<_>>();
    let document = json!({
        "applied": executes && result.is_ok(),
        "changes": plan.changes(),
        "refused": texts(&plan.obstacles),
        "warnings": plan.warning_texts(),
        "unlisted": plan.unlisted,
    });
    let printed = print(format!("{document}\n"));
    result?;
    Ok(printed?)
}

/// Applies a manifest without any destructive change, and logs what has changed.
pub(crate) fn at_startup(
    manifest: &Manifest,
    target: &Target,
    wait: Duration,
) -> Result<(), Failure> {
    with_retries(manifest, target, Allowed::default(), wait, &mut |session| {
        let plan = session.plan()?;
        session.execute(&plan)?;
        for change in plan.changes() {
            tracing::info!(origin = manifest.origin, change, "applied");
        }
        for warning in &plan.warnings {
            tracing::warn!(origin = manifest.origin, "{warning}");
        }
        Ok(())
    })
}

#[expect(clippy::disallowed_methods, reason = "this does not run on a shard")]
fn with_retries(
    manifest: &Manifest,
    target: &Target,
    allowed: Allowed,
    wait: Duration,
    attempt: &mut dyn FnMut(&mut Session<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let start = Instant::now();
    let mut reported = String::new();
    let mut has_begun = false;
    let error = loop {
        let error = match connect_to(target, "--command-config") {
            Ok(cluster) => match attempt(&mut Session {
                cluster,
                manifest,
                allowed,
                has_begun: &mut has_begun,
            }) {
                Ok(()) => return Ok(()),
                Err(error) if may_pass(error.as_ref()) => error,
                Err(error) => break error,
            },
            Err(error) => error,
        };
        if start.elapsed() >= wait {
            break error;
        }
        let reason = with_causes(error.as_ref());
        if reason != reported {
            print_stderr(&format!("retrying: {reason}"));
            reported = reason;
        }
        thread::sleep(RETRY_INTERVAL);
    };
    Err(Box::new(if has_begun {
        Stopped::Midway(error)
    } else {
        Stopped::Before(error)
    }))
}

/// Returns whether a failure is usual while nodes start, or while several apply the same file.
fn may_pass(error: &(dyn Error + 'static)) -> bool {
    use ErrorCode::{InvalidPartitions, InvalidReplicationFactor, TopicAlreadyExists};
    match error.downcast_ref() {
        Some(client::Error::Refused { refusal, .. }) => refusal.known().is_some_and(|it| {
            it.is_retriable()
                || matches!(
                    it,
                    InvalidPartitions | InvalidReplicationFactor | TopicAlreadyExists
                )
        }),
        Some(client::Error::UnsupportedApi { .. }) | None => false,
        Some(_) => true,
    }
}

fn to_text(plan: &Plan) -> String {
    let shown = plan.unlisted.iter().take(UNLISTED_SHOWN_MAX);
    let mut lines: Vec<_> = shown.map(|it| format!("not in the file: {it}")).collect();
    let hidden = plan.unlisted.len() - lines.len();
    lines.extend((hidden > 0).then(|| format!("not in the file: {hidden} more")));
    lines.extend(plan.changes());
    lines.extend(
        plan.warning_texts()
            .iter()
            .map(|it| format!("warning: {it}")),
    );
    lines.extend(plan.obstacles.iter().map(|it| format!("refused: {it}")));
    lines.iter().map(|it| line(it)).collect()
}

fn summary(plan: &Plan, is_executed: bool) -> String {
    let outcome = match plan.changes().len() {
        0 => "nothing to change".to_owned(),
        count if is_executed => format!("made {}", counted(count, "change")),
        count => format!("would make {}", counted(count, "change")),
    };
    if plan.unlisted.is_empty() {
        return outcome;
    }
    format!("{outcome}; what is not in the file stays, see --prune and --delete-topics")
}
