//! The loop of a fetch: it lists the partitions that have news, reads them, and waits for more.

use std::cell::RefCell;

use server::{Reservation, ResponseBudget};
use types::mutants::HAS_MUTANTS;
use types::{ByteCount, Offset, TopicPartition};
use wire::messages::fetch::RequestView;

use super::minimum::Minimum;
use super::read::{ReadPlan, ReadResults, limit_of};
use super::session::{Entry, FetchParams, PartitionRef, Plan, Sessions, TopicRef};
use super::wait::{self, Deadline};
use super::watchlist::{Basis, Reader, Watchlist};
use crate::api::{RequestContext, affinity, partition_id, resolve};
use crate::partition::{Isolation, Wants};
use crate::shard::{Awaited, WaitPart};

/// The first version that identifies topics by ID.
pub(super) const TOPIC_ID_VERSION: i16 = 13;

/// The first version that lets a consumer fetch from a follower (KIP-392).
const FOLLOWER_FETCH_VERSION: i16 = 11;

/// The size limit of a response, regardless of the client's `max_bytes`.
pub(crate) const RESPONSE_SIZE_MAX: ByteCount = ByteCount::mib(64);

/// One fetch, from the opening of its session until its response.
pub(super) struct Fetch<'a> {
    pub(super) context: &'a RequestContext<'a>,
    pub(super) sessions: &'a RefCell<Sessions>,
    pub(super) view: &'a RequestView,
    pub(super) plan: &'a mut Plan,
    pub(super) watchlist: &'a mut Watchlist,
}

/// Which partitions of a fetch its plan has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listed {
    All,
    /// The others are at rest.
    Some,
    /// The session has ended or moved on, so the others are unknown.
    Last,
}

