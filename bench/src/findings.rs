//! The findings of a whole result, from which every command and format takes its verdict.

use serde::Serialize;

use crate::error::Error;
use crate::measured::{Measured, Work, recorded_failures};
use crate::observations::{self, Effect, Finding};
use crate::pacer::REMEDY;

/// Sorted with the most serious first.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Findings(Vec<Finding>);

impl Findings {
    /// Judges a result together with the runs that it contains.
    pub(crate) fn of(result: &Measured) -> Self {
        let mut all = observations::judge(result);
        let workload = result.workload.as_ref().map(|_| result.title());
        if let Some(name) = result.name.as_deref().or(workload) {
            for it in all.iter_mut().filter(|it| it.effect == Effect::Failed) {
                it.text = format!("{} in {name}", it.text);
            }
        }
        // The total of a result replaces those of its runs.
        let mut nested = Self::of_nested(result).0;
        nested.retain(|it| all.iter().all(|own| own.kind != it.kind));
        all.extend(nested);
        // The sides of a comparison replace its total, because they say which cluster it was.
        let named = |it: &Measured| Self::of(it).about(it.name.as_deref().unwrap_or_default());
        let sides: Self = result.sides().map(named).collect();
        all.retain(|own| sides.iter().all(|it| it.kind != own.kind));
        all.extend(sides.0);
        if let Some(text) = recorded_failures([result]) {
            all.retain(|it| it.effect != Effect::Failed);
            all.push(Finding {
                kind: "verification",
                effect: Effect::Failed,
                text,
            });
        }
        [Self(all)].into_iter().collect()
    }

    fn of_nested(result: &Measured) -> Self {
        let mut runs = result.nested();
        let Some(rate) = result.observations.rate_per_second else {
            return Self::of_runs(&runs);
        };
        // A search tries rates that fail, which matters only if none held.
        let mut others = Vec::new();
        if rate > 0 {
            let rate_of = |it: &Measured| it.rate().or(it.observations.rate_per_second);
            others = std::mem::take(&mut runs);
            others.retain(|it| rate_of(it) <= Some(rate));
            let reported = others.iter().rposition(|it| rate_of(it) == Some(rate));
            runs.extend(reported.map(|it| others.remove(it)));
        }
        let mut found = Self::of_runs(&runs);
        let mut beside = Measured::default();
        beside.observations.other_runs =
            Self::of_runs(&others).faults("another attempt at this rate or a lower one");
        found.0.extend(observations::judge(&beside));
        // A rate that held in spite of a late generator has held.
        found.0.retain(|it| it.effect != Effect::Doubtful);
        found
    }

    /// Keeps the first finding of each kind and effect, and says how many runs have one.
    pub(crate) fn of_runs(runs: &[&Measured]) -> Self {
        let each: Vec<_> = runs.iter().map(|it| Self::of(it)).collect();
        let mut all = Vec::new();
        for finding in each.iter().flat_map(Self::iter) {
            let is_alike = |it: &Finding| it.kind == finding.kind && it.effect == finding.effect;
            if all.iter().any(is_alike) {
                continue;
            }
            let mut first = finding.clone();
            if runs.len() > 1 {
                let count = each.iter().filter(|it| it.iter().any(is_alike)).count();
                first.text = format!("{} ({count} of {} runs affected)", first.text, runs.len());
            }
            all.push(first);
        }
        [Self(all)].into_iter().collect()
    }

    /// Describes the broker's faults in runs whose figures are not reported. A failed verification
    /// is left out, because it counts in the total of all runs.
    pub(crate) fn faults(&self, place: &str) -> Vec<String> {
        let faults = self.iter().filter(|it| match it.effect {
            Effect::Disturbed | Effect::Overloaded | Effect::Incomplete | Effect::Stalled => true,
            Effect::Note
            | Effect::Doubtful
            | Effect::Missed
            | Effect::Interrupted
            | Effect::Failed => false,
        });
        faults
            .map(|it| format!("In {place}: {}", it.text))
            .collect()
    }

    /// Names the cluster that the findings are about. A failure already does.
    pub(crate) fn about(mut self, name: &str) -> Self {
        for it in self.0.iter_mut().filter(|it| it.effect != Effect::Failed) {
            it.text = format!("{name}: {}", it.text);
        }
        self
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Finding> {
        self.0.iter()
    }

    pub(crate) fn has(&self, effect: Effect) -> bool {
        self.iter().any(|it| it.effect == effect)
    }

    /// Returns whether the figures cover every record.
    pub(crate) fn is_complete(&self) -> bool {
        !self.has(Effect::Incomplete) && !self.has(Effect::Stalled)
    }

    /// Returns whether a ratio of the figures would mean anything.
    pub(crate) fn is_comparable(&self) -> bool {
        self.is_complete() && !self.has(Effect::Failed)
    }

    pub(crate) fn keeps_up(&self) -> bool {
        self.is_complete() && !self.has(Effect::Overloaded)
    }

    /// Returns whether the broker kept up without failing or throttling a request.
    pub(crate) fn is_sustained(&self) -> bool {
        self.keeps_up() && !self.has(Effect::Disturbed)
    }

    /// Returns the line that leads every output if the records are not known to be intact.
    pub(crate) fn failure(&self) -> Option<String> {
        let failures = self.iter().filter(|it| it.effect == Effect::Failed);
        let texts: Vec<_> = failures.map(|it| it.text.as_str()).collect();
        (!texts.is_empty()).then(|| texts.join("; "))
    }

    /// Returns the text to append to the line of one run, which is empty for a clean run.
    pub(crate) fn suffix(&self) -> String {
        let shown = self
            .iter()
            .filter(|it| !["unchecked_records", "unnumbered_records"].contains(&it.kind));
        shown.flat_map(|it| ["; ", &it.text]).collect()
    }
}

impl FromIterator<Self> for Findings {
    fn from_iter<I: IntoIterator<Item = Self>>(parts: I) -> Self {
        let mut all: Vec<_> = parts.into_iter().flat_map(|it| it.0).collect();
        all.sort_by_key(|it| std::cmp::Reverse(it.effect));
        Self(all)
    }
}

/// Where the results of a command come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Measured,
    Saved,
}

