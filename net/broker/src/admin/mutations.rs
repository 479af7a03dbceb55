//! Limits the partitions that a client creates and deletes: by `controller_mutation_rate` (KIP-599),
//! and by its user's share of the cluster. This runs on the node of the active controller.

use std::time::Duration;

use config::is_internal;
use controller::Image;
use server::Request;
use types::limits::{CLUSTER_PARTITIONS_MAX, CLUSTER_TOPICS_MAX, REQUEST_PARTITIONS_MAX};
use types::shares::exceeds_strict_share;
use types::{ErrorCode, Monotonic};
use wire::api::ApiKey;

use crate::api::{RequestContext, on, op};
use crate::shard::Terms;

/// The error code and message for one topic.
pub(super) type Failure = (ErrorCode, Option<String>);

/// The message is Kafka's.
const THROTTLED: &str = "The throttling quota has been exceeded.";

const SHARE_USED: &str = "the user has its share of the cluster's topics or partitions";

/// The changes that one item of a request makes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mutation {
    pub(super) new_topics: usize,
    pub(super) new_partitions: usize,
    pub(super) deleted_partitions: usize,
    /// The partitions that it creates if it succeeds although the image says that it cannot. A
    /// concurrent request has then created or deleted its topic.
    pub(super) unforeseen: usize,
}

impl Mutation {
    pub(super) fn creation(image: &Image, name: &str, partitions: usize) -> Self {
        // The controller refuses more.
        let partitions = partitions.min(REQUEST_PARTITIONS_MAX);
        let mut mutation = Self::default();
        if image.topic_named(name).is_some() {
            mutation.unforeseen = partitions;
        } else if !is_internal(name) {
            (mutation.new_topics, mutation.new_partitions) = (1, partitions);
        }
        mutation
    }

    fn amount(self) -> f64 {
        units(self.new_partitions + self.deleted_partitions)
    }
}

fn units(partitions: usize) -> f64 {
    f64::from(u32::try_from(partitions).unwrap_or(u32::MAX))
}

/// How a client that is in debt is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// The remaining topics get `THROTTLING_QUOTA_EXCEEDED`.
    Strict,
    /// The version lacks that code. The request waits until this time at most, and is then executed
    /// whole.
    Permissive(Monotonic),
    /// Like `Strict`, but the connection is not muted, because it only asked for metadata.
    Automatic,
}

/// The changes of one request.
pub(super) struct Mutations<'a> {
    context: &'a RequestContext<'a>,
    pace: Pace,
    /// The items that go to the controller.
    charged: Vec<Mutation>,
    /// Whether an item has got `THROTTLING_QUOTA_EXCEEDED`.
    is_throttled: bool,
}

impl<'a> Mutations<'a> {
    pub(super) fn of(
        context: &'a RequestContext<'a>,
        request: &Request,
        deadline: Monotonic,
    ) -> Self {
        let strict_version = match request.key {
            ApiKey::CreateTopics => 6,
            ApiKey::DeleteTopics => 5,
            _ => 3,
        };
        let pace = if request.version >= strict_version {
            Pace::Strict
        } else if context.session.is_forwarded() {
            // The sender has the requests of other clients waiting behind this one.
            Pace::Permissive(Monotonic::ZERO)
        } else {
            Pace::Permissive(deadline)
        };
        Self {
            pace,
            ..Self::automatic(context)
        }
    }

    pub(super) fn automatic(context: &'a RequestContext<'a>) -> Self {
        Self {
            context,
            pace: Pace::Automatic,
            charged: Vec::new(),
            is_throttled: false,
        }
    }

