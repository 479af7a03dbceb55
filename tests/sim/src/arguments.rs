//! Command-line arguments.

use std::ops::Range;
use std::str::FromStr;

use crate::life::{Kind, Life};
use crate::mutant::{self, Chosen};
use crate::work::Scenario;

pub(crate) const USAGE: &str = "\
cargo sim SEED                  lives one node and one store, twice each, and compares
cargo sim --seeds A..B          many seeds, after those of seeds.txt; compares one in eight
cargo sim --mutant NAME|all     lives with a rule broken, until a checker notices
cargo sim --work NAME [SEED]    does fixed work on a node, to count its instructions

  --node, --storage    only that kind of life
  --cluster            lives of a cluster instead
  --operations         runs of a cluster with several topics and with operators instead
  --jobs N             how many processes share the seeds (default: one per core)
  --cpu-seconds N      with --seeds: begins no further seed after so much processor time in all
  --history            prints everything that happened in one life
  --log                prints what the product logs, to standard error

Mutants need a build with them:
cargo run --profile sim --package sim --features mutants -- --mutant all";

/// The task that the command line selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    Help,
    /// Runs one seed.
    One {
        /// One run for each selected kind.
        lives: Vec<Life>,
        /// Whether to print the history of each run.
        history: bool,
        /// Whether to print the broker's log.
        log: bool,
    },
    /// Runs many seeds in several worker processes.
    Campaign {
        lot: Lot,
        /// The number of worker processes.
        jobs: usize,
    },
    /// Acts as one worker process of a campaign.
    Share {
        lot: Lot,
        share: (u64, u64),
    },
    /// Checks that each mutant is caught.
    Mutants {
        mutants: Vec<Chosen>,
        /// The runs in which each mutant must be caught.
        lot: Lot,
        /// The number of worker processes.
        jobs: usize,
    },
    /// Runs a fixed workload on a node.
    Work {
        scenario: Scenario,
        seed: u64,
    },
    /// Acts as the worker process that runs with one mutant until it is caught.
    Hunt {
        mutant: Chosen,
        lot: Lot,
    },
}

/// A range of seeds and the kinds of run to execute for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lot {
    pub(crate) seeds: Range<u64>,
    pub(crate) kinds: Vec<Kind>,
    /// The CPU time budget of all workers together. Once it is spent, a campaign skips the
    /// remaining seeds.
    pub(crate) cpu_seconds: Option<u64>,
}

