//! The quorum's state machine: the committed metadata, and the changes not yet sent to the shards.

use std::cell::{Ref, RefCell};
use std::sync::Arc;

use controller::image::MIN_INSYNC_REPLICAS;
use controller::{Controller, DecideError, Decision, Image, Record, Request, Settings};
use runtime::Watch;
use storage::split_records;
use types::NodeId;
use types::quorum::{EntryId, Snapshot};

use super::quorum::State;
use crate::config::{NodeConfig, Schema};
use crate::mutants::{self, Mutant};
use crate::shard::MetadataChange;

/// The reason why the metadata log cannot be decoded or applied.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error("the metadata snapshot cannot be read")]
    Snapshot(#[from] controller::snapshot::SnapshotError),
    #[error("entry {index} of the metadata log is not made of records")]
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
    news: RefCell<MetadataChange>,
    has_news: Watch<bool>,
    leader: Watch<Option<NodeId>>,
}

impl Metadata {
    pub(crate) fn new(controller: Controller) -> Self {
        Self {
            controller: RefCell::new(controller),
            news: RefCell::default(),
            has_news: Watch::new(false),
            leader: Watch::new(None),
        }
    }

    /// Returns a copy of the image to initialize the shards with. Only later changes are sent to
    /// them.
    pub(crate) fn opening_image(&self) -> Image {
        let mut news = self.news.borrow_mut();
        news.image = None;
        news.records.clear();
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
        let controller = self.controller.borrow();
        controller.decide(runtime::wall_clock(), request)
    }

    /// Waits for changes that the shards have not seen, and takes them.
    pub(crate) async fn news(&self) -> Arc<MetadataChange> {
        self.has_news.wait_until(|&has_news| has_news).await;
        self.has_news.set(false);
        let mut news = self.news.borrow_mut();
        let (leader, index) = (news.leader, news.index);
        let next = MetadataChange {
            leader,
            index,
            ..MetadataChange::default()
        };
        let news = std::mem::replace(&mut *news, next);
        let revision = self.revision();
        Arc::new(MetadataChange { revision, ..news })
    }
}

impl State for Metadata {
    type Error = MetadataError;

    fn apply(&self, id: EntryId, data: &[u8]) -> Result<(), MetadataError> {
        let index = id.index;
        let mut news = self.news.borrow_mut();
        for bytes in split_records(data).ok_or(MetadataError::Entry { index })? {
            let record =
                Record::decode(bytes).map_err(|source| MetadataError::Record { index, source })?;
            let applied = self.controller.borrow_mut().apply(&record);
            applied.map_err(|source| MetadataError::Apply { index, source })?;
            news.records.push(record);
        }
        news.index = index;
        // A new leader's first entry is empty.
        if !data.is_empty() {
            self.has_news.set(true);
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
        let mut news = self.news.borrow_mut();
        news.image = Some(image);
        news.records.clear();
        news.index = snapshot.last.index;
        self.has_news.set(true);
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        controller::snapshot::encode(self.controller.borrow().image())
    }

    fn follow(&self, leader: Option<NodeId>) {
        self.news.borrow_mut().leader = leader;
        self.leader.set(leader);
        self.has_news.set(true);
    }
}

/// Creates the empty state machine to which the metadata log is applied.
pub(crate) fn initial_metadata(config: &Arc<NodeConfig>) -> Metadata {
    // A standalone node reads the value directly from its configuration.
    let commits_min_isr =
        !config.quorum_voters.is_empty() && !mutants::is_on(Mutant::MinIsrShownNotEnforced);
    let min_isr = config
        .given(MIN_INSYNC_REPLICAS)
        .filter(|_| commits_min_isr);
    let settings = Settings {
        default_partitions: config.num_partitions,
        default_replicas: config.default_replication_factor,
        default_min_insync_replicas: min_isr.and_then(|it| it.parse().ok()),
        ..Settings::default()
    };
    let schema = Box::new(Schema::new(Arc::clone(config)));
    Metadata::new(Controller::new(settings, schema, Image::empty()))
}
