//! Runs the scenarios on two revisions and produces a verdict for each.

use std::path::{Path, PathBuf};

use perf::statistics::{interval, median};

use crate::args::{self, Setup};
use crate::builds::{Build, BuildFailure, Builds};
use crate::cache::Cache;
use crate::callgrind::Counter;
use crate::config::{CPU_PER_GIB, Config, Count, Load, Recipe};
use crate::error::Error;
use crate::figures::{self, Figure};
use crate::load::{Disturbance, LoadRunner};
use crate::measurements::{Measured, Measurements, Run};
use crate::noise::Noise;
use crate::pairs::Side;
use crate::process::{Interrupt, unix_time};
use crate::report::{Change, Comparison, Cost, Decided, FigureComparison, Kind, Machine, Scenario};
use crate::repository::{Repository, Revision};
use crate::verdict::{ALPHA, Assessment, Rule, Verdict};

/// The default numbers of pairs of runs.
const LOAD_PAIRS: usize = 10;
const COUNT_PAIRS: usize = 3;

/// Replaces the default cost if the load has no cost per GiB, as with single records.
const CPU_PER_REQUEST: &str = "/broker/cpu_us_per_request";

/// Figures that are always reported.
const SECONDARY_FIGURES: &[&str] = &["/latency/p50_us", "/latency/p99_us", "/mib_per_second"];

/// The maximum number of changed functions to list, and the minimum change for one to be listed.
const FUNCTIONS_MAX: usize = 5;
const FUNCTION_SHARE_MIN: f64 = 0.001;

/// Builds, measures and compares revisions.
pub(crate) struct Comparator<'a> {
    setup: &'a Setup,
    repository: &'a Repository,
    cache: &'a Cache,
    config: &'a Config,
    interrupt: &'a Interrupt,
    builds: Builds<'a>,
    noise: Noise,
    machine: Machine,
    /// The multiplier for the number of pairs.
    factor: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Revisions<'a> {
    pub(crate) base: &'a Revision,
    pub(crate) head: &'a Revision,
}

