//! Parses callgrind's output into instruction counts per function.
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

use crate::pattern::matches;

/// The number of passes that propagate exclusions from callers to callees. Functions deeper in the
/// call graph than this are still counted.
const ROUNDS: usize = 64;

/// The index of a function, in order of first appearance.
type Number = usize;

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
    spent: BTreeMap<(Number, Number), f64>,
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
}

impl Calls {
    fn parse(text: &str) -> Option<Self> {
        let mut calls = Self::default();
        let mut known = BTreeMap::new();
        let (mut function, mut callee) = (None, None);
        let mut lines = text.lines();
        let mut is_whole = false;
        while let Some(line) = lines.next() {
            if let Some(named) = line.strip_prefix("fn=") {
                function = Some(calls.number(named, &mut known)?);
            } else if let Some(named) = line.strip_prefix("cfn=") {
                callee = Some(calls.number(named, &mut known)?);
            } else if line.starts_with("calls=") {
                let inclusive = cost(lines.next()?)?;
                *calls.spent.entry((function?, callee?)).or_insert(0.0) += inclusive;
            } else if line.starts_with("totals:") {
                is_whole = line.len() > "totals:".len();
            } else if line.starts_with(|c: char| c.is_ascii_digit() || "+-*".contains(c)) {
                *calls.own.get_mut(function?)? += cost(line)?;
            }
        }
        is_whole.then_some(calls)
    }

    /// Parses the definition `(id) name`, or resolves a later reference `(id)`.
    fn number(&mut self, named: &str, known: &mut BTreeMap<String, Number>) -> Option<Number> {
        let (id, name) = named.strip_prefix('(')?.split_once(')')?;
        if name.is_empty() {
            return known.get(id).copied();
        }
        let number = self.names.len();
        self.names.push(plain(name.trim_start()).to_owned());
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
        for _ in 0..ROUNDS {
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
fn plain(name: &str) -> &str {
    let recursion = name.rsplit_once('\'');
    let recursion = recursion.filter(|(_, level)| level.bytes().all(|it| it.is_ascii_digit()));
    let name = recursion.map_or(name, |(name, _)| name);
    let hash = name.rsplit_once("::h");
    let is_hash = |it: &str| it.len() == 16 && it.bytes().all(|byte| byte.is_ascii_hexdigit());
    hash.filter(|(_, hash)| is_hash(hash))
        .map_or(name, |(name, _)| name)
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
    fn instructions_belong_to_the_function_that_has_them() {
        let all = [
            ("disk::write", 100.0),
            ("memcpy", 1500.0),
            ("storage::append", 460.0),
        ];
        assert_eq!(functions(&[]), (2060.0, named(&all)));
    }

    #[test]
    fn what_does_not_count_takes_its_calls_with_it() {
        let left = [("memcpy", 600.0), ("storage::append", 460.0)];
        assert_eq!(functions(&["disk::*"]), (1060.0, named(&left)));
    }

    #[test]
    fn a_text_that_was_cut_short_is_no_profile() {
        for size in 0..TEXT.len() - " 2060\n".len() {
            assert_eq!(Profile::parse(&TEXT[..size], &[]), None, "{size} bytes");
        }
    }
}
