//! The state of the controller quorum.

use std::sync::Arc;

use controller::image::MIN_INSYNC_REPLICAS;
use controller::{Controller, Image, Settings};

use crate::config::{NodeConfig, Schema};
use crate::drivers::metadata::Metadata;
use crate::mutants::{self, Mutant};

/// Makes the state of the controller quorum before anything of it is read.
pub(super) fn metadata(config: &Arc<NodeConfig>) -> Metadata {
    // A node without a cluster reads the value in its file directly.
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
