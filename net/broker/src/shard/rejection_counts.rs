//! Counts the partitions of requests that were refused for good, by topic, API and error.

use std::cell::RefCell;
use std::collections::BTreeMap;

use controller::Image;
use types::{ErrorCode, TopicId};
use wire::api::ApiKey;

use crate::metrics::RejectionReport;

/// The number of counts above which a new one has no topic.
const COUNTS_MAX: usize = 1_000;

/// The topic is `None` if it does not exist, so a client cannot make up keys.
type Key = (Option<TopicId>, ApiKey, ErrorCode);

#[derive(Default)]
pub(crate) struct RejectionCounts(RefCell<BTreeMap<Key, u64>>);

impl RejectionCounts {
    pub(crate) fn add(&self, topic: Option<TopicId>, api: ApiKey, error: ErrorCode, count: u64) {
        let mut counts = self.0.borrow_mut();
        let has_room = counts.len() < COUNTS_MAX || counts.contains_key(&(topic, api, error));
        let topic = topic.filter(|_| has_room);
        *counts.entry((topic, api, error)).or_default() += count;
    }

    /// Forgets the counts of deleted topics, and returns the others.
    pub(crate) fn report(&self, image: &Image) -> Vec<RejectionReport> {
        let mut reports = Vec::new();
        self.0.borrow_mut().retain(|&(topic, api, error), count| {
            let topic = match topic.map(|id| image.topic(id)) {
                Some(Some(topic)) => topic.name.as_str().to_owned(),
                Some(None) => return false,
                None => String::new(),
            };
            reports.push(RejectionReport {
                topic,
                api,
                error,
                count: *count,
            });
            true
        });
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_limit_share_one_count_and_deleted_ones_make_room() {
        let counts = RejectionCounts::default();
        for number in (0..1_500_u128).chain(0..1) {
            let topic = Some(TopicId(number.to_be_bytes()));
            counts.add(topic, ApiKey::Produce, ErrorCode::InvalidRecord, 2);
        }
        assert_eq!(counts.0.borrow().len(), COUNTS_MAX + 1);
        let reports = counts.report(&Image::empty());
        let reports: Vec<_> = reports.iter().map(|it| (&*it.topic, it.count)).collect();
        assert_eq!(reports, [("", 1_000)]);
        assert_eq!(counts.0.borrow().len(), 1);
    }
}