impl Lot {
    /// Returns the runs, ordered by seed.
    pub(crate) fn lives(&self) -> impl Iterator<Item = Life> {
        let seeds = self.seeds.clone();
        seeds.flat_map(|seed| self.kinds.iter().map(move |&kind| Life { kind, seed }))
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Misuse {
    #[error("{0} is not an argument")]
    Unknown(String),
    #[error("{0} needs a value")]
    ValueMissing(String),
    #[error("{0:?} is not a value of {1}")]
    BadValue(String, String),
    #[error("there is nothing to do")]
    Nothing,
}

/// The seeds in which a mutant must be caught, unless `--seeds` is given.
const MUTANT_SEEDS: Range<u64> = 0..1_000;

#[derive(Debug, Default)]
struct Given {
    seed: Option<u64>,
    seeds: Option<Range<u64>>,
    kinds: Vec<Kind>,
    jobs: Option<usize>,
    cpu_seconds: Option<u64>,
    share: Option<(u64, u64)>,
    mutants: Vec<Chosen>,
    work: Option<Scenario>,
    flags: Vec<Flag>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flag {
    Help,
    History,
    Log,
    Hunt,
}

pub(crate) fn parse(arguments: impl Iterator<Item = String>) -> Result<Task, Misuse> {
    let mut given = Given::default();
    let mut arguments = arguments;
    while let Some(argument) = arguments.next() {
        let mut value = || {
            arguments
                .next()
                .ok_or_else(|| Misuse::ValueMissing(argument.clone()))
        };
        match argument.as_str() {
            "--help" | "-h" => given.flags.push(Flag::Help),
            "--node" => given.kinds.push(Kind::Node),
            "--storage" => given.kinds.push(Kind::Storage),
            "--cluster" => given.kinds.push(Kind::Cluster),
            "--operations" => given.kinds.push(Kind::Operations),
            "--history" => given.flags.push(Flag::History),
            "--log" => given.flags.push(Flag::Log),
            "--seeds" => given.seeds = Some(read(&argument, &value()?, range)?),
            "--jobs" => given.jobs = Some(read(&argument, &value()?, number)?),
            "--cpu-seconds" => given.cpu_seconds = Some(read(&argument, &value()?, number)?),
            "--share" => given.share = Some(read(&argument, &value()?, share)?),
            "--mutant" => given.mutants = read(&argument, &value()?, mutant::named)?,
            "--work" => given.work = Some(read(&argument, &value()?, |text| text.parse().ok())?),
            "--hunt" => given.flags.push(Flag::Hunt),
            seed => match seed.parse() {
                Ok(seed) => given.seed = Some(seed),
                Err(_) => return Err(Misuse::Unknown(argument)),
            },
        }
    }
    task(&given)
}

fn task(given: &Given) -> Result<Task, Misuse> {
    let kinds = if given.kinds.is_empty() {
        Kind::USUAL.to_vec()
    } else {
        given.kinds.clone()
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = given.jobs.unwrap_or(cores).max(1);
    let is_set = |flag| given.flags.contains(&flag);
    if is_set(Flag::Help) {
        return Ok(Task::Help);
    }
    if let Some(scenario) = given.work {
        let seed = given.seed.unwrap_or(0);
        return Ok(Task::Work { scenario, seed });
    }
    if let Some(&mutant) = given.mutants.first() {
        let seeds = given.seeds.clone().unwrap_or(MUTANT_SEEDS);
        let lot = Lot {
            seeds,
            kinds,
            cpu_seconds: None,
        };
        return Ok(if is_set(Flag::Hunt) {
            Task::Hunt { mutant, lot }
        } else {
            Task::Mutants {
                mutants: given.mutants.clone(),
                lot,
                jobs,
            }
        });
    }
    match (given.seeds.clone(), given.seed) {
        (Some(seeds), None) => {
            let lot = Lot {
                seeds,
                kinds,
                cpu_seconds: given.cpu_seconds,
            };
            Ok(match given.share {
                Some(share) => Task::Share { lot, share },
                None => Task::Campaign { lot, jobs },
            })
        }
        (None, Some(seed)) => Ok(Task::One {
            lives: kinds.into_iter().map(|kind| Life { kind, seed }).collect(),
            history: is_set(Flag::History),
            log: is_set(Flag::Log),
        }),
        _ => Err(Misuse::Nothing),
    }
}

fn read<T>(name: &str, text: &str, parse: fn(&str) -> Option<T>) -> Result<T, Misuse> {
    parse(text).ok_or_else(|| Misuse::BadValue(text.to_owned(), name.to_owned()))
}

fn number<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

fn range(text: &str) -> Option<Range<u64>> {
    let (start, end) = text.split_once("..")?;
    let range = start.parse().ok()?..end.parse().ok()?;
    (!range.is_empty()).then_some(range)
}

/// Parses `INDEX/COUNT`. For example, `1/4` is the second of four shares.
fn share(text: &str) -> Option<(u64, u64)> {
    let (index, count) = text.split_once('/')?;
    let (index, count) = (index.parse().ok()?, count.parse().ok()?);
    (index < count).then_some((index, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Task, Misuse> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn a_seed_is_a_life_of_each_kind() {
        let Ok(Task::One { lives, .. }) = parsed("7") else {
            panic!("one seed")
        };
        let lives: Vec<String> = lives.iter().map(Life::to_string).collect();
        assert_eq!(lives, ["node 7", "storage 7"]);
        let Ok(Task::One { lives, .. }) = parsed("7 --storage") else {
            panic!("one seed")
        };
        assert_eq!(lives.len(), 1);
    }

    #[test]
    fn a_range_is_a_campaign_and_a_share_of_one() {
        let lot = Lot {
            seeds: 3..5,
            kinds: vec![Kind::Node],
            cpu_seconds: Some(9),
        };
        let task = parsed("--seeds 3..5 --node --cpu-seconds 9 --jobs 4");
        assert_eq!(
            task,
            Ok(Task::Campaign {
                lot: lot.clone(),
                jobs: 4
            })
        );
        let task = parsed("--seeds 3..5 --node --cpu-seconds 9 --share 1/2");
        assert_eq!(task, Ok(Task::Share { lot, share: (1, 2) }));
    }

    #[test]
    fn work_has_a_name_and_perhaps_a_seed() {
        let work = |seed| Task::Work {
            scenario: Scenario::FetchBatches,
            seed,
        };
        assert_eq!(parsed("--work fetch-batches"), Ok(work(0)));
        assert_eq!(parsed("--work fetch-batches 3"), Ok(work(3)));
        let bad = Err(Misuse::BadValue("sleep".into(), "--work".into()));
        assert_eq!(parsed("--work sleep"), bad);
    }

    #[test]
    fn nonsense_is_refused_with_its_name() {
        let bad = |value: &str, of: &str| Err(Misuse::BadValue(value.into(), of.into()));
        assert_eq!(parsed("--seeds 5..5"), bad("5..5", "--seeds"));
        assert_eq!(parsed("--seeds 1..2 --share 2/2"), bad("2/2", "--share"));
        assert_eq!(parsed("--mutant nobody"), bad("nobody", "--mutant"));
        assert_eq!(parsed("--jobs"), Err(Misuse::ValueMissing("--jobs".into())));
        assert_eq!(parsed("--fast"), Err(Misuse::Unknown("--fast".into())));
        assert_eq!(parsed(""), Err(Misuse::Nothing));
    }
}
