//! Distributes many runs over worker processes and sums up their results.
//!
//! Each worker reports to its parent on standard output:
//!
//! ```text
//!   begin node 17           before each run, so the last one identifies a run that killed the worker
//!   done 1200 3 410 9022    virtual ms, failures, batches acknowledged, records read
//!   failed                  followed by the violations, one per line, prefixed with `| `
//!   end                     the worker has finished
//! ```

use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::arguments::Lot;
use crate::life::Life;
use crate::mutant::{self, Chosen};
use crate::outcome::{Tally, Telling};
use crate::seeds;

/// The combined result of many runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    pub(crate) lives: u64,
    pub(crate) tally: Tally,
    /// The name and the violations of each failed run.
    pub(crate) failed: Vec<(String, Vec<String>)>,
}

/// Returns the runs of one worker, starting with its regression seeds. Work is split by seed rather
/// than by run, because some kinds of run take much longer than others.
fn dealt(
    lot: &Lot,
    (index, count): (u64, u64),
    mut spent: impl FnMut() -> u64,
) -> impl Iterator<Item = Life> {
    let is_mine = move |life: &Life| life.seed % count == index;
    let has_time = move |_: &Life| lot.cpu_seconds.is_none_or(|all| spent() * count < all);
    let fresh = lot.lives().filter(is_mine).take_while(has_time);
    seeds::failed_once()
        .into_iter()
        .filter(|life| lot.kinds.contains(&life.kind))
        .filter(is_mine)
        .chain(fresh)
}

/// Returns the CPU time of this process. Wall-clock time would shorten a low-priority campaign on a
/// busy machine.
fn cpu_seconds() -> u64 {
    clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs()
}

/// Executes one worker's share of the runs and reports to the parent.
pub(crate) fn live_share(lot: &Lot, share: (u64, u64)) -> io::Result<()> {
    for life in dealt(lot, share, cpu_seconds) {
        tell(&format!("begin {life}"))?;
        let outcome = life.live_among_many();
        let Tally {
            virtual_ms,
            failures,
            acknowledged,
            read,
        } = outcome.tally;
        tell(&format!(
            "lived {virtual_ms} {failures} {acknowledged} {read}"
        ))?;
        if !outcome.violations.is_empty() {
            tell("failed")?;
        }
        for violation in outcome.violations {
            tell(&format!("| {}", violation.to_string().replace('\n', " ")))?;
        }
    }
    tell("end")
}

/// Runs with a mutant enabled until a checker catches it, and reports to the parent.
pub(crate) fn hunt(mutant: Chosen, lot: &Lot) -> io::Result<()> {
    let live = |life: Life, is_broken| {
        let has_mutants = mutant::choose(mutant, is_broken);
        assert!(has_mutants, "the parent was built with mutants");
        life.live(Telling::Outcome).violations
    };
    let lot = Lot {
        kinds: mutant::kinds(mutant).unwrap_or_else(|| lot.kinds.clone()),
        ..lot.clone()
    };
    for life in lot.lives() {
        tell(&format!("begin {life}"))?;
        let violations = live(life, true);
        tell("lived 0 0 0 0")?;
        // A seed that also fails without the mutant does not count as catching it.
        if let Some(violation) = violations.first()
            && live(life, false).is_empty()
        {
            tell("failed")?;
            tell(&format!("| {}", violation.to_string().replace('\n', " ")))?;
            break;
        }
    }
    tell("end")
}

fn tell(line: &str) -> io::Result<()> {
    let mut output = io::stdout().lock();
    writeln!(output, "{line}")?;
    output.flush()
}

/// Executes the runs in `jobs` worker processes.
pub(crate) fn share_out(lot: &Lot, jobs: usize) -> io::Result<Sum> {
    let mut workers = Vec::new();
    for index in 0..jobs {
        workers.push(worker(lot, &["--share", &format!("{index}/{jobs}")])?);
    }
    // Read all pipes concurrently, because a worker blocks when its pipe is full.
    std::thread::scope(|scope| {
        let read = |worker| scope.spawn(|| worker_output(worker));
        let readers: Vec<_> = workers.into_iter().map(read).collect();
        let mut sum = Sum::default();
        for reader in readers {
            sum.take(&reader.join().expect("reading does not panic")?);
        }
        Ok(sum)
    })
}