impl Fetch<'_> {
    /// Reads until there is enough data, a partition fails, or the deadline passes. Also returns the
    /// memory reserved for the response.
    pub(super) async fn gather(
        &mut self,
        budget: &ResponseBudget,
        deadline: Deadline,
    ) -> (ReadPlan, ReadResults, Reservation) {
        let (context, view, shard) = (self.context, self.view, self.context.shard);
        let (size_min, size_max) = self.sizes().await;
        let reader = reader(view);
        let mut minimum = (size_min > 1).then(|| Minimum::new(size_min));
        let (mut last, mut delivery) = (None, None);
        self.forget();
        loop {
            if let Some(minimum) = &minimum {
                minimum.begin(self.watchlist);
            }
            let is_first = last.is_none();
            let (listed, is_same) = self.list(is_first, minimum.as_ref().map(|_| size_max));
            let read_plan = last.take().filter(|_| is_same).unwrap_or_else(|| {
                let listed = (&self.plan.entries[..], listed == Listed::All);
                ReadPlan::plan(
                    context,
                    self.watchlist,
                    listed,
                    reader,
                    view.rack_id(),
                    size_max,
                )
            });
            if is_first {
                affinity::record_request(shard, context.session, self.watchlist.two_owners());
            }
            if minimum.is_some() {
                Minimum::open_slots(&read_plan, self.watchlist);
            }
            let gathering = read_plan.gather_within(shard, self.watchlist, delivery, budget);
            let (gathered, memory) = gathering.await;
            let enough = gathered.size.0 >= size_min
                || gathered.is_urgent
                || listed == Listed::Last
                || (listed == Listed::All && read_plan.is_empty())
                || (minimum.as_ref()).is_some_and(|it| it.is_met(&read_plan, &gathered));
            if enough || deadline.has_passed(budget) || shard.is_stopping() {
                if let Some(minimum) = minimum {
                    minimum.end(self.watchlist);
                }
                read_plan.settle(self.watchlist, &gathered);
                return (read_plan, gathered, memory);
            }
            let wants = match &mut minimum {
                Some(minimum) => minimum.wait_for_rest(&read_plan, self.watchlist, &gathered),
                None => Wants::Batches,
            };
            let mut parts = Vec::new();
            if HAS_MUTANTS {
                parts.extend(read_plan.positions(&gathered));
                self.add_resting(&mut parts, size_max);
            }
            drop((gathered, memory));
            last = Some(read_plan);
            let awaited = (wants, Awaited { parts, size_min });
            delivery = wait::for_data(shard, self.watchlist, awaited, budget, deadline).await;
        }
    }

    fn forget(&mut self) {
        for forgotten in self.view.forgotten() {
            if let Ok(topic) = resolve(&self.context.shard.image(), &forgotten.topic) {
                let ids = (forgotten.partitions).filter_map(|it| partition_id(topic.id, it));
                ids.for_each(|it| self.watchlist.forget(it));
            }
        }
    }

    /// Returns the least and the most bytes of the response.
    async fn sizes(&self) -> (u64, ByteCount) {
        let meter = &self.context.meter;
        let allowed = match meter.fetch_size_max() {
            // The response will have no records, so it reads as little as it can, and does not wait.
            Some(_) if !meter.debt().await.is_zero() => ByteCount::ZERO,
            Some(allowed) => allowed.min(RESPONSE_SIZE_MAX),
            None => RESPONSE_SIZE_MAX,
        };
        let size_max = u64::try_from(self.view.max_bytes())
            .unwrap_or(0)
            .min(allowed.0);
        let size_min = u64::try_from(self.view.min_bytes())
            .unwrap_or(0)
            .min(size_max);
        // The first batch is sent regardless of the limit (KIP-74).
        (size_min, ByteCount(size_max.max(1)))
    }

    /// Begins a check, and brings the plan's partitions up to date. Also returns whether their last
    /// validation still holds.
    ///
    /// The client chooses how long it waits. Meanwhile, the leader may change, or the client may lose
    /// its permission.
    fn list(&mut self, is_first: bool, size_max: Option<ByteCount>) -> (Listed, bool) {
        let (plan, view, image) = (&mut *self.plan, self.view, self.context.shard.image());
        let basis = Basis {
            session: (plan.id, plan.epoch),
            revision: image.revision(),
            reader: reader(view),
            rack: view.rack_id().into(),
            size_max,
        };
        let holds = self.watchlist.basis.take().is_some_and(|mut last| {
            if is_first && last.session == (view.session_id(), view.session_epoch()) {
                last.session = basis.session;
            } else if is_first {
                return false;
            }
            last == basis
        });
        self.watchlist.basis = Some(basis);
        let count = plan.entries.len();
        self.watchlist.begin_check(is_first, |id| {
            if plan.incremental && holds {
                let topic = match image.topic(id.topic) {
                    Some(it) if view.version() < TOPIC_ID_VERSION => {
                        TopicRef::Name(it.name.as_str().into())
                    }
                    _ => TopicRef::Id(id.topic),
                };
                let partition = id.partition.get();
                (plan.entries).push(Entry::new(
                    PartitionRef { partition, topic },
                    FetchParams::default(),
                ));
            }
        });
        let is_same = holds && self.context.is_unrestricted();
        if !plan.incremental {
            return (Listed::All, is_same);
        }
        let mut sessions = self.sessions.borrow_mut();
        let Some(session) = sessions.of(plan) else {
            plan.entries.truncate(count);
            self.watchlist.basis = None;
            return (Listed::Last, false);
        };
        if holds {
            session.list(&mut plan.entries);
        } else {
            session.list_all(&mut plan.entries);
        }
        let is_all = plan.entries.len() == session.len();
        (
            if is_all { Listed::All } else { Listed::Some },
            is_same && plan.entries.len() == count,
        )
    }

    /// Adds the partitions at rest, so that the simulator notices if their news is missed.
    fn add_resting(&self, parts: &mut Vec<WaitPart>, size_max: ByteCount) {
        let (mut all, image) = (Vec::new(), self.context.shard.image());
        if let Some(session) = self.sessions.borrow_mut().of(self.plan) {
            session.list_all(&mut all);
        }
        let listed: hashbrown::HashSet<_> =
            self.plan.entries.iter().map(|it| &it.partition).collect();
        all.retain(|it| !listed.contains(&it.partition));
        parts.extend(all.iter().filter_map(|entry| {
            let topic = resolve(&image, &entry.partition.topic.on_wire()).ok()?;
            let partition: TopicPartition = partition_id(topic.id, entry.partition.partition)?;
            let from = Offset::new(entry.params.fetch_offset)?;
            Some(WaitPart {
                partition,
                from,
                isolation: reader(self.view).isolation,
                fetched: (from, limit_of(entry.params, size_max)),
            })
        }));
    }
}

fn reader(view: &RequestView) -> Reader {
    Reader {
        needs_leader: view.version() < FOLLOWER_FETCH_VERSION,
        isolation: Isolation::from_wire(view.isolation_level()),
        claims_replica: view.replica().replica_id >= 0,
    }
}
