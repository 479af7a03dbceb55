//! Counts instructions with valgrind's callgrind, whose output has this format:
//!
//! ```text
//!   fn=(7) storage::log::append     a function, later abbreviated to fn=(7)
//!   112 4300                        line 112 executed 4300 instructions
//!   cfn=(9) memcpy                  a callee,
//!   calls=20 55                     called 20 times,
//!   113 90000                       with this inclusive cost
//!   totals: 94300
//! ```
//!
//! See "Callgrind Format Specification" in the valgrind manual.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::builds::Build;
use crate::cache::TempDir;
use crate::config::Count;
use crate::error::Error;
use crate::process::{Interrupt, run};
use crate::template::fill;

/// The number of passes that propagate exclusions from callers to callees. Functions deeper in the
/// call graph than this are still counted.
const PASSES: usize = 64;

/// The index of a function, in order of first appearance.
type FunctionId = usize;

/// The instruction counts of one run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Profile {
    pub(crate) instructions: f64,
    /// The self cost of each function, which excludes its callees.
    pub(crate) functions: BTreeMap<String, f64>,
}

/// The call graph as recorded in the file.
#[derive(Debug, Default)]
struct Calls {
    names: Vec<String>,
    own: Vec<f64>,
    /// The inclusive cost of calls, by caller and callee.
    spent: BTreeMap<(FunctionId, FunctionId), f64>,
}

impl Profile {
    /// Parses a profile, or returns `None` if it is malformed or incomplete.
    ///
    /// Functions that match a pattern in `except` are excluded together with their callees. If a
    /// callee also has other callers, its cost is split in the proportions that callgrind recorded
    /// for the calls.
    pub(crate) fn parse(text: &str, except: &[String]) -> Option<Self> {
        let calls = Calls::parse(text)?;
        let excluded = calls.excluded(except);
        let mut profile = Self::default();
        for ((name, own), excluded) in calls.names.iter().zip(&calls.own).zip(excluded) {
            let counted = own * (1.0 - excluded);
            profile.instructions += counted;
            if counted > 0.0 {
                *profile.functions.entry(name.clone()).or_insert(0.0) += counted;
            }
        }
        Some(profile)
    }

    fn add(&mut self, other: Self) {
        self.instructions += other.instructions;
        for (name, count) in other.functions {
            *self.functions.entry(name).or_insert(0.0) += count;
        }
    }
}

impl Calls {
    fn parse(text: &str) -> Option<Self> {
        let mut calls = Self::default();
        let mut known = BTreeMap::new();
        let (mut function, mut callee) = (None, None);
        let mut lines = text.lines();
        let mut is_complete = false;
        while let Some(line) = lines.next() {
            if let Some(named) = line.strip_prefix("fn=") {
                function = Some(calls.number(named, &mut known)?);
            } else if let Some(named) = line.strip_prefix("cfn=") {
                callee = Some(calls.number(named, &mut known)?);
            } else if line.starts_with("calls=") {
                let inclusive = cost(lines.next()?)?;
                *calls.spent.entry((function?, callee?)).or_insert(0.0) += inclusive;
            } else if line.starts_with("totals:") {
                is_complete = line.len() > "totals:".len();
            } else if line.starts_with(|c: char| c.is_ascii_digit() || "+-*".contains(c)) {
                *calls.own.get_mut(function?)? += cost(line)?;
            }
        }
        is_complete.then_some(calls)
    }

    /// Parses the definition `(id) name`, or resolves a later reference `(id)`.
    fn number(
        &mut self,
        named: &str,
        known: &mut BTreeMap<String, FunctionId>,
    ) -> Option<FunctionId> {
        let (id, name) = named.strip_prefix('(')?.split_once(')')?;
        if name.is_empty() {
            return known.get(id).copied();
        }
        let number = self.names.len();
        self.names.push(normalize(name.trim_start()).to_owned());
        self.own.push(0.0);
        known.insert(id.to_owned(), number);
        Some(number)
    }

