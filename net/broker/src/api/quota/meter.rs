//! Measures the usage of one request, and computes its throttle time.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use controller::quota::{EffectiveQuota, QuotaKind};
use runtime::{Payer, Permit};
use server::{DeferredReply, Reply, Response, Session};
use types::ByteCount;
use types::limits::QUOTA_NAME_LENGTH_MAX;
use wire::api::ApiKey;

use super::usage::{LINE_PERMITS, Tab, Turn, Usage};
use crate::api::access::{Caller, on, op};
use crate::shard::{Charge, Shard, ShardRequest, ShardResponse, Terms};

/// A fetch returns at most this much of its quota, which is how far it can exceed the burst.
const FETCH_SECONDS_MAX: f64 = 2.0;

/// A muted connection does not notice that its quota has changed, so a mute ends after this long. The
/// rest of the debt holds back the next request.
const MUTE_MAX: Duration = Duration::from_secs(30);

/// As in Kafka, the throttle for processing time is short, so that group members keep their sessions.
const TIME_THROTTLE_MAX: Duration = Duration::from_secs(1);

/// A connection that got records stays muted for up to this much longer than its throttle time, so
/// that those of its user that got none come first.
const HEAD_START_MAX: Duration = Duration::from_millis(50);

/// Measures the usage of one request. Does nothing if no quota applies to it.
#[derive(Clone, Default)]
pub(crate) struct Meter(pub(super) Option<Rc<Metered>>);

pub(super) struct Metered {
    shard: Rc<Shard>,
    session: Rc<Session>,
    usage: Rc<Usage>,
    /// The quota for what the API produces, fetches or creates.
    pub(super) units: Option<EffectiveQuota>,
    pub(super) time: Option<(EffectiveQuota, Rc<Tab>)>,
    /// The longest throttle time so far.
    throttle: Cell<Duration>,
    /// The time for which the request has waited for a debt.
    held: Cell<Duration>,
}

impl Meter {
    /// Looks up the quotas for the latest request of a session.
    pub(crate) fn of(
        shard: &Rc<Shard>,
        session: &Rc<Session>,
        usage: &Rc<Usage>,
        key: ApiKey,
    ) -> Self {
        let image = shard.image();
        if image.quotas().is_empty() {
            return Self(None);
        }
        let (client_id, principal) = (session.client_id_raw(), session.principal());
        let client_id = bounded(&client_id);
        let quota = |kind| image.effective_quota(principal.name(), client_id, kind);
        // A default quota is sized for one producer, and a copier carries the writes of all.
        let is_exempt = |it: &EffectiveQuota| {
            key == ApiKey::MirrorAppend
                && image.quota(&it.entity, it.kind).is_none()
                && Caller::of_session(&shard.config, session).permits(
                    &image,
                    op::ClusterAction,
                    on::Cluster,
                )
        };
        let units = kind_of(key).and_then(quota).filter(|it| !is_exempt(it));
        let time = quota(QuotaKind::RequestPercentage);
        if units.is_none() && time.is_none() {
            return Self(None);
        }
        let tab = time.as_ref().map(|it| usage.tab(it, &principal));
        Self(Some(Rc::new(Metered {
            shard: Rc::clone(shard),
            session: Rc::clone(session),
            usage: Rc::clone(usage),
            units,
            time: time.zip(tab),
            throttle: Cell::default(),
            held: Cell::default(),
        })))
    }

    pub(crate) fn is_off(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn counts(&self, kind: QuotaKind) -> bool {
        let units = self.0.as_ref().and_then(|it| it.units.as_ref());
        units.is_some_and(|it| it.kind == kind)
    }

    /// Adds a wait to the response's throttle time, without muting the connection for it. Clients
    /// extend the timeouts of their other requests by that time, and leave room for their peers.
    pub(super) fn note_held(&self, time: Duration) {
        if let Some(metered) = &self.0 {
            metered.held.set(time);
        }
    }

    /// Returns the payer as which the request must run.
    pub(crate) fn payer(&self, session: &Session) -> Payer {
        match self.0.as_ref().and_then(|it| it.time.as_ref()) {
            Some((_, tab)) => tab.payer.clone(),
            None => Payer::of(session.principal().clone()),
        }
    }

    /// Charges bytes or partitions, and returns the throttle time without applying it. Fails with
    /// that time if the terms refuse them. A negative amount is a refund.
    pub(crate) async fn charge(&self, amount: f64, terms: Terms) -> Result<Duration, Duration> {
        match self.0.as_deref() {
            Some(
                metered @ Metered {
                    units: Some(quota), ..
                },
            ) => metered.charge(quota, amount, terms).await,
            _ => Ok(Duration::ZERO),
        }
    }

    /// Returns the time until the client may use more bytes or partitions.
    pub(crate) async fn debt(&self) -> Duration {
        self.charge(0.0, Terms::Always).await.unwrap_or_default()
    }

    /// Takes over the throttle time from an earlier meter of the same request.
    pub(super) fn inherit(&self, earlier: &Self) {
        if let (Some(own), Some(earlier)) = (&self.0, &earlier.0) {
            own.throttle.set(earlier.throttle.get());
        }
    }

    /// Returns whether the request's processing time counts toward a quota.
    pub(crate) fn is_timed(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.time.is_some())
    }

    /// Mutes the connection, and raises the response's throttle time.
    pub(crate) fn throttle(&self, wait: Duration) {
        if let Some(metered) = self.0.as_ref().filter(|_| !wait.is_zero()) {
            metered.throttle.update(|it| it.max(wait));
            metered.session.throttle(runtime::now(), wait.min(MUTE_MAX));
        }
    }

