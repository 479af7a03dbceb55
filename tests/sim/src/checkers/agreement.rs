//! Checks that every read of an offset returns the same record, even across crashes.

use std::collections::BTreeMap;

use crate::history::{Event, History};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut known = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, event) in history.lasting() {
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

#[cfg(test)]
mod tests {
    use super::super::samples::*;
    use super::*;
    use crate::history::{Durability, Fault};

    #[test]
    fn another_record_at_an_offset_that_was_read_is_found() {
        let mut events = sound();
        events.push(read(12, 3, &[seen(1, 2)]));
        assert_eq!(check(&events.into()).len(), 1);
    }

    #[test]
    fn a_power_failure_may_change_what_no_sync_covered() {
        let mut events = sound();
        events.push(Event::Failed(Fault::PowerFailure));
        events.push(read(events.len(), 3, &[seen(1, 2)]));
        assert_eq!(check(&events.clone().into()).len(), 1);
        events[0] = created(Durability::Os);
        assert_eq!(check(&events.clone().into()), [] as [String; 0]);
        events.push(read(events.len(), 3, &[seen(1, 1)]));
        assert_eq!(check(&events.into()).len(), 1, "read twice since");
    }
}
