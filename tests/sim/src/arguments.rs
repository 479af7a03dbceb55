//! Command-line arguments.

use std::ops::Range;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, Subcommand};

use crate::model;
use crate::mutant::{self, Mutant};
use crate::run::{Kind, SimRun};
use crate::work::Scenario;

/// The task that the command line selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Runs one seed.
    One {
        /// One run for each selected kind.
        runs: Vec<SimRun>,
        /// The mutants that are enabled in these runs.
        mutants: Vec<Mutant>,
        /// Whether to print the history of each run.
        history: bool,
        /// Whether to print the broker's log.
        log: bool,
    },
    /// Runs many seeds in several worker processes.
    Campaign {
        set: RunSet,
        /// The number of worker processes.
        jobs: usize,
    },
    /// Acts as one worker process of a campaign.
    Share { set: RunSet, share: (u64, u64) },
    /// Checks that each mutant is caught.
    Mutants {
        mutants: Vec<Mutant>,
        /// The runs in which each mutant must be caught.
        set: RunSet,
        /// The number of worker processes.
        jobs: usize,
    },
    /// Searches for runs that catch these mutants, with all of them enabled at once.
    Together { mutants: Vec<Mutant>, set: RunSet },
    /// Runs a fixed workload on a node.
    Work { scenario: Scenario, seed: u64 },
    /// Runs the capacity model.
    Model(Box<model::Options>),
    /// Acts as the worker process that runs with one mutant until it is caught.
    Hunt { mutant: Mutant, set: RunSet },
}

/// A range of seeds and the kinds of run to execute for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunSet {
    pub(crate) seeds: Range<u64>,
    pub(crate) kinds: Vec<Kind>,
    /// The CPU time budget of all workers together. Once it is spent, a campaign skips the
    /// remaining seeds.
    pub(crate) cpu_seconds: Option<u64>,
}

impl RunSet {
    /// Returns the runs, ordered by seed.
    pub(crate) fn runs(&self) -> impl Iterator<Item = SimRun> {
        let seeds = self.seeds.clone();
        seeds.flat_map(|seed| self.kinds.iter().map(move |&kind| SimRun { kind, seed }))
    }
}

/// The seeds in which a mutant must be caught, unless `--seeds` is given.
const MUTANT_SEEDS: Range<u64> = 0..1_000;

pub(crate) const MUTANTS_HELP: &str = "Mutants need a build with the default features.";

/// Runs the broker in a deterministic simulator and checks its guarantees.
#[derive(Debug, Parser)]
#[command(name = "sim", bin_name = "cargo sim", after_help = MUTANTS_HELP)]
#[command(args_override_self = true, args_conflicts_with_subcommands = true)]
#[expect(clippy::struct_excessive_bools, reason = "each one is a flag")]
struct Arguments {
    #[command(subcommand)]
    tool: Option<Tool>,
    /// Run this seed twice for each kind, and compare the traces
    seed: Option<u64>,
    /// Run the seeds of seeds.txt and then this range; one in eight is run twice
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// Enable a deliberate bug, and run SEED or else run until a checker catches it
    #[arg(long, value_name = "NAME,...|all", value_parser = mutants)]
    mutant: Option<Mutants>,
    /// Enable the mutants at once, to find their lines for mutants.txt in fewer runs
    #[arg(long, requires = "mutant", conflicts_with = "seed")]
    together: bool,
    /// Run a fixed workload on a node, to count its instructions
    #[arg(long, value_name = "NAME", value_parser = scenario)]
    work: Option<Scenario>,
    /// Simulate a single node with clients (the default is --node --storage)
    #[arg(long)]
    node: bool,
    /// Simulate a node's stores without a broker
    #[arg(long)]
    storage: bool,
    /// Simulate a cluster with one partition
    #[arg(long)]
    cluster: bool,
    /// Simulate a cluster with several topics and with operators
    #[arg(long)]
    operations: bool,
    /// Simulate transactional clients on one to six nodes
    #[arg(long)]
    transactions: bool,
    /// Simulate share groups beside transactional clients
    #[arg(long)]
    queues: bool,
    /// Simulate two clusters, and two copiers that mirror one in the other
    #[arg(long)]
    mirror: bool,
    /// Simulate tiered topics and their object store
    #[arg(long)]
    tiered: bool,
    /// Simulate a random subset of all features and faults together
    #[arg(long)]
    combined: bool,
    /// Simulate damage on all replicas of a partition, and its recovery
    #[arg(long)]
    repairs: bool,
    /// Simulate restores from backups, and damage to a standalone node's metadata
    #[arg(long)]
    rollbacks: bool,
    /// Simulate slow nodes, broken links, throttles and distant voters
    #[arg(long)]
    links: bool,
    /// The number of worker processes (default: one per core)
    #[arg(long, value_name = "N")]
    jobs: Option<usize>,
    /// With --seeds, start no further seed after this much CPU time in total
    #[arg(long, value_name = "N")]
    cpu_seconds: Option<u64>,
    /// Print every event of a single seed
    #[arg(long)]
    history: bool,
    /// Print the broker's log for a single seed to standard error
    #[arg(long)]
    log: bool,
    /// Act as a worker process of a campaign
    #[arg(long, hide = true, value_parser = share)]
    share: Option<(u64, u64)>,
    /// Act as the worker process for one mutant
    #[arg(long, hide = true)]
    hunt: bool,
}