/// Tests each mutant in its own process, `jobs` at a time.
pub(crate) fn hunt_all(
    mutants: &[Chosen],
    lot: &Lot,
    jobs: usize,
) -> io::Result<Vec<(Chosen, Sum)>> {
    let mut sums = Vec::new();
    for wave in mutants.chunks(jobs) {
        let start = |&mutant| worker(lot, &["--hunt", "--mutant", mutant::name(mutant)]);
        let workers: Vec<_> = wave.iter().map(start).collect::<io::Result<_>>()?;
        for (mutant, worker) in wave.iter().zip(workers) {
            let mut sum = Sum::default();
            sum.take(&worker_output(worker)?);
            sums.push((*mutant, sum));
        }
    }
    Ok(sums)
}

/// Starts this executable again as a worker.
fn worker(lot: &Lot, extra: &[&str]) -> io::Result<Child> {
    let seeds = format!("{}..{}", lot.seeds.start, lot.seeds.end);
    let kinds = lot.kinds.iter().map(|kind| format!("--{kind}"));
    let limit = lot.cpu_seconds.map(|all| all.to_string());
    Command::new(std::env::current_exe()?)
        .args(["--seeds", &seeds])
        .args(kinds)
        .args(limit.iter().flat_map(|all| ["--cpu-seconds", all]))
        .args(extra)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
}

fn worker_output(worker: Child) -> io::Result<String> {
    let output = worker.wait_with_output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Sum {
    /// Adds the results in a worker's output.
    fn take(&mut self, told: &str) {
        let mut life = String::new();
        let mut is_through = false;
        for line in told.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "begin" => rest.clone_into(&mut life),
                "lived" => {
                    self.lives += 1;
                    self.tally.add(rest);
                }
                "failed" => self.failed.push((life.clone(), Vec::new())),
                "|" => {
                    if let Some((_, violations)) = self.failed.last_mut() {
                        violations.push(rest.to_owned());
                    }
                }
                "end" => is_through = true,
                _ => {}
            }
        }
        if !is_through {
            let what = "the process that lived it died".to_owned();
            self.failed.push((life, vec![what]));
        }
    }
}

impl Tally {
    /// Adds the numbers of a worker's `done` line.
    fn add(&mut self, numbers: &str) {
        let fields = [
            &mut self.virtual_ms,
            &mut self.failures,
            &mut self.acknowledged,
            &mut self.read,
        ];
        for (field, number) in fields.into_iter().zip(numbers.split(' ')) {
            *field += number.parse::<u64>().unwrap_or(0);
        }
    }
}

/// Formats a rate per second with one decimal place.
pub(crate) fn rate(count: u64, taken: Duration) -> String {
    let tenths = u128::from(count) * 10_000 / taken.as_millis().max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::life::Kind;

    #[test]
    fn a_share_ends_with_its_part_of_the_time_but_has_all_that_failed_once() {
        let lives = |cpu_seconds, share| -> Vec<Life> {
            let lot = Lot {
                seeds: 0..10,
                kinds: vec![Kind::Node],
                cpu_seconds,
            };
            let mut clock = 0..;
            dealt(&lot, share, || clock.next().unwrap()).collect()
        };
        let mut of_its_kind = seeds::failed_once();
        of_its_kind.retain(|life| life.kind == Kind::Node);
        assert_eq!(lives(Some(0), (0, 1)), of_its_kind);
        let known = lives(Some(0), (1, 2)).len();
        let fresh = |limit| -> Vec<u64> {
            lives(limit, (1, 2))[known..]
                .iter()
                .map(|life| life.seed)
                .collect()
        };
        assert_eq!(fresh(Some(6)), [1, 3, 5]);
        assert_eq!(fresh(None), [1, 3, 5, 7, 9]);
    }

    #[test]
    fn a_workers_lines_are_summed_up() {
        let mut sum = Sum::default();
        sum.take(
            "begin node 1\nlived 10 1 2 3\nbegin node 2\nlived 5 0 1 1\nfailed\n| a: b\nend\n",
        );
        assert_eq!(sum.lives, 2);
        assert_eq!((sum.tally.virtual_ms, sum.tally.read), (15, 4));
        assert_eq!(sum.failed, [("node 2".to_owned(), vec!["a: b".to_owned()])]);
    }

    #[test]
    fn a_worker_that_died_is_a_failure_of_its_last_life() {
        let mut sum = Sum::default();
        sum.take("begin node 1\nlived 10 1 2 3\nbegin storage 1\n");
        assert_eq!(sum.failed.len(), 1);
        assert_eq!(sum.failed[0].0, "storage 1");
    }

    #[test]
    fn rates_have_one_decimal_place() {
        assert_eq!(rate(500, Duration::from_secs(40)), "12.5");
        assert_eq!(rate(0, Duration::ZERO), "0.0");
    }
}
