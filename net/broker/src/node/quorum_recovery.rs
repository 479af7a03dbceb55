//! Recovers the controller quorum from one node after a majority of the voters is permanently lost.

use std::pin::Pin;
use std::sync::Arc;

use config::NodeConfig;
use controller::{RecoveryTime, snapshot};
use storage::{DataDir, DataDirs, MetadataLog};
use types::VoterId;
use types::quorum::{EntryId, EntryKind, LogContent, Membership, RECOVERY_SHIFT, TermStart};

use super::plan::StartError;
use crate::controller::{Metadata, MetadataError, StateMachine as _, initial_metadata};
use crate::mutants::{Mutant, is_on};

/// The metadata with which a recovered quorum begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovered {
    FromLog,
    /// The node has lost its metadata log.
    Empty,
}

/// Makes a stopped node the only voter. All entries in its log are kept,
/// because it is no longer possible to determine which were committed.
///
/// Fails with [`StartError::Storage`] if the node is running, and with
/// [`StartError::NothingToRecover`] if it has never had metadata.
pub fn recover_quorum(
    config: &Arc<NodeConfig>,
) -> Pin<Box<dyn Future<Output = Result<Recovered, StartError>> + '_>> {
    // Without the box, the caller's crate would compile the storage engine's futures again.
    Box::pin(recover(config))
}

async fn recover(config: &Arc<NodeConfig>) -> Result<Recovered, StartError> {
    let (path, others) = config.first_data_dir();
    let data = DataDirs::open_first(path, others, config.node_id).await?;
    let id = VoterId::new(data.node(), data.directory_id().0);
    let is_missing = MetadataLog::is_missing(path).await;
    let (log, content) = MetadataLog::open_to_join(data.layout(), id).await?;
    let is_blank =
        content.snapshot.membership == Membership::default() && content.entries.is_empty();
    if is_missing || is_blank {
        if !DataDir::has_had_metadata(path).await? {
            return Err(StartError::NothingToRecover);
        }
        log.replace(&LogContent::founded_by(id)).await?;
        return Ok(Recovered::Empty);
    }
    let content = with_sole_voter(id, &content, &initial_metadata(config))?;
    log.replace(&content).await?;
    Ok(Recovered::FromLog)
}

fn with_sole_voter(
    id: VoterId,
    content: &LogContent,
    metadata: &Metadata,
) -> Result<LogContent, MetadataError> {
    metadata.restore(&content.snapshot)?;
    let data = (content.entries.iter()).filter(|entry| entry.kind == EntryKind::Data);
    for entry in data.filter(|it| TermStart::of_entry(it.id, &it.data).is_none()) {
        metadata.apply(entry.id, &entry.data)?;
    }
    let time = RecoveryTime::new(runtime::wall_clock());
    let EntryId { term, index } = content.last();
    // No other member has an entry with such a high index, and running nodes recognize a recovery
    // by the jump.
    let generation = ((index >> RECOVERY_SHIFT) + 1).max(time.seconds());
    let last = EntryId {
        term: time.term_after(term.max(content.hard_state.term)),
        index: generation << RECOVERY_SHIFT,
    };
    let mut image = snapshot::decode(&metadata.encode())?;
    if !is_on(Mutant::RecoveryKeepsImage) {
        let voters = quorum::last_voters(content).into_iter().map(VoterId::node);
        let lost = voters.filter(|&node| node != id.node()).collect();
        image = image.recovered(&lost, time);
    }
    let state = snapshot::encode(&image);
    Ok(LogContent::with_sole_voter(id, last, state))
}
