//! Makes a request wait while its client is in debt.
//!
//! A mute holds back only one connection. This check comes before every handler, so neither another
//! connection nor a forwarded request gets around a quota.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use controller::quota::{EffectiveQuota, QuotaKind};
use runtime::{Either, Permit, race};
use server::{Arrival, Refusal, Request, Session};
use types::{ByteCount, Monotonic};
use wire::api::ApiKey;

use super::meter::{Meter, units};
use super::usage::{LINE_PERMITS, Turn, Usage};
use crate::shard::{Shard, Terms};

/// The longest wait, which is the clients' default request timeout.
const HOLD_MAX: Duration = Duration::from_secs(30);

/// The same for a forwarded request, whose sender gives up after a few seconds.
const FORWARDED_HOLD_MAX: Duration = Duration::from_secs(1);

/// Small requests without records ignore a debt of time up to this length. Heartbeats and commits thus
/// come before the records of their client.
const OVERDRAFT: Duration = Duration::from_secs(1);
const SMALL_SIZE_MAX: ByteCount = ByteCount::kib(4);

/// Beyond the overdraft, a shard serves one such request in this interval. The client thus still learns
/// its throttle time, and an operator can still change the quota.
const CONTROL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which the first request in a line looks at the quotas and the node again.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which the other requests in a line look whether they should give up.
const LINE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time of a request is known only afterwards. For each this many percent of its quota, a client
/// may therefore start one more request with records at a time on a shard.
const PERCENT_PER_TURN: f64 = 10.0;

/// A client opens a connection with ApiVersions, and repeats it if the version is unsupported.
const OPENING_REQUESTS: u64 = 2;

/// A request that may be served.
#[derive(Default)]
pub(crate) struct Admitted {
    pub(crate) meter: Meter,
    pub(crate) turn: Option<Turn>,
    /// Whether the client is still in debt, but the node is handing its partitions over. The request
    /// may then only be forwarded, and the new leader applies its own quota.
    pub(crate) is_in_debt: bool,
}

/// The request that is to be admitted.
#[derive(Clone, Copy)]
pub(crate) enum Applicant<'a> {
    /// It is still in its socket.
    Unread(&'a Arrival<'a>),
    /// It was forwarded, or began to arrive before there were quotas.
    Read(&'a Request),
}

/// Waits until a request's client is out of debt, and charges the bytes that it produces. Fetches
/// and changes of topics are checked where their size is known.
pub(crate) async fn admit(
    shard: &Rc<Shard>,
    session: &Rc<Session>,
    usage: &Rc<Usage>,
    applicant: Applicant<'_>,
) -> Result<Admitted, Refusal> {
    let (key, size, arrival) = match applicant {
        Applicant::Unread(it) => (it.key, it.size, Some(it)),
        Applicant::Read(it) => (it.key, ByteCount::of(&it.body), None),
    };
    let meter = Meter::of(shard, session, usage, key);
    if meter.is_off() || (arrival.is_none() && !session.is_forwarded()) {
        // A request that holds memory must not wait for long, and is not worth a closed connection.
        if meter.counts(QuotaKind::ProducerByteRate) {
            let charged = meter.charge(units(size), Terms::Always).await;
            meter.throttle(charged.unwrap_or_default());
        }
        return Ok(Admitted {
            meter,
            ..Admitted::default()
        });
    }
    if let Some(arrival) = arrival.filter(|_| meter.is_timed() && is_fetch(key)) {
        // A fetch starts only after the earlier responses, and its turn must include that start.
        arrival.await_earlier().await;
    }
    let mut gate = Gate {
        shard,
        session,
        usage,
        key,
        arrival,
        meter,
        since: runtime::now(),
        has_slept: false,
    };
    let passed = gate.pass(size).await;
    let (meter, is_in_debt) = (gate.meter, passed.is_err());
    if is_in_debt {
        if key != ApiKey::Produce || !shard.is_handing_over() || session.is_forwarded() {
            return Err(Refusal::OverQuota);
        }
        meter.throttle(meter.debt().await);
    } else if gate.has_slept && has_records(key) {
        meter.note_held(runtime::now().since(gate.since));
    }
    Ok(Admitted {
        meter,
        turn: passed.ok().flatten().map(Turn::new),
        is_in_debt,
    })
}

