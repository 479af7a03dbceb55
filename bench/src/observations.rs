//! Everything that a run observes, and the effect of each observation on its verdict.
//!
//! Each struct is taken apart without `..`, so a new field does not compile until it is judged here.

#![deny(unused_variables)]

use serde::Serialize;

use crate::incidents::{self, Incidents};
use crate::measured::{Measured, Observations, Slip, Threshold, WarmUp, Work};
use crate::observed::{Observed, Outage};
use crate::overload::Overload;
use crate::verification::Verification;

/// A broker that is only overloaded still acknowledges something in this time.
const STALL_S: f64 = 10.0;

/// The effect of a finding on a result, from the mildest to the most serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Effect {
    /// The figures hold, but the reader needs to know this.
    Note,
    /// The figures include the generator's own delay.
    Doubtful,
    /// The broker failed or throttled requests, and the run recovered.
    Disturbed,
    /// A queue grew, so the rate was not sustained.
    Overloaded,
    /// The figures leave out the worst records.
    Incomplete,
    /// A threshold was not met.
    Missed,
    /// The command could not finish its work.
    Stalled,
    Interrupted,
    /// The records are not known to be intact.
    Failed,
}

/// An observation that a clean run does not have.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: &'static str,
    pub(crate) effect: Effect,
    /// A sentence without its full stop.
    pub(crate) text: String,
}

/// Judges what a result has observed itself, apart from the runs that it contains.
pub(crate) fn judge(result: &Measured) -> Vec<Finding> {
    let mut judge = Judge {
        result,
        is_peer: result.peer,
        is_max_rate: result.is(Work::MaxRate),
        findings: Vec::new(),
    };
    match &result.damage {
        None => judge.all(result.observations.clone()),
        Some(error) => {
            let text = format!("NOT VERIFIED: the result is damaged: {error}");
            judge.add("verification", Effect::Failed, &text);
        }
    }
    judge.findings
}

struct Judge<'a> {
    result: &'a Measured,
    /// A peer is only a reference, so its speed does not fail a command.
    is_peer: bool,
    is_max_rate: bool,
    findings: Vec<Finding>,
}

