//! The subcommands. Each returns the outcome that its exit code reports.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use perf::terminal::{self, one_line};

use crate::args::{Bisect, Calibrate, Command, Compare, Format, History, Init, Setup};
use crate::bisect::bisect;
use crate::cache::Cache;
use crate::comparator::{Comparator, Revisions};
use crate::config::Config;
use crate::error::Error;
use crate::history::{self, Origin};
use crate::init::init;
use crate::process::Interrupt;
use crate::report::{
    Allowance, Comparison, Outcome, Report, Version, bencher, markdown, percent, table, text,
};
use crate::repository::Repository;

/// The default locations of the scenario file, relative to the repository root.
const CONFIGS: &[&str] = &["perf.toml", "perf/scenarios.toml"];

pub(crate) fn run(command: &Command) -> Result<Outcome, Error> {
    match command {
        Command::Init(options) => start(options),
        Command::Compare(options) => compare(options),
        Command::Calibrate(options) => calibrate(options),
        Command::Bisect(options) => find(options),
        Command::History(options) => show(options),
    }
}

fn start(options: &Init) -> Result<Outcome, Error> {
    let repository = Repository::find(&options.repo)?;
    // A new file must not hide one in the other location.
    let file = default_config(&repository).unwrap_or_else(|| repository.top().join(CONFIGS[0]));
    init(repository.top(), &file)?;
    print(&format!(
        "Wrote {}. Edit its build and its [count.work] scenario, and then run:\n\n    \
         riverrun-perf compare --base HEAD --kind count\n",
        file.display()
    ))?;
    Ok(Outcome::Passed)
}

fn compare(options: &Compare) -> Result<Outcome, Error> {
    let comparison = with_comparator(&options.setup, |comparator| {
        let base = comparator.revision(&options.base)?;
        let head = comparator.revision(&options.head)?;
        let revisions = Revisions {
            base: &base,
            head: &head,
        };
        comparator.compare(revisions, 1)
    })?;
    let allowance = Allowance {
        worse: options.allow / 100.0,
        unmeasured: options.allow_unmeasured,
    };
    let report = Report::new(&comparison, allowance);
    let line = serde_json::to_string(&report)?;
    // Bencher's format has no place for the sentence.
    let export = |version| {
        perf::log!("{}", report.summary);
        format!("{}\n", bencher(&comparison, version))
    };
    print(&match options.format {
        Format::Text => text(&report),
        Format::Markdown => markdown(&report),
        Format::Json => format!("{line}\n"),
        Format::Bencher => export(Version::Zero),
        Format::BencherV1 => export(Version::One),
    })?;
    // The other formats go to a file, and the reader of a job's log needs the remedy too.
    if let Some(remedy) = report
        .remedy
        .as_ref()
        .filter(|_| options.format != Format::Text)
    {
        terminal::log_lines(remedy);
    }
    if let Some(file) = &options.append {
        append(file, &line)?;
    }
    Ok(report.outcome)
}

fn calibrate(options: &Calibrate) -> Result<Outcome, Error> {
    let comparison: Comparison = with_comparator(&options.setup, |comparator| {
        let revision = comparator.revision(&options.revision)?;
        let revisions = Revisions {
            base: &revision,
            head: &revision,
        };
        comparator.compare(revisions, 1)
    })?;
    let report = Report::new(&comparison, Allowance::default());
    print(&text(&report))?;
    // Any pair of runs is a sample of the noise, and a false alarm is what calibration prevents.
    let has_samples = comparison.scenarios.iter().all(|it| it.cost.is_some());
    Ok(match report.outcome {
        Outcome::Wrong => Outcome::Wrong,
        _ if has_samples => Outcome::Passed,
        _ => Outcome::Unmeasured,
    })
}

fn find(options: &Bisect) -> Result<Outcome, Error> {
    let found = with_comparator(&options.setup, |comparator| {
        bisect(comparator, &options.good, &options.bad)
    })?;
    let commit = found.comparison.head.commit.as_deref().unwrap_or_default();
    print_line(&format!("the first commit with the change is {commit}"))?;
    for revision in &found.skipped {
        let revision = revision.short();
        print_line(&format!(
            "or possibly {revision}, which could not be classified"
        ))?;
    }
    print(&format!("\n{}", table(&found.comparison)))?;
    Ok(Outcome::Passed)
}

fn show(options: &History) -> Result<Outcome, Error> {
    let history = history::read(&options.file)?;
    for violation in &history.violations {
        print_line(violation)?;
    }
    for series in &history.series {
        print_line(&format!(
            "{}: {} results",
            series.name(),
            series.points.len()
        ))?;
        for change in &series.changes {
            let place = match &change.origin {
                Origin::Commit => {
                    let point = &series.points[change.at];
                    format!("with {} {}", point.revision, point.subject)
                }
                Origin::Between(first, last) => format!("between {first} and {last}"),
            };
            print_line(&format!("  {} {place}", percent(change.ratio)))?;
        }
    }
    if let Some(file) = &options.html {
        terminal::write_file(file, &history::page(&history)).map_err(Error::file(file))?;
    }
    if let Some(dir) = &options.otava {
        history::otava(&history.series, dir)?;
    }
    Ok(Outcome::Passed)
}

fn print(text: &str) -> Result<(), Error> {
    terminal::print(text).map_err(Error::file(Path::new("standard output")))
}

fn print_line(text: &str) -> Result<(), Error> {
    print(&format!("{}\n", one_line(text)))
}

/// Opens the repository, the scenario file and the cache, and passes a [`Comparator`] to `work`.
fn with_comparator<T>(
    setup: &Setup,
    work: impl FnOnce(&mut Comparator<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let interrupt = Interrupt::listen().map_err(Error::file(Path::new("signals")))?;
    // Builds and brokers inherit the environment, and their output may quote it.
    for (name, value) in std::env::vars_os() {
        perf::secrets::remember(&name.to_string_lossy(), &value.to_string_lossy());
    }
    let repository = Repository::find(&setup.repo)?;
    let config = Config::read(&config_file(setup, &repository)?)?;
    let cache = Cache::open(&cache_dir(setup, &repository))?;
    work(&mut Comparator::new(
        setup,
        &repository,
        &cache,
        &config,
        &interrupt,
    )?)
}

fn config_file(setup: &Setup, repository: &Repository) -> Result<PathBuf, Error> {
    if let Some(file) = &setup.config {
        return Ok(file.clone());
    }
    default_config(repository).ok_or_else(|| {
        let paths = CONFIGS.join(" or ");
        Error::Usage(format!(
            "the repository has no {paths}; `riverrun-perf init` writes one, and --config names \
             another file"
        ))
    })
}

fn default_config(repository: &Repository) -> Option<PathBuf> {
    let mut files = CONFIGS.iter().map(|file| repository.top().join(file));
    files.find(|file| file.exists())
}

fn cache_dir(setup: &Setup, repository: &Repository) -> PathBuf {
    if let Some(dir) = &setup.cache {
        return dir.clone();
    }
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.unwrap_or_else(|| repository.top().join("target"));
    target.join("perf")
}

fn append(file: &Path, line: &str) -> Result<(), Error> {
    let opened = OpenOptions::new().create(true).append(true).open(file);
    let written = opened.and_then(|mut opened| writeln!(opened, "{}", one_line(line)));
    written.map_err(Error::file(file))
}
