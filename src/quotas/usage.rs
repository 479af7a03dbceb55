//! What the holders that one shard counts for have used.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use controller::quota::{QuotaEntity, QuotaKind};
use server::quota::Buckets;
use types::Latencies;
use types::limits::QUOTA_BUCKETS_MAX;

/// What a holder has used.
#[derive(Debug)]
pub struct Charge {
    pub kind: QuotaKind,
    pub entity: QuotaEntity,
    /// How much it may use a second.
    pub rate: f64,
    /// How much it has used now.
    pub amount: f64,
}

/// What the holders that one shard counts for have used.
pub struct Usage {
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
    pub fn charge(&self, charge: Charge) -> Duration {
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
    pub fn waits(&self) -> BTreeMap<QuotaKind, Latencies> {
        self.waits.borrow().clone()
    }
}