impl Judge<'_> {
    fn all(&mut self, observations: Observations) {
        let Observations {
            verification,
            incidents,
            observed,
            missing_records,
            valid,
            slip,
            interrupted,
            requirements,
            rate_per_second,
            discarded_runs,
            not_measured,
            warm_up,
            connection_limit,
            other_runs,
        } = observations;
        self.verification(&verification);
        match incidents {
            Some(it) => self.incidents(it),
            None if self.result.is(Work::Run) && self.result.version.is_some() => {
                let text = "The version that saved this run did not record errors or throttling";
                self.add("not_observed", Effect::Note, text);
            }
            None => {}
        }
        self.observed(observed);
        for text in other_runs {
            self.add("other_runs", Effect::Note, &text);
        }
        self.lateness(valid, slip);
        self.requirements(requirements);
        self.fairness(warm_up, connection_limit);
        #[rustfmt::skip]
        self.counts(&[
            ("missing_records", Effect::Stalled, missing_records, "records did not arrive before --timeout"),
            ("discarded_runs", Effect::Note, discarded_runs, "runs were discarded because the generator was late"),
        ]);
        if interrupted {
            self.add(
                "interrupted",
                Effect::Interrupted,
                "The run was interrupted",
            );
        }
        if rate_per_second == Some(0) {
            let is_missed = self.is_max_rate && !self.is_peer && valid != Some(false);
            let effect = if is_missed {
                Effect::Missed
            } else {
                Effect::Overloaded
            };
            self.add("no_rate", effect, "No rate met the latency target");
        }
        for (name, reason) in not_measured {
            let text = format!("{name} was not measured: {reason}");
            self.add("not_measured", Effect::Stalled, &text);
        }
    }

    fn verification(&mut self, verification: &Verification) {
        let Verification {
            // `failure` judges these.
            lost: _,
            repeated: _,
            reordered: _,
            changed: _,
            error: _,
            // These describe the load, and say nothing about the broker.
            checked: _,
            foreign: _,
            unchecked,
            removed,
            dropped,
            unnumbered,
            retries,
        } = *verification;
        if let Some(text) = verification.failure() {
            self.add("verification", Effect::Failed, &text);
        }
        let unchecked = unchecked.saturating_add(removed);
        // These commands never know the producers, and judge the order by offsets.
        let only_reads = self.result.is(Work::Read);
        let unnumbered = if only_reads { 0 } else { unnumbered };
        #[rustfmt::skip]
        self.counts(&[
            ("unchecked_records", Effect::Note, unchecked, "records were not checked"),
            ("unnumbered_records", Effect::Note, unnumbered, "records have no sequence number, so their order was not checked"),
            ("read_back_retries", Effect::Note, retries, "reads failed after the measurement, and were retried"),
            ("dropped_records", Effect::Incomplete, dropped, "records were sent with acks=0 and not stored"),
        ]);
    }

    fn incidents(&mut self, incidents: Incidents) {
        let Incidents {
            errors,
            closed_connections,
            throttled_responses,
            throttle_ms_max,
        } = incidents;
        if let Some(text) = incidents::describe(&errors) {
            self.add("errors", Effect::Disturbed, &text);
        }
        let throttled = format!("responses had a throttle time of up to {throttle_ms_max} ms");
        #[rustfmt::skip]
        self.counts(&[
            ("closed_connections", Effect::Disturbed, closed_connections, "connections were closed"),
            ("throttled", Effect::Disturbed, throttled_responses, &throttled),
        ]);
    }

    fn outage(&mut self, outage: Outage, unanswered: u64) {
        let Outage {
            longest_ms,
            at_s: _,
            leader_changes,
        } = outage;
        #[rustfmt::skip]
        self.counts(&[
            ("leader_changes", Effect::Disturbed, leader_changes, "leader changes occurred"),
            ("unanswered_records", Effect::Incomplete, unanswered, "records were not acknowledged in time"),
        ]);
        let seconds = longest_ms / 1e3;
        if seconds >= STALL_S {
            let effect = if unanswered == 0 || self.is_peer {
                Effect::Disturbed
            } else {
                Effect::Stalled
            };
            self.add(
                "stall",
                effect,
                &format!("A partition stalled for {seconds:.0} s"),
            );
        }
    }

    fn observed(&mut self, observed: Observed) {
        let Observed {
            resent_batches,
            unanswered_records,
            unread_records,
            unsent_records,
            schedule_s,
            queue_growth_records,
            backlog_growth_records,
            catch_up_s,
            outage,
            duplicated_records,
        } = observed;
        self.outage(outage.unwrap_or_default(), unanswered_records);
        let Overload {
            producers_behind_s,
            consumers_behind_s,
        } = Overload::of(self.result, schedule_s, catch_up_s);
        for (kind, who, behind_s, growth) in [
            (
                "producer_queue",
                "broker",
                producers_behind_s,
                queue_growth_records,
            ),
            (
                "consumer_backlog",
                "consumers",
                consumers_behind_s,
                backlog_growth_records,
            ),
        ] {
            let evidence = match (behind_s, growth) {
                (Some(seconds), _) => format!("finished {seconds:.1} s late"),
                (None, 1..) => format!("fell at least {growth} records behind"),
                (None, 0) => continue,
            };
            let text = format!("The {who} could not keep up, and {evidence}");
            self.add(kind, Effect::Overloaded, &text);
        }
        let duplicated = duplicated_records.unwrap_or_default();
        let unsent = unsent_records.unwrap_or_default();
        #[rustfmt::skip]
        self.counts(&[
            ("resent_batches", Effect::Disturbed, resent_batches, "batches were resent"),
            ("duplicated_records", Effect::Disturbed, duplicated, "resent records were stored twice"),
            ("unread_records", Effect::Incomplete, unread_records, "records did not reach the consumers in time"),
            ("unsent_records", Effect::Stalled, unsent, "records were not sent or not acknowledged"),
        ]);
    }

    fn lateness(&mut self, is_valid: Option<bool>, slip: Slip) {
        let Slip {
            valid,
            late_percent,
        } = slip;
        let text = match (valid, is_valid) {
            (Some(false), _) => &format!("{late_percent:.1} % of the requests were sent late"),
            (_, Some(false)) if self.is_max_rate => {
                "The generator, not the broker, limited the rate"
            }
            (_, Some(false)) => "The generator was late",
            _ => return,
        };
        self.add("late_generator", Effect::Doubtful, text);
    }

    fn requirements(&mut self, requirements: Vec<Threshold>) {
        let effect = if self.is_peer {
            Effect::Note
        } else {
            Effect::Missed
        };
        for Threshold {
            requirement,
            met,
            measured,
        } in requirements
        {
            if !met {
                let text = format!("The requirement {requirement} was MISSED ({measured})");
                self.add("requirement", effect, &text);
            }
        }
    }

    fn fairness(&mut self, warm_up: Option<WarmUp>, connection_limit: Option<String>) {
        if let Some(WarmUp {
            cpu_us_per_record,
            flat: false,
        }) = warm_up
        {
            let reason = match cpu_us_per_record.len() {
                0 => "was not measured, which needs its process ID and 0.1 s of CPU time in a run",
                runs => &format!("was not flat after {runs} runs"),
            };
            let text = format!("It may not be warmed up, because its CPU time per record {reason}");
            self.add("warm_up", Effect::Note, &text);
        }
        if let Some(text) = connection_limit {
            self.add("connection_limit", Effect::Note, &text);
        }
    }

    /// Adds a finding for each count above zero.
    fn counts(&mut self, counts: &[(&'static str, Effect, u64, &str)]) {
        for &(kind, effect, count, what) in counts.iter().filter(|it| it.2 > 0) {
            self.add(kind, effect, &format!("{count} {what}"));
        }
    }

    fn add(&mut self, kind: &'static str, effect: Effect, text: &str) {
        // Parts of the text come from a file or a broker, and it is printed on terminals.
        let text = text.replace(char::is_control, " ");
        self.findings.push(Finding { kind, effect, text });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn judge(result: &Value) -> Vec<Finding> {
        super::judge(&Measured::of(result))
    }

    #[test]
    fn every_observation_has_its_documented_effect() {
        let result = json!({
            "work": "max-rate",
            "verification": {"lost": 1, "removed": 1, "dropped": 1, "unnumbered": 1, "retries": 1},
            "incidents": {
                "errors": [{"api": "Fetch", "code": 6, "count": 1}],
                "closed_connections": 1, "throttled_responses": 1,
            },
            "resent_batches": 1, "duplicated_records": 1, "unsent_records": 1, "discarded_runs": 1,
            "unanswered_records": 1, "unread_records": 1, "missing_records": 1,
            "outage": {"longest_ms": 10_000, "leader_changes": 1},
            "workload": {"rate": 100, "duration": 1}, "seconds": 9, "catch_up_s": 9,
            "series": [{"latency": {"p50_us": 1}, "end_to_end": {"p50_us": 1}}],
            "slip": {"valid": false}, "interrupted": true, "requirements": [{"met": false}],
            "rate_per_second": 0, "not_measured": {"a": "b"},
            "warm_up": WarmUp::default(), "connection_limit": "c", "other_runs": ["d"],
        });
        let row =
            |it: &Finding| format!("| `{}` | {} ", it.kind, json!(it.effect).as_str().unwrap());
        let old = judge(&json!({"work": "run", "version": "0.6.0"}));
        let found: Vec<_> = judge(&result).iter().chain(&old).map(row).collect();
        let page = include_str!("../../docs/verdicts.md");
        let table = page.split("<!-- findings -->").nth(1).unwrap();
        for row in &found {
            assert!(table.contains(row), "{row}");
        }
        assert_eq!(found.len(), table.matches("\n| `").count());
    }

    #[test]
    fn a_damaged_observation_is_a_failure() {
        let found = judge(&json!({"unread_records": "none"}));
        assert_eq!(found[0].effect, Effect::Failed);
    }
}
