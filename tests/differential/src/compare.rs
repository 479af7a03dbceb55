//! Compares two recordings of the same script.

use std::collections::BTreeSet;
use std::fmt;

use record::Batches;
use wire::api::ApiKey;

use crate::allowed::{is_allowed, is_allowed_in};
use crate::broker::{Outcome, Outcomes};
use crate::normalize::Normalizer;
use crate::script::{Script, Step};
use crate::tree::Tree;

/// The outcomes of one run, and the run's name.
#[derive(Debug)]
pub(crate) struct Recording {
    /// The name that replaced the script's placeholder.
    pub(crate) run: String,
    pub(crate) outcomes: Outcomes,
}

/// A step whose responses differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) step: Step,
    pub(crate) fields: Vec<FieldDifference>,
    /// The complete normalized responses.
    pub(crate) whole: [String; 2],
}

/// One field in which two responses differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldDifference {
    /// The field's path. It is empty if one side has no regular response.
    pub(crate) path: String,
    /// The values from the left and the right broker.
    pub(crate) sides: [String; 2],
}

impl Difference {
    /// Returns the differing paths without list indexes, so that similar differences can be counted
    /// together.
    pub(crate) fn kinds(&self) -> BTreeSet<String> {
        let kind = |field: &FieldDifference| {
            format!("{} {}", self.step.api.key, without_indexes(&field.path))
        };
        self.fields.iter().map(kind).collect()
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [left, right] = &self.whole;
        write!(f, "{}\n  left:  {left}\n  right: {right}", self.step)?;
        for FieldDifference {
            path,
            sides: [left, right],
        } in &self.fields
        {
            let at = if path.is_empty() { "the outcome" } else { path };
            write!(f, "\n  {at}: {left} on the left, {right} on the right")?;
        }
        Ok(())
    }
}

/// The result of comparing two recordings.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The number of steps compared.
    pub(crate) compared: usize,
    /// The number of steps skipped because a broker does not support them.
    pub(crate) unserved: usize,
    /// In step order.
    pub(crate) differences: Vec<Difference>,
}

/// Compares two recordings step by step. With `skip_unserved`, steps that either broker does not
/// support are skipped.
pub(crate) fn compare(
    script: &Script,
    recordings: [&Recording; 2],
    skip_unserved: bool,
) -> Comparison {
    let mut normalizers = recordings.map(|recording| Normalizer::new(&recording.run));
    let mut comparison = Comparison::default();
    for step in &script.steps {
        let [Some(left), Some(right)] = recordings.map(|r| r.outcomes.get(&step.id)) else {
            continue;
        };
        if skip_unserved && [left, right].contains(&&Outcome::Unserved) {
            comparison.unserved += 1;
            continue;
        }
        let [for_left, for_right] = &mut normalizers;
        let sides = [
            outcome_tree(step, left, for_left),
            outcome_tree(step, right, for_right),
        ];
        comparison.compared += 1;
        let ends = record_ends(right);
        let [left, right] = &sides;
        let mut fields = Vec::new();
        diff(step.api.key, "", [left, right], &ends, &mut fields);
        if !fields.is_empty() {
            let whole = [left.to_string(), right.to_string()];
            comparison.differences.push(Difference {
                step: step.clone(),
                fields,
                whole,
            });
        }
    }
    comparison
}

/// Converts an outcome to a tree, which is either the normalized response or the reason that there
/// is none.
fn outcome_tree(step: &Step, outcome: &Outcome, normalizer: &mut Normalizer) -> Tree {
    match outcome {
        Outcome::Response(response) => normalizer.normalize(step.id, step.api.key, response),
        Outcome::Early(response) => {
            let response = normalizer.normalize(step.id, step.api.key, response);
            Tree::Symbol(format!("early response: {response}"))
        }
        Outcome::Failed(reason) => Tree::Symbol(reason.clone()),
        Outcome::Unserved => Tree::Symbol("not supported".to_owned()),
    }
}

/// Returns the offset after the records of each partition in a Fetch response.
fn record_ends(outcome: &Outcome) -> Vec<i64> {
    let Outcome::Response(response) = outcome else {
        return Vec::new();
    };
    let end = |partition: &Tree| {
        let Tree::Bytes(records) = partition.at("records")? else {
            return None;
        };
        let last = Batches::new(records).map_while(Result::ok).last()?;
        Some(record::check_stored(last).ok()?.end_offset().get())
    };
    let topics = response.list_at("responses").iter();
    topics
        .flat_map(|topic| topic.list_at("partitions"))
        .filter_map(end)
        .collect()
}

fn without_indexes(path: &str) -> String {
    let words = path.split('.');
    let words: Vec<&str> = words
        .filter(|word| word.parse::<usize>().is_err())
        .collect();
    words.join(".")
}

