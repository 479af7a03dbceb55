//! Client quotas: entities, types, values and lookup.
//!
//! Quotas are altered in `decide` and enforced by the broker.

mod entity;
mod filter;
mod kind;

use std::collections::BTreeMap;

pub use entity::{EntityKind, EntityName, EntityParts, EntityRefusal, QuotaEntity};
pub use filter::{FilterComponent, FilterRefusal, QuotaFilter};
pub use kind::{EffectiveQuota, QuotaKind, QuotaValue, ValueRefusal};

/// The quotas of one entity.
pub type Quotas = BTreeMap<QuotaKind, QuotaValue>;
