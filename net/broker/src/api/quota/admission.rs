//! Makes a request wait while its client is in debt.
//!
//! A mute holds back only one connection. This check comes before every handler, so neither another
//! connection nor a forwarded request gets around a quota.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use controller::quota::{EffectiveQuota, QuotaKind};
use runtime::{Either, Permit, Phase, race};
use server::{Refusal, Request, Session};
use types::{ByteCount, Monotonic};
use wire::api::ApiKey;

use super::meter::{Meter, units};
use super::usage::{Held, LINE_PERMITS, Usage};
use crate::shard::{Shard, Terms};

/// The longest wait, which is the clients' default request timeout.
const HOLD_MAX: Duration = Duration::from_secs(30);

/// The same for a forwarded request, whose sender gives up after a few seconds.
const FORWARDED_HOLD_MAX: Duration = Duration::from_secs(1);

/// While a client is in debt for time, a shard serves one of its requests without records in this
/// interval. It thus still learns its throttle time, and an operator can still change the quota.
const CONTROL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a waiting request looks at the quotas and the node again.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Waiting requests may hold one in this many bytes of the pool for requests.
const POOL_PARTS: usize = 8;

/// A request up to this size keeps waiting even if others need memory.
const SMALL_SIZE_MAX: usize = 16 << 10;

/// The time of a request is known only afterwards. For each this many percent of its quota, a client
/// may therefore start one more request with records at a time on a shard.
const PERCENT_PER_TURN: f64 = 10.0;

/// A request that may be served.
#[derive(Default)]
pub(crate) struct Admitted {
    pub(crate) meter: Meter,
    /// The client's next request with records starts once this is dropped.
    pub(crate) turn: Option<Permit>,
    /// Whether the client is still in debt, but the node is handing its partitions over. The request
    /// may then only be forwarded, and the new leader applies its own quota.
    pub(crate) is_in_debt: bool,
}

/// Waits until a request's client is out of debt, and charges the bytes that it produces. Fetches
/// and changes of topics are checked where their size is known.
pub(crate) async fn admit(
    shard: &Rc<Shard>,
    session: &Rc<Session>,
    usage: &Rc<Usage>,
    request: &mut Request,
) -> Result<Admitted, Refusal> {
    let limit = if session.is_forwarded() {
        FORWARDED_HOLD_MAX
    } else {
        HOLD_MAX
    };
    let mut gate = Gate {
        shard,
        session,
        usage,
        request,
        meter: Meter::of(shard, session, usage, request.key),
        deadline: request.received.after(limit),
        held: None,
    };
    let passed = gate.pass().await;
    let (meter, has_waited) = (gate.meter.clone(), gate.held.is_some());
    drop(gate);
    if has_waited {
        // The request's own timeout must not have run out by now.
        request.received = runtime::now();
    }
    let is_in_debt = passed.is_err();
    if is_in_debt {
        if request.key != ApiKey::Produce || !shard.is_handing_over() || session.is_forwarded() {
            return Err(Refusal::OverQuota);
        }
        meter.throttle(meter.debt().await);
    }
    Ok(Admitted {
        meter,
        turn: passed.ok().flatten(),
        is_in_debt,
    })
}

/// The request cannot wait any longer.
struct GaveUp;

struct Gate<'a> {
    shard: &'a Rc<Shard>,
    session: &'a Rc<Session>,
    usage: &'a Rc<Usage>,
    request: &'a Request,
    meter: Meter,
    deadline: Monotonic,
    held: Option<Held<'a>>,
}