/// The request cannot wait any longer.
struct GaveUp;

struct Gate<'a> {
    shard: &'a Rc<Shard>,
    session: &'a Rc<Session>,
    usage: &'a Rc<Usage>,
    key: ApiKey,
    /// `None` if the request was forwarded.
    arrival: Option<&'a Arrival<'a>>,
    meter: Meter,
    since: Monotonic,
    has_slept: bool,
}

impl Gate<'_> {
    async fn pass(&mut self, size: ByteCount) -> Result<Option<Permit>, GaveUp> {
        if self.meter.counts(QuotaKind::ProducerByteRate) {
            self.pay_for_bytes(units(size)).await?;
        }
        let metered = self.meter.0.clone();
        let Some((quota, tab)) = metered.as_ref().and_then(|it| it.time.as_ref()) else {
            return Ok(None);
        };
        // The node that forwards a request has admitted it, and has others waiting behind it.
        let is_forwarded = self.session.is_forwarded();
        if has_records(self.key) || (size > SMALL_SIZE_MAX && !is_forwarded) {
            let turn = self.wait(tab.line.acquire(turn_permits(quota))).await?;
            self.await_time(Duration::ZERO, Duration::MAX).await?;
            return Ok(Some(turn));
        }
        let is_opening =
            self.key == ApiKey::ApiVersions && self.session.requests() < OPENING_REQUESTS;
        if !is_opening && !is_forwarded && self.meter.time_debt().await > OVERDRAFT {
            let _turn = self.wait(tab.control_line.acquire(LINE_PERMITS)).await?;
            self.await_time(OVERDRAFT, CONTROL_INTERVAL).await?;
        }
        Ok(None)
    }

    async fn pay_for_bytes(&mut self, amount: f64) -> Result<(), GaveUp> {
        let meter = self.meter.clone();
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

    /// Waits until the client's debt of time is within `overdraft`, but at most for `limit`.
    async fn await_time(&mut self, overdraft: Duration, limit: Duration) -> Result<(), GaveUp> {
        let began = runtime::now();
        loop {
            let debt = self.meter.time_debt().await.saturating_sub(overdraft);
            let debt = debt.min(limit.saturating_sub(runtime::now().since(began)));
            if debt.is_zero() {
                return Ok(());
            }
            self.sleep(debt).await?;
        }
    }

    /// Sleeps for a part of a debt. The quota may change meanwhile.
    async fn sleep(&mut self, debt: Duration) -> Result<(), GaveUp> {
        self.check()?;
        self.has_slept = true;
        runtime::sleep(debt.min(CHECK_INTERVAL)).await;
        let renewed = Meter::of(self.shard, self.session, self.usage, self.key);
        let before = std::mem::replace(&mut self.meter, renewed);
        self.meter.inherit(&before);
        self.check()
    }

    /// Waits for a place in a line.
    async fn wait<T>(&self, place: impl Future<Output = T>) -> Result<T, GaveUp> {
        let mut place = pin!(place);
        loop {
            let pause = async { runtime::sleep(LINE_CHECK_INTERVAL).await };
            match race(&mut place, pause).await {
                Either::Left(place) => return Ok(place),
                Either::Right(()) => self.check()?,
            }
        }
    }

    /// Shows operators that the request waits, and checks that it should keep waiting.
    fn check(&self) -> Result<(), GaveUp> {
        (self.session).note_held(runtime::now().after(2 * LINE_CHECK_INTERVAL));
        let limit = match self.arrival {
            Some(arrival) if !arrival.is_refusable() => return Ok(()),
            Some(arrival) if arrival.is_abandoned() => return Err(GaveUp),
            Some(_) => HOLD_MAX,
            None => FORWARDED_HOLD_MAX,
        };
        let must_end = self.shard.is_handing_over()
            || self.shard.is_stopping()
            || runtime::now().since(self.since) >= limit;
        if must_end { Err(GaveUp) } else { Ok(()) }
    }
}

/// Returns whether an API does its work in the deferred reply.
pub(crate) fn is_fetch(key: ApiKey) -> bool {
    matches!(key, ApiKey::Fetch | ApiKey::ShareFetch)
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
