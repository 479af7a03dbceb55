//! Enforces client quotas: measures usage and computes throttle times.
//!
//! ```text
//! the request's shard                            the shard that owns the entity's buckets
//!   Meter::of      looks up quotas in the image
//!   Meter::charge  ──── ShardRequest::Charge ───────────►   Usage::charge: fills a bucket
//!                  ◄─── throttle time ──────────
//!   the session is muted; the response carries the throttle time
//! ```
//!
//! A quota applies to the whole node, but a client's connections are spread over shards. Each quota
//! entity is therefore tracked by one shard, which keeps the count exact without a lock (decision
//! 0014). A request from a client without a quota sends no message to another shard, and costs one
//! comparison if no quotas are set at all.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use controller::quota::{EffectiveQuota, QuotaEntity, QuotaKind};
use server::quota::{Buckets, WINDOW};
use server::{DeferredReply, Reply, Response, Session};
use types::limits::{QUOTA_BUCKETS_MAX, QUOTA_NAME_LENGTH_MAX};
use types::{ByteCount, Latencies};

use crate::shard::{Charge, Shard, ShardRequest, ShardResponse};

/// Measures the usage of one request. Does nothing if the client has no quota.
#[derive(Clone)]
pub(crate) struct Meter(Option<Rc<Metered>>);

struct Metered {
    shard: Rc<Shard>,
    session: Rc<Session>,
    usage: Rc<Usage>,
    produced: Option<EffectiveQuota>,
    fetched: Option<EffectiveQuota>,
    time: Option<EffectiveQuota>,
    /// Processing time that has not been charged yet.
    busy: Cell<Duration>,
}

impl Meter {
    /// Looks up the quotas for the latest request of a session.
    pub(crate) fn of(shard: &Rc<Shard>, session: &Rc<Session>, usage: &Rc<Usage>) -> Self {
        let image = shard.image();
        if image.quotas().is_empty() {
            return Self(None);
        }
        let client_id = session.client_id_raw();
        let client_id = &client_id[..client_id.floor_char_boundary(QUOTA_NAME_LENGTH_MAX)];
        let principal = session.principal();
        let quota = |kind| image.effective_quota(principal.name(), client_id, kind);
        let produced = quota(QuotaKind::ProducerByteRate);
        let fetched = quota(QuotaKind::ConsumerByteRate);
        let time = quota(QuotaKind::RequestPercentage);
        if produced.is_none() && fetched.is_none() && time.is_none() {
            return Self(None);
        }
        Self(Some(Rc::new(Metered {
            shard: Rc::clone(shard),
            session: Rc::clone(session),
            usage: Rc::clone(usage),
            produced,
            fetched,
            time,
            busy: Cell::new(Duration::ZERO),
        })))
    }

    /// Returns whether the client has no quota at all.
    pub(crate) fn is_off(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether the produce quota is set for this client by name, and is no default.
    pub(crate) fn has_own_produce_quota(&self) -> bool {
        self.0.as_ref().is_some_and(|metered| {
            let image = metered.shard.image();
            let quota = metered.produced.as_ref();
            quota.is_some_and(|it| image.quota(&it.entity, it.kind).is_some())
        })
    }

    /// Charges the bytes of a produce request and returns the throttle time.
    pub(crate) async fn produced(&self, size: ByteCount) -> Duration {
        match &self.0 {
            Some(metered) => metered.charge(metered.produced.as_ref(), units(size)).await,
            None => Duration::ZERO,
        }
    }

    /// Charges the bytes of a fetch response and returns the throttle time.
    pub(crate) async fn fetched(&self, size: ByteCount) -> Duration {
        match &self.0 {
            Some(metered) => metered.charge(metered.fetched.as_ref(), units(size)).await,
            None => Duration::ZERO,
        }
    }

    /// Charges fetched bytes, and leaves the throttle to a later response.
    pub(crate) async fn fetched_on_credit(&self, size: ByteCount) {
        if let Some(metered) = &self.0 {
            metered.record(metered.fetched.as_ref(), units(size)).await;
        }
    }

    /// Returns the largest fetch that the quota allows, so that a single fetch cannot cause hours
    /// of throttling. This matches Kafka's `ClientQuotaManager.maxValueInQuotaWindow`.
    pub(crate) fn fetch_size_max(&self) -> Option<ByteCount> {
        let quota = self.0.as_ref()?.fetched.as_ref()?;
        let bytes = quota.value.get() * WINDOW.as_secs_f64();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the value is positive, and saturating at the maximum is harmless"
        )]
        let bytes = bytes as u64;
        Some(ByteCount(bytes))
    }

    /// Charges the processing time since the last charge and returns the throttle time.
    pub(crate) async fn time(&self) -> Duration {
        match &self.0 {
            Some(metered) if metered.time.is_some() => {
                let busy = metered.busy.take().as_secs_f64();
                metered.charge(metered.time.as_ref(), busy).await
            }
            _ => Duration::ZERO,
        }
    }

    /// Runs a future and measures the time spent polling it. Time spent waiting does not count.
    pub(crate) async fn timed<F: Future>(&self, future: F) -> F::Output {
        let Some(metered) = self.0.as_ref().filter(|metered| metered.time.is_some()) else {
            return future.await;
        };
        let mut future = pin!(future);
        poll_fn(|context| {
            let started = runtime::now();
            let polled: Poll<F::Output> = future.as_mut().poll(context);
            let elapsed = runtime::now().since(started);
            metered.busy.update(|busy| busy + elapsed);
            polled
        })
        .await
    }

    /// Charges the request's remaining processing time, including that of a deferred reply. Sets
    /// the response's throttle time unless it already has one.
    pub(crate) async fn finish(&self, reply: Reply) -> Reply {
        let meter = self.clone();
        match reply {
            Reply::Later(deferred) => Reply::later(async move {
                let deferred = meter.timed(deferred).await;
                let wait = meter.time().await;
                match deferred {
                    DeferredReply::Response(response) => {
                        DeferredReply::Response(with_throttle_time(response, wait))
                    }
                    deferred => deferred,
                }
            }),
            Reply::Now(response) => Reply::Now(with_throttle_time(response, self.time().await)),
            reply => {
                self.time().await;
                reply
            }
        }
    }
}

