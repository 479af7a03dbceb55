//! The state of file descriptor shortages.

use crate::throttle::Throttle;
use crate::watch::Watch;

#[derive(Debug)]
pub(crate) struct Shortages {
    pub(crate) counted: Watch<u64>,
    pub(crate) warning: Throttle,
}

impl Shortages {
    pub(crate) fn new() -> Self {
        Self {
            counted: Watch::new(0),
            warning: Throttle::default(),
        }
    }
}