    /// Returns the excluded fraction of each function's cost.
    fn excluded(&self, except: &[String]) -> Vec<f64> {
        let is_named = |name: &String| except.iter().any(|pattern| matches(pattern, name));
        let named: Vec<bool> = self.names.iter().map(is_named).collect();
        let start = |is_named: &bool| if *is_named { 1.0 } else { 0.0 };
        let mut excluded: Vec<f64> = named.iter().map(start).collect();
        if except.is_empty() {
            return excluded;
        }
        for _ in 0..PASSES {
            // For each function: its total cost, and the part that is due to excluded callers.
            let mut spent = vec![(0.0, 0.0); self.names.len()];
            for (&(caller, callee), cost) in &self.spent {
                if caller != callee {
                    let (all, out) = &mut spent[callee];
                    *all += cost;
                    *out += cost * excluded[caller];
                }
            }
            for (number, (all, out)) in spent.into_iter().enumerate() {
                if !named[number] && all > 0.0 {
                    excluded[number] = out / all;
                }
            }
        }
        excluded
    }
}

/// Parses the instruction count that follows the line number.
fn cost(line: &str) -> Option<f64> {
    let cost = line.split(' ').nth(1);
    // Callgrind omits a trailing count of zero.
    cost.map_or(Some(0.0), |cost| cost.parse().ok())
}

/// Strips the recursion depth, and the hash suffix of a Rust symbol, which differs between builds.
fn normalize(name: &str) -> &str {
    let recursion = name.rsplit_once('\'');
    let recursion = recursion.filter(|(_, level)| level.bytes().all(|it| it.is_ascii_digit()));
    let name = recursion.map_or(name, |(name, _)| name);
    let hash = name.rsplit_once("::h");
    let is_hash = |it: &str| it.len() == 16 && it.bytes().all(|byte| byte.is_ascii_hexdigit());
    hash.filter(|(_, hash)| is_hash(hash))
        .map_or(name, |(name, _)| name)
}

/// Returns whether `pattern` matches all of `name`. As in valgrind, `*` matches any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(mut name) = name.strip_prefix(start) else {
        return false;
    };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let end = parts.pop().unwrap_or_default();
    for part in parts {
        match name.split_once(part) {
            Some((_, after)) => name = after,
            None => return false,
        }
    }
    name.ends_with(end)
}

/// The time limit for a program under valgrind.
const COUNT_TIMEOUT: Duration = Duration::from_mins(20);

/// Makes glibc use loops for `memcpy` and `memset`. Callgrind counts `rep movsb` once per byte,
/// although it is no slower than a loop.
const TUNABLES: &str = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffffffffffff:\
                      glibc.cpu.x86_rep_stosb_threshold=0x7fffffffffffffff";

/// Callgrind writes its counts and resets them before these functions. Otherwise a child would
/// count its parent's work again, and a process would forget its own when it runs another program.
const DUMP_BEFORE: [&str; 4] = ["fork", "vfork", "posix_spawn*", "execve"];

/// Runs count scenarios.
///
/// A count does not depend on the load of the machine. The external inputs that could affect it,
/// namely the environment and the lengths of all paths, are the same in every run.
pub(crate) struct Counter<'a> {
    /// The parent of the temporary directories.
    pub(crate) runs: PathBuf,
    pub(crate) interrupt: &'a Interrupt,
}

impl Counter<'_> {
    /// Runs the scenario once. The inner error is the output of a program that failed.
    pub(crate) fn run(
        &self,
        count: &Count,
        build: &Build,
        number: usize,
    ) -> Result<Result<Profile, String>, Error> {
        let dir = TempDir::new(&self.runs)?;
        let data = dir.path().join("data");
        fs::create_dir(&data).map_err(Error::file(&data))?;
        let profiles = dir.path().join("profiles");
        fs::create_dir(&profiles).map_err(Error::file(&profiles))?;
        let [binary, kept, data_text, out] = [&build.binary, &build.dir, &data, &profiles]
            .map(|path| path.to_string_lossy().into_owned());
        let number = number.to_string();
        let values = [
            ("binary", &*binary),
            ("build", &*kept),
            ("data", &*data_text),
            ("run", &*number),
        ];
        let mut command = Command::new("valgrind");
        command
            .args([
                "--tool=callgrind",
                "--dump-instr=no",
                "--trace-children=yes",
            ])
            .arg(format!(
                "--callgrind-out-file={}/%p",
                out.replace('%', "%%")
            ))
            .args(DUMP_BEFORE.map(|it| format!("--dump-before={it}")))
            .args(count.only.iter().map(|it| format!("--toggle-collect={it}")))
            .arg("--")
            .args(count.run.iter().map(|argument| fill(argument, &values)))
            .current_dir(&data)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", &data)
            .env("GLIBC_TUNABLES", TUNABLES)
            .env("LC_ALL", "C");
        let finished = run(&mut command, dir.path(), COUNT_TIMEOUT, self.interrupt);
        let finished = finished.map_err(|error| match error {
            Error::Start { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                let advice = "counting instructions needs valgrind (Debian: apt install valgrind)";
                Error::Usage(advice.to_owned())
            }
            error => error,
        })?;
        if !finished.status.success() {
            return Ok(Err(without_valgrind(&finished.tail())));
        }
        let Some(profile) = sum(&profiles, &count.except)? else {
            let problem = "a child process was killed or is still running, so its instructions \
                           cannot be counted";
            return Ok(Err(problem.to_owned()));
        };
        let profile = (profile.instructions > 0.0).then_some(profile);
        Ok(profile.ok_or_else(|| match &count.only {
            Some(only) => format!("nothing was counted: does a function match {only}?"),
            None => "nothing was counted".to_owned(),
        }))
    }
}

