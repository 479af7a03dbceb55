//! What the load generator found when it checked the records of a run.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Numbers of records, as in the object `verification` of the generator's result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verification {
    /// Zero if the generator checked nothing, which says nothing about the broker.
    pub(crate) checked: u64,
    pub(crate) lost: u64,
    pub(crate) repeated: u64,
    pub(crate) reordered: u64,
    pub(crate) changed: u64,
}

impl Verification {
    /// Reads a result of the generator, including the runs that `sweep` and `max-rate` nest in it.
    ///
    /// Fails if an object `verification` lacks one of the numbers.
    pub(crate) fn of(result: &Value) -> Result<Self, serde_json::Error> {
        let number = |name: &str| result.get(name).and_then(Value::as_u64).unwrap_or(0);
        let mut found = Self::default();
        if let Some(object) = result.get("verification").filter(|it| !it.is_null()) {
            found = Self::deserialize(object)?;
        } else {
            // An older generator only compares offsets. A record that it sent again, or that was
            // not acknowledged in time, is rightly in the log without an acknowledgement.
            if number("resent_batches") == 0 && number("unanswered_records") == 0 {
                found.repeated = number("duplicated_records");
            }
            let points = result.get("points").and_then(Value::as_array);
            for point in points.into_iter().flatten() {
                found.add(Self::of(point)?);
            }
        }
        found.lost = found.lost.max(number("lost_records"));
        Ok(found)
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.checked = self.checked.saturating_add(other.checked);
        self.lost = self.lost.saturating_add(other.lost);
        self.repeated = self.repeated.saturating_add(other.repeated);
        self.reordered = self.reordered.saturating_add(other.reordered);
        self.changed = self.changed.saturating_add(other.changed);
    }

    /// Returns each kind of violation with its number of records.
    pub(crate) fn counts(self) -> [(&'static str, u64); 4] {
        [
            ("lost", self.lost),
            ("repeated", self.repeated),
            ("reordered", self.reordered),
            ("changed", self.changed),
        ]
    }

    pub(crate) fn is_violated(self) -> bool {
        self.counts().iter().any(|(_, count)| *count > 0)
    }

    /// Describes the violations, as in "lost 5 records and repeated 1 record".
    pub(crate) fn violations(self) -> String {
        let counts = self.counts().into_iter().filter(|(_, count)| *count > 0);
        let parts = counts.map(|(verb, count)| match count {
            1 => format!("{verb} 1 record"),
            _ => format!("{verb} {count} records"),
        });
        parts.collect::<Vec<_>>().join(" and ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn violations(result: &Value) -> String {
        Verification::of(result).unwrap().violations()
    }

    #[test]
    fn an_older_generator_checks_nothing_but_its_findings_count() {
        let clean = json!({"lost_records": 0, "duplicated_records": 0});
        assert_eq!(Verification::of(&clean).unwrap(), Verification::default());
        let both = json!({"lost_records": 5, "duplicated_records": 1});
        assert_eq!(violations(&both), "lost 5 records and repeated 1 record");
        let resent = json!({"duplicated_records": 1, "resent_batches": 1});
        assert_eq!(violations(&resent), "");
    }

    #[test]
    fn the_points_of_a_sweep_are_added() {
        let counts = json!({"checked": 9, "lost": 0, "repeated": 0, "reordered": 2, "changed": 0});
        let point = json!({"verification": counts});
        let sweep = json!({"points": [point, point]});
        assert_eq!(violations(&sweep), "reordered 4 records");
    }

    #[test]
    fn a_missing_number_is_not_zero() {
        let partial = json!({"verification": {"checked": 9, "lost": 0}});
        assert!(Verification::of(&partial).is_err());
    }
}
