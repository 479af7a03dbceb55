//! Compiles patterns and computes assignments on a helper thread, so that the shard keeps serving.

use std::time::Duration;

use coordinator::{InvalidPattern, Job, Pattern, Plan, Text};
use runtime::{BlockingWork, Semaphore};

use super::catalog::ImageCatalog;

/// A job lets others run once it has had this much time and this many slices. It must then compile
/// its pattern again, which the minimum of slices makes up for.
const QUANTUM_TIME: Duration = Duration::from_millis(50);
const QUANTUM_SLICES_MIN: usize = 8;

/// Runs the jobs of all coordinators of a shard round-robin, so that no group holds up the others
/// and only one compiled pattern is in memory.
pub(super) struct JobRunner {
    running: Semaphore,
    /// Separate from the shard's own queue, in which produced batches wait.
    work: BlockingWork,
}

impl JobRunner {
    pub(super) fn new() -> Self {
        Self {
            running: Semaphore::new(1),
            work: BlockingWork::new(),
        }
    }

    /// Returns the job's result, or `None` if its group has abandoned it.
    pub(super) async fn run(&self, mut job: Job, catalog: &ImageCatalog) -> Option<Plan> {
        let mut permit = self.running.acquire(1).await;
        let mut catalog = catalog.snapshot();
        let (mut began, mut slices) = (runtime::now(), 0);
        while !job.is_abandoned() {
            let slice = self.work.run(move || match job.run(&catalog) {
                Some(plan) => Ok(plan),
                None => Err(Box::new((job, catalog))),
            });
            (job, catalog) = match slice.await {
                Ok(plan) => return Some(plan),
                Err(unfinished) => *unfinished,
            };
            slices += 1;
            if slices >= QUANTUM_SLICES_MIN && runtime::now().since(began) >= QUANTUM_TIME {
                drop(permit);
                permit = if let Some(next) = self.running.try_acquire(1) {
                    next
                } else {
                    job.pause();
                    self.running.acquire(1).await
                };
                (began, slices) = (runtime::now(), 0);
            }
        }
        None
    }

    pub(super) async fn check_pattern(&self, text: &Text) -> Result<(), InvalidPattern> {
        if text.is_empty() || Pattern::simple(text.as_str()).is_some() {
            return Ok(());
        }
        let text = text.clone();
        let compile = move || Pattern::for_topics(text.as_str()).map(drop);
        self.work.run(compile).await
    }
}