/// Adds up the profiles of all processes, or returns `None` if one is incomplete.
fn sum(dir: &Path, except: &[String]) -> Result<Option<Profile>, Error> {
    let mut all = Profile::default();
    for entry in fs::read_dir(dir).map_err(Error::file(dir))? {
        let file = entry.map_err(Error::file(dir))?.path();
        let text = fs::read(&file).map_err(Error::file(&file))?;
        match Profile::parse(&String::from_utf8_lossy(&text), except) {
            Some(profile) => all.add(profile),
            None => return Ok(None),
        }
    }
    Ok(Some(all))
}

/// Removes valgrind's own messages from `text`.
fn without_valgrind(text: &str) -> String {
    let own = text.lines().filter(|line| !line.starts_with("=="));
    own.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
# callgrind format
version: 1
positions: line
events: Ir
summary: 2060

fl=(1) log.rs
fn=(1) storage::append::h0123456789abcdef
16 400
+3 50
cfn=(2) memcpy
calls=3 50
16 600
cfn=(3) disk::write'2
calls=1 9
* 1000

fn=(2)
* 1500
fn=(1)
9 10

fn=(3)
4 100
cfn=(2)
calls=1 1
4 900
totals: 2060
";

    fn functions(except: &[&str]) -> (f64, Vec<(String, f64)>) {
        let except: Vec<String> = except.iter().map(|it| (*it).to_owned()).collect();
        let profile = Profile::parse(TEXT, &except).unwrap();
        let functions = profile.functions.into_iter();
        (profile.instructions, functions.collect())
    }

    fn named(functions: &[(&str, f64)]) -> Vec<(String, f64)> {
        let owned = |(name, cost): &(&str, f64)| ((*name).to_owned(), *cost);
        functions.iter().map(owned).collect()
    }

    #[test]
    fn functions_are_charged_their_self_cost() {
        let all = [
            ("disk::write", 100.0),
            ("memcpy", 1500.0),
            ("storage::append", 460.0),
        ];
        assert_eq!(functions(&[]), (2060.0, named(&all)));
    }

    #[test]
    fn excluding_a_function_also_excludes_its_calls() {
        let left = [("memcpy", 600.0), ("storage::append", 460.0)];
        assert_eq!(functions(&["disk::*"]), (1060.0, named(&left)));
    }

    #[test]
    fn a_truncated_profile_is_rejected() {
        for size in 0..TEXT.len() - " 2060\n".len() {
            assert_eq!(Profile::parse(&TEXT[..size], &[]), None, "{size} bytes");
        }
    }

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, name, is_match) in [
            ("append", "append", true),
            ("append", "append2", false),
            ("disk::*", "disk::write", true),
            ("disk::*", "a::disk::write", false),
            ("*disk*", "a::disk::write", true),
            ("*::write", "disk::write::write", true),
            ("a*b*c", "a1b2b3c", true),
            ("a*b*c", "acb", false),
            ("aa*aa", "aaa", false),
            ("*", "", true),
        ] {
            assert_eq!(matches(pattern, name), is_match, "{pattern} {name}");
        }
    }
}
