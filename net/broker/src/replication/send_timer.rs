//! The time at which a connection must send its next frame.

use runtime::{Watch, race};
use types::Monotonic;

/// The earliest deadline of a connection's queued messages. A message that can wait usually leaves
/// sooner, in the frame of one that cannot.
#[derive(Debug)]
pub(super) struct SendTimer {
    deadline: Watch<Option<Monotonic>>,
}

impl SendTimer {
    pub(super) fn new() -> Self {
        let deadline = Watch::new(None);
        Self { deadline }
    }

    pub(super) fn deadline(&self) -> Option<Monotonic> {
        self.deadline.get()
    }

    /// Makes a frame due at `at`, unless one is due earlier.
    pub(super) fn send_by(&self, at: Monotonic) {
        if self.deadline().is_none_or(|known| at < known) {
            self.deadline.set(Some(at));
        }
    }

    pub(super) fn clear(&self) {
        self.deadline.set(None);
    }

    /// Waits until a frame is due.
    pub(super) async fn wait(&self) {
        loop {
            let changed = self.deadline.changed();
            match self.deadline() {
                None => {
                    changed.await;
                }
                Some(at) if at <= runtime::now() => return,
                Some(at) => {
                    race(changed, runtime::sleep_until(at)).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use runtime::sim::Simulation;

    use super::*;

    #[test]
    fn a_frame_is_due_at_the_earliest_deadline() {
        Simulation::new(1).block_on(async {
            let (timer, began) = (SendTimer::new(), runtime::now());
            let after = |seconds| began.after(Duration::from_secs(seconds));
            let queueing = async {
                timer.send_by(after(30));
                runtime::sleep_until(after(1)).await;
                timer.send_by(after(10));
                timer.send_by(after(20));
                std::future::pending::<()>().await;
            };
            race(timer.wait(), queueing).await;
            assert_eq!(runtime::now().since(began).as_secs(), 10);
            timer.clear();
            let waited = runtime::timeout(Duration::from_mins(1), timer.wait()).await;
            assert!(waited.is_err());
        });
    }
}
