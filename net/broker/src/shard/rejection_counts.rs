//! Counts the partitions of requests that were refused for good, by topic, API and error.

use std::cell::RefCell;
use std::collections::BTreeMap;

use controller::Image;
use types::{ErrorCode, Monotonic, TopicId};
use wire::api::ApiKey;

use crate::metrics::RejectionReport;

/// The number of counts above which a new one has no topic.
const COUNTS_MAX: usize = 1_000;

/// The topic is `None` if it does not exist, so a client cannot make up keys.
type Key = (Option<TopicId>, ApiKey, ErrorCode);

/// Has the count of each key, and the time of its latest rejection.
#[derive(Default)]
pub(crate) struct RejectionCounts(RefCell<BTreeMap<Key, (u64, Monotonic)>>);

impl RejectionCounts {
    pub(crate) fn add(&self, now: Monotonic, (topic, api, error): Key, count: u64) {
        let mut counts = self.0.borrow_mut();
        let has_room = counts.len() < COUNTS_MAX || counts.contains_key(&(topic, api, error));
        let topic = topic.filter(|_| has_room);
        let entry = counts.entry((topic, api, error)).or_insert((0, now));
        *entry = (entry.0 + count, now);
    }

    /// Forgets the counts of deleted topics, and returns the others.
    pub(crate) fn report(&self, now: Monotonic, image: &Image) -> Vec<RejectionReport> {
        let mut reports = Vec::new();
        let mut counts = self.0.borrow_mut();
        counts.retain(|&(topic, api, error), &mut (count, latest)| {
            let topic = match topic.map(|id| image.topic(id)) {
                Some(Some(topic)) => topic.name.as_str().to_owned(),
                Some(None) => return false,
                None => String::new(),
            };
            reports.push(RejectionReport {
                topic,
                api,
                error,
                count,
                age: now.since(latest),
            });
            true
        });
        reports
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn topics_beyond_the_limit_share_one_count_and_deleted_ones_make_room() {
        let counts = RejectionCounts::default();
        let second = |it| Monotonic::from_start(Duration::from_secs(it));
        for number in (0..1_500).chain(0..1) {
            let topic = Some(TopicId(u128::from(number).to_be_bytes()));
            let key = (topic, ApiKey::Produce, ErrorCode::InvalidRecord);
            counts.add(second(number), key, 2);
        }
        assert_eq!(counts.0.borrow().len(), COUNTS_MAX + 1);
        let reports = counts.report(second(1_506), &Image::empty());
        assert_eq!(reports[0].age, Duration::from_secs(7));
        let reports: Vec<_> = reports.iter().map(|it| (&*it.topic, it.count)).collect();
        assert_eq!(reports, [("", 1_000)]);
        assert_eq!(counts.0.borrow().len(), 1);
    }
}
