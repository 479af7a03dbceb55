//! Checks that the high watermark never falls below an earlier reported value or below an
//! acknowledged record.
//!
//! In a cluster this holds only for ListOffsets. As in Kafka, a new leader's Fetch responses carry
//! the high watermark that it knows, which may be stale.

use std::collections::BTreeMap;

use crate::history::{Durability, Event, History, LogName, Mark};

/// A running maximum that can be queried at any point in the history.
#[derive(Debug, Default)]
pub(super) struct RunningMax(Vec<(Mark, i64)>);

impl RunningMax {
    /// Records a value. `now` must not precede that of an earlier call.
    pub(super) fn raise(&mut self, now: Mark, to: i64) {
        if self.0.last().is_none_or(|(_, highest)| *highest < to) {
            self.0.push((now, to));
        }
    }

    /// Returns the highest value recorded before `mark`, or 0 if there is none.
    pub(super) fn at(&self, mark: Mark) -> i64 {
        let before = self.0.partition_point(|(at, _)| *at < mark);
        before.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}

pub(super) fn check(history: &History) -> Vec<String> {
    let streams = history.streams();
    let durabilities = history.durabilities();
    let mut lower_bounds: BTreeMap<LogName, RunningMax> = BTreeMap::new();
    let mut counts = BTreeMap::new();
    let mut violations = Vec::new();
    let is_cluster = history.events().any(|(_, it)| *it == Event::ClusterBegan);
    for (now, event) in history.reliable_events() {
        match event {
            Event::Read { .. } if is_cluster => {}
            Event::Sent {
                stream,
                first,
                fingerprints,
            } => {
                let count = i64::try_from(fingerprints.len()).expect("batches are small");
                counts.insert((*stream, *first), count);
            }
            Event::Acknowledged {
                stream,
                first,
                base_offset,
            } => {
                let (log, _) = streams[stream];
                // With `durability=os`, an acknowledgement may arrive after the power failure that
                // voided it.
                if durabilities.get(&log.topic) != Some(&Durability::Os) {
                    let end = base_offset + counts[&(*stream, *first)];
                    lower_bounds.entry(log).or_default().raise(now, end);
                }
            }
            Event::Read {
                log,
                requested_at,
                high_watermark,
                ..
            }
            | Event::Ends {
                log,
                requested_at,
                high_watermark,
                ..
            } => {
                let lower_bounds = lower_bounds.entry(*log).or_default();
                let least = lower_bounds.at(*requested_at);
                if *high_watermark < least {
                    violations.push(format!("{log} ends at {high_watermark}, below {least}"));
                }
                lower_bounds.raise(now, *high_watermark);
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;

    #[test]
    fn a_watermark_below_an_acknowledged_record_is_found() {
        let mut events = valid_history();
        events[9] = ends(9, 0, 2);
        assert_eq!(check(&events.into()).len(), 1);
    }

    #[test]
    fn a_watermark_below_an_earlier_one_is_found() {
        let mut events = vec![created(Durability::Os), ends(1, 0, 7), ends(2, 0, 6)];
        assert_eq!(check(&events.clone().into()).len(), 1);
        events[2] = ends(1, 0, 6);
        assert_eq!(
            check(&events.into()),
            [] as [String; 0],
            "requested concurrently"
        );
    }

    #[test]
    fn the_running_maximum_can_be_read_at_any_mark() {
        let mut running_max = RunningMax::default();
        running_max.raise(Mark(3), 10);
        running_max.raise(Mark(5), 9);
        running_max.raise(Mark(7), 11);
        let at = [0, 3, 4, 7, 8].map(|mark| running_max.at(Mark(mark)));
        assert_eq!(at, [0, 0, 10, 10, 11]);
    }
}
