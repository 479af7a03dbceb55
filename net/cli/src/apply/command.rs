//! `riverrun apply`, as a command and at the start of a node.

use std::error::Error;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use broker::causes::with_causes;
use serde_json::json;

use super::execute::{self, Session};
use super::files;
use super::manifest::Manifest;
use super::plan::{Allowed, Plan};
use super::refusal::Refusal;
use super::scope::ScopeArgs;
use crate::ambiguity;
use crate::args::{Common, OutputFormat};
use crate::connect::connect_to;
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
    /// TOML files, folders of them, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Only print the plan; exit with 1 unless it is empty, and with 3 if the cluster cannot be read
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Only print the plan and let the broker validate it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    allowed: Allowed,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Retry for this long while the cluster is unreachable or has too few brokers
    #[arg(long, value_name = "DURATION", value_parser = ambiguity::duration)]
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

/// `--check` could not read the cluster, which a pipeline must not take for a difference.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct NotCompared(Failure);

impl NotCompared {
    pub(crate) const EXIT_CODE: u8 = 3;
}

pub(crate) fn run(command: &Apply) -> Result<(), Failure> {
    let mut manifest = Manifest::default();
    let mut last = None;
    let scope = command.scope.scope().map_err(Failure::from);
    let read = scope.and_then(|it| files::read_all(&command.files, it));
    let result = read.and_then(|read| {
        manifest = read;
        apply(command, &manifest, &mut last)
    });
    let plan = last.unwrap_or_default();
    let executes = !command.check && !command.dry_run;
    let error = result.as_ref().err();
    let of_files = error.and_then(|it| it.downcast_ref::<Refusal>());
    let mut refused = of_files.map_or_default(|it| it.reasons.clone());
    let text = if command.common.output == OutputFormat::Json {
        refused.extend(plan.obstacles.iter().map(|it| manifest.describe(it)));
        if refused.is_empty() {
            refused.extend(error.map(|it| with_causes(it.as_ref())));
        }
        let document = json!({
            "applied": executes && result.is_ok(),
            "changes": plan.changes(),
            "refused": refused,
            "warnings": plan.warning_texts(&manifest),
            "unlisted": plan.unlisted,
        });
        format!("{document}\n")
    } else if result.is_err() || command.check && plan.differs() {
        refused
            .iter()
            .map(|it| line(&format!("refused: {it}")))
            .collect()
    } else {
        line(&summary(&plan, executes))
    };
    let printed = print(text);
    result?;
    if command.check && plan.differs() {
        return Err(format!("the cluster differs from {}", manifest.origin).into());
    }
    Ok(printed?)
}

/// Leaves the plan of the latest attempt in `last`.
fn apply(command: &Apply, manifest: &Manifest, last: &mut Option<Plan>) -> Result<(), Failure> {
    let target = command.common.bootstrap.target()?;
    let wait = command.wait.unwrap_or_default();
    let mut shown = String::new();
    let result = with_retries(manifest, &target, &command.allowed, wait, &mut |session| {
        let plan = session.plan()?;
        if let Some(earlier) = &last {
            plan.check_retry(earlier)?;
        }
        let plan = last.insert(plan);
        let validated = if command.check {
            Ok(())
        } else {
            session.validate(plan)
        };
        let text = to_text(plan, manifest);
        if command.common.output == OutputFormat::Text && text != shown {
            // A closed pipe must not count as success while the work is still to be done.
            print(&text).map_err(|error| with_causes(&error))?;
            shown = text;
        }
        if command.check || command.dry_run {
            return validated;
        }
        validated.and_then(|()| session.execute(plan))
    });
    match result {
        Err(error) if command.check && last.is_none() => Err(NotCompared(error).into()),
        result => result,
    }
}

/// Applies a manifest without any destructive change, and logs what has changed.
pub(crate) fn at_startup(
    manifest: &Manifest,
    target: &Target,
    wait: Duration,
) -> Result<(), Failure> {
    let manifest = &Manifest {
        is_for_startup: true,
        ..manifest.clone()
    };
    let mut needs_flag = false;
    let result = with_retries(
        manifest,
        target,
        &Allowed::default(),
        wait,
        &mut |session| {
            let mut plan = session.plan()?;
            let validated = session.validate(&mut plan);
            needs_flag = plan.needs_retention_flag();
            validated?;
            session.execute(&plan)?;
            for change in plan.changes() {
                tracing::info!(origin = manifest.origin, change, "applied");
            }
            for warning in plan.warning_texts(manifest) {
                tracing::warn!(origin = manifest.origin, "{warning}");
            }
            Ok(())
        },
    );
    match result {
        Err(error) if needs_flag => Err(format!(
            "{}; start the node once without --apply and RIVERRUN_APPLY to run that command",
            with_causes(error.as_ref())
        )
        .into()),
        result => result,
    }
}

#[expect(clippy::disallowed_methods, reason = "this does not run on a shard")]
fn with_retries(
    manifest: &Manifest,
    target: &Target,
    allowed: &Allowed,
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
    if let Some(refusal) = error.downcast_ref::<Refusal>() {
        return refusal.may_pass;
    }
    match error.downcast_ref() {
        Some(client::Error::Refused { refusal, .. }) => execute::may_pass(refusal),
        Some(client::Error::UnsupportedApi { .. }) | None => false,
        Some(_) => true,
    }
}

fn to_text(plan: &Plan, manifest: &Manifest) -> String {
    let shown = plan.unlisted.iter().take(UNLISTED_SHOWN_MAX);
    let mut lines: Vec<_> = shown.map(|it| format!("not in the file: {it}")).collect();
    let hidden = plan.unlisted.len() - lines.len();
    lines.extend((hidden > 0).then(|| format!("not in the file: {hidden} more")));
    lines.extend(plan.changes());
    lines.extend(
        plan.warning_texts(manifest)
            .iter()
            .map(|it| format!("warning: {it}")),
    );
    lines.extend(
        plan.obstacles
            .iter()
            .map(|it| format!("refused: {}", manifest.describe(it))),
    );
    lines.iter().map(|it| line(it)).collect()
}

fn summary(plan: &Plan, is_executed: bool) -> String {
    let outcome = match plan.changes().len() {
        0 => "nothing to change".to_owned(),
        count if is_executed => format!("made {}", counted(count, "change")),
        count => format!("would make {}", counted(count, "change")),
    };
    if plan.unlisted.len() == plan.spared.len() {
        return outcome;
    }
    format!("{outcome}; what is not in the file stays, see --prefix, --prune and --delete-topics")
}
