//! Low-priority threads for blocking calls that may take seconds, such as HTTP requests.

use std::io;

backend_enum! { ThreadsBackend of BackgroundThreads }

/// A shard's pool of low-priority threads. They start on demand, and end after the pool is dropped.
pub struct BackgroundThreads(ThreadsBackend);

impl BackgroundThreads {
    pub fn new(name: &'static str, count_max: usize) -> Self {
        Self(dispatch!(ThreadsBackend => BackgroundThreads::new(name, count_max)))
    }

    /// Runs `work` once a thread is free, and returns its result. It must not use this crate.
    /// Dropping the future cancels it unless it has started.
    ///
    /// Fails if descriptors or threads have run out.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        on_backend!(&self.0, ThreadsBackend, threads => threads.run(work).await)
    }
}