#[derive(Debug, Subcommand)]
enum Tool {
    Model(Box<model::Options>),
}

/// The non-empty selection of `--mutant`. With a plain `Vec`, clap would expect several values.
#[derive(Clone, Debug)]
struct Mutants(Vec<Mutant>);

/// Parses a command line that starts with the program name.
pub(crate) fn parse(arguments: impl Iterator<Item = String>) -> Result<Task, clap::Error> {
    Arguments::try_parse_from(arguments)?.into_task()
}

impl Arguments {
    fn kinds(&self) -> Vec<Kind> {
        let flags = [
            (self.node, Kind::Node),
            (self.storage, Kind::Storage),
            (self.cluster, Kind::Cluster),
            (self.operations, Kind::Operations),
            (self.transactions, Kind::Transactions),
            (self.queues, Kind::Queues),
            (self.mirror, Kind::Mirror),
            (self.tiered, Kind::Tiered),
            (self.combined, Kind::Combined),
            (self.repairs, Kind::Repairs),
            (self.rollbacks, Kind::Rollbacks),
            (self.links, Kind::Links),
        ];
        let selected = flags.into_iter().filter(|(is_set, _)| *is_set);
        let kinds: Vec<Kind> = selected.map(|(_, kind)| kind).collect();
        if !kinds.is_empty() {
            return kinds;
        }
        // A search chooses the kinds for each mutant by itself.
        let mutant = self.seed.and(self.mutant.as_ref());
        let of_mutant = mutant.and_then(|it| mutant::kinds(it.0[0]));
        of_mutant.unwrap_or_else(|| Kind::DEFAULT.to_vec())
    }

    fn into_task(self) -> Result<Task, clap::Error> {
        if let Some(Tool::Model(options)) = self.tool {
            let conflict = |why| clap::Error::raw(ErrorKind::ArgumentConflict, format!("{why}\n"));
            options.check().map_err(conflict)?;
            return Ok(Task::Model(options));
        }
        let kinds = self.kinds();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let jobs = self.jobs.unwrap_or(cores).max(1);
        if let Some(scenario) = self.work {
            let seed = self.seed.unwrap_or(0);
            return Ok(Task::Work { scenario, seed });
        }
        let mutants = self.mutant.map_or_else(Vec::new, |it| it.0);
        if !mutants.is_empty() && self.seed.is_none() {
            let set = RunSet {
                seeds: self.seeds.unwrap_or(MUTANT_SEEDS),
                kinds,
                cpu_seconds: None,
            };
            return Ok(if self.hunt {
                let mutant = mutants[0];
                Task::Hunt { mutant, set }
            } else if self.together {
                Task::Together { mutants, set }
            } else {
                Task::Mutants { mutants, set, jobs }
            });
        }
        match (self.seeds, self.seed) {
            (Some(seeds), None) => {
                let set = RunSet {
                    seeds,
                    kinds,
                    cpu_seconds: self.cpu_seconds,
                };
                Ok(match self.share {
                    Some(share) => Task::Share { set, share },
                    None => Task::Campaign { set, jobs },
                })
            }
            (None, Some(seed)) => Ok(Task::One {
                runs: kinds
                    .into_iter()
                    .map(|kind| SimRun { kind, seed })
                    .collect(),
                mutants,
                history: self.history,
                log: self.log,
            }),
            _ => Err(Self::command().error(
                ErrorKind::MissingRequiredArgument,
                "specify exactly one of SEED and --seeds, or else --mutant or --work",
            )),
        }
    }
}