impl Gate<'_> {
    async fn pass(&mut self) -> Result<Option<Permit>, GaveUp> {
        let Some(metered) = self.meter.0.clone() else {
            return Ok(None);
        };
        if (metered.units.as_ref()).is_some_and(|it| it.kind == QuotaKind::ProducerByteRate) {
            self.pay_for_bytes().await?;
        }
        let Some((quota, tab)) = &metered.time else {
            return Ok(None);
        };
        if has_records(self.request.key) {
            let turn = self.wait(tab.line.acquire(turn_permits(quota))).await?;
            self.await_time(None).await?;
            return Ok(Some(turn));
        }
        // The node that forwards a request has admitted it, and has others waiting behind it.
        let is_exempt = self.request.key == ApiKey::ApiVersions || self.session.is_forwarded();
        if !is_exempt && !self.meter.time_debt().await.is_zero() {
            let _turn = self.wait(tab.control_line.acquire(LINE_PERMITS)).await?;
            self.await_time(Some(runtime::now().after(CONTROL_INTERVAL)))
                .await?;
        }
        Ok(None)
    }

    async fn pay_for_bytes(&mut self) -> Result<(), GaveUp> {
        let (amount, meter) = (units(ByteCount::of(&self.request.body)), self.meter.clone());
        let _turn = self.wait(meter.turn()).await?;
        loop {
            match self.meter.charge(amount, Terms::UnlessInDebt).await {
                Ok(wait) => {
                    self.meter.throttle(wait);
                    return Ok(());
                }
                Err(debt) => self.sleep(debt).await?,
            }
        }
    }

    /// Waits until the client has processing time left, but at most until `latest`.
    async fn await_time(&mut self, latest: Option<Monotonic>) -> Result<(), GaveUp> {
        loop {
            let debt = self.meter.time_debt().await;
            let debt = latest.map_or(debt, |it| debt.min(it.since(runtime::now())));
            if debt.is_zero() {
                return Ok(());
            }
            self.sleep(debt).await?;
        }
    }

    /// Sleeps for a part of a debt. The quota may change meanwhile.
    async fn sleep(&mut self, debt: Duration) -> Result<(), GaveUp> {
        self.hold()?;
        Phase::Delay
            .during(pin!(runtime::sleep(debt.min(CHECK_INTERVAL))))
            .await;
        let renewed = Meter::of(self.shard, self.session, self.usage, self.request.key);
        let before = std::mem::replace(&mut self.meter, renewed);
        self.meter.inherit(&before);
        Ok(())
    }

    /// Waits for a place in a line. A short wait is no sign of a debt, so it needs no memory.
    async fn wait<T>(&mut self, place: impl Future<Output = T>) -> Result<T, GaveUp> {
        let mut place = pin!(place);
        loop {
            let pause = async { runtime::sleep(CHECK_INTERVAL).await };
            match race(&mut place, pause).await {
                Either::Left(place) => return Ok(place),
                Either::Right(()) => self.hold()?,
            }
        }
    }

    /// Checks that the request may keep waiting.
    fn hold(&mut self) -> Result<(), GaveUp> {
        let (shard, size) = (self.shard, self.request.body.len());
        if self.held.is_none() {
            let size_max = shard.config.request_memory_max.as_usize() / POOL_PARTS;
            self.held = self.usage.hold(&self.session.principal(), size, size_max);
        }
        let must_end = self.held.is_none()
            || (size > SMALL_SIZE_MAX && self.request.budget.is_contended())
            || shard.is_handing_over()
            || shard.is_stopping()
            || runtime::now() >= self.deadline;
        if must_end { Err(GaveUp) } else { Ok(()) }
    }
}

/// Returns whether an API writes, reads or decompresses records.
fn has_records(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::Produce
            | ApiKey::MirrorAppend
            | ApiKey::Fetch
            | ApiKey::ShareFetch
            | ApiKey::ListOffsets
            | ApiKey::VerifyReplica
    )
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is positive, and saturating at the maximum is harmless"
)]
fn turn_permits(quota: &EffectiveQuota) -> u64 {
    let turns = (quota.value.get() / PERCENT_PER_TURN).ceil() as u64;
    LINE_PERMITS / turns.clamp(1, LINE_PERMITS)
}
