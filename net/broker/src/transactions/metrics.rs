//! Metrics of transactions.

use std::rc::Rc;

use runtime::Queue;
use types::TimestampMs;

use super::service::Transactions;
use crate::metrics::{Exposition, families};

families! {
    TRANSACTION_METRICS;

    /// Transactional IDs that this node coordinates.
    IDS = "riverrun_transactional_ids", Gauge, [], "";
    /// Ongoing transactions that this node coordinates.
    OPEN = "riverrun_transactions_open", Gauge, [], "";
    /// Age of the oldest ongoing transaction that this node coordinates, or 0 if there is none.
    OLDEST = "riverrun_transaction_oldest_age_seconds", Gauge, [],
        "exceeds `transaction.max.timeout.ms`";
    /// Markers of decided transactions that are not committed yet.
    MARKERS = "riverrun_transaction_markers_pending", Gauge, [], "stays above 0 for minutes";
    /// Open transactions that were aborted because no coordinator knew them. Only lost records can
    /// cause this.
    ORPHANS = "riverrun_transaction_orphans_aborted_total", Counter, [], "increases";
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TransactionReport {
    ids: usize,
    open: usize,
    oldest_start: Option<TimestampMs>,
    markers_pending: usize,
    orphans_aborted: u64,
}

impl TransactionReport {
    /// Sums the figures of all shards. Shards that have stopped are omitted.
    pub(crate) async fn collect(transactions: &Transactions) -> Self {
        let work = |_, transactions: Rc<Transactions>| async move {
            let drivers = transactions.drivers.all();
            let counts: Vec<_> = drivers.iter().map(|it| it.counts()).collect();
            (counts, transactions.orphans_aborted.get())
        };
        let mut sum = Self::default();
        for reply in transactions.sharded.run_on_all(Queue::Latency, work).await {
            let (coordinators, orphans_aborted) = reply.await.unwrap_or_default();
            sum.orphans_aborted += orphans_aborted;
            for (counts, markers_pending) in coordinators {
                sum.ids += counts.ids;
                sum.open += counts.ongoing;
                sum.markers_pending += markers_pending;
                sum.oldest_start = sum
                    .oldest_start
                    .into_iter()
                    .chain(counts.oldest_start)
                    .min();
            }
        }
        sum
    }
}

pub(crate) fn write_transaction_metrics(page: &mut Exposition, report: &TransactionReport) {
    let now = runtime::wall_clock();
    let age_ms = report
        .oldest_start
        .map_or(0, |it| now.0.saturating_sub(it.0));
    let age = std::time::Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
    page.family(&IDS).add(&[], report.ids);
    page.family(&OPEN).add(&[], report.open);
    page.family(&OLDEST).add(&[], age.as_secs_f64());
    page.family(&MARKERS).add(&[], report.markers_pending);
    page.family(&ORPHANS).add(&[], report.orphans_aborted);
}
