//! Holding clients to their quotas: who may use how much, what was used, how long to wait.
//!
//! ```text
//! a request's shard                              the shard that keeps the holder's buckets
//!   Meter::of      the image names the allowances
//!   Meter::charge  ──── ShardRequest::Charge ───────────►   Usage::charge: fills a bucket
//!                  ◄─── how long to wait ───────
//!   the session is muted; the answer tells the client
//! ```
//!
//! Connections of one client live on many shards, its quota is the node's: each holder has one
//! shard that counts for it, so that the count is exact without a lock (decision 0014). A request
//! of a client without a quota crosses to nobody, and while no quota is set at all it costs one
//! comparison.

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

/// Who everybody is without security.
const ANONYMOUS: &str = "ANONYMOUS";

/// Measures what one request uses; nothing if its client has no quota.
#[derive(Clone)]
pub(crate) struct Meter(Option<Rc<Metered>>);

struct Metered {
    shard: Rc<Shard>,
    session: Rc<Session>,
    usage: Rc<Usage>,
    produced: Option<EffectiveQuota>,
    fetched: Option<EffectiveQuota>,
    time: Option<EffectiveQuota>,
    /// Time that the request has taken and that is not charged yet.
    busy: Cell<Duration>,
}

impl Meter {
    /// Finds the quotas of whoever sent the latest request of a session.
    ///
    /// *Cost*: one comparison while no quota is set at all.
    pub(crate) fn of(shard: &Rc<Shard>, session: &Rc<Session>, usage: &Rc<Usage>) -> Self {
        let image = shard.image();
        if image.quotas().is_empty() {
            return Self(None);
        }
        let client_id = session.client_id_raw();
        let client_id = &client_id[..client_id.floor_char_boundary(QUOTA_NAME_LENGTH_MAX)];
        let quota = |kind| image.effective_quota(ANONYMOUS, client_id, kind);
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

    /// Charges a produce request and returns how long the client must wait.
    pub(crate) async fn produced(&self, size: ByteCount) -> Duration {
        match &self.0 {
            Some(metered) => metered.charge(metered.produced.as_ref(), units(size)).await,
            None => Duration::ZERO,
        }
    }

    /// Charges what a fetch found and returns how long the client must wait.
    pub(crate) async fn fetched(&self, size: ByteCount) -> Duration {
        match &self.0 {
            Some(metered) => metered.charge(metered.fetched.as_ref(), units(size)).await,
            None => Duration::ZERO,
        }
    }

    /// Returns how much one fetch may find at most, so that nobody waits for hours afterwards.
    ///
    /// *Source*: Kafka's `ClientQuotaManager.maxValueInQuotaWindow`.
    pub(crate) fn fetch_size_max(&self) -> Option<ByteCount> {
        let allowance = self.0.as_ref()?.fetched.as_ref()?;
        let bytes = allowance.value.get() * WINDOW.as_secs_f64();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "above zero, and the largest number bounds as little as a larger one would"
        )]
        let bytes = bytes as u64;
        Some(ByteCount(bytes))
    }

    /// Charges the time that the request has taken since it was charged last, and returns how long
    /// the client must wait.
    pub(crate) async fn time(&self) -> Duration {
        match &self.0 {
            Some(metered) if metered.time.is_some() => {
                let busy = metered.busy.take().as_secs_f64();
                metered.charge(metered.time.as_ref(), busy).await
            }
            _ => Duration::ZERO,
        }
    }

    /// Measures how long the shard works on a future; waiting is not work.
    pub(crate) async fn timed<F: Future>(&self, future: F) -> F::Output {
        let Some(metered) = self.0.as_ref().filter(|metered| metered.time.is_some()) else {
            return future.await;
        };
        let mut future = pin!(future);
        poll_fn(|context| {
            let begun = runtime::now();
            let polled: Poll<F::Output> = future.as_mut().poll(context);
            let took = runtime::now().since(begun);
            metered.busy.update(|busy| busy + took);
            polled
        })
        .await
    }

    /// Charges the time of a request whose reply is made, and of an answer that comes later; tells
    /// the client how long to wait if the answer has not told yet.
    pub(crate) async fn settle(&self, reply: Reply) -> Reply {
        let meter = self.clone();
        match reply {
            Reply::Later(answer) => Reply::later(async move {
                let answer = meter.timed(answer).await;
                let wait = meter.time().await;
                match answer {
                    DeferredReply::Response(response) => {
                        DeferredReply::Response(told(response, wait))
                    }
                    answer => answer,
                }
            }),
            Reply::Now(response) => Reply::Now(told(response, self.time().await)),
            reply => {
                self.time().await;
                reply
            }
        }
    }
}

fn told(mut response: Response, wait: Duration) -> Response {
    if wait > Duration::ZERO {
        response.set_throttle_time(throttle_ms(wait));
    }
    response
}

impl Metered {
    /// Counts at the holder's shard, and mutes the connection if it must wait.
    async fn charge(&self, quota: Option<&EffectiveQuota>, amount: f64) -> Duration {
        let Some(quota) = quota else {
            return Duration::ZERO;
        };
        let charge = Charge {
            kind: quota.kind,
            entity: quota.entity.clone(),
            rate: rate(quota),
            amount,
        };
        let keeper = self.shard.router.keeper(&charge.entity);
        let wait = if keeper == self.shard.id() {
            self.usage.charge(charge)
        } else {
            let reply = self
                .shard
                .mesh
                .call(keeper, ShardRequest::Charge(charge))
                .await;
            match reply.await {
                Ok(ShardResponse::Charged(wait)) => wait,
                // The node is stopping: nobody counts any more.
                Ok(_) | Err(_) => Duration::ZERO,
            }
        };
        if wait > Duration::ZERO {
            self.session.mute(runtime::now().after(wait));
        }
        wait
    }
}

/// How much a second: bytes, or seconds of a shard.
fn rate(quota: &EffectiveQuota) -> f64 {
    match quota.kind {
        QuotaKind::RequestPercentage => quota.value.get() / 100.0,
        _ => quota.value.get(),
    }
}

/// A request and an answer are below 4 GiB: frames are bounded.
fn units(size: ByteCount) -> f64 {
    f64::from(u32::try_from(size.0).unwrap_or(u32::MAX))
}

/// Returns a time to wait as answers tell it, never shorter.
pub(crate) fn throttle_ms(wait: Duration) -> i32 {
    let ms = wait.as_nanos().div_ceil(1_000_000);
    i32::try_from(ms).unwrap_or(i32::MAX)
}

/// What the holders that one shard counts for have used.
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
    /// Counts what was used and returns how long its holder must wait.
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

    /// Returns how long clients were told to wait, by the kind of quota.
    pub(crate) fn waits(&self) -> BTreeMap<QuotaKind, Latencies> {
        self.waits.borrow().clone()
    }
}
