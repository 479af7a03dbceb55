//! The quorum's state machine: the committed metadata, and the changes not yet sent to the shards.

use std::cell::{Ref, RefCell};
use std::sync::Arc;

use config::{NodeConfig, Schema};
use controller::image::{Broker, LEVEL_TERM_IDS};
use controller::{Controller, DecideError, Decision, Image, Record, Request, Settings};
use quorum::Generations;
use runtime::Watch;
use storage::split_records;
use types::quorum::{EntryId, EntryKind, LogContent, Snapshot};
use types::{NodeId, VoterId};

use super::quorum::StateMachine;
use crate::shard::MetadataChange;

/// The reason why the metadata log cannot be decoded or applied.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error("the metadata snapshot cannot be read")]
    Snapshot(#[from] controller::snapshot::SnapshotError),
    #[error("entry {index} of the metadata log is not a valid sequence of records")]
    Entry { index: u64 },
    #[error("a record in entry {index} of the metadata log cannot be read")]
    Record {
        index: u64,
        #[source]
        source: controller::record::DecodeError,
    },
    /// The record is inconsistent with earlier records.
    #[error("a record in entry {index} of the metadata log cannot be applied")]
    Apply {
        index: u64,
        #[source]
        source: controller::ApplyError,
    },
}

/// The quorum's state machine. Runs on shard 0.
pub(crate) struct Metadata {
    controller: RefCell<Controller>,
    /// The changes that have not been sent to the shards yet.
    changes: RefCell<MetadataChange>,
    has_changes: Watch<bool>,
    leader: Watch<Option<NodeId>>,
}

impl Metadata {
    pub(crate) fn new(controller: Controller) -> Self {
        Self {
            controller: RefCell::new(controller),
            changes: RefCell::default(),
            has_changes: Watch::new(false),
            leader: Watch::new(None),
        }
    }

    /// Returns a copy of the image to initialize the shards with. Only later changes are sent to
    /// them.
    pub(crate) fn opening_image(&self) -> Image {
        let mut changes = self.changes.borrow_mut();
        changes.image = None;
        changes.records.clear();
        self.controller.borrow().image().clone()
    }

    /// Returns a watch on the active controller's node.
    pub(crate) fn leader(&self) -> &Watch<Option<NodeId>> {
        &self.leader
    }

    pub(crate) fn revision(&self) -> u64 {
        self.image().revision()
    }

    pub(crate) fn image(&self) -> Ref<'_, Image> {
        Ref::map(self.controller.borrow(), Controller::image)
    }

    pub(crate) fn decide(&self, request: &Request) -> Result<Decision, DecideError> {
        // Leader epochs skip with the clock. They must follow a correction, but a brief jump of
        // decades must not use them up.
        const JUMP_MAX_MS: u64 = 366 * 86_400_000;
        let bounds = runtime::time_bounds();
        let now = (bounds.believed.0).saturating_add_unsigned(bounds.ahead_ms().min(JUMP_MAX_MS));
        let controller = self.controller.borrow();
        controller.decide(types::TimestampMs(now), request)
    }

    /// Waits for changes that the shards have not seen, and takes them.
    pub(crate) async fn take_changes(&self) -> MetadataChange {
        self.has_changes
            .wait_until(|&has_changes| has_changes)
            .await;
        self.has_changes.set(false);
        let mut changes = self.changes.borrow_mut();
        let (leader, index) = (changes.leader, changes.index);
        let next = MetadataChange {
            leader,
            index,
            ..MetadataChange::default()
        };
        let mut changes = std::mem::replace(&mut *changes, next);
        // Replicas are placed for the latest image, so no shard may pass through an earlier one.
        if let Some(image) = &mut changes.image {
            image.clone_from(&self.image());
            changes.records.clear();
        }
        let revision = self.revision();
        MetadataChange {
            revision,
            ..changes
        }
    }
}

impl StateMachine for Metadata {
    type Error = MetadataError;

    fn apply(&self, id: EntryId, data: &[u8]) -> Result<(), MetadataError> {
        let index = id.index;
        let mut changes = self.changes.borrow_mut();
        for bytes in split_records(data).ok_or(MetadataError::Entry { index })? {
            let record =
                Record::decode(bytes).map_err(|source| MetadataError::Record { index, source })?;
            let applied = self.controller.borrow_mut().apply(&record);
            applied.map_err(|source| MetadataError::Apply { index, source })?;
            changes.records.push(record);
        }
        changes.index = index;
        // A new leader's first entry is empty.
        if !data.is_empty() {
            self.has_changes.set(true);
        }
        Ok(())
    }

    fn restore(&self, snapshot: &Snapshot) -> Result<(), MetadataError> {
        // The initial snapshot of a new quorum is empty.
        let image = if snapshot.state.is_empty() {
            Image::empty()
        } else {
            controller::snapshot::decode(&snapshot.state)?
        };
        self.controller.borrow_mut().restore(image.clone());
        let mut changes = self.changes.borrow_mut();
        changes.image = Some(image);
        changes.records.clear();
        changes.index = snapshot.last.index;
        self.has_changes.set(true);
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        controller::snapshot::encode(self.controller.borrow().image())
    }

    fn set_leader(&self, leader: Option<NodeId>) {
        self.changes.borrow_mut().leader = leader;
        self.leader.set(leader);
        self.has_changes.set(true);
    }

    fn allows_term_ids(&self) -> bool {
        self.image().level() >= LEVEL_TERM_IDS
    }

    fn is_older_copy(&self, member: VoterId, generations: Generations) -> bool {
        later_run(&self.image(), member, generations).is_some()
    }
}

/// Returns the registration of a run that a member's data directory has not seen. It proves that
/// the directory is an older copy.
pub(crate) fn later_run(
    image: &Image,
    member: VoterId,
    generations: Generations,
) -> Option<&Broker> {
    let broker = image.broker(member.node())?;
    let directory = broker.directories.first()?;
    // Earlier releases register without recording it in the directory.
    let latest = if broker.level_max >= LEVEL_TERM_IDS {
        generations.registered
    } else {
        generations.current.saturating_sub(1)
    };
    (VoterId::new(member.node(), directory.0) == member && broker.run.generation > latest)
        .then_some(broker)
}

/// Returns the highest metadata level in a log. Its entry need not be committed, because a level is
/// proposed only if every broker supports it. What cannot be decoded is reported when it is applied.
pub(crate) fn stored_level(content: &LogContent) -> u16 {
    let snapshot = controller::snapshot::decode(&content.snapshot.state);
    let entries = content.entries.iter();
    let entries = entries.filter(|it| it.kind == EntryKind::Data);
    let records = entries.filter_map(|it| split_records(&it.data)).flatten();
    let levels = records.filter_map(|bytes| match Record::decode(bytes) {
        Ok(Record::LevelRaised { level }) => Some(level),
        _ => None,
    });
    levels.fold(snapshot.map_or(0, |image| image.level()), u16::max)
}

/// Creates the empty state machine to which the metadata log is applied.
pub(crate) fn initial_metadata(config: &Arc<NodeConfig>) -> Metadata {
    let settings = Settings {
        default_partitions: config.num_partitions,
        default_replicas: config.default_replication_factor,
        ..Settings::default()
    };
    let schema = Box::new(Schema::new(Arc::clone(config)));
    Metadata::new(Controller::new(settings, schema, Image::empty()))
}