/// A scenario of either kind.
#[derive(Clone, Copy)]
enum Subject<'a> {
    Load(&'a Load),
    Count(&'a Count),
}

impl<'a> Comparator<'a> {
    pub(crate) fn new(
        setup: &'a Setup,
        repository: &'a Repository,
        cache: &'a Cache,
        config: &'a Config,
        interrupt: &'a Interrupt,
    ) -> Result<Self, Error> {
        let machine = Machine::here();
        Ok(Self {
            setup,
            repository,
            cache,
            config,
            interrupt,
            builds: Builds::new(repository, cache, interrupt),
            noise: Noise::read(cache.dir(), &machine)?,
            machine,
            factor: 1,
        })
    }

    /// Resolves a revision name.
    pub(crate) fn revision(&self, name: &str) -> Result<Revision, Error> {
        self.repository.revision(name, self.cache.dir())
    }

    pub(crate) fn repository(&self) -> &Repository {
        self.repository
    }

    /// Compares two revisions in all selected scenarios, with `factor` times the usual number of
    /// pairs.
    pub(crate) fn compare(
        &mut self,
        revisions: Revisions<'_>,
        factor: usize,
    ) -> Result<Comparison, Error> {
        self.factor = factor;
        let subjects = self.subjects()?;
        let mut scenarios = Vec::new();
        for &(name, subject) in &subjects {
            eprintln!("measuring {name}");
            scenarios.push(self.compare_scenario(revisions, name, subject, subjects.len())?);
        }
        Ok(Comparison {
            time: unix_time().as_secs(),
            base: revisions.base.clone(),
            head: revisions.head.clone(),
            machine: self.machine.clone(),
            scenarios,
        })
    }

    /// Returns the selected scenarios. Count scenarios come first because they are fast.
    fn subjects(&self) -> Result<Vec<(&'a str, Subject<'a>)>, Error> {
        let counts = self.config.count.iter();
        let counts = counts.map(|(name, count)| (name.as_str(), Subject::Count(count)));
        let loads = self.config.load.iter();
        let loads = loads.map(|(name, load)| (name.as_str(), Subject::Load(load)));
        let mut all: Vec<_> = counts.chain(loads).collect();
        let wanted = &self.setup.scenarios;
        let is_known = |name: &&String| all.iter().any(|(known, _)| known == name);
        if let Some(unknown) = wanted.iter().find(|name| !is_known(name)) {
            return Err(Error::Usage(format!("there is no scenario {unknown:?}")));
        }
        all.retain(|(name, subject)| {
            let kind = match subject {
                Subject::Load(_) => args::Kind::Load,
                Subject::Count(_) => args::Kind::Count,
            };
            let is_wanted = wanted.is_empty() || wanted.iter().any(|it| it == name);
            is_wanted && self.setup.kind.is_none_or(|it| it == kind)
        });
        if all.is_empty() {
            return Err(Error::Usage("there is no such scenario".to_owned()));
        }
        Ok(all)
    }

    fn compare_scenario(
        &mut self,
        revisions: Revisions<'_>,
        name: &str,
        subject: Subject<'_>,
        scenarios: usize,
    ) -> Result<Scenario, Error> {
        let kind = match subject {
            Subject::Load(_) => Kind::Load,
            Subject::Count(_) => Kind::Count,
        };
        let measurements = match self.measure_pairs(revisions, subject, scenarios)? {
            Measured::Both(measurements) => measurements,
            Measured::OnlyHead(problem) => {
                return Ok(Scenario {
                    name: name.to_owned(),
                    kind,
                    verdict: Verdict::New,
                    cost: None,
                    decided: Vec::new(),
                    secondary: Vec::new(),
                    functions: Vec::new(),
                    notes: vec![format!("the base cannot do it: {problem}")],
                });
            }
        };
        let (names, rule) = match subject {
            Subject::Load(load) => (measured_figures(load, &measurements)?, Rule::LOAD),
            Subject::Count(_) => (vec!["instructions"], Rule::COUNT),
        };
        let figures = names.iter().map(|&figure| Figure {
            name: figure,
            pairs: measurements.figure(figure),
            noise: match subject {
                Subject::Load(load) => self.noise.of(name, load, figure),
                Subject::Count(_) => &[],
            },
        });
        let assessments = figures::assess(&figures.collect::<Vec<_>>(), rule, scenarios);
        if let Subject::Load(load) = subject
            && revisions.base.tree == revisions.head.tree
        {
            for figure in &names {
                let pairs = measurements.figure(figure);
                self.noise.add(
                    name,
                    load,
                    figure,
                    &[pairs.ratios(), pairs.noise()].concat(),
                )?;
            }
        }
        let decided = names.iter().zip(&assessments);
        let decided = decided.filter_map(|(figure, it)| decided_figure(&measurements, figure, it));
        let decided: Vec<_> = decided.collect();
        let mut notes = notes(&measurements, names[0], !decided.is_empty());
        if (1..names.len()).contains(&decided.len()) {
            let needed = figures::pairs_needed(scenarios * names.len());
            let rest = names[decided.len()..].join(", ");
            notes.push(format!("{needed} pairs are needed to decide on {rest} too"));
        }
        Ok(Scenario {
            name: name.to_owned(),
            kind,
            verdict: figures::overall(&assessments),
            notes,
            cost: decided.first().map(|it| it.cost.clone()),
            decided,
            secondary: match subject {
                Subject::Load(_) => SECONDARY_FIGURES
                    .iter()
                    .filter_map(|it| compare_figure(&measurements, it))
                    .collect(),
                Subject::Count(_) => Vec::new(),
            },
            functions: changes(&measurements),
        })
    }

    /// Builds both sides and runs the scenario in pairs.
    fn measure_pairs(
        &mut self,
        revisions: Revisions<'_>,
        subject: Subject<'_>,
        scenarios: usize,
    ) -> Result<Measured, Error> {
        let named = match subject {
            Subject::Load(load) => &load.build,
            Subject::Count(count) => &count.build,
        };
        let recipe = self.config.recipe(named.as_ref());
        let recipe = recipe.ok_or_else(|| Error::Usage("there is no build".to_owned()))?;
        let base = self.builds.get(revisions.base, recipe)?;
        let head = self.head_build(revisions.head, recipe)?;
        let base = match base {
            Ok(base) => base,
            Err(BuildFailure(output)) => {
                return Ok(Measured::OnlyHead(format!("it cannot be built\n{output}")));
            }
        };
        let build = |side| match side {
            Side::Base => &base,
            Side::Head => &head,
        };
        let failed = |side, output: &str| Error::Head {
            what: "a run".to_owned(),
            revision: match side {
                Side::Base => revisions.base.short().to_owned(),
                Side::Head => revisions.head.short().to_owned(),
            },
            output: output.to_owned(),
        };
        let runs = self.cache.runs();
        match subject {
            Subject::Load(load) => {
                let absolute = |file: &Path| file.canonicalize().map_err(Error::file(file));
                let needed = figures::pairs_needed(scenarios * load.figures().len());
                let runner = LoadRunner {
                    directory: self.repository.top(),
                    command_config: self
                        .setup
                        .command_config
                        .as_deref()
                        .map(absolute)
                        .transpose()?,
                    generator: self.generator(revisions.head)?,
                    limits: self.config.limits,
                    runs,
                    interrupt: self.interrupt,
                };
                let measure = |side, _| {
                    let loaded = runner.run(load, build(side))?;
                    Ok(loaded.map(Run::Load).map_err(|failure| failure.0))
                };
                Measurements::collect(self.pairs(LOAD_PAIRS.max(needed)), measure, failed)
            }
            Subject::Count(count) => {
                let counter = Counter {
                    runs,
                    interrupt: self.interrupt,
                };
                let measure =
                    |side, pair| Ok(counter.run(count, build(side), pair)?.map(Run::Count));
                Measurements::collect(self.pairs(COUNT_PAIRS), measure, failed)
            }
        }
    }

    fn pairs(&self, default: usize) -> usize {
        self.setup.pairs.map_or(default, usize::from) * self.factor
    }

    /// Builds the head revision. Unlike for the base, a build failure is an error.
    fn head_build(&mut self, head: &Revision, recipe: (&str, &Recipe)) -> Result<Build, Error> {
        let built = self.builds.get(head, recipe)?;
        built.map_err(|BuildFailure(output)| Error::Head {
            what: format!("the build {}", recipe.0),
            revision: head.short().to_owned(),
            output,
        })
    }

    /// Returns the load generator, which is the same for both sides.
    fn generator(&mut self, head: &Revision) -> Result<PathBuf, Error> {
        const NAME: &str = "riverrun-bench";
        if let Some(path) = &self.setup.generator {
            // A relative path must be made absolute, because child processes may run in other
            // directories.
            let is_name = path.components().count() == 1;
            return if is_name {
                Ok(path.clone())
            } else {
                path.canonicalize().map_err(Error::file(path))
            };
        }
        if let Some(generator) = &self.config.generator {
            let recipe = self.config.recipe(Some(&generator.build));
            let recipe = recipe.ok_or_else(|| Error::Usage("there is no build".to_owned()))?;
            return Ok(self.head_build(head, recipe)?.dir.join(&generator.program));
        }
        let sibling = std::env::current_exe().ok();
        let sibling = sibling.and_then(|it| Some(it.parent()?.join(NAME)));
        let sibling = sibling.filter(|path| path.exists());
        Ok(sibling.unwrap_or_else(|| Path::new(NAME).to_owned()))
    }
}

/// Returns the scenario's cost, followed by the other deciding figures that the runs have.
///
/// Fails if `decide` names a figure that no run has, which would otherwise guard nothing.
fn measured_figures<'a>(
    load: &'a Load,
    measurements: &Measurements,
) -> Result<Vec<&'a str>, Error> {
    let has = |figure: &str| !measurements.figure(figure).ratios().is_empty();
    let mut figures = load.figures();
    let mut cost = figures.remove(0);
    if cost == CPU_PER_GIB && !has(cost) && has(CPU_PER_REQUEST) {
        cost = CPU_PER_REQUEST;
    }
    if let Some(figure) = figures.iter().find(|it| !has(it))
        && load.decide.is_some()
        && has(cost)
    {
        return Err(Error::Usage(format!(
            "`decide` names {figure}, but the results have no such figure"
        )));
    }
    figures.retain(|it| has(it) && *it != cost);
    figures.insert(0, cost);
    Ok(figures)
}

