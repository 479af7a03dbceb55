//! Blocking clients of both clusters, for the commands that compare them.

use client::blocking::Cluster;
use mirror::Side;
use types::name::host_and_port;

use super::args::Clusters;
use crate::failure::Failure;

#[derive(Debug)]
pub(super) struct Pair {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
}

/// Says which cluster an error came from.
#[derive(Debug, thiserror::Error)]
#[error("on {side}")]
struct SideError {
    side: Side,
    #[source]
    cause: Failure,
}

impl Pair {
    /// Fails if both addresses lead to one cluster, which would always equal itself, or if one
    /// cluster could get the other's credentials.
    pub(super) fn connect(clusters: &Clusters) -> Result<Self, Failure> {
        let (source, target) = (clusters.connect_source()?, clusters.connect_target()?);
        let (theirs, ours) = (source.metadata(), target.metadata());
        if let Some(id) = &theirs.cluster_id
            && ours.cluster_id.as_ref() == Some(id)
        {
            return Err(format!("the source and the target have the same cluster ID, {id}").into());
        }
        let listed = |cluster: &Cluster| -> Vec<String> {
            let brokers = cluster.metadata().brokers.values();
            brokers.map(|it| host_and_port(&it.host, it.port)).collect()
        };
        let (mut sources, mut targets) = (listed(&source), listed(&target));
        sources.extend(clusters.source()?.addresses);
        targets.extend(clusters.common.bootstrap.target()?.addresses);
        if let Some(address) = sources.iter().find(|it| targets.contains(it)) {
            let reason = format!("both the source and the target have the address {address}");
            return Err(format!("{reason}; check what their brokers advertise").into());
        }
        Ok(Self { source, target })
    }

    /// Uses one cluster, and names it in any error.
    pub(super) fn on<T>(
        &mut self,
        side: Side,
        work: impl FnOnce(&mut Cluster) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let cluster = match side {
            Side::Source => &mut self.source,
            Side::Target => &mut self.target,
        };
        work(cluster).map_err(|cause| SideError { side, cause }.into())
    }
}
