//! Distributes many runs over worker processes and sums up their results.
//!
//! Each worker reports to its parent on standard output:
//!
//! ```text
//!   begin node 17           before each run, to identify a run that kills the worker
//!   done 1200 3 410 9022    virtual ms, failures, batches acknowledged, records read,
//!                           and then the counts of tiered storage
//!   failed                  followed by the violations, one per line, prefixed with `| `
//!   end                     the worker has finished
//! ```

use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::arguments::RunSet;
use crate::checkers::Violation;
use crate::mutant::{self, Mutant};
use crate::outcome::Tally;
use crate::run::SimRun;

/// The combined result of many runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) runs: u64,
    pub(crate) tally: Tally,
    /// The name and the violations of each failed run.
    pub(crate) failed: Vec<(String, Vec<String>)>,
}

/// Returns the runs of one worker, starting with its regression seeds. Work is split by seed rather
/// than by run, because some kinds of run take much longer than others.
fn runs_of_share(
    set: &RunSet,
    (index, count): (u64, u64),
    mut spent: impl FnMut() -> u64,
) -> impl Iterator<Item = SimRun> {
    let is_mine = move |run: &SimRun| run.seed % count == index;
    let has_time = move |_: &SimRun| set.cpu_seconds.is_none_or(|all| spent() * count < all);
    let fresh = set.runs().filter(is_mine).take_while(has_time);
    regression_runs()
        .into_iter()
        .filter(|run| set.kinds.contains(&run.kind))
        .filter(is_mine)
        .chain(fresh)
}

/// Returns the CPU time of this process. Wall-clock time would shorten a low-priority campaign on a
/// busy machine.
fn cpu_seconds() -> u64 {
    clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs()
}

/// Executes one worker's share of the runs and reports to the parent.
pub(crate) fn run_share(set: &RunSet, share: (u64, u64)) -> io::Result<()> {
    for run in runs_of_share(set, share, cpu_seconds) {
        report(&format!("begin {run}"))?;
        let outcome = run.execute_in_campaign();
        let Tally {
            virtual_ms,
            failures,
            acknowledged,
            read,
            tiers,
        } = outcome.tally;
        let tiers = tiers.0.map(|it| it.to_string()).join(" ");
        report(&format!(
            "done {virtual_ms} {failures} {acknowledged} {read} {tiers}"
        ))?;
        if !outcome.violations.is_empty() {
            report("failed")?;
        }
        for violation in outcome.violations {
            report(&format!("| {}", violation.to_string().replace('\n', " ")))?;
        }
    }
    report("end")
}

/// Runs with a mutant enabled until a checker catches it, and reports to the parent.
pub(crate) fn hunt(mutant: Mutant, set: &RunSet) -> io::Result<()> {
    let set = RunSet {
        kinds: mutant::kinds(mutant).unwrap_or_else(|| set.kinds.clone()),
        ..set.clone()
    };
    let known = mutant::known_catch(mutant).filter(|&it| set.runs().any(|run| run == it));
    for run in known
        .into_iter()
        .chain(set.runs().filter(|&it| Some(it) != known))
    {
        report(&format!("begin {run}"))?;
        let violations = mutant::execute(run, &[mutant]);
        report("done 0 0 0 0")?;
        // A seed that also fails without the mutant does not count as catching it.
        if let Some(violation) = violations.first()
            && mutant::execute(run, &[]).is_empty()
        {
            report("failed")?;
            report(&format!("| {}", violation.to_string().replace('\n', " ")))?;
            break;
        }
    }
    report("end")
}

/// Searches the runs with all of these mutants enabled, so that they share one pass over the seeds.
/// Calls `found` for each mutant that a run also catches alone, and returns the others.
pub(crate) fn hunt_together(
    mut mutants: Vec<Mutant>,
    set: &RunSet,
    mut found: impl FnMut(Mutant, SimRun, &Violation),
) -> Vec<Mutant> {
    for run in set.runs() {
        if mutants.is_empty() {
            break;
        }
        if mutant::execute(run, &mutants).is_empty() || !mutant::execute(run, &[]).is_empty() {
            continue;
        }
        mutants.retain(|&mutant| {
            let violations = mutant::execute(run, &[mutant]);
            let first = violations.first();
            first.inspect(|it| found(mutant, run, it)).is_none()
        });
    }
    mutants
}

fn report(line: &str) -> io::Result<()> {
    let mut output = io::stdout().lock();
    writeln!(output, "{line}")?;
    output.flush()
}

/// Executes the runs in `jobs` worker processes.
pub(crate) fn run_in_workers(set: &RunSet, jobs: usize) -> io::Result<Summary> {
    let mut workers = Vec::new();
    for index in 0..jobs {
        workers.push(worker(set, &["--share", &format!("{index}/{jobs}")])?);
    }
    // Read all pipes concurrently, because a worker blocks when its pipe is full.
    std::thread::scope(|scope| {
        let read = |worker| scope.spawn(|| worker_output(worker));
        let readers: Vec<_> = workers.into_iter().map(read).collect();
        let mut summary = Summary::default();
        for reader in readers {
            summary.add_output(&reader.join().expect("reading does not panic")?);
        }
        Ok(summary)
    })
}

/// Tests each mutant in its own process, `jobs` at a time.
pub(crate) fn hunt_all(
    mutants: &[Mutant],
    set: &RunSet,
    jobs: usize,
) -> io::Result<Vec<(Mutant, Summary)>> {
    let mut summaries = Vec::new();
    for wave in mutants.chunks(jobs) {
        let start = |&mutant| worker(set, &["--hunt", "--mutant", &mutant::name(mutant)]);
        let workers: Vec<_> = wave.iter().map(start).collect::<io::Result<_>>()?;
        for (mutant, worker) in wave.iter().zip(workers) {
            let mut summary = Summary::default();
            summary.add_output(&worker_output(worker)?);
            summaries.push((*mutant, summary));
        }
    }
    Ok(summaries)
}

