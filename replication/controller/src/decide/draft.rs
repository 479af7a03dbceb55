//! A decision in progress. The items of a request are validated in order, each against the image
//! that results from the earlier ones.

use std::borrow::Cow;
use std::collections::BTreeSet;

use types::{BrokerEpoch, NodeId, TimestampMs};

use crate::error::DecideError;
use crate::image::{Broker, Image};
use crate::record::Record;
use crate::request::{Decision, Mode, Reply};
use crate::schema::ConfigSchema;
use crate::settings::Settings;

/// The inputs available to a rule.
pub(crate) struct Context<'a> {
    pub(crate) now: TimestampMs,
    pub(crate) image: &'a Image,
    pub(crate) settings: &'a Settings,
    pub(crate) schema: &'a dyn ConfigSchema,
}

impl Context<'_> {
    /// Limits the number of partitions that one request creates or moves.
    pub(crate) fn check_request_size(&self, want: usize) -> Result<(), DecideError> {
        let max = self.settings.request_partitions_max;
        if want > max {
            return Err(DecideError::RequestTooLarge { want, max });
        }
        Ok(())
    }
}

/// The records decided so far and the resulting image.
pub(crate) struct Draft<'a> {
    current: &'a Image,
    image: Cow<'a, Image>,
    records: Vec<Record>,
    /// The number of records applied to `image`. They are applied lazily, so that a request with a
    /// single item does not copy the image.
    applied: usize,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(context: &Context<'a>) -> Self {
        Self {
            current: context.image,
            image: Cow::Borrowed(context.image),
            records: Vec::new(),
            applied: 0,
        }
    }

    /// Returns the image that the decision started from.
    pub(crate) fn current(&self) -> &'a Image {
        self.current
    }

    /// Returns the image with all records so far applied.
    pub(crate) fn image(&mut self) -> &Image {
        for record in &self.records[self.applied..] {
            let applied = self.image.to_mut().apply(record);
            applied.expect("the record was checked when it was pushed");
        }
        self.applied = self.records.len();
        &self.image
    }

    /// Adds a record.
    ///
    /// Panics if the record cannot be applied to the image. Such a record must never reach the log,
    /// where it would prevent every later start (invariant 4 of the crate).
    pub(crate) fn push(&mut self, record: Record) {
        let checked = self.image().check(&record);
        checked.expect("a decided record must be valid for its image");
        self.records.push(record);
    }

    /// Adds records that do not depend on each other. All of them are checked against the same
    /// image, which avoids copying it.
    ///
    /// Panics under the same condition as [`Self::push`].
    pub(crate) fn push_independent(&mut self, records: Vec<Record>) {
        let image = self.image();
        for record in &records {
            let checked = image.check(record);
            checked.expect("a decided record must be valid for its image");
        }
        self.records.extend(records);
    }

    pub(crate) fn finish(self, mode: Mode, reply: Reply) -> Decision {
        let records = match mode {
            Mode::Commit => self.records,
            Mode::ValidateOnly => Vec::new(),
        };
        Decision { records, reply }
    }
}

/// Returns the items that occur more than once.
pub(crate) fn duplicates<T: Ord>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut once = BTreeSet::new();
    let mut more = BTreeSet::new();
    for item in items {
        if let Some(item) = once.replace(item) {
            more.insert(item);
        }
    }
    more
}

/// Returns the broker if `epoch` is that of its current registration.
pub(crate) fn check_epoch(
    image: &Image,
    node: NodeId,
    epoch: BrokerEpoch,
) -> Result<&Broker, DecideError> {
    let broker = image.broker(node);
    let broker = broker.ok_or(DecideError::BrokerNotRegistered { node })?;
    if broker.epoch != epoch {
        let current = Some(broker.epoch);
        return Err(DecideError::StaleBrokerEpoch { node, current });
    }
    Ok(broker)
}
