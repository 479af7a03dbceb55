//! Checks that the log start offset only advances, never passes the requested offset, and survives
//! once its deletion is acknowledged.
//!
//! A log start offset that was observed but not acknowledged may go back after an unclean shutdown.

use std::collections::BTreeMap;

use super::watermark::RunningMax;
use crate::history::{Event, History, LogName, Mark};

#[derive(Debug, Default)]
struct Start {
    /// The acknowledged log start offset, a lower bound for all later responses.
    acknowledged: RunningMax,
    /// The log start offset that the current process has reported, a lower bound for its later
    /// responses.
    reported: RunningMax,
    /// The highest offset in any DeleteRecords request.
    requested: i64,
}

pub(super) fn check(history: &History) -> Vec<String> {
    let mut logs: BTreeMap<LogName, Start> = BTreeMap::new();
    let mut violations = Vec::new();
    for (now, event) in history.events() {
        match event {
            Event::PrefixDeletionRequested { log, below } => {
                let start = logs.entry(*log).or_default();
                start.requested = start.requested.max(*below);
            }
            Event::PrefixDeleted { log, log_start } => {
                let start = logs.entry(*log).or_default();
                violations.extend(check_start(start, *log, now, *log_start));
                start.acknowledged.raise(now, *log_start);
            }
            Event::Read {
                log,
                requested_at,
                log_start,
                ..
            }
            | Event::Ends {
                log,
                requested_at,
                log_start,
                ..
            } => {
                let start = logs.entry(*log).or_default();
                violations.extend(check_start(start, *log, *requested_at, *log_start));
                start.reported.raise(now, *log_start);
            }
            Event::Failed(_) => {
                for start in logs.values_mut() {
                    start.reported = RunningMax::default();
                }
            }
            _ => {}
        }
    }
    violations
}

fn check_start(start: &Start, log: LogName, requested_at: Mark, log_start: i64) -> Option<String> {
    let lower_bound = start
        .acknowledged
        .at(requested_at)
        .max(start.reported.at(requested_at));
    if log_start < lower_bound {
        return Some(format!(
            "{log} starts at {log_start} after it started at {lower_bound}"
        ));
    }
    let furthest = start.requested;
    (log_start > furthest).then(|| {
        format!("{log} starts at {log_start}, but deletion was requested only up to {furthest}")
    })
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;
    use crate::history::Shutdown;

    fn deletion(below: i64) -> [Event; 2] {
        [
            Event::PrefixDeletionRequested { log: LOG, below },
            Event::PrefixDeleted {
                log: LOG,
                log_start: below,
            },
        ]
    }

    #[test]
    fn a_start_that_falls_back_is_found() {
        let mut events = valid_history();
        events.extend(deletion(2));
        events.push(ends(14, 2, 3));
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events.push(ends(15, 0, 3));
        assert_eq!(check(&events.into()).len(), 1);
    }

    #[test]
    fn an_unacknowledged_start_may_fall_back_after_a_crash() {
        let [requested, deleted] = deletion(2);
        let mut events = valid_history();
        events.extend([requested, ends(13, 2, 3), ends(14, 0, 3)]);
        assert_eq!(check(&events.clone().into()).len(), 1);
        events.insert(14, Event::Failed(Shutdown::Kill));
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events.insert(14, deleted);
        events.push(ends(16, 0, 3));
        assert_eq!(check(&events.into()).len(), 1);
    }

    #[test]
    fn the_response_to_an_earlier_request_may_be_stale() {
        let mut events = valid_history();
        events.extend(deletion(2));
        events.push(ends(12, 0, 3));
        assert_eq!(check(&events.into()), [] as [String; 0]);
    }

    #[test]
    fn a_start_beyond_the_requested_offset_is_found() {
        let mut events = valid_history();
        events.push(ends(12, 1, 3));
        assert_eq!(check(&events.into()).len(), 1);
    }
}