/// Compares two trees recursively and appends the differing fields to `found`.
fn diff(
    key: ApiKey,
    path: &str,
    [left, right]: [&Tree; 2],
    record_ends: &[i64],
    found: &mut Vec<FieldDifference>,
) {
    let below = |word: &str| {
        if path.is_empty() {
            word.to_owned()
        } else {
            format!("{path}.{word}")
        }
    };
    let parents = [left, right];
    let sides = match (left, right) {
        (Tree::Fields(left), Tree::Fields(right)) if left.len() == right.len() => {
            for ((name, left), (_, right)) in left.iter().zip(right) {
                let path = below(name);
                if left != right && !is_allowed_in(key, &without_indexes(&path), parents) {
                    diff(key, &path, [left, right], record_ends, found);
                }
            }
            return;
        }
        (Tree::List(left), Tree::List(right)) if left.len() == right.len() => {
            for (index, (left, right)) in left.iter().zip(right).enumerate() {
                diff(
                    key,
                    &below(&index.to_string()),
                    [left, right],
                    record_ends,
                    found,
                );
            }
            return;
        }
        _ if left == right
            || is_allowed(key, &without_indexes(path), [left, right], record_ends) =>
        {
            return;
        }
        (Tree::List(left), Tree::List(right)) => {
            [left, right].map(|list| format!("{} elements", list.len()))
        }
        _ => [left, right].map(Tree::to_string),
    };
    found.push(FieldDifference {
        path: path.to_owned(),
        sides,
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::VersionedApi;
    use crate::script::Due;
    use crate::tree::body;

    fn script() -> Script {
        let api = VersionedApi {
            key: ApiKey::Heartbeat,
            version: 4,
        };
        let step = |id| Step {
            id,
            connection: 0,
            api,
            body: body! {},
            due: Due::Now,
            releases: Vec::new(),
        };
        Script {
            seed: 1,
            steps: vec![step(0), step(1)],
        }
    }

    fn recording(outcomes: [Outcome; 2]) -> Recording {
        Recording {
            run: "r00000".to_owned(),
            outcomes: (0..).zip(outcomes).collect(),
        }
    }

    fn responded(error_code: i16) -> Outcome {
        Outcome::Response(body! { throttle_time_ms: error_code, error_code: error_code })
    }

    #[test]
    fn a_higher_high_watermark_must_be_the_end_of_the_returned_records() {
        let mut builder = record::BatchBuilder::new(record::Compression::None);
        let record = record::NewRecord {
            timestamp: types::TimestampMs(0),
            key: None,
            value: None,
            headers: &[],
        };
        builder.push(&record).unwrap();
        let records = builder.build().unwrap();
        let fetched = |high_watermark: i64| {
            let partition = body! { high_watermark: high_watermark, records: records.clone() };
            body! { responses: vec![body! { partitions: vec![partition] }] }
        };
        let is_allowed = |kafka, riverrun| {
            let ends = record_ends(&Outcome::Response(fetched(riverrun)));
            let mut found = Vec::new();
            diff(
                ApiKey::Fetch,
                "",
                [&fetched(kafka), &fetched(riverrun)],
                &ends,
                &mut found,
            );
            found.is_empty()
        };
        assert!(is_allowed(0, 1));
        assert!(!is_allowed(0, 2) && !is_allowed(1, 2) && !is_allowed(2, 1));
    }

    #[test]
    fn only_the_differing_field_is_reported() {
        let left = recording([responded(0), responded(25)]);
        let right = recording([responded(0), responded(27)]);
        assert!(
            compare(&script(), [&left, &left], false)
                .differences
                .is_empty()
        );
        let comparison = compare(&script(), [&left, &right], true);
        assert_eq!(comparison.compared, 2);
        // The throttle time also differs, but that is allowed.
        let [difference] = comparison.differences.as_slice() else {
            panic!("one difference: {comparison:?}")
        };
        assert_eq!(difference.step.id, 1);
        let sides = ["25", "27"].map(str::to_owned);
        let path = "error_code".to_owned();
        assert_eq!(difference.fields, [FieldDifference { path, sides }]);
        let kind = "Heartbeat error_code".to_owned();
        assert_eq!(difference.kinds(), BTreeSet::from([kind]));
    }

    #[test]
    fn unsupported_steps_can_be_skipped() {
        let left = recording([responded(0), Outcome::Unserved]);
        let right = recording([responded(0), responded(1)]);
        let comparison = compare(&script(), [&left, &right], true);
        assert_eq!((comparison.compared, comparison.unserved), (1, 1));
    }

    #[test]
    fn early_and_missing_responses_are_differences() {
        let Outcome::Response(response) = responded(0) else {
            panic!("expected a response")
        };
        let right = [
            Outcome::Early(response),
            Outcome::Failed("the request timed out".to_owned()),
        ];
        let comparison = compare(
            &script(),
            [&recording([responded(0), responded(0)]), &recording(right)],
            false,
        );
        assert_eq!(comparison.differences.len(), 2);
        assert!(
            comparison
                .differences
                .iter()
                .all(|difference| difference.fields[0].path.is_empty())
        );
    }

    #[test]
    fn an_instead_rule_allows_only_its_own_pair() {
        let differ = |left: i16, right: i16| {
            let side = |min: i16| body! { supported_features: vec![body! { min_version: min }] };
            let mut found = Vec::new();
            let key = ApiKey::ApiVersions;
            diff(key, "", [&side(left), &side(right)], &[], &mut found);
            !found.is_empty()
        };
        assert!(!differ(7, 33) && !differ(58, 58));
        assert!(differ(33, 7) && differ(7, 58) && differ(58, 33));
    }

    #[test]
    fn lists_of_different_lengths_are_reported_by_length() {
        let mut found = Vec::new();
        diff(
            ApiKey::Metadata,
            "",
            [&body! { a: vec![1, 2] }, &body! { a: vec![1] }],
            &[],
            &mut found,
        );
        let sides = ["2 elements", "1 elements"].map(str::to_owned);
        let path = "a".to_owned();
        assert_eq!(found, [FieldDifference { path, sides }]);
    }
}
