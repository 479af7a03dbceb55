//! The limits and the backoff of a shard's store.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::testing::on_sim;
use runtime::{join_all, now, race, sleep, timeout};

use crate::{Backend, Cause, Error, Listing, Operation, Page, Range, Request, Response, Store};

/// Takes 10 ms for a request. The first part of a key says how a request ends.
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
            let kind = request.name().split('/').next().unwrap();
            match (kind, request.operation()) {
                ("hung", _) => std::future::pending().await,
                ("missing", _) => Err(Error::Missing),
                (name, _) if name == "denied" || self.is_down.get() => {
                    Err(Error::failed(Cause::Unavailable, "down"))
                }
                (_, Operation::Get) => Ok(Response::Bytes("abc".into())),
                (_, Operation::List) => Ok(Response::Page(Page::default())),
                _ => Ok(Response::Done),
            }
        })
    }
}

async fn read_until_it_succeeds(store: &Store, kind: &str, number: u32) {
    let key = format!("{kind}/{number}");
    while store.get(&key, Range::Last(3)).await.is_err() {}
}

#[test]
fn an_outage_gets_few_requests_and_its_end_releases_all() {
    on_sim("outage", |_| async {
        let fake = Rc::new(Fake::default());
        let store = Store::new(fake.clone());
        fake.is_down.set(true);
        let readers = (0..40).map(|number| read_until_it_succeeds(&store, "key", number));
        let mut readers = Box::pin(join_all(readers.collect()));
        timeout(Duration::from_secs(100), &mut readers)
            .await
            .unwrap_err();
        let starts = fake.starts.take();
        // Nine requests are admitted before the first failure.
        let is_paced = |pair: &[Duration]| pair[1].abs_diff(pair[0]).as_millis() >= 25;
        assert!(starts[9..].windows(2).all(is_paced), "{starts:?}");
        // In the second half, each object is tried every 5 to 10 seconds.
        let late = |it: &&Duration| it.abs_diff(starts[0]).as_secs() >= 50;
        let count = starts.iter().filter(late).count();
        assert!((40 * 4..=40 * 10).contains(&count), "{starts:?}");

        fake.is_down.set(false);
        timeout(Duration::from_secs(12), readers).await.unwrap();
        let metrics = store.metrics();
        let gets = metrics.of(Operation::Get);
        assert_eq!((gets.succeeded, gets.bytes), (40, 120));
    });
}

#[test]
fn objects_that_keep_failing_or_hanging_do_not_stall_the_reads_of_others() {
    on_sim("failing", |_| async {
        let store = Store::new(Rc::new(Fake::default()));
        let failing = (0..20).map(|number| read_until_it_succeeds(&store, "denied", number));
        let hanging = (0..8).map(|number| read_until_it_succeeds(&store, "hung", number));
        let (failing, hanging) = (join_all(failing.collect()), join_all(hanging.collect()));
        let others = async || {
            for number in 0..10 {
                sleep(Duration::from_secs(70)).await;
                let read = read_until_it_succeeds(&store, "key", number);
                timeout(Duration::from_secs(1), read).await.unwrap();
            }
        };
        let mut failing = Box::pin(failing);
        race(&mut failing, Box::pin(others())).await;
        race(race(failing, hanging), Box::pin(others())).await;
    });
}

#[test]
fn refused_uploads_back_off_although_listings_succeed() {
    on_sim("refused", |_| async {
        let store = Store::new(Rc::new(Fake::default()));
        let (started, mut count) = (now(), 0);
        while now().since(started) < Duration::from_secs(100) {
            store.put("denied", Vec::new(), None).await.unwrap_err();
            let listing = store.list("key/", Listing::Keys, None);
            let listed = timeout(Duration::from_secs(1), listing).await;
            assert_eq!(listed.unwrap(), Ok(Page::default()));
            count += 1;
        }
        assert!((15..32).contains(&count), "{count}");
    });
}

#[test]
fn reads_are_delayed_neither_by_failing_writes_nor_by_missing_objects() {
    on_sim("lanes", |_| async {
        let store = Store::new(Rc::new(Fake::default()));
        let started = now();
        assert_eq!(
            store
                .put("hung", Vec::new(), None)
                .await
                .unwrap_err()
                .cause(),
            Some(Cause::Unavailable)
        );
        assert_eq!(now().since(started).as_secs(), 60);
        for _ in 0..10 {
            store.put("denied", Vec::new(), None).await.unwrap_err();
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

#[test]
fn a_shard_runs_more_requests_than_it_has_threads() {
    runtime::testing::on_uring("threads", |dir| async move {
        let store = Store::open(&crate::Settings::Directory(dir.join("remote")));
        let store = &store;
        let round_trip = |number| async move {
            let key = format!("a/{number}");
            store
                .put(&key, vec![key.clone().into()], None)
                .await
                .unwrap();
            assert_eq!(store.get(&key, Range::Last(9)).await.unwrap(), key);
        };
        join_all((0..30).map(round_trip).collect()).await;
    });
}
