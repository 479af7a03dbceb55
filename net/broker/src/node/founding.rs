//! Keeps a node that has lost its metadata from starting over in a new cluster.
//!
//! That cluster would have no topics, users or ACLs, and would move all logs to `unknown/`. A data directory
//! that has been used therefore only rejoins its own cluster, unless `recover-quorum` has given the consent.

use std::path::{Path, PathBuf};
use std::pin::Pin;

use config::NodeConfig;
use storage::{DataDir, DataDirs, Identity, MetadataLog};

use super::plan::StartError;
use crate::mutants::{Mutant, is_on};

/// The result of [`inspect_directories`].
#[derive(Debug)]
pub struct Inspection {
    /// The data directories that a start would initialize.
    pub new: Vec<PathBuf>,
    /// The reason why the node would not start, if that is its missing metadata.
    pub refusal: Option<StartError>,
}

/// Finds out what a start would do with the data directories. Nothing is written.
pub fn inspect_directories(config: &NodeConfig) -> Pin<Box<dyn Future<Output = Inspection> + '_>> {
    // Without the box, the caller's crate would compile the storage engine's futures again.
    Box::pin(async {
        let (first, others) = config.first_data_dir();
        Inspection {
            new: DataDirs::find_new(first, others).await,
            refusal: check_lone_node(config).await.err(),
        }
    })
}

/// Fails if a node has lost its metadata, and would not ask other voters for it. Nothing is written.
pub(super) async fn check_lone_node(config: &NodeConfig) -> Result<(), StartError> {
    let path = config.first_data_dir().0;
    let mut voters = config.quorum_voters.iter();
    let is_lone = voters.all(|it| it.node == config.node_id);
    if MetadataLog::is_missing(path).await && (is_lone || MetadataLog::has_file(path).await) {
        check_unused(path).await?;
    }
    Ok(())
}

/// Fails unless a new cluster may be founded in this data directory.
pub(super) async fn check_unused(path: &Path) -> Result<(), StartError> {
    if DataDir::has_had_metadata(path).await? && !is_on(Mutant::FoundsBesideOldLogs) {
        return Err(StartError::MetadataLost { path: path.into() });
    }
    Ok(())
}

/// Fails unless a node without metadata may join this cluster.
pub(super) async fn check_joining(data: &DataDir, cluster: Identity) -> Result<(), StartError> {
    let (path, own) = (data.layout().path(), data.cluster_id());
    if own != cluster && DataDir::has_had_metadata(path).await? {
        let path = path.into();
        return Err(StartError::OtherCluster { path, own, cluster });
    }
    Ok(())
}