    /// Charges the bytes of a fetch response. Returns `false` if the client is in debt, in which case
    /// the response must have no records.
    pub(crate) async fn try_fetch(&self, size: ByteCount) -> bool {
        let Some(metered) = &self.0 else {
            return true;
        };
        let charged = self.charge(units(size), Terms::UnlessInDebt).await;
        let (Ok(wait) | Err(wait)) = charged;
        self.throttle(wait);
        if charged.is_ok() && !wait.is_zero() {
            let muted = wait.min(MUTE_MAX) + HEAD_START_MAX.min(wait / 8);
            metered.session.mute(runtime::now().after(muted));
        }
        charged.is_ok()
    }

    /// Charges fetched bytes, and leaves the throttle to a later response.
    pub(crate) async fn fetched_on_credit(&self, size: ByteCount) {
        let _throttle = self.charge(units(size), Terms::Always).await;
    }

    /// Waits until no other request on this shard is between a look at the debt and its charge.
    pub(crate) async fn turn(&self) -> Option<Permit> {
        let metered = self.0.as_ref()?;
        let tab = (metered.usage).tab(metered.units.as_ref()?, &metered.session.principal());
        Some(tab.line.acquire(LINE_PERMITS).await)
    }

    /// Returns the largest fetch that the quota allows.
    pub(crate) fn fetch_size_max(&self) -> Option<ByteCount> {
        let quota = self.0.as_ref()?.units.as_ref()?;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the value is positive, and saturating at the maximum is harmless"
        )]
        let bytes = (quota.value.get() * FETCH_SECONDS_MAX) as u64;
        Some(ByteCount(bytes))
    }

    /// Charges the unpaid processing time, and returns the time until the client may use more.
    pub(crate) async fn time_debt(&self) -> Duration {
        match self.0.as_deref() {
            Some(
                metered @ Metered {
                    time: Some((quota, tab)),
                    ..
                },
            ) => {
                let busy = tab.payer.take_time().as_secs_f64();
                let charged = metered.charge(quota, busy, Terms::Always).await;
                charged.unwrap_or_default()
            }
            _ => Duration::ZERO,
        }
    }

    /// Charges the unpaid processing time, and returns the throttle time for the response.
    pub(crate) async fn throttle_time(&self) -> Duration {
        let Some(metered) = &self.0 else {
            return Duration::ZERO;
        };
        self.throttle(self.time_debt().await.min(TIME_THROTTLE_MAX));
        metered.throttle.get().saturating_add(metered.held.get())
    }

    /// Runs a deferred reply as the request's payer, and charges the remaining processing time. Sets
    /// the response's throttle time unless it already has one. The `turn` ends as that reply starts.
    pub(crate) async fn finish(&self, payer: Payer, reply: Reply, turn: Option<Turn>) -> Reply {
        let meter = self.clone();
        match reply {
            Reply::Later(deferred) => Reply::later(async move {
                drop(turn);
                let deferred = payer.scope(pin!(deferred)).await;
                let wait = meter.throttle_time().await;
                match deferred {
                    DeferredReply::Response(response) => {
                        DeferredReply::Response(with_throttle_time(response, wait))
                    }
                    deferred => deferred,
                }
            }),
            Reply::Now(response) => {
                Reply::Now(with_throttle_time(response, self.throttle_time().await))
            }
            reply => {
                self.throttle_time().await;
                reply
            }
        }
    }
}

impl Metered {
    /// Charges the shard that owns the quota entity.
    async fn charge(
        &self,
        quota: &EffectiveQuota,
        amount: f64,
        terms: Terms,
    ) -> Result<Duration, Duration> {
        let owner = self.shard.router.quota_owner(&quota.entity);
        let charge = Charge {
            quota: quota.clone(),
            amount,
            terms,
        };
        if owner == self.shard.id() {
            return self.usage.charge(charge);
        }
        // Boxed, because this future is part of those of all requests with records.
        let call = Box::pin(self.shard.mesh.call(owner, ShardRequest::Charge(charge)));
        match call.await.await {
            Ok(ShardResponse::Charged(charged)) => charged,
            // The node is stopping, so quotas no longer matter.
            Ok(_) | Err(_) => Ok(Duration::ZERO),
        }
    }
}

/// Returns the quota that applies to an API besides `request_percentage`.
fn kind_of(key: ApiKey) -> Option<QuotaKind> {
    match key {
        ApiKey::Produce | ApiKey::MirrorAppend => Some(QuotaKind::ProducerByteRate),
        ApiKey::Fetch | ApiKey::ShareFetch => Some(QuotaKind::ConsumerByteRate),
        ApiKey::CreateTopics
        | ApiKey::CreatePartitions
        | ApiKey::DeleteTopics
        | ApiKey::Metadata => Some(QuotaKind::ControllerMutationRate),
        _ => None,
    }
}

/// Returns the client ID by which another node finds the quotas of a session's latest request.
pub(crate) fn quota_client_id(session: &Session) -> String {
    bounded(&session.client_id_raw()).to_owned()
}

fn bounded(client_id: &str) -> &str {
    &client_id[..client_id.floor_char_boundary(QUOTA_NAME_LENGTH_MAX)]
}

fn with_throttle_time(mut response: Response, wait: Duration) -> Response {
    if wait > Duration::ZERO {
        response.set_throttle_time(throttle_ms(wait));
    }
    response
}

/// Converts a size to quota units. The frame size limit keeps it below 4 GiB.
pub(super) fn units(size: ByteCount) -> f64 {
    f64::from(u32::try_from(size.0).unwrap_or(u32::MAX))
}

/// Converts a throttle time to milliseconds, rounding up.
pub(crate) fn throttle_ms(wait: Duration) -> i32 {
    let ms = wait.as_nanos().div_ceil(1_000_000);
    i32::try_from(ms).unwrap_or(i32::MAX)
}
