//! A shard's access to the store: its limits, its backoff and its counters.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use runtime::{LogRateLimiter, Semaphore, Watch};
use types::{ByteCount, Monotonic};

use crate::client::{READS_MAX, Threaded, WRITES_MAX};
use crate::error::{Cause, Error};
use crate::metrics::Metrics;
use crate::request::{Backend, Listing, Operation, Page, Range, Request, Response, TIMEOUT};
use crate::settings::Settings;

/// The pause after a first failure. It doubles with each further one, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// One shard's handle to the store. Clones share everything.
///
/// Requests wait for their turn in arrival order, and are never retried. After a failure, they start
/// one at a time with growing pauses, so a caller can simply repeat a request until it succeeds. A
/// future may be dropped, but its request may still take effect.
#[derive(Clone)]
pub struct Store(Rc<Inner>);

struct Inner {
    backend: Rc<dyn Backend>,
    reads: Lane,
    /// Kept apart, so that a bucket that refuses uploads still serves consumers at full speed.
    writes: Lane,
    metrics: RefCell<Metrics>,
    warning: LogRateLimiter,
}

/// Requests that share a limit and a backoff.
struct Lane {
    running: Semaphore,
    /// Held by the one request that waits for the end of the pause.
    next_in_line: Semaphore,
    backoff: Watch<Option<Backoff>>,
    failure: RefCell<Option<Error>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Backoff {
    pause: Duration,
    until: Monotonic,
}

impl Store {
    /// Creates a handle to a real store. This does no I/O and starts no thread.
    pub fn open(settings: &Settings) -> Self {
        Self::new(Rc::new(Threaded::new(settings)))
    }

    pub fn new(backend: Rc<dyn Backend>) -> Self {
        Self(Rc::new(Inner {
            backend,
            reads: Lane::new(READS_MAX),
            writes: Lane::new(WRITES_MAX),
            metrics: RefCell::default(),
            warning: LogRateLimiter::default(),
        }))
    }

    /// Durably stores an object that consists of `parts`. It appears whole or not at all.
    pub async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<(), Error> {
        let key = key.to_owned();
        self.execute(Request::Put { key, parts }).await.map(drop)
    }

    /// Returns the bytes that the object has in a range, which may be fewer than its size or none.
    pub async fn get(&self, key: &str, range: Range) -> Result<Bytes, Error> {
        let key = key.to_owned();
        match self.execute(Request::Get { key, range }).await? {
            Response::Bytes(bytes) => Ok(bytes),
            other => unreachable!("a get has returned {other:?}"),
        }
    }

    /// Returns the first page of the names below `prefix`, or the one with the given token. The
    /// prefix ends with a slash.
    pub async fn list(
        &self,
        prefix: &str,
        listing: Listing,
        token: Option<String>,
    ) -> Result<Page, Error> {
        let prefix = prefix.to_owned();
        match self
            .execute(Request::List {
                prefix,
                listing,
                token,
            })
            .await?
        {
            Response::Page(page) => Ok(page),
            other => unreachable!("a listing has returned {other:?}"),
        }
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), Error> {
        let key = key.to_owned();
        match self.execute(Request::Delete { key }).await {
            Ok(_) | Err(Error::Missing) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub fn metrics(&self) -> Metrics {
        self.0.metrics.borrow().clone()
    }

    /// Returns the last failure, unless a request of the same lane has succeeded since.
    pub fn failure(&self) -> Option<Error> {
        let of = |lane: &Lane| lane.failure.borrow().clone();
        of(&self.0.writes).or_else(|| of(&self.0.reads))
    }

    async fn execute(&self, request: Request) -> Result<Response, Error> {
        let (inner, operation) = (&*self.0, request.operation());
        let lane = match operation {
            Operation::Get => &inner.reads,
            Operation::Put | Operation::List | Operation::Delete => &inner.writes,
        };
        let sent: usize = match &request {
            Request::Put { parts, .. } => parts.iter().map(Bytes::len).sum(),
            _ => 0,
        };
        let _running = lane.running.acquire(1).await;
        let pause = lane.wait_for_turn().await;
        let started = runtime::now();
        let result = runtime::timeout(TIMEOUT, inner.backend.execute(request)).await;
        let result = result.unwrap_or_else(|_| {
            let text = format!("the request has taken more than {TIMEOUT:?}");
            Err(Error::failed(Cause::Unavailable, text))
        });
        {
            let metrics = &mut *inner.metrics.borrow_mut();
            let counters = metrics.of_mut(operation);
            counters.latencies.record(runtime::now().since(started));
            match &result {
                Ok(response) => {
                    counters.succeeded += 1;
                    counters.bytes += match response {
                        Response::Bytes(bytes) => ByteCount::of(bytes).0,
                        Response::Done | Response::Page(_) => ByteCount::from(sent).0,
                    };
                }
                Err(Error::Missing) => counters.missing += 1,
                Err(Error::Failed { .. }) => counters.failed += 1,
            }
        }
        if let Err(error @ Error::Failed { cause, .. }) = &result {
            lane.back_off(pause, error);
            if inner.warning.is_due() {
                let (operation, hint) = (operation.name(), cause.hint());
                tracing::warn!(operation, %error, "a request to the remote store has failed: {hint}");
            }
        } else if lane.failure.take().is_some() {
            lane.backoff.set(None);
        }
        result
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Store")
    }
}

impl Lane {
    fn new(running_max: usize) -> Self {
        Self {
            running: Semaphore::new(ByteCount::from(running_max).0),
            next_in_line: Semaphore::new(1),
            backoff: Watch::new(None),
            failure: RefCell::new(None),
        }
    }

    /// Waits until a request may start, and returns the pause that applies to it.
    async fn wait_for_turn(&self) -> Duration {
        let _next = self.next_in_line.acquire(1).await;
        while let Some(Backoff { pause, until }) = self.backoff.get() {
            if runtime::now() >= until {
                self.pause_for(pause);
                return pause;
            }
            runtime::race(self.backoff.changed(), runtime::sleep_until(until)).await;
        }
        Duration::ZERO
    }

    /// Records the failure of a request that started after `pause`. Requests that fail together
    /// therefore double it only once.
    fn back_off(&self, pause: Duration, error: &Error) {
        self.failure.replace(Some(error.clone()));
        let current = self.backoff.get().map_or(Duration::ZERO, |it| it.pause);
        self.pause_for((pause * 2).clamp(BACKOFF_MIN, BACKOFF_MAX).max(current));
    }

    /// Delays the next request by between half of `pause` and all of it, so that the shards of a
    /// cluster do not return at the same time.
    fn pause_for(&self, pause: Duration) {
        let [random] = runtime::random_bytes();
        let until = runtime::now().after(pause * (256 + u32::from(random)) / 512);
        self.backoff.set(Some(Backoff { pause, until }));
    }
}
