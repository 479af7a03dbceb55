//! Metrics of fetch sessions.

use crate::metrics::{Exposition, ShardReport, by_shard, families};

families! {
    FETCH_METRICS;

    /// Open incremental fetch sessions.
    FETCH_SESSIONS = "riverrun_fetch_sessions", Gauge, ["shard"], "";
}

pub(crate) fn write_fetch_metrics(page: &mut Exposition, reports: &[ShardReport]) {
    by_shard(page, &FETCH_SESSIONS, reports, |it| it.fetch_sessions);
}
