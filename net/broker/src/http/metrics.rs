//! The metrics page: the families of every feature, in a fixed order.

use server::AcceptorMetrics;

use crate::api::{write_connection_metrics, write_quota_metrics, write_request_metrics};
use crate::controller::write_controller_metrics;
use crate::fetch::write_fetch_metrics;
use crate::groups::{
    GroupLag, GroupReport, write_coordinator_metrics, write_group_metrics, write_retention_metrics,
};
use crate::metrics::{
    Exposition, NodeReport, ShardReport, page_size_max, write_disk_metrics, write_omissions,
    write_process_metrics,
};
use crate::replication::write_replication_metrics;
use crate::security::write_security_metrics;
use crate::shard::{
    write_log_metrics, write_partition_metrics, write_replica_metrics, write_shard_metrics,
    write_store_metrics, write_topic_metrics,
};
use crate::share::write_share_metrics;
use crate::tiering::write_tiering_metrics;
use crate::transactions::{TransactionReport, write_transaction_metrics};

/// Renders `/metrics`.
///
/// This takes time linear in the number of partitions and lags, so it yields to other tasks.
pub(super) async fn render(
    node: &NodeReport,
    reports: &[ShardReport],
    lags: &[GroupLag],
    groups: &GroupReport,
    transactions: &TransactionReport,
    acceptor: AcceptorMetrics,
) -> String {
    let mut page = totals(Exposition::default(), node, reports, acceptor).await;
    write_log_metrics(&mut page, reports).await;
    write_transaction_metrics(&mut page, transactions);
    write_coordinator_metrics(&mut page, groups);
    write_group_metrics(&mut page, lags).await;
    write_retention_metrics(&mut page, groups).await;
    write_share_metrics(&mut page, reports).await;
    write_omissions(&mut page, node);
    page.finish()
}

/// Renders the samples with these names. It has none of log offsets, consumer groups or
/// transactions, which are costly to collect.
pub(super) async fn render_selected(
    names: Vec<String>,
    node: &NodeReport,
    reports: &[ShardReport],
    acceptor: AcceptorMetrics,
) -> String {
    let mut page = totals(Exposition::of(names), node, reports, acceptor).await;
    write_replica_metrics(&mut page, reports).await;
    if page.selects("riverrun_share_") {
        write_share_metrics(&mut page, reports).await;
    }
    page.finish()
}

/// Adds the families that have no samples for each partition or group.
async fn totals(
    page: Exposition,
    node: &NodeReport,
    reports: &[ShardReport],
    acceptor: AcceptorMetrics,
) -> Exposition {
    let mut page = page.within(page_size_max(node.memory_budget));
    write_process_metrics(&mut page, node, reports);
    write_controller_metrics(&mut page, node);
    write_disk_metrics(&mut page, node);
    write_shard_metrics(&mut page, reports).await;
    write_connection_metrics(&mut page, reports, acceptor);
    write_security_metrics(&mut page, reports);
    write_fetch_metrics(&mut page, reports);
    write_request_metrics(&mut page, reports).await;
    write_quota_metrics(&mut page, reports);
    write_store_metrics(&mut page, reports).await;
    write_partition_metrics(&mut page, reports);
    write_replication_metrics(&mut page, reports);
    write_topic_metrics(&mut page, reports).await;
    runtime::yield_after_slice().await;
    write_tiering_metrics(&mut page, reports);
    page
}

/// Returns the names in the parameter `samples` of a URL, which separates them by commas.
pub(super) fn selected_names(query: &str) -> Option<Vec<String>> {
    /// Every family is compared with every name.
    const NAMES_MAX: usize = 256;
    let (_, names) = form_urlencoded::parse(query.as_bytes()).find(|it| it.0 == "samples")?;
    Some(
        names
            .split(',')
            .take(NAMES_MAX)
            .map(str::to_owned)
            .collect(),
    )
}