    /// Charges the valid items, and fails those that exceed the quota or the share.
    pub(super) async fn admit<T>(
        &mut self,
        parsed: &mut [Result<T, Failure>],
        mutation: impl Fn(&Image, &T) -> Mutation,
    ) {
        let (mut added, mut owned, mut has_paid) = ([0, 0], None, false);
        for item in parsed {
            let Ok(valid) = &*item else { continue };
            let mutation = mutation(&self.context.shard.image(), valid);
            let grown = [
                added[0] + mutation.new_topics,
                added[1] + mutation.new_partitions,
            ];
            let admitted =
                if mutation.new_partitions > 0 && self.exceeds_share(grown, &mut owned).await {
                    Err((ErrorCode::PolicyViolation, Some(SHARE_USED.to_owned())))
                } else if mutation.amount() > 0.0 {
                    self.charge(mutation.amount(), &mut has_paid).await
                } else {
                    Ok(())
                };
            match admitted {
                Ok(()) => {
                    added = grown;
                    self.charged.push(mutation);
                }
                Err(failure) => *item = Err(failure),
            }
        }
    }

    /// Refunds the items that the controller has refused, and charges those that have succeeded
    /// unforeseen. Those with an unknown result stay charged.
    pub(super) async fn settle<T, E, F>(self, executed: &Result<Vec<Result<T, E>>, F>) {
        let results = executed.iter().flatten().zip(self.charged);
        let corrections = results.map(|(result, mutation)| match result {
            Ok(_) => units(mutation.unforeseen),
            Err(_) => -mutation.amount(),
        });
        let correction = corrections.sum();
        let meter = &self.context.meter;
        let wait = meter.charge(correction, Terms::Always).await;
        if self.is_throttled || matches!(self.pace, Pace::Permissive(_)) {
            meter.throttle(wait.unwrap_or_default());
        }
    }

    async fn charge(&mut self, amount: f64, has_paid: &mut bool) -> Result<(), Failure> {
        let meter = &self.context.meter;
        let terms = match self.pace {
            Pace::Permissive(_) if *has_paid => Terms::Always,
            _ => Terms::UnlessInDebt,
        };
        while let Err(debt) = meter.charge(amount, terms).await {
            let end = runtime::now().after(debt.saturating_add(Duration::from_millis(1)));
            let code = match self.pace {
                Pace::Permissive(deadline) if end < deadline => {
                    runtime::sleep_until(end).await;
                    continue;
                }
                Pace::Permissive(_) | Pace::Automatic => ErrorCode::RequestTimedOut,
                Pace::Strict => {
                    self.is_throttled = true;
                    ErrorCode::ThrottlingQuotaExceeded
                }
            };
            return Err((code, Some(THROTTLED.to_owned())));
        }
        *has_paid = true;
        Ok(())
    }

    /// Returns whether this many more topics and partitions would exceed the user's share. `owned`
    /// caches what it has, which is counted only near the cluster's limits.
    async fn exceeds_share(&self, added: [usize; 2], owned: &mut Option<[usize; 2]>) -> bool {
        let context = self.context;
        let totals = {
            let image = context.shard.image();
            [image.topic_count(), image.partition_count()]
        };
        let exceeds = |own: [usize; 2]| {
            let mut limits = [CLUSTER_TOPICS_MAX, CLUSTER_PARTITIONS_MAX]
                .into_iter()
                .enumerate();
            limits.any(|(it, limit)| {
                added[it] > 0
                    && exceeds_strict_share(own[it] + added[it], totals[it] + added[it], limit)
            })
        };
        if context.is_unrestricted() || !exceeds(totals) {
            return false;
        }
        if owned.is_none() {
            *owned = Some(Box::pin(count_owned(context)).await);
        }
        owned.is_some_and(exceeds) && context.shard.image().acls().has_several_users()
    }
}

/// Counts the topics that the client could have created or grown, and their partitions.
async fn count_owned(context: &RequestContext<'_>) -> [usize; 2] {
    let (image, caller) = (context.shard.image().clone(), context.caller());
    let mut owned = [0, 0];
    let creates_any = caller.permits(&image, op::Create, on::Cluster);
    for topic in image.topics() {
        let name = topic.name.as_str();
        if creates_any
            || caller.permits(&image, op::Create, on::Topic(name))
            || caller.permits(&image, op::Alter, on::Topic(name))
        {
            owned = [owned[0] + 1, owned[1] + topic.partitions.len()];
        }
        runtime::yield_after_slice().await;
    }
    owned
}
