//! Runs the scenarios on two revisions and produces a verdict for each.

use std::path::{Path, PathBuf};

use crate::args::{self, Setup};
use crate::builds::{Build, Builds, Unbuildable};
use crate::cache::Cache;
use crate::clock;
use crate::config::{Config, Count, Load, Recipe};
use crate::count::Counter;
use crate::error::Error;
use crate::interrupt::Interrupt;
use crate::load::{Disturbance, Loader};
use crate::noise::Noise;
use crate::pairs::Side;
use crate::report::{Change, Comparison, Cost, Kind, Machine, Ruling, Scenario, Told};
use crate::repository::{Repository, Revision};
use crate::statistics::{interval, median};
use crate::takes::{Run, Taken, Takes};
use crate::verdict::{ALPHA, Judgement, Rule};

/// The default numbers of pairs of runs.
const LOAD_PAIRS: u16 = 10;
const COUNT_PAIRS: u16 = 3;

/// Figures that are reported but do not affect the verdict.
const TOLD: &[&str] = &["/latency/p50_us", "/latency/p99_us", "/mib_per_second"];

/// The maximum number of changed functions to list, and the minimum change for one to be listed.
const FUNCTIONS_MAX: usize = 5;
const FUNCTION_SHARE_MIN: f64 = 0.001;

/// Builds, measures and compares revisions.
pub(crate) struct Judge<'a> {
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

impl<'a> Judge<'a> {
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
            noise: Noise::read(cache.folder(), &machine)?,
            machine,
            factor: 1,
        })
    }

    /// Resolves a revision name.
    pub(crate) fn revision(&self, name: &str) -> Result<Revision, Error> {
        self.repository.revision(name, self.cache.folder())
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
            scenarios.push(self.judge(revisions, name, subject, subjects.len())?);
        }
        Ok(Comparison {
            time: clock::since_1970().as_secs(),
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

    fn judge(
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
        let takes = match self.take(revisions, subject)? {
            Taken::Both(takes) => takes,
            Taken::OnlyHead(problem) => {
                return Ok(Scenario {
                    name: name.to_owned(),
                    kind,
                    verdict: Ruling::New,
                    cost: None,
                    told: Vec::new(),
                    functions: Vec::new(),
                    notes: vec![format!("the base cannot do it: {problem}")],
                });
            }
        };
        let (figure, rule) = match subject {
            Subject::Load(load) => (load.cost.as_str(), Rule::LOAD),
            Subject::Count(_) => ("instructions", Rule::COUNT),
        };
        let pairs = takes.figure(figure);
        let (ratios, own_noise) = (pairs.ratios(), pairs.noise());
        let mut noise = vec![own_noise.as_slice()];
        if let Subject::Load(load) = subject {
            noise.push(self.noise.of(name, load));
        }
        let judged = Judgement::of(&ratios, &noise, rule, scenarios);
        if let Subject::Load(load) = subject
            && revisions.base.tree == revisions.head.tree
        {
            self.noise.add(name, load, &[ratios, own_noise].concat())?;
        }
        let cost = judged.zip(told(&takes, figure)).map(|(judged, told)| Cost {
            told: Told {
                low: judged.low,
                high: judged.high,
                ..told
            },
            visible: judged.visible,
            pairs: judged.pairs,
        });
        Ok(Scenario {
            name: name.to_owned(),
            kind,
            verdict: judged.map_or(Ruling::Inconclusive, |it| it.verdict.into()),
            notes: notes(&takes, figure, cost.is_some()),
            cost,
            told: match subject {
                Subject::Load(_) => TOLD.iter().filter_map(|it| told(&takes, it)).collect(),
                Subject::Count(_) => Vec::new(),
            },
            functions: changes(&takes),
        })
    }

    /// Builds both sides and runs the scenario in pairs.
    fn take(&mut self, revisions: Revisions<'_>, subject: Subject<'_>) -> Result<Taken, Error> {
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
            Err(Unbuildable(output)) => {
                return Ok(Taken::OnlyHead(format!("it cannot be built\n{output}")));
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
                let loader = Loader {
                    generator: self.generator(revisions.head)?,
                    limits: self.config.limits,
                    runs,
                    interrupt: self.interrupt,
                };
                let measure = |side, _| {
                    let loaded = loader.run(load, build(side))?;
                    Ok(loaded.map(Run::Load).map_err(|broken| broken.0))
                };
                Takes::take(self.pairs(LOAD_PAIRS), measure, failed)
            }
            Subject::Count(count) => {
                let counter = Counter {
                    runs,
                    interrupt: self.interrupt,
                };
                let measure =
                    |side, pair| Ok(counter.run(count, build(side), pair)?.map(Run::Count));
                Takes::take(self.pairs(COUNT_PAIRS), measure, failed)
            }
        }
    }

    fn pairs(&self, default: u16) -> usize {
        usize::from(self.setup.pairs.unwrap_or(default)) * self.factor
    }

    /// Builds the head revision. Unlike for the base, a build failure is an error.
    fn head_build(&mut self, head: &Revision, recipe: (&str, &Recipe)) -> Result<Build, Error> {
        let built = self.builds.get(head, recipe)?;
        built.map_err(|Unbuildable(output)| Error::Head {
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
            return Ok(self
                .head_build(head, recipe)?
                .folder
                .join(&generator.program));
        }
        let beside = std::env::current_exe().ok();
        let beside = beside.and_then(|it| Some(it.parent()?.join(NAME)));
        let beside = beside.filter(|path| path.exists());
        Ok(beside.unwrap_or_else(|| Path::new(NAME).to_owned()))
    }
}

/// Compares one figure between base and head, or returns `None` if no pair has it.
fn told(takes: &Takes, figure: &str) -> Option<Told> {
    let pairs = takes.figure(figure);
    let ratios = pairs.ratios();
    let interval = interval(&ratios, ALPHA)?;
    Some(Told {
        figure: figure.to_owned(),
        base: median(&pairs.of(Side::Base))?,
        head: median(&pairs.of(Side::Head))?,
        ratio: median(&ratios)?.exp(),
        low: interval.low.exp(),
        high: interval.high.exp(),
    })
}

/// Returns the functions whose instruction counts changed most, omitting negligible changes.
fn changes(takes: &Takes) -> Vec<Change> {
    let functions = takes.functions();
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
fn notes(takes: &Takes, figure: &str, is_judged: bool) -> Vec<String> {
    let repeated = takes.repeated.iter().map(|(disturbance, count)| {
        let reason = match disturbance {
            Disturbance::GeneratorLate => "the load generator was late",
            Disturbance::Steal => "the host ran other machines",
            Disturbance::OtherPrograms => "other programs were busy",
        };
        format!("runs that did not count because {reason}: {count}")
    });
    let mut notes: Vec<String> = repeated.collect();
    if takes.dropped > 0 {
        notes.push(format!(
            "pairs without a run that counts: {}",
            takes.dropped
        ));
    } else if !is_judged {
        notes.push(format!("no pair has a figure at {figure}"));
    }
    let cpu = takes.figure("/broker/cpu_s");
    let least = cpu.of(Side::Head).into_iter().fold(f64::INFINITY, f64::min);
    if least < CPU_SECONDS_MIN {
        notes.push(format!(
            "a run takes only {least:.2} CPU-seconds, which the kernel counts in steps of 0.01: longer \
             runs would show more"
        ));
    }
    notes
}

/// Below this CPU time, the kernel's 10 ms accounting granularity exceeds 2 % of a run.
const CPU_SECONDS_MIN: f64 = 0.5;
