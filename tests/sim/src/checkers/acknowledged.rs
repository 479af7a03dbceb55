//! Checks that the final audit finds every acknowledged record, unchanged and at its offset.
//!
//! Records below the log start offset count as deleted; the `log_start` checker verifies that their
//! deletion was requested. A topic with `durability=os` guarantees nothing across a power failure.

use std::collections::BTreeMap;

use crate::history::{Durability, Event, Fingerprint, History, LogName, RecordId, Seen, Shutdown};

/// The contents of one log according to the audit.
#[derive(Debug, Default)]
struct AuditedLog {
    log_start: i64,
    records: BTreeMap<i64, Seen>,
}

/// An acknowledged batch that must survive.
struct AckedBatch<'a> {
    log: LogName,
    first: RecordId,
    base_offset: i64,
    fingerprints: &'a [Fingerprint],
}

pub(super) fn check(history: &History) -> Vec<String> {
    let found = audit(history);
    let mut events = history.events();
    let doubt = if events.any(|(_, it)| matches!(it, Event::AuditBegan)) {
        ""
    } else {
        " (the run had no audit, so a missing record may only be unread)"
    };
    let mut violations = Vec::new();
    for acked in acked_batches(history) {
        let Some(found) = found.get(&acked.log) else {
            violations.push(format!("{} was not audited", acked.log));
            continue;
        };
        violations.extend(first_mismatch(&acked, found).map(|it| it + doubt));
    }
    violations
}

/// Collects the contents of every log from the last audit.
fn audit(history: &History) -> BTreeMap<LogName, AuditedLog> {
    let mut logs: BTreeMap<LogName, AuditedLog> = BTreeMap::new();
    for (_, event) in history.events() {
        match event {
            Event::AuditBegan => logs.clear(),
            Event::Ends { log, log_start, .. } => {
                logs.entry(*log).or_default().log_start = *log_start;
            }
            Event::Read {
                log,
                log_start,
                records,
                ..
            } => {
                let found = logs.entry(*log).or_default();
                found.log_start = found.log_start.max(*log_start);
                found
                    .records
                    .extend(records.iter().map(|seen| (seen.offset, *seen)));
            }
            _ => {}
        }
    }
    logs
}

fn acked_batches(history: &History) -> Vec<AckedBatch<'_>> {
    let (streams, doomed) = (history.streams(), history.doomed());
    let durabilities = history.durabilities();
    let is_weak = |log: LogName| durabilities.get(&log.topic) == Some(&Durability::Os);
    let mut batches = BTreeMap::new();
    let mut acked_batches: Vec<AckedBatch<'_>> = Vec::new();
    for (_, event) in history.events() {
        match event {
            Event::Sent {
                stream,
                first,
                fingerprints,
            } => {
                batches.insert((*stream, *first), fingerprints.as_slice());
            }
            Event::Acknowledged {
                stream,
                first,
                base_offset,
            } => {
                let (log, _) = streams[stream];
                let fingerprints = batches.get(&(*stream, *first));
                if let Some(fingerprints) = fingerprints
                    && !doomed.contains(&log.topic)
                {
                    acked_batches.push(AckedBatch {
                        log,
                        first: RecordId {
                            stream: *stream,
                            number: *first,
                        },
                        base_offset: *base_offset,
                        fingerprints,
                    });
                }
            }
            Event::Failed(Shutdown::PowerFailure) => {
                acked_batches.retain(|acked| !is_weak(acked.log));
                // A client may receive an acknowledgement after the power failure that voided it.
                batches.retain(|(stream, _), _| !is_weak(streams[stream].0));
            }
            _ => {}
        }
    }
    acked_batches
}

/// Describes the first record of a batch that is missing or different at its acknowledged offset.
fn first_mismatch(acked: &AckedBatch<'_>, found: &AuditedLog) -> Option<String> {
    let AckedBatch { log, first, .. } = acked;
    for (fingerprint, (number, offset)) in acked
        .fingerprints
        .iter()
        .zip((first.number..).zip(acked.base_offset..))
    {
        let record = RecordId { number, ..*first };
        if offset < found.log_start {
            continue;
        }
        match found.records.get(&offset) {
            None => return Some(format!("{log} lost offset {offset}, {record}")),
            Some(seen) if seen.record != Some(record) || seen.fingerprint != *fingerprint => {
                return Some(format!(
                    "{log} holds {seen:?} at offset {offset} instead of {record}"
                ));
            }
            Some(_) => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;

    fn after_audit(records: &[Seen], log_start: i64) -> Vec<String> {
        let mut events = valid_history();
        events.truncate(9);
        events.push(ends(9, log_start, 3));
        events.push(read(10, 3, records));
        check(&events.into())
    }

    #[test]
    fn a_lost_record_is_found() {
        let found = after_audit(&[seen(0, 0), seen(1, 1)], 0);
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("lost offset 2"), "{found:?}");
    }

    #[test]
    fn a_record_at_another_offset_is_found() {
        let found = after_audit(&[seen(0, 1), seen(1, 0), seen(2, 2)], 0);
        assert_eq!(found.len(), 1, "{found:?}");
    }

    #[test]
    fn a_changed_record_is_found() {
        let mut changed = seen(1, 1);
        changed.fingerprint.0 ^= 1;
        assert_eq!(after_audit(&[seen(0, 0), changed, seen(2, 2)], 0).len(), 1);
    }

    #[test]
    fn an_unaudited_log_is_found() {
        let mut events = valid_history();
        events.truncate(9);
        assert_eq!(check(&events.into()).len(), 2);
    }

    #[test]
    fn deletions_and_power_failures_with_durability_os_are_not_losses() {
        assert_eq!(after_audit(&[seen(2, 2)], 2), [] as [String; 0]);

        let mut events = valid_history();
        events.truncate(7);
        events.push(Event::TopicDeletionRequested { topic: TOPIC });
        events.push(Event::AuditBegan);
        assert_eq!(check(&events.into()), [] as [String; 0]);

        let mut events = valid_history();
        events[0] = created(Durability::Os);
        events.truncate(9);
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events[7] = Event::Failed(Shutdown::Kill);
        assert_eq!(check(&events.clone().into()).len(), 2);
        events[7] = Event::Failed(Shutdown::PowerFailure);
        events.swap(6, 7);
        assert_eq!(
            check(&events.into()),
            [] as [String; 0],
            "sent before the failure"
        );
    }
}
