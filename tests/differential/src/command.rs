//! Runs seeds against two brokers, reports the differences and shrinks failing scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::thread;

use clap::Parser;

use crate::allowed;
use crate::arguments::Arguments;
use crate::broker::{Outcome, Run, SetupError};
use crate::compare::{Comparison, Difference, Recording, compare};
use crate::coverage::Coverage;
use crate::generator::{self, Theme};
use crate::messages::VersionedApi;
use crate::script::{Nodes, Script, Step};

/// Parses the command line and runs the comparison.
pub fn run() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.allowed {
        print!("{}", allowed::table());
        return ExitCode::SUCCESS;
    }
    match run_seeds(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("differential: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The totals over all seeds.
#[derive(Default)]
struct Total {
    seeds: u64,
    compared: usize,
    unserved: usize,
    differences: usize,
    kinds: BTreeMap<String, usize>,
    coverage: Coverage,
}

impl Total {
    fn add(&mut self, script: &Script, recordings: &[Recording; 2], comparison: &Comparison) {
        self.seeds += 1;
        self.compared += comparison.compared;
        self.unserved += comparison.unserved;
        for difference in &comparison.differences {
            self.differences += 1;
            for kind in difference.kinds() {
                *self.kinds.entry(kind).or_default() += 1;
            }
        }
        for step in &script.steps {
            let outcomes = recordings.each_ref().map(|it| it.outcomes.get(&step.id));
            if let [Some(Outcome::Response(left)), Some(Outcome::Response(_))] = outcomes {
                self.coverage.add(step.api, left);
            }
        }
    }

    fn print(&self) {
        println!("{}\n", self.coverage);
        println!(
            "{} seeds, {} responses compared, {} not supported by both, {} different",
            self.seeds, self.compared, self.unserved, self.differences
        );
        for (kind, count) in &self.kinds {
            println!("  {count:6} {kind}");
        }
    }
}

/// Runs all seeds. Returns `true` if no responses differed and no required version was missed.
fn run_seeds(arguments: &Arguments) -> Result<bool, SetupError> {
    let until = arguments.seconds.map(stopwatch);
    let mut total = Total::default();
    for seed in arguments.seeds() {
        if until.as_ref().is_some_and(|is_over| is_over()) {
            break;
        }
        let script = generator::script(seed, arguments.steps, &arguments.themes, arguments.nodes);
        let (comparison, recordings) = execute(arguments, &script, &|step| arguments.keeps(step))?;
        if arguments.show {
            show(&script, &recordings);
        }
        total.add(&script, &recordings, &comparison);
        if !comparison.differences.is_empty() {
            report(arguments, &script, &comparison)?;
        }
    }
    total.print();
    let missing = if arguments.every_version {
        total.coverage.missing()
    } else {
        Vec::new()
    };
    for VersionedApi { key, version } in &missing {
        println!("never compared: {key} {version}");
    }
    Ok(total.kinds.is_empty() && missing.is_empty())
}

/// Returns a function that reports whether `seconds` have passed.
fn stopwatch(seconds: u64) -> impl Fn() -> bool {
    let start = now();
    move || now().saturating_sub(start) >= seconds
}

#[expect(
    clippy::disallowed_methods,
    reason = "the clock only limits the total run time"
)]
fn now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

/// Runs the selected steps against both brokers concurrently and compares the responses.
fn execute(
    arguments: &Arguments,
    script: &Script,
    keep: &(dyn Fn(&Step) -> bool + Sync),
) -> Result<(Comparison, [Recording; 2]), SetupError> {
    let record = |address, side: usize| -> Result<Recording, SetupError> {
        let mut run = Run::start(address, arguments.nodes)?;
        if let Some(&listener) = arguments.acls.get(side) {
            run.restrict(listener, script.seed)?;
        }
        let outcomes = run.execute(script, keep);
        Ok(Recording {
            run: run.name().to_owned(),
            outcomes,
        })
    };
    let [left, right] = arguments.brokers();
    let (left, right) = thread::scope(|scope| {
        let left = scope.spawn(|| record(left, 0));
        let right = record(right, 1);
        (left.join().expect("a run does not panic"), right)
    });
    let recordings = [left?, right?];
    let [left, right] = &recordings;
    Ok((
        compare(script, [left, right], arguments.skip_unserved),
        recordings,
    ))
}

