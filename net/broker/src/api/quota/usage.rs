//! A shard's state for quotas: the buckets that it owns, and the requests that wait on it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use controller::quota::{EffectiveQuota, QuotaEntity, QuotaKind};
use runtime::{Payer, Permit, Queue, Semaphore, Task};
use server::quota::{Buckets, WINDOW};
use types::limits::QUOTA_BUCKETS_MAX;
use types::{Latencies, Principal};

use crate::shard::{Charge, Terms};

/// The burst of Kafka's token bucket, from the default of `controller.quota.window.num`.
const MUTATION_WINDOW: Duration = Duration::from_secs(11);

/// The permits of a [`Tab::line`]. A request that must be alone takes all of them.
pub(super) const LINE_PERMITS: u64 = 1_000;

/// The number of tabs below which unused ones are kept.
const TABS_MIN: usize = 64;

/// The longest that a request which waits for its sender, a disk or a node keeps its turn.
const TURN_MAX: Duration = Duration::from_secs(1);

type Key = (QuotaKind, QuotaEntity);

/// The usage of the quota entities that one shard owns.
pub(crate) struct Usage {
    /// Each kind has its own, so that a flood of addresses cannot evict the debt of a user.
    buckets: RefCell<BTreeMap<QuotaKind, Buckets<QuotaEntity>>>,
    waits: RefCell<BTreeMap<QuotaKind, Latencies>>,
    tabs: RefCell<BTreeMap<(Key, Principal), Rc<Tab>>>,
    /// The number of tabs at which the unused ones are dropped next.
    tabs_max: Cell<usize>,
}

/// The state that the requests of one user under one quota share on a shard.
pub(super) struct Tab {
    /// It outlives the requests, so a client that disconnects still pays with its next one.
    pub(super) payer: Payer,
    /// Orders the requests that carry or read records.
    pub(super) line: Semaphore,
    /// Orders all other requests.
    pub(super) control_line: Semaphore,
}

/// The client's next request with records starts once this is dropped, or after [`TURN_MAX`].
pub(crate) struct Turn {
    _holder: Task<()>,
}

impl Turn {
    pub(super) fn new(permit: Permit) -> Self {
        let holder = runtime::spawn(Queue::Latency, async move {
            runtime::sleep(TURN_MAX).await;
            drop(permit);
        });
        Self { _holder: holder }
    }
}

impl Default for Usage {
    fn default() -> Self {
        Self {
            buckets: RefCell::default(),
            waits: RefCell::default(),
            tabs: RefCell::default(),
            tabs_max: Cell::new(TABS_MIN),
        }
    }
}

impl Usage {
    /// Records usage and returns the entity's throttle time. Fails with that time if the terms
    /// refuse the usage.
    pub(crate) fn charge(&self, charge: Charge) -> Result<Duration, Duration> {
        let Charge {
            quota,
            amount,
            terms,
        } = charge;
        let (now, kind, rate) = (runtime::now(), quota.kind, rate(&quota));
        let mut buckets = self.buckets.borrow_mut();
        let buckets = buckets.entry(kind).or_insert_with(|| new_buckets(kind));
        let wait = match terms {
            Terms::Always => buckets.charge(now, quota.entity, rate, amount),
            Terms::UnlessInDebt => buckets.try_charge(now, quota.entity, rate, amount)?,
        };
        if wait > Duration::ZERO && amount > 0.0 {
            let mut waits = self.waits.borrow_mut();
            waits.entry(kind).or_default().record(wait);
        }
        Ok(wait)
    }

    /// Returns a histogram of throttle times for each kind of quota.
    pub(crate) fn waits(&self) -> BTreeMap<QuotaKind, Latencies> {
        self.waits.borrow().clone()
    }

    pub(super) fn tab(&self, quota: &EffectiveQuota, user: &Principal) -> Rc<Tab> {
        let key = ((quota.kind, quota.entity.clone()), user.clone());
        let mut tabs = self.tabs.borrow_mut();
        if let Some(tab) = tabs.get(&key) {
            return Rc::clone(tab);
        }
        if tabs.len() >= self.tabs_max.get() {
            let forgives = tabs.len() >= QUOTA_BUCKETS_MAX;
            tabs.retain(|_, it| {
                let is_used = Rc::strong_count(it) > 1 || it.line.available() < LINE_PERMITS;
                is_used || !(forgives || it.payer.is_settled())
            });
            self.tabs_max.set(TABS_MIN.max(2 * tabs.len()));
        }
        let tab = Rc::new(Tab {
            payer: Payer::timed(user.clone()),
            line: Semaphore::new(LINE_PERMITS),
            control_line: Semaphore::new(LINE_PERMITS),
        });
        tabs.insert(key, Rc::clone(&tab));
        tab
    }
}

fn new_buckets(kind: QuotaKind) -> Buckets<QuotaEntity> {
    let buckets = Buckets::new(QUOTA_BUCKETS_MAX);
    match kind {
        QuotaKind::ControllerMutationRate => buckets.with_fixed_window(MUTATION_WINDOW),
        QuotaKind::ConnectionCreationRate => buckets.with_fixed_window(WINDOW),
        _ => buckets,
    }
}

/// Returns the quota per second, in its own units or in seconds of processing time.
fn rate(quota: &EffectiveQuota) -> f64 {
    match quota.kind {
        QuotaKind::RequestPercentage => quota.value.get() / 100.0,
        _ => quota.value.get(),
    }
}
