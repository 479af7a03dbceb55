//! The load generator's own verdict on a run. See docs/verdicts.md.

use serde::Deserialize;
use serde_json::Value;

/// One observation of a run, as the generator has judged it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Finding {
    pub(crate) kind: String,
    pub(crate) effect: Effect,
    pub(crate) text: String,
}

impl Finding {
    /// Returns what a finding of `prepare` means for the scenario. Its speed is not measured, but the
    /// head may not fail more requests or leave out more records there than the base.
    pub(crate) fn in_preparation(&self) -> Option<Self> {
        match self.effect {
            Effect::Note | Effect::Doubtful | Effect::Overloaded => None,
            Effect::Disturbed | Effect::Incomplete => Some(Self {
                kind: format!("prepare/{}", self.kind),
                effect: Effect::Disturbed,
                text: format!("{} during `prepare`", self.text),
            }),
        }
    }
}

/// What a finding means for a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Effect {
    Note,
    /// The generator was late, so the run is discarded.
    Doubtful,
    /// Requests failed or were throttled. The head may not do this more than the base.
    Disturbed,
    /// The broker did not sustain the rate. The head may not do this more than the base.
    Overloaded,
    /// The figures do not describe the whole load. An effect that a later generator adds is read as
    /// this one, so it cannot pass.
    #[serde(other)]
    Incomplete,
}

/// The counts from which the findings of a generator up to 0.6.0 follow.
const COUNTS: [(&str, Effect, &str); 5] = [
    (
        "/unanswered_records",
        Effect::Incomplete,
        "a run left records unacknowledged",
    ),
    (
        "/unread_records",
        Effect::Incomplete,
        "a run left records unread",
    ),
    (
        "/verification/dropped",
        Effect::Incomplete,
        "a run did not store all records",
    ),
    ("/resent_batches", Effect::Disturbed, "batches were resent"),
    (
        "/duplicated_records",
        Effect::Disturbed,
        "records were duplicated",
    ),
];

/// The counts that say how often a run was disturbed, and what they count.
pub(crate) const FAULT_COUNTS: [(&str, &str); 6] = [
    ("/resent_batches", "resent batches"),
    ("/duplicated_records", "duplicated records"),
    ("/incidents/errors", "error responses"),
    ("/incidents/closed_connections", "closed connections"),
    ("/incidents/throttled_responses", "throttled responses"),
    ("/outage/leader_changes", "leader changes"),
];

/// Reads the findings of a result. Fails if they are malformed.
pub(crate) fn findings(result: &Value) -> Result<Vec<Finding>, serde_json::Error> {
    result
        .get("findings")
        .map_or_else(|| Ok(derived(result)), Vec::deserialize)
}

fn derived(result: &Value) -> Vec<Finding> {
    let mut found = Vec::new();
    if result["failure"].is_string() {
        found.push((
            "/failure",
            Effect::Incomplete,
            "the records of a run could not be verified",
        ));
    }
    if result["valid"] == false || result["slip"]["valid"] == false {
        found.push(("/valid", Effect::Doubtful, "the generator was late"));
    }
    let count = |pointer| result.pointer(pointer).and_then(Value::as_f64);
    found.extend(COUNTS.into_iter().filter(|it| count(it.0) > Some(0.0)));
    let finding = |(kind, effect, text): (&str, Effect, &str)| Finding {
        kind: kind.to_owned(),
        effect,
        text: text.to_owned(),
    };
    found.into_iter().map(finding).collect()
}