fn show(script: &Script, recordings: &[Recording; 2]) {
    for step in &script.steps {
        println!("{step}");
        for recording in recordings {
            match recording.outcomes.get(&step.id) {
                Some(Outcome::Response(response)) => println!("    {response}"),
                Some(other) => println!("    {other:?}"),
                None => println!("    not sent"),
            }
        }
    }
}

/// Prints the first differences of a seed, and the command that reproduces them.
fn report(
    arguments: &Arguments,
    script: &Script,
    comparison: &Comparison,
) -> Result<(), SetupError> {
    let seed = script.seed;
    println!(
        "seed {seed}: {} responses differ",
        comparison.differences.len()
    );
    for difference in comparison.differences.iter().take(arguments.differences) {
        println!("{difference}");
    }
    let Some(first) = comparison.differences.first() else {
        return Ok(());
    };
    let print_rerun =
        |keep: &str| println!("reproduce: {} {keep}\n", rerun_command(arguments, seed));
    print_rerun(&format!("--upto {}", first.step.id));
    if arguments.shrink {
        let steps: Vec<String> = shortest(arguments, script, first)?
            .iter()
            .map(usize::to_string)
            .collect();
        print_rerun(&format!("--show --keep {}", steps.join(",")));
    }
    Ok(())
}

/// Returns the command that reruns a seed.
fn rerun_command(arguments: &Arguments, seed: u64) -> String {
    let [left, right] = arguments.brokers();
    let themes = Theme::ALL.iter();
    let themes = themes.filter(|(_, theme)| arguments.themes.contains(theme));
    let themes: Vec<&str> = themes.map(|(name, _)| *name).collect();
    let (steps, themes) = (arguments.steps, themes.join(","));
    let mut command = format!(
        "differential --left {left} --right {right} --seed {seed} --steps {steps} --only {themes}"
    );
    if arguments.nodes == Nodes::Three {
        command.push_str(" --nodes 3");
    }
    if let [left, right] = arguments.acls[..] {
        command = format!("{command} --acls {left} {right}");
    }
    if !arguments.without.is_empty() {
        let without: Vec<String> = arguments.without.iter().map(ToString::to_string).collect();
        command.push_str(" --without ");
        command.push_str(&without.join(","));
    }
    command
}

/// Finds a smaller set of steps that still reproduces `difference`.
fn shortest(
    arguments: &Arguments,
    script: &Script,
    difference: &Difference,
) -> Result<Vec<usize>, SetupError> {
    let last = difference.step.id;
    let before = script
        .steps
        .iter()
        .filter(|step| step.id < last && arguments.keeps(step));
    let before = before.map(|step| step.id).collect();
    let mut kept = shrink(before, |steps: &BTreeSet<usize>| {
        let (comparison, _) = execute(arguments, script, &|step| {
            step.id == last || steps.contains(&step.id)
        })?;
        let same =
            |found: &Difference| found.step.id == last && found.kinds() == difference.kinds();
        Ok(comparison.differences.iter().any(same))
    })?;
    kept.push(last);
    Ok(kept)
}

/// Removes steps for as long as `differs` holds for the remaining ones.
///
/// It tries halves first and then smaller pieces. It works backwards, because late steps are the
/// most likely to be irrelevant.
fn shrink<E>(
    steps: Vec<usize>,
    mut differs: impl FnMut(&BTreeSet<usize>) -> Result<bool, E>,
) -> Result<Vec<usize>, E> {
    let mut kept = steps;
    let mut piece = kept.len().div_ceil(2);
    while piece > 0 {
        let mut end = kept.len();
        while end > 0 {
            let start = end.saturating_sub(piece);
            let indexes = start..end;
            let rest = kept
                .iter()
                .enumerate()
                .filter(|(index, _)| !indexes.contains(index));
            let rest: Vec<usize> = rest.map(|(_, step)| *step).collect();
            if differs(&rest.iter().copied().collect())? {
                kept = rest;
            }
            end = start;
        }
        piece /= 2;
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_that_matter_are_kept() {
        let needed = [3, 17, 40];
        let mut tried = 0;
        let kept = shrink((0..64).collect(), |steps| {
            tried += 1;
            Ok::<_, ()>(needed.iter().all(|step| steps.contains(step)))
        });
        assert_eq!(kept, Ok(needed.to_vec()));
        assert!(tried < 100, "{tried} tries");
    }
}
