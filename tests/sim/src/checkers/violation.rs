//! Runs all checkers on a history and collects their violations.

use std::fmt;

use super::{
    acknowledged, gaps, groups, invented, log_start, metadata, offsets, order, uniqueness,
    watermark,
};
use crate::history::{Event, History};

/// The most violations that are reported per checker. The first ones are the most informative.
const VIOLATIONS_MAX: usize = 5;

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) checker: &'static str,
    pub(crate) what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// The result of a step of a run that ends at its first violation.
pub(crate) type Checked<T = ()> = Result<T, Violation>;

pub(crate) fn fail<T>(checker: &'static str, what: String) -> Checked<T> {
    Err(Violation { checker, what })
}

type Checker = fn(&History) -> Vec<String>;

const CHECKERS: &[(&str, Checker)] = &[
    ("acknowledged", acknowledged::check),
    ("agreement", uniqueness::check_agreement),
    ("duplicates", uniqueness::check_duplicates),
    ("expected", check_expected),
    ("gaps", gaps::check),
    ("generations", groups::check_generations),
    ("invented", invented::check),
    ("log start", log_start::check),
    ("metadata", metadata::check),
    ("offsets", offsets::check),
    ("order", order::check),
    ("ownership", groups::check_ownership),
    ("settled", groups::check_settled),
    ("watermark", watermark::check),
];

/// Runs every checker on a history.
pub(crate) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for &(checker, find) in CHECKERS {
        let found = find(history).into_iter().take(VIOLATIONS_MAX);
        violations.extend(found.map(|what| Violation { checker, what }));
    }
    violations
}

/// Reports every event that no injected fault explains.
pub(super) fn check_expected(history: &History) -> Vec<String> {
    let unexpected = history.events().filter_map(|(_, event)| match event {
        Event::Unexpected(what) => Some(what.clone()),
        _ => None,
    });
    unexpected.collect()
}

#[cfg(test)]
mod tests {

    use super::super::samples::*;
    use super::*;

    #[test]
    fn a_valid_history_passes_every_checker() {
        assert_eq!(check(&valid_history().into()), []);
        assert_eq!(check(&valid_group_history().into()), []);
    }

    #[test]
    fn an_unexpected_event_is_found() {
        let mut events = valid_history();
        events.push(Event::Unexpected("a response without a request".into()));
        assert_eq!(
            check_expected(&events.into()),
            ["a response without a request"]
        );
    }
}