/// Starts this executable again as a worker.
fn worker(set: &RunSet, extra: &[&str]) -> io::Result<Child> {
    let seeds = format!("{}..{}", set.seeds.start, set.seeds.end);
    let kinds = set.kinds.iter().map(|kind| format!("--{kind}"));
    let limit = set.cpu_seconds.map(|all| all.to_string());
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

impl Summary {
    /// Adds the results in a worker's output.
    fn add_output(&mut self, output: &str) {
        let mut run = String::new();
        let mut has_finished = false;
        for line in output.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "begin" => rest.clone_into(&mut run),
                "done" => {
                    self.runs += 1;
                    self.tally.add(rest);
                }
                "failed" => self.failed.push((run.clone(), Vec::new())),
                "|" => {
                    if let Some((_, violations)) = self.failed.last_mut() {
                        violations.push(rest.to_owned());
                    }
                }
                "end" => has_finished = true,
                _ => {}
            }
        }
        if !has_finished {
            let what = "the worker process died during this run".to_owned();
            self.failed.push((run, vec![what]));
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
        let fields = fields.into_iter().chain(&mut self.tiers.0);
        for (field, number) in fields.zip(numbers.split(' ')) {
            *field += number.parse::<u64>().unwrap_or(0);
        }
    }
}

/// Formats a rate per second with one decimal place.
pub(crate) fn rate(count: u64, taken: Duration) -> String {
    let tenths = u128::from(count) * 10_000 / taken.as_millis().max(1);
    format!("{}.{}", tenths / 10, tenths % 10)
}

const SEEDS: &str = include_str!("../seeds.txt");

/// Returns the runs in `seeds.txt`, which every campaign executes first. Panics unless each line is
/// `kind seed`, with an optional `#` comment.
pub(crate) fn regression_runs() -> Vec<SimRun> {
    SEEDS.lines().filter_map(parse_seed_line).collect()
}

fn parse_seed_line(text: &str) -> Option<SimRun> {
    let text = text.split('#').next().unwrap_or_default().trim();
    if text.is_empty() {
        return None;
    }
    let run = text.parse::<SimRun>();
    Some(run.expect("a line of seeds.txt is a kind of run and a seed, such as `cluster 7`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Kind;

    #[test]
    fn a_share_stops_at_its_cpu_budget_but_includes_all_regression_seeds() {
        let runs = |cpu_seconds, share| -> Vec<SimRun> {
            let set = RunSet {
                seeds: 0..10,
                kinds: vec![Kind::Node],
                cpu_seconds,
            };
            let mut clock = 0..;
            runs_of_share(&set, share, || clock.next().unwrap()).collect()
        };
        let mut regressions = regression_runs();
        regressions.retain(|run| run.kind == Kind::Node);
        assert_eq!(runs(Some(0), (0, 1)), regressions);
        let known = runs(Some(0), (1, 2)).len();
        let fresh = |limit| -> Vec<u64> {
            runs(limit, (1, 2))[known..]
                .iter()
                .map(|run| run.seed)
                .collect()
        };
        assert_eq!(fresh(Some(6)), [1, 3, 5]);
        assert_eq!(fresh(None), [1, 3, 5, 7, 9]);
    }

    #[test]
    fn a_shared_search_credits_only_the_mutant_that_is_caught_alone() {
        // Storage runs have no share groups.
        let mutants = mutant::named("wake-up-lost,acknowledge-before-sync").unwrap();
        let set = RunSet {
            seeds: 0..8,
            kinds: vec![Kind::Storage],
            cpu_seconds: None,
        };
        let mut caught = Vec::new();
        let left = hunt_together(mutants.clone(), &set, |mutant, _, _| caught.push(mutant));
        assert_eq!([left, caught], [[mutants[0]], [mutants[1]]]);
    }

    #[test]
    fn worker_output_is_summed_up() {
        let mut summary = Summary::default();
        summary.add_output(
            "begin node 1\ndone 10 1 2 3\nbegin node 2\ndone 5 0 1 1 7 6\nfailed\n| a: b\nend\n",
        );
        assert_eq!(summary.runs, 2);
        assert_eq!((summary.tally.virtual_ms, summary.tally.read), (15, 4));
        assert_eq!(summary.tally.tiers.0[..3], [7, 6, 0]);
        assert_eq!(
            summary.failed,
            [("node 2".to_owned(), vec!["a: b".to_owned()])]
        );
    }

    #[test]
    fn a_dead_worker_counts_as_a_failure_of_its_last_run() {
        let mut summary = Summary::default();
        summary.add_output("begin node 1\ndone 10 1 2 3\nbegin storage 1\n");
        assert_eq!(summary.failed.len(), 1);
        assert_eq!(summary.failed[0].0, "storage 1");
    }

    #[test]
    fn rates_have_one_decimal_place() {
        assert_eq!(rate(500, Duration::from_secs(40)), "12.5");
        assert_eq!(rate(0, Duration::ZERO), "0.0");
    }

    #[test]
    fn the_seed_file_is_valid() {
        for run in regression_runs() {
            assert!(Kind::ALL.contains(&run.kind));
        }
    }

    #[test]
    fn a_seed_line_may_have_a_comment() {
        let run = parse_seed_line("storage 17 # the bug").unwrap();
        assert_eq!(run.to_string(), "storage 17");
        assert_eq!(parse_seed_line("# a comment"), None);
    }
}
