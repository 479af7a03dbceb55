//! Checks that each offset holds one record, and that each idempotent record has one offset.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Delivery, Event, History, RecordId};

/// Checks that every read of an offset returns the same record, even across crashes.
pub(super) fn check_agreement(history: &History) -> Vec<String> {
    let mut known = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, event) in history.reliable_events() {
        let Event::Read { log, records, .. } = event else {
            continue;
        };
        for seen in records {
            let before = *known.entry((*log, seen.offset)).or_insert(*seen);
            if before != *seen {
                violations.push(format!("{log} returned {before:?}, later {seen:?}"));
            }
        }
    }
    violations
}

/// Checks that no record of an idempotent producer appears twice in its log.
pub(super) fn check_duplicates(history: &History) -> Vec<String> {
    let streams = history.streams();
    let mut offsets: BTreeMap<RecordId, BTreeSet<i64>> = BTreeMap::new();
    for (_, event) in history.reliable_events() {
        let Event::Read { log, records, .. } = event else {
            continue;
        };
        for seen in records {
            let Some(record) = seen.record else { continue };
            if streams.get(&record.stream) == Some(&(*log, Delivery::Idempotent)) {
                offsets.entry(record).or_default().insert(seen.offset);
            }
        }
    }
    let duplicated = offsets.into_iter().filter(|(_, offsets)| offsets.len() > 1);
    duplicated
        .map(|(record, offsets)| format!("{record} is at offsets {offsets:?}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;
    use crate::history::{Durability, Shutdown};

    #[test]
    fn a_different_record_at_a_previously_read_offset_is_found() {
        let mut events = valid_history();
        events.push(read(12, 3, &[seen(1, 2)]));
        assert_eq!(check_agreement(&events.into()).len(), 1);
    }

    #[test]
    fn a_power_failure_may_change_unsynced_records() {
        let mut events = valid_history();
        events.push(Event::Failed(Shutdown::PowerFailure));
        events.push(read(events.len(), 3, &[seen(1, 2)]));
        assert_eq!(check_agreement(&events.clone().into()).len(), 1);
        events[0] = created(Durability::Os);
        assert_eq!(check_agreement(&events.clone().into()), [] as [String; 0]);
        events.push(read(events.len(), 3, &[seen(1, 1)]));
        assert_eq!(check_agreement(&events.into()).len(), 1, "read twice since");
    }

    fn doubled(delivery: Delivery) -> Vec<String> {
        let mut events = valid_history();
        events[1] = opened(delivery);
        events.push(read(12, 4, &[seen(3, 1)]));
        check_duplicates(&events.into())
    }

    #[test]
    fn a_record_at_two_offsets_is_found() {
        let found = doubled(Delivery::Idempotent);
        assert_eq!(found, ["record 1 of stream 1 is at offsets {1, 3}"]);
    }

    #[test]
    fn a_non_idempotent_producer_may_write_duplicates() {
        assert_eq!(doubled(Delivery::AtLeastOnce), [] as [String; 0]);
    }
}
