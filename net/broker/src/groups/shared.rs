//! The state that the coordinators of one shard share with their handlers.

use std::rc::Weak;

use runtime::Semaphore;

use super::jobs::JobRunner;
use super::reasons::Reasons;
use crate::shard::Shard;

pub(super) struct Shared {
    pub(super) shard: Weak<Shard>,
    pub(super) jobs: JobRunner,
    pub(super) reasons: Reasons,
    /// Lets one coordinator at a time run its timers. A metadata change wakes all of them, and the
    /// shard would otherwise poll its connections only after each has had a step.
    pub(super) timer_turn: Semaphore,
}
