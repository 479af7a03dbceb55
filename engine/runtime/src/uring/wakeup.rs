//! A signal from another thread. It reaches the shard in the same way as the end of a helper's job.

use std::rc::Rc;
use std::task::Waker;

use super::context;
use crate::watch::Watch;

pub(crate) struct Wakeup {
    is_set: Rc<Watch<bool>>,
    waker: Waker,
}

impl Default for Wakeup {
    fn default() -> Self {
        let is_set = Rc::new(Watch::new(false));
        let waker = context::with(|context| context.files.waker_for(&is_set));
        Self { is_set, waker }
    }
}

impl Wakeup {
    pub(crate) fn waker(&self) -> Waker {
        self.waker.clone()
    }

    pub(crate) async fn wait(&self) {
        self.is_set.wait_until(|it| *it).await;
        self.is_set.set(false);
    }
}
