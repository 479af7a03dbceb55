//! Declares metric families, and writes the common kinds of samples.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::exposition::{Exposition, Family};
use super::report::ShardReport;
use crate::partition::Traffic;

/// Declares a constant for each row, and the list `$all` of them. A row's doc comment is its help text.
macro_rules! families {
    ($all:ident; $(
        $(#[doc = $help:literal])+
        $row:ident = $name:literal, $kind:ident, [$($label:literal),*], $alert:literal;
    )+) => {
        $(
            $(#[doc = $help])+
            const $row: $crate::metrics::Family = $crate::metrics::Family {
                name: $name,
                kind: $crate::metrics::Kind::$kind,
                labels: &[$($label),*],
                help: concat!($($help),+).trim_ascii(),
                alert: $alert,
            };
        )+

        /// All of them, for the generated documentation.
        #[cfg(test)]
        pub(crate) const $all: &[$crate::metrics::Family] = &[$($row),+];
    };
}

pub(crate) use families;

/// A family with one sample, if its value is known.
pub(super) fn single(page: &mut Exposition, family: &Family, value: Option<impl Display>) {
    let mut samples = page.family(family);
    if let Some(value) = value {
        samples.add(&[], value);
    }
}

/// A family with one sample for each shard.
pub(crate) fn by_shard<V: Display>(
    page: &mut Exposition,
    family: &Family,
    reports: &[ShardReport],
    value: impl Fn(&ShardReport) -> V,
) {
    let mut samples = page.family(family);
    for report in reports {
        samples.add(&[&report.shard.to_string()], value(report));
    }
}

/// Writes how much each topic received and sent.
pub(crate) fn traffic(
    page: &mut Exposition,
    reports: &[ShardReport],
    received: &Family,
    sent: &Family,
) {
    let mut topics: BTreeMap<&str, Traffic> = BTreeMap::new();
    for partition in reports.iter().flat_map(|report| &report.partitions) {
        let sum = topics.entry(&partition.topic).or_default();
        sum.received.0 += partition.traffic.received.0;
        sum.sent.0 += partition.traffic.sent.0;
    }
    let mut samples = page.family(received);
    for (topic, traffic) in &topics {
        samples.add(&[topic], traffic.received.0);
    }
    let mut samples = page.family(sent);
    for (topic, traffic) in &topics {
        samples.add(&[topic], traffic.sent.0);
    }
}

/// How many rows about groups or partitions are made before the shard may turn: there may be a million.
pub(crate) const ROWS_AT_ONCE: usize = 1_000;
