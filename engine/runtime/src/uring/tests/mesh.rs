//! Tests of the mesh between real shards.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use types::ShardId;

use super::super::mesh::QUEUE_REQUESTS_MAX;
use super::support::{RunQueue, on_shards};
use crate::testing::DEADLINE;
use crate::{LaunchError, Mesh, PeerGone, Queue, spawn};

/// A flag that synchronizes two shards without using the mesh.
#[derive(Clone, Default)]
struct Flag(Arc<AtomicBool>);

impl Flag {
    fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    async fn wait(&self) {
        while !self.0.load(Ordering::Acquire) {
            crate::sleep(Duration::from_millis(1)).await;
        }
    }
}

#[test]
fn requests_are_ordered_and_responses_need_not_be() {
    on_shards(2, |mesh: Mesh<u64, u64>| async move {
        const COUNT: u64 = 2_000;
        if mesh.id() == ShardId(1) {
            let mut held = Vec::new();
            for want in 0..COUNT {
                let (from, request, responder) = mesh.incoming().await.unwrap();
                assert_eq!((from, request), (ShardId(0), want));
                held.push((request, responder));
                if held.len() == 7 {
                    for (request, responder) in held.drain(..).rev() {
                        responder.respond(request * 2);
                    }
                }
            }
            for (request, responder) in held {
                responder.respond(request * 2);
            }
            return;
        }
        let mut replies = Vec::new();
        for request in 0..COUNT {
            replies.push((request, mesh.call(ShardId(1), request).await));
        }
        for (request, reply) in replies {
            assert_eq!(reply.await, Ok(request * 2));
        }
    })
    .unwrap();
}

#[test]
fn a_full_queue_blocks_the_caller() {
    let refusal = Flag::default();
    on_shards(2, move |mesh: Mesh<usize, ()>| {
        let refusal = refusal.clone();
        async move {
            if mesh.id() == ShardId(1) {
                refusal.wait().await;
                for want in 0..QUEUE_REQUESTS_MAX * 2 {
                    let (_, request, responder) = mesh.incoming().await.unwrap();
                    assert_eq!(request, want);
                    responder.respond(());
                }
                return;
            }
            let mut replies = Vec::new();
            for request in 0..QUEUE_REQUESTS_MAX {
                replies.push(mesh.call(ShardId(1), request).await);
            }
            let full = mesh.call(ShardId(1), usize::MAX);
            let refused = crate::timeout(Duration::from_millis(10), full).await;
            refusal.set();
            assert!(refused.is_err(), "the peer is not receiving yet");
            for request in QUEUE_REQUESTS_MAX..QUEUE_REQUESTS_MAX * 2 {
                replies.push(mesh.call(ShardId(1), request).await);
            }
            for reply in replies {
                assert_eq!(reply.await, Ok(()));
            }
        }
    })
    .unwrap();
}

#[test]
fn notifications_keep_their_order_among_calls_and_get_no_response() {
    const COUNT: usize = QUEUE_REQUESTS_MAX * 4;
    on_shards(2, |mesh: Mesh<usize, usize>| async move {
        for number in 0..COUNT {
            if mesh.id() == ShardId(1) {
                let (_, request, responder) = mesh.incoming().await.unwrap();
                assert_eq!(request, number);
                responder.respond(request);
            } else if number % (COUNT / 2) == COUNT / 2 - 1 {
                assert_eq!(mesh.call(ShardId(1), number).await.await, Ok(number));
            } else {
                mesh.notify(ShardId(1), number).await;
            }
        }
    })
    .unwrap();
}

#[test]
fn peers_with_queued_requests_take_turns() {
    const COUNT: usize = 50;
    let sent = [Flag::default(), Flag::default(), Flag::default()];
    on_shards(3, move |mesh: Mesh<(), ()>| {
        let sent = sent.clone();
        async move {
            if mesh.id() == ShardId(0) {
                sent[1].wait().await;
                sent[2].wait().await;
                let mut last = ShardId(0);
                for _ in 0..2 * COUNT {
                    let (from, (), responder) = mesh.incoming().await.unwrap();
                    assert_ne!(std::mem::replace(&mut last, from), from);
                    responder.respond(());
                }
                return;
            }
            let mut replies = Vec::new();
            for _ in 0..COUNT {
                replies.push(mesh.call(ShardId(0), ()).await);
            }
            sent[mesh.id().index()].set();
            for reply in replies {
                assert_eq!(reply.await, Ok(()));
            }
        }
    })
    .unwrap();
}

#[test]
fn a_shard_can_call_itself() {
    on_shards(1, |mesh: Mesh<u32, u32>| async move {
        let serving = spawn(Queue::Latency, {
            let mesh = mesh.clone();
            async move {
                while let Some((from, request, responder)) = mesh.incoming().await {
                    assert_eq!(from, ShardId(0));
                    responder.respond(request + 1);
                }
            }
        });
        let mut replies = Vec::new();
        for request in 0..1_000 {
            replies.push((request, mesh.call(ShardId(0), request).await));
        }
        for (request, reply) in replies {
            assert_eq!(reply.await, Ok(request + 1));
        }
        mesh.close();
        serving.await;
    })
    .unwrap();
}

