//! Blocking clients of both clusters, for the commands that compare them.

use client::blocking::Cluster;
use client::mirror::Side;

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
    /// Fails if both addresses lead to one cluster, which would always equal itself.
    pub(super) fn connect(clusters: &Clusters) -> Result<Self, Failure> {
        let (source, target) = (clusters.connect_source()?, clusters.connect_target()?);
        match &source.metadata().cluster_id {
            Some(id) if target.metadata().cluster_id.as_ref() == Some(id) => {
                Err(format!("the source and the target have the same cluster ID, {id}").into())
            }
            _ => Ok(Self { source, target }),
        }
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