fn mutants(text: &str) -> Result<Mutants, &'static str> {
    mutant::named(text).map(Mutants).ok_or("unknown mutant")
}

fn scenario(text: &str) -> Result<Scenario, &'static str> {
    text.parse().map_err(|()| "unknown workload")
}

fn range(text: &str) -> Result<Range<u64>, &'static str> {
    let (start, end) = ascending_pair(text, "..").ok_or("expected A..B with A < B")?;
    Ok(start..end)
}

/// Parses `INDEX/COUNT`. For example, `1/4` is the second of four shares.
fn share(text: &str) -> Result<(u64, u64), &'static str> {
    ascending_pair(text, "/").ok_or("expected INDEX/COUNT with INDEX < COUNT")
}

fn ascending_pair(text: &str, separator: &str) -> Option<(u64, u64)> {
    let (low, high) = text.split_once(separator)?;
    let (low, high) = (low.parse().ok()?, high.parse().ok()?);
    (low < high).then_some((low, high))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn try_parse(line: &str) -> Result<Task, clap::Error> {
        let words = std::iter::once("sim").chain(line.split_whitespace());
        parse(words.map(str::to_owned))
    }

    fn parsed(line: &str) -> Task {
        try_parse(line).unwrap()
    }

    #[test]
    fn a_seed_selects_one_run_of_each_kind() {
        let names = |line| -> Vec<String> {
            let Task::One { runs, .. } = parsed(line) else {
                panic!("expected a single seed")
            };
            runs.iter().map(SimRun::to_string).collect()
        };
        assert_eq!(names("7"), ["node 7", "storage 7"]);
        assert_eq!(names("7 --storage"), ["storage 7"]);
    }

    #[test]
    fn a_seed_with_a_mutant_selects_that_run_instead_of_a_search() {
        let task = Task::One {
            runs: vec!["cluster 7".parse().unwrap()],
            mutants: mutant::named("scrubber-skips-closed-segments").unwrap(),
            history: true,
            log: false,
        };
        let line = "7 --mutant scrubber-skips-closed-segments --history";
        assert_eq!(parsed(line), task);
    }

    #[test]
    fn a_range_selects_a_campaign_or_a_share_of_one() {
        let set = RunSet {
            seeds: 3..5,
            kinds: vec![Kind::Node],
            cpu_seconds: Some(9),
        };
        let campaign = Task::Campaign {
            set: set.clone(),
            jobs: 4,
        };
        let task = parsed("--seeds 3..5 --node --cpu-seconds 9 --jobs 4");
        assert_eq!(task, campaign);
        let task = parsed("--seeds 3..5 --node --cpu-seconds 9 --share 1/2");
        assert_eq!(task, Task::Share { set, share: (1, 2) });
    }

    #[test]
    fn a_workload_takes_an_optional_seed() {
        let work = |seed| Task::Work {
            scenario: "fetch-batches".parse().unwrap(),
            seed,
        };
        assert_eq!(parsed("--work fetch-batches"), work(0));
        assert_eq!(parsed("--work fetch-batches 3"), work(3));
    }

    #[test]
    fn invalid_arguments_are_named_and_exit_with_2() {
        for (line, expected) in [
            ("--seeds 5..5", "5..5"),
            ("--seeds 1..2 --share 2/2", "2/2"),
            ("--mutant bogus", "bogus"),
            ("--work sleep", "sleep"),
            ("model --shards 0", "--shards"),
            ("model --nodes 3 --shards 8,7", "one for each"),
            ("model --replicas 2", "--replicas"),
            ("model --rate 0", "--rate"),
            ("model --seconds 0", "--seconds"),
            ("model --warm-up NaN", "--warm-up"),
            ("model --disk-iops 0", "--disk-iops"),
            ("model --keyed", "--keyed"),
            ("model --load commits --consumers 1", "--consumers"),
            ("--jobs", "--jobs"),
            ("--fast", "--fast"),
            ("", "exactly one"),
            ("1 --seeds 1..2", "exactly one"),
        ] {
            let error = try_parse(line).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
            assert!(error.to_string().contains(expected), "{line}: {error}");
        }
        assert_eq!(try_parse("--help").unwrap_err().exit_code(), 0);
    }
}
