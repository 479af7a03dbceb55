//! Keeps a topic that has just been deleted out of the Metadata response that creates it again.
//!
//! Kafka creates a topic in the background, and responds that it is unknown. Some clients cannot
//! turn automatic creation off, and take that response as proof of a deletion. Any other new topic
//! is returned at once, which spares its producer a retry.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use types::{Monotonic, TopicName};

/// The number of deletions that a shard remembers, and for how long.
const TOPICS_MAX: usize = 1_000;
const AGE_MAX: Duration = Duration::from_mins(1);

/// The names of the topics that were deleted last, oldest first.
#[derive(Default)]
pub(crate) struct DeletedTopics(RefCell<VecDeque<(TopicName, Monotonic)>>);

impl DeletedTopics {
    pub(crate) fn add<'a>(&self, names: impl Iterator<Item = &'a TopicName>) {
        let mut deleted = self.0.borrow_mut();
        for name in names {
            if deleted.len() == TOPICS_MAX {
                deleted.pop_front();
            }
            deleted.push_back((name.clone(), runtime::now()));
        }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        let now = runtime::now();
        let deleted = self.0.borrow();
        let mut recent = (deleted.iter().rev()).take_while(|it| now.since(it.1) < AGE_MAX);
        recent.any(|it| it.0.as_str() == name)
    }
}
