//! Runs the scenarios on two revisions and produces a verdict for each.

use std::path::{Path, PathBuf};

use crate::args::{self, Setup};
use crate::builds::{Build, BuildFailure, Builds};
use crate::cache::Cache;
use crate::callgrind::Counter;
use crate::config::{Config, Count, Load, Recipe, definition};
use crate::error::Error;
use crate::figures::pairs_needed;
use crate::judgement::{Deciding, is_undecided, judge};
use crate::load::LoadRunner;
use crate::measurements::{Measurements, Run};
use crate::noise::Noise;
use crate::pairs::Side;
use crate::process::{Interrupt, unix_time};
use crate::report::{Comparison, Generator, Kind, Machine, Scenario};
use crate::repository::{Repository, Revision};
use crate::verdict::{LOAD_PAIRS, ROUNDS_MAX, Verdict};
use crate::verification::Verification;

/// The default number of pairs of a count scenario.
const COUNT_PAIRS: usize = 3;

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
            perf::log!("measuring {name}");
            scenarios.push(self.compare_scenario(revisions, name, subject, subjects.len())?);
        }
        let has_load = scenarios.iter().any(|it| it.kind == Kind::Load);
        let generator = has_load.then(|| self.describe_generator(revisions.head));
        Ok(Comparison {
            generator: generator.transpose()?,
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
            let table = match self.setup.kind {
                Some(args::Kind::Load) => "[load.NAME]",
                Some(args::Kind::Count) => "[count.NAME]",
                None => "[count.NAME] or [load.NAME]",
            };
            let file = self.config.file.display();
            return Err(Error::Usage(if wanted.is_empty() {
                format!("there is no such scenario: add a {table} table to {file}")
            } else {
                format!("there is no such scenario: --scenarios names no {table} table")
            }));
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
        let measurements = self.measure_pairs(revisions, name, subject, scenarios)?;
        if let Some(scenario) = self.without_figures(revisions, name, kind, &measurements)? {
            return Ok(scenario);
        }
        let Subject::Load(load) = subject else {
            let deciding = Deciding::instructions();
            return Ok(judge(name, &deciding, &measurements, |_| &[], scenarios));
        };
        let deciding = Deciding::of(load, &measurements)?;
        let noise = |figure: &str| self.noise.of(name, load, figure);
        let scenario = judge(name, &deciding, &measurements, noise, scenarios);
        if revisions.base.tree == revisions.head.tree {
            for figure in &deciding.names {
                let pairs = measurements.figure(figure);
                let ratios = [pairs.ratios(), pairs.noise()].concat();
                self.noise.add(name, load, figure, &ratios)?;
            }
        }
        Ok(scenario)
    }

    /// Returns the result of a scenario in which a side was wrong or the base did not run. The
    /// speed of a wrong broker means nothing, so none is reported.
    fn without_figures(
        &self,
        revisions: Revisions<'_>,
        name: &str,
        kind: Kind,
        measurements: &Measurements,
    ) -> Result<Option<Scenario>, Error> {
        let [base, head] = [Side::Base, Side::Head].map(|it| measurements.checks(it).records);
        let mut scenario = Scenario::empty(name, kind, Verdict::Unmeasured);
        scenario.verification = (head.checked > 0 || head.is_violated()).then_some(head);
        scenario.base_violation = base.is_violated().then_some(base);
        if head.is_violated() {
            scenario.verdict = Verdict::Wrong;
            scenario
                .notes
                .push(format!("the head {}", head.violations()));
            let also = |it: Verification| format!("the base {}", it.violations());
            scenario.notes.extend(scenario.base_violation.map(also));
        } else if base.is_violated() {
            scenario.lacks(format!("the base {}", base.violations()));
        } else if let Some(problem) = &measurements.base_failure {
            scenario
                .notes
                .push(format!("the base cannot run it: {problem}"));
            if self.is_new(revisions, name)? {
                scenario.verdict = Verdict::New;
            } else {
                scenario.unmeasured = Some("the base does not build or run".to_owned());
            }
        } else {
            return Ok(None);
        }
        Ok(Some(scenario))
    }

    /// Returns whether the head's scenario file adds or changes a scenario. Nothing else excuses a
    /// base that cannot run it.
    fn is_new(&self, revisions: Revisions<'_>, name: &str) -> Result<bool, Error> {
        let defined = |revision| -> Result<_, Error> {
            let text = self.repository.read(revision, &self.config.file)?;
            Ok(text.and_then(|text| definition(&text, name)))
        };
        let head = defined(revisions.head)?;
        Ok(head.is_some() && head != defined(revisions.base)?)
    }

    /// Builds both sides and runs the scenario in pairs.
    fn measure_pairs(
        &mut self,
        revisions: Revisions<'_>,
        name: &str,
        subject: Subject<'_>,
        scenarios: usize,
    ) -> Result<Measurements, Error> {
        let named = match subject {
            Subject::Load(load) => &load.build,
            Subject::Count(count) => &count.build,
        };
        let recipe = self.config.recipe(named.as_ref());
        let recipe = recipe.ok_or_else(|| Error::Usage("there is no build".to_owned()))?;
        let base = self.builds.get(revisions.base, recipe)?;
        let head = self.head_build(revisions.head, recipe)?;
        let build = |side| match (side, &base) {
            (Side::Head, _) => Ok(&head),
            (Side::Base, Ok(base)) => Ok(base),
            (Side::Base, Err(BuildFailure(output))) => Err(format!("the build failed\n{output}")),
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
                let measure = |side, _| match build(side) {
                    Ok(build) => Ok(runner.run(load, build)?.map(Run::Load).map_err(|it| it.0)),
                    Err(problem) => Ok(Err(problem)),
                };
                let wanted = |so_far: &Measurements| self.load_pairs(name, load, so_far, scenarios);
                Measurements::collect(wanted, measure, failed)
            }
            Subject::Count(count) => {
                let counter = Counter {
                    runs,
                    interrupt: self.interrupt,
                };
                let measure = |side, pair| match build(side) {
                    Ok(build) => Ok(counter.run(count, build, pair)?.map(Run::Count)),
                    Err(problem) => Ok(Err(problem)),
                };
                Measurements::collect(|_| Ok(self.pairs(COUNT_PAIRS)), measure, failed)
            }
        }
    }

    /// Returns the number of pairs that a load scenario needs, given its runs so far.
    fn load_pairs(
        &self,
        name: &str,
        load: &Load,
        so_far: &Measurements,
        scenarios: usize,
    ) -> Result<usize, Error> {
        // Only the results tell how many figures decide.
        let deciding = Deciding::of(load, so_far)?;
        let round = self.pairs(LOAD_PAIRS.max(pairs_needed(scenarios * deciding.names.len())));
        let pairs = so_far.pairs();
        let wanted = pairs.max(1).next_multiple_of(round);
        if pairs < wanted || pairs >= ROUNDS_MAX * round || self.setup.pairs.is_some() {
            return Ok(wanted);
        }
        let noise = |figure: &str| self.noise.of(name, load, figure);
        let scenario = judge(name, &deciding, so_far, noise, scenarios);
        Ok(if is_undecided(&scenario) {
            wanted + round
        } else {
            wanted
        })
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

    fn describe_generator(&mut self, head: &Revision) -> Result<Generator, Error> {
        Ok(match (&self.setup.generator, &self.config.generator) {
            (None, Some(built)) => Generator {
                program: built.program.clone(),
                revision: Some(head.short().to_owned()),
            },
            _ => Generator {
                program: self.generator(head)?.display().to_string(),
                revision: None,
            },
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