#[test]
fn calls_to_a_closed_or_stopped_shard_fail() {
    let (closed, refused) = (Flag::default(), Flag::default());
    on_shards(2, move |mesh: Mesh<u8, u8>| {
        let (closed, refused) = (closed.clone(), refused.clone());
        async move {
            if mesh.id() == ShardId(1) {
                let (_, one, responder) = mesh.incoming().await.unwrap();
                drop(responder);
                let (_, two, held) = mesh.incoming().await.unwrap();
                assert_eq!((one, two), (1, 2));
                mesh.close();
                assert!(mesh.incoming().await.is_none());
                closed.set();
                refused.wait().await;
                // Exit without responding to the held request.
                drop(held);
                return;
            }
            assert_eq!(mesh.call(ShardId(1), 1).await.await, Err(PeerGone));
            let open = mesh.call(ShardId(1), 2).await;
            closed.wait().await;
            assert_eq!(mesh.call(ShardId(1), 3).await.await, Err(PeerGone));
            refused.set();
            assert_eq!(open.await, Err(PeerGone));
            crate::sleep(Duration::from_millis(50)).await;
            assert_eq!(mesh.call(ShardId(1), 4).await.await, Err(PeerGone));
        }
    })
    .unwrap();
}

#[test]
fn a_panicking_shard_leaves_no_caller_waiting() {
    let failed = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&failed);
    let result = on_shards(2, move |mesh: Mesh<(), ()>| {
        let failed = Arc::clone(&failed);
        async move {
            if mesh.id() == ShardId(1) {
                let _held = mesh.incoming().await;
                panic!("gone");
            }
            let reply = mesh.call(ShardId(1), ()).await.await;
            failed.store(u64::from(reply == Err(PeerGone)), Ordering::Release);
        }
    });
    assert!(matches!(result, Err(LaunchError::Panicked { .. })));
    let deadline = std::time::Instant::now() + DEADLINE;
    while seen.load(Ordering::Acquire) == 0 {
        assert!(
            std::time::Instant::now() < deadline,
            "the caller still waits"
        );
        std::thread::yield_now();
    }
}

/// A call that takes this long may have waited for the watchdog.
const SLOW: Duration = Duration::from_millis(900);

/// The number of calls that may be slow because the whole machine stalls, which no run queue shows.
/// A real lost wake-up bug would exceed it.
const SLOW_MAX: usize = 2;

#[test]
fn no_wake_up_is_lost_when_shards_go_to_sleep() {
    call_each_other(3_000, false);
}

#[test]
fn no_wake_up_is_lost_when_shards_sleep_in_the_reactor() {
    call_each_other(500, true);
}

/// Both shards call and serve concurrently, with pauses that make them fall asleep at varying
/// points. A lost wake-up would leave a call waiting until the next watchdog check.
fn call_each_other(rounds: u64, needs_reactor: bool) {
    let done = [Flag::default(), Flag::default()];
    let run_queues = Arc::new([OnceLock::new(), OnceLock::new()]);
    on_shards(2, move |mesh: Mesh<u64, u64>| {
        let done = done.clone();
        let run_queues = Arc::clone(&run_queues);
        async move {
            run_queues[mesh.id().index()].get_or_init(RunQueue::of_this_thread);
            let (release, released) = std::sync::mpsc::channel::<()>();
            let blocked = crate::offload(move || released.recv().unwrap_err());
            let blocked = needs_reactor.then(|| spawn(Queue::Latency, blocked));
            let other = ShardId(1 - mesh.id().0);
            let serving = spawn(Queue::Latency, {
                let mesh = mesh.clone();
                async move {
                    while let Some((_, request, responder)) = mesh.incoming().await {
                        responder.respond(!request);
                    }
                }
            });
            let mut slow = Vec::new();
            for round in 0..rounds {
                let started = crate::now();
                assert_eq!(mesh.call(other, round).await.await, Ok(!round));
                let waited = crate::now().since(started);
                if waited >= SLOW {
                    slow.push((round, waited));
                    let explained: usize = run_queues.iter().map(|it| it.wait().delays(SLOW)).sum();
                    assert!(slow.len() <= SLOW_MAX + explained, "{slow:?}");
                }
                if round % 64 == 0 {
                    crate::sleep(Duration::from_micros(round % 300)).await;
                }
            }
            // Keep serving until the other shard has finished its calls too.
            done[mesh.id().index()].set();
            done[other.index()].wait().await;
            drop(release);
            if let Some(blocked) = blocked {
                blocked.await;
            }
            mesh.close();
            serving.await;
        }
    })
    .unwrap();
}
