//! Tests of calls between shards.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;

use runtime::{Mesh, PeerGone, Queue, TaskGroup, spawn, yield_if_due};
use types::ShardId;

const SHARDS: u16 = 3;

/// Runs `main` on every shard of a node, on each backend.
macro_rules! on_shards {
    ($name:ident, $main:path) => {
        mod $name {
            #[test]
            fn sim() {
                for seed in 0..8 {
                    let simulation = runtime::sim::Simulation::new(seed);
                    let node = simulation.spawn_node("node", super::SHARDS, $main);
                    simulation.join(&node);
                }
            }

            #[test]
            fn uring() {
                let options = runtime::LaunchOptions {
                    cpus: vec![0; usize::from(super::SHARDS)],
                    ..runtime::testing::launch_options()
                };
                runtime::launch(&options, $main).unwrap();
            }
        }
    };
}

fn shards() -> impl Iterator<Item = ShardId> {
    (0..SHARDS).map(ShardId)
}

/// Serves requests with `serve` until the mesh is closed.
fn serving<F>(mesh: &Mesh<u64, u64>, serve: F) -> impl Future<Output = ()> + use<F>
where
    F: AsyncFn(ShardId, u64) -> u64,
{
    let mesh = mesh.clone();
    async move {
        while let Some((from, request, responder)) = mesh.incoming().await {
            responder.respond(serve(from, request).await);
        }
    }
}

/// A barrier across all shards. It counts the shards that have reported completion.
struct Barrier(Rc<Cell<u16>>);

impl Barrier {
    const DONE: u64 = u64::MAX;

    async fn pass(&self, mesh: &Mesh<u64, u64>) {
        for shard in shards() {
            let response = mesh.call(shard, Self::DONE).await.await;
            response.expect("no shard closes before all are done");
        }
        while self.0.get() < SHARDS {
            runtime::sleep(std::time::Duration::from_millis(1)).await;
        }
    }
}

async fn every_shard_responds(mesh: Mesh<u64, u64>) {
    assert_eq!(mesh.shards(), SHARDS);
    let own = u64::from(mesh.id().0);
    let barrier = Barrier(Rc::new(Cell::new(0)));
    let done = Rc::clone(&barrier.0);
    let serve = serving(&mesh, async move |from, request| {
        if request == Barrier::DONE {
            done.set(done.get() + 1);
            return 0;
        }
        request * 100 + own * 10 + u64::from(from.0)
    });
    let server = spawn(Queue::Latency, serve);
    for shard in shards() {
        let response = mesh.call(shard, 7).await.await;
        assert_eq!(response, Ok(700 + u64::from(shard.0) * 10 + own));
    }
    barrier.pass(&mesh).await;
    mesh.close();
    server.await;
}

on_shards!(
    calls_reach_every_shard_including_the_caller,
    super::every_shard_responds
);

async fn order_is_kept(mesh: Mesh<u64, u64>) {
    const CALLS: u64 = 200;
    let barrier = Barrier(Rc::new(Cell::new(0)));
    let done = Rc::clone(&barrier.0);
    let expected: Rc<[Cell<u64>]> = shards().map(|_| Cell::new(0)).collect();
    let serve = serving(&mesh, async move |from, request| {
        if request == Barrier::DONE {
            done.set(done.get() + 1);
            return 0;
        }
        let next = &expected[from.index()];
        assert_eq!(request, next.get(), "from {from}");
        next.set(request + 1);
        yield_if_due().await;
        request
    });
    let server = spawn(Queue::Latency, serve);
    let group = TaskGroup::new();
    for shard in shards() {
        let mesh = mesh.clone();
        group.spawn(Queue::Latency, async move {
            // Send far more requests than the queue holds before awaiting the first response.
            let mut replies = Vec::new();
            for number in 0..CALLS {
                replies.push(mesh.call(shard, number).await);
            }
            for (number, reply) in (0..).zip(replies) {
                assert_eq!(reply.await, Ok(number));
            }
        });
    }
    group.join_all().await;
    barrier.pass(&mesh).await;
    mesh.close();
    server.await;
}

on_shards!(requests_of_one_sender_arrive_in_order, super::order_is_kept);

async fn responses_may_be_reordered(mesh: Mesh<u64, u64>) {
    let (first, second) = (mesh.call(mesh.id(), 1).await, mesh.call(mesh.id(), 2).await);
    let (_, one, first_responder) = mesh.incoming().await.expect("a request is queued");
    let (_, two, second_responder) = mesh.incoming().await.expect("a request is queued");
    assert_eq!((one, two), (1, 2));
    second_responder.respond(20);
    assert_eq!(second.await, Ok(20));
    first_responder.respond(10);
    assert_eq!(first.await, Ok(10));

    let dropped = mesh.call(mesh.id(), 3).await;
    let (_, _, responder) = mesh.incoming().await.expect("a request is queued");
    drop(responder);
    assert_eq!(dropped.await, Err(PeerGone));

    // Responding to a caller that has dropped its reply is harmless.
    drop(mesh.call(mesh.id(), 4).await);
    let (_, _, responder) = mesh.incoming().await.expect("a request is queued");
    responder.respond(0);

    mesh.close();
    assert_eq!(mesh.call(mesh.id(), 5).await.await, Err(PeerGone));
    assert!(mesh.incoming().await.is_none());
}

on_shards!(
    responses_may_be_reordered_or_dropped,
    super::responses_may_be_reordered
);

async fn a_shard_ends_early(mesh: Mesh<u64, u64>) {
    if mesh.id() == ShardId(0) {
        return;
    }
    // The call fails whether the shard stopped before or after the request was enqueued.
    let response = mesh.call(ShardId(0), 1).await.await;
    assert_eq!(response, Err(PeerGone));
}

on_shards!(calls_to_a_stopped_shard_fail, super::a_shard_ends_early);

/// Shard 0 wakes each of the others twice, and sends them nothing else.
async fn a_wakeup_crosses_shards(mesh: Mesh<std::task::Waker, ()>) {
    if mesh.id() == ShardId(0) {
        for _ in 0..2 * (SHARDS - 1) {
            let (_, waker, _responder) = mesh
                .incoming()
                .await
                .expect("the other shard sends its waker");
            waker.wake();
        }
        return;
    }
    let wakeup = runtime::Wakeup::default();
    for _ in 0..2 {
        let early = runtime::race(wakeup.wait(), async {}).await;
        assert_eq!(early, runtime::Either::Right(()));
        mesh.notify(ShardId(0), wakeup.waker()).await;
        wakeup.wait().await;
    }
}

on_shards!(
    a_task_is_woken_once_from_another_shard,
    super::a_wakeup_crosses_shards
);
