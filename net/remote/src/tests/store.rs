//! The limits and the backoff of a shard's store.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::testing::on_sim;
use runtime::{join_all, now, sleep, timeout};

use crate::{Backend, Cause, Error, Operation, Range, Request, Response, Store};

/// Takes 10 ms for a request. Keys say how a request ends.
#[derive(Default)]
struct Fake {
    is_down: Cell<bool>,
    /// When each request has started.
    starts: RefCell<Vec<Duration>>,
}

impl Backend for Fake {
    fn execute(
        &self,
        request: Request,
    ) -> Pin<Box<dyn Future<Output = Result<Response, Error>> + '_>> {
        self.starts.borrow_mut().push(now().since_start());
        Box::pin(async move {
            sleep(Duration::from_millis(10)).await;
            match (request.name(), request.operation()) {
                ("hung", _) => std::future::pending().await,
                ("missing", _) => Err(Error::Missing),
                (name, _) if name == "denied" || self.is_down.get() => {
                    Err(Error::failed(Cause::Unavailable, "down"))
                }
                (_, Operation::Get) => Ok(Response::Bytes("abc".into())),
                _ => Ok(Response::Done),
            }
        })
    }
}

async fn read_until_it_succeeds(store: &Store) {
    while store.get("key", Range::Last(3)).await.is_err() {}
}

#[test]
fn an_outage_gets_few_requests_and_its_end_releases_all() {
    on_sim("outage", |_| async {
        let fake = Rc::new(Fake::default());
        let store = Store::new(fake.clone());
        fake.is_down.set(true);
        let mut readers = Box::pin(join_all(
            (0..40).map(|_| read_until_it_succeeds(&store)).collect(),
        ));
        timeout(Duration::from_secs(100), &mut readers)
            .await
            .unwrap_err();
        let starts = fake.starts.take();
        assert!((20..40).contains(&starts.len()), "{starts:?}");
        // The eight first requests fail together, which counts as one failure.
        let first_pause = starts[8].abs_diff(starts[0]);
        assert!((35..100).contains(&first_pause.as_millis()), "{starts:?}");
        assert!(store.failure().is_some());

        fake.is_down.set(false);
        timeout(Duration::from_secs(11), readers).await.unwrap();
        let metrics = store.metrics();
        let gets = metrics.of(Operation::Get);
        assert_eq!(
            (gets.succeeded, gets.bytes, store.failure()),
            (40, 120, None)
        );
    });
}

#[test]
fn reads_are_delayed_neither_by_failing_writes_nor_by_missing_objects() {
    on_sim("lanes", |_| async {
        let store = Store::new(Rc::new(Fake::default()));
        let started = now();
        assert_eq!(
            store.put("hung", Vec::new()).await.unwrap_err().cause(),
            Some(Cause::Unavailable)
        );
        assert_eq!(now().since(started).as_secs(), 60);
        for _ in 0..10 {
            store.put("denied", Vec::new()).await.unwrap_err();
        }
        let started = now();
        for _ in 0..10 {
            assert_eq!(
                store.get("missing", Range::Last(1)).await,
                Err(Error::Missing)
            );
        }
        assert!(now().since(started) < Duration::from_millis(200));
        assert_eq!(store.delete("missing").await, Ok(()));
    });
}

#[cfg(feature = "uring")]
#[test]
fn a_shard_runs_more_requests_than_it_has_threads() {
    runtime::testing::on_uring("threads", |dir| async move {
        let store = Store::open(&crate::Settings::Directory(dir.join("remote")));
        let store = &store;
        let round_trip = |number| async move {
            let key = format!("a/{number}");
            store.put(&key, vec![key.clone().into()]).await.unwrap();
            assert_eq!(store.get(&key, Range::Last(9)).await.unwrap(), key);
        };
        join_all((0..30).map(round_trip).collect()).await;
    });
}