/// Fails for the most serious finding that has an exit code.
pub(crate) fn check(results: &[Measured], source: Source) -> Result<(), Error> {
    let all = results.iter().flat_map(|result| {
        let findings = Findings::of(result).0.into_iter();
        findings.filter_map(move |it| Some((exit_code(it.effect, result, source)?, it, result)))
    });
    let Some((code, worst, result)) = all.min_by_key(|it| std::cmp::Reverse(it.1.effect)) else {
        return Ok(());
    };
    let mut text = worst.text;
    if worst.effect == Effect::Doubtful {
        text = format!("the result is invalid: {text}");
        // The remedy names an option that only workloads have.
        if result.workload.is_some() {
            text = format!("{text}; {REMEDY}");
        }
    }
    Err(Error::Verdict { text, code })
}

fn exit_code(effect: Effect, result: &Measured, source: Source) -> Option<u8> {
    let must_be_valid = match source {
        Source::Measured => result.workload.is_some() || result.is(Work::Neighbours),
        // Otherwise `report` only converts a result, and decides nothing.
        Source::Saved => {
            let has_no_rate =
                result.is(Work::MaxRate) && result.observations.rate_per_second == Some(0);
            let is_gate = !result.observations.requirements.is_empty() || has_no_rate;
            result.parts.is_some() || (is_gate && !result.peer)
        }
    };
    match effect {
        // Overload and failovers are among the things that users set out to measure.
        Effect::Note | Effect::Disturbed | Effect::Overloaded | Effect::Incomplete => None,
        Effect::Doubtful => must_be_valid.then_some(3),
        Effect::Missed if !result.is(Work::Cold) => Some(4),
        Effect::Interrupted if source == Source::Measured => Some(130),
        Effect::Missed | Effect::Stalled | Effect::Interrupted | Effect::Failed => Some(1),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_most_serious_finding_decides_the_exit_code() {
        let met = json!([{"met": true}]);
        let missed = json!([{"met": false}]);
        let stall = json!({"unanswered_records": 1, "outage": {"longest_ms": 11_000}});
        for (result, codes) in [
            (json!({"valid": true, "requirements": met}), [0, 0]),
            (json!({"interrupted": true}), [130, 1]),
            (
                json!({"interrupted": true, "verification": {"lost": 1}}),
                [1, 1],
            ),
            (json!({"workload": {}, "valid": false}), [3, 0]),
            (
                json!({"workload": {}, "valid": false, "requirements": met}),
                [3, 3],
            ),
            (
                json!({"workload": {}, "valid": false, "requirements": missed}),
                [4, 4],
            ),
            (json!({"peer": true, "requirements": missed}), [0, 0]),
            (json!({"work": "cold", "requirements": missed}), [1, 1]),
            (
                json!({"work": "open-loop", "slip": {"valid": false}}),
                [0, 0],
            ),
            (
                json!({"work": "neighbours", "neighbours": {"n": {"valid": false}}}),
                [3, 0],
            ),
            (json!({"work": "max-rate", "rate_per_second": 0}), [4, 4]),
            (
                json!({"work": "max-rate", "rate_per_second": 0, "peer": true}),
                [0, 0],
            ),
            (json!({"rate_per_second": 0, "points": [stall]}), [1, 1]),
            (json!({"rate_per_second": 9, "points": [stall]}), [0, 0]),
            (json!({"a": {"runs": [{}, stall]}}), [1, 1]),
            (
                json!({"workload": {}, "rounds": [{"slip": {"valid": false}}]}),
                [3, 0],
            ),
            (json!({"unsent_records": 1}), [1, 1]),
        ] {
            let found = [Source::Measured, Source::Saved].map(|source| {
                let outcome = check(&[Measured::of(&result)], source);
                outcome.map_or_else(|it| it.exit_code(), |()| 0)
            });
            assert_eq!(found, codes, "{result}");
        }
    }

    #[test]
    fn the_faults_of_runs_beside_the_reported_one_are_not_dropped() {
        let run =
            |rate: u32, resent: u32| json!({"workload": {"rate": rate}, "resent_batches": resent});
        let search = |first| json!({"rate_per_second": 9, "points": [first, run(9, 0)]});
        let probed = json!({"neighbours": {"n": {"pairs": [{"beside": run(9, 1)}]}}});
        for (result, wanted) in [
            (search(run(9, 1)), Some(Effect::Note)),
            (search(run(4, 1)), Some(Effect::Note)),
            (search(run(18, 1)), None),
            (json!({"warm_up_run": run(9, 1)}), Some(Effect::Disturbed)),
            (probed, Some(Effect::Disturbed)),
        ] {
            let found = Findings::of(&Measured::of(&result))
                .iter()
                .next()
                .map(|it| it.effect);
            assert_eq!(found, wanted, "{result}");
        }
    }
}
