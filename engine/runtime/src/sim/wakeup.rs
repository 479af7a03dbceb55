//! A signal between the tasks of simulated shards, which all run on one thread.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Wake, Waker};

#[derive(Default)]
pub(crate) struct Wakeup(Arc<Signal>);

#[derive(Default)]
struct Signal(Mutex<State>);

#[derive(Default)]
struct State {
    is_set: bool,
    task: Option<Waker>,
}

impl Wakeup {
    pub(crate) fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.0))
    }

    pub(crate) async fn wait(&self) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if std::mem::take(&mut state.is_set) {
                return Poll::Ready(());
            }
            state.task = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Signal {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let mut state = self.lock();
        state.is_set = true;
        if let Some(task) = state.task.take() {
            task.wake();
        }
    }
}