fn with_throttle_time(mut response: Response, wait: Duration) -> Response {
    if wait > Duration::ZERO {
        response.set_throttle_time(throttle_ms(wait));
    }
    response
}

impl Metered {
    /// Records usage, and mutes the connection if it is throttled.
    async fn charge(&self, quota: Option<&EffectiveQuota>, amount: f64) -> Duration {
        let wait = self.record(quota, amount).await;
        if wait > Duration::ZERO {
            self.session.throttle(runtime::now(), wait);
        }
        wait
    }

    /// Charges the shard that owns the quota entity, and returns the throttle time.
    async fn record(&self, quota: Option<&EffectiveQuota>, amount: f64) -> Duration {
        let Some(quota) = quota else {
            return Duration::ZERO;
        };
        let charge = Charge {
            kind: quota.kind,
            entity: quota.entity.clone(),
            rate: rate(quota),
            amount,
        };
        let owner = self.shard.router.quota_owner(&charge.entity);
        if owner == self.shard.id() {
            self.usage.charge(charge)
        } else {
            let reply = self
                .shard
                .mesh
                .call(owner, ShardRequest::Charge(charge))
                .await;
            match reply.await {
                Ok(ShardResponse::Charged(wait)) => wait,
                // The node is stopping, so quotas no longer matter.
                Ok(_) | Err(_) => Duration::ZERO,
            }
        }
    }
}

/// Returns the quota per second, in bytes or in seconds of shard time.
fn rate(quota: &EffectiveQuota) -> f64 {
    match quota.kind {
        QuotaKind::RequestPercentage => quota.value.get() / 100.0,
        _ => quota.value.get(),
    }
}

/// Converts a size to quota units. The frame size limit keeps it below 4 GiB.
fn units(size: ByteCount) -> f64 {
    f64::from(u32::try_from(size.0).unwrap_or(u32::MAX))
}

/// Converts a throttle time to milliseconds, rounding up.
pub(crate) fn throttle_ms(wait: Duration) -> i32 {
    let ms = wait.as_nanos().div_ceil(1_000_000);
    i32::try_from(ms).unwrap_or(i32::MAX)
}

/// The usage of the quota entities that one shard owns.
pub(crate) struct Usage {
    buckets: RefCell<Buckets<(QuotaKind, QuotaEntity)>>,
    waits: RefCell<BTreeMap<QuotaKind, Latencies>>,
}

impl Default for Usage {
    fn default() -> Self {
        Self {
            buckets: RefCell::new(Buckets::new(QUOTA_BUCKETS_MAX)),
            waits: RefCell::new(BTreeMap::new()),
        }
    }
}

impl Usage {
    /// Records usage and returns the entity's throttle time.
    pub(crate) fn charge(&self, charge: Charge) -> Duration {
        let Charge {
            kind,
            entity,
            rate,
            amount,
        } = charge;
        let now = runtime::now();
        let mut buckets = self.buckets.borrow_mut();
        let wait = buckets.charge(now, (kind, entity), rate, amount);
        if wait > Duration::ZERO {
            let mut waits = self.waits.borrow_mut();
            waits.entry(kind).or_default().record(wait);
        }
        wait
    }

    /// Returns a histogram of throttle times for each kind of quota.
    pub(crate) fn waits(&self) -> BTreeMap<QuotaKind, Latencies> {
        self.waits.borrow().clone()
    }
}
