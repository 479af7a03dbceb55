//! What the coordinators of one shard and their handlers have in common.

use std::rc::Weak;

use super::jobs::JobRunner;
use super::reasons::Reasons;
use crate::shard::Shard;

pub(super) struct Shared {
    pub(super) shard: Weak<Shard>,
    pub(super) jobs: JobRunner,
    pub(super) reasons: Reasons,
}