fn decided_figure(measurements: &Measurements, figure: &str, it: &Assessment) -> Option<Decided> {
    let compared = FigureComparison {
        low: it.low,
        high: it.high,
        ..compare_figure(measurements, figure)?
    };
    Some(Decided {
        verdict: it.verdict,
        cost: Cost {
            compared,
            visible: it.visible,
            pairs: it.pairs,
        },
    })
}

/// Compares one figure between base and head, or returns `None` if no pair has it.
fn compare_figure(measurements: &Measurements, figure: &str) -> Option<FigureComparison> {
    let pairs = measurements.figure(figure);
    let ratios = pairs.ratios();
    let interval = interval(&ratios, ALPHA)?;
    Some(FigureComparison {
        figure: figure.to_owned(),
        base: median(&pairs.of(Side::Base))?,
        head: median(&pairs.of(Side::Head))?,
        ratio: median(&ratios)?.exp(),
        low: interval.low.exp(),
        high: interval.high.exp(),
    })
}

/// Returns the functions whose instruction counts changed most, omitting negligible changes.
fn changes(measurements: &Measurements) -> Vec<Change> {
    let functions = measurements.functions();
    let total: f64 = functions.values().map(|(base, _)| base).sum();
    let change = |(name, (base, head)): (&str, (f64, f64))| Change {
        function: name.to_owned(),
        share: (head - base) / total,
    };
    let mut changes: Vec<Change> = functions.into_iter().map(change).collect();
    changes.retain(|change| change.share.abs() >= FUNCTION_SHARE_MIN);
    changes.sort_by(|a, b| b.share.abs().total_cmp(&a.share.abs()));
    changes.truncate(FUNCTIONS_MAX);
    changes
}

/// Describes discarded runs, missing figures and runs that were too short.
fn notes(measurements: &Measurements, figure: &str, has_verdict: bool) -> Vec<String> {
    let repeated = measurements.repeated.iter().map(|(disturbance, count)| {
        let reason = match disturbance {
            Disturbance::GeneratorLate => "the load generator was late",
            Disturbance::Steal => "the host ran other machines",
            Disturbance::OtherPrograms => "other programs were busy",
        };
        format!("runs that did not count because {reason}: {count}")
    });
    let mut notes: Vec<String> = repeated.collect();
    if measurements.dropped > 0 {
        notes.push(format!(
            "pairs without a run that counts: {}",
            measurements.dropped
        ));
    } else if !has_verdict {
        notes.push(format!("no pair has a figure at {figure}"));
    }
    let cpu = measurements.figure("/broker/cpu_s");
    let cpu_min = cpu.of(Side::Head).into_iter().fold(f64::INFINITY, f64::min);
    if cpu_min < CPU_SECONDS_MIN {
        notes.push(format!(
            "a run takes only {cpu_min:.2} CPU-seconds, which the kernel counts in steps of 0.01: longer \
             runs would show more"
        ));
    }
    notes
}

/// Below this CPU time, the kernel's 10 ms accounting granularity exceeds 2 % of a run.
const CPU_SECONDS_MIN: f64 = 0.5;
