//! Models of the mesh. A lost message or wake-up leaves a shard asleep, which loom reports as a
//! deadlock.

#[path = "../../../engine/runtime/src/uring/mesh/mod.rs"]
mod mesh;

use std::cell::Cell;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use self::poller::Poller;
use crate::ShardId;
use crate::contract::PeerGone;
use crate::stubs::{load, poller, sys};

type Mesh = mesh::Mesh<u8, u8>;

const STACK_WORDS: usize = 16 * 1024;

const SERVER: ShardId = ShardId(0);

pub fn every_call_is_answered() {
    run(2, async |mesh, _| {
        for number in 0..2 {
            if mesh.id() == SERVER {
                echo(mesh).await;
            } else {
                assert_eq!(mesh.call(SERVER, number).await.await, Ok(number));
            }
        }
    });
}

pub fn a_full_queue_wakes_its_sender() {
    run(2, async |mesh, _| {
        for number in 0..3 {
            if mesh.id() == SERVER {
                assert_eq!(echo(mesh).await, number);
            } else {
                mesh.notify(SERVER, number).await;
            }
        }
    });
}

pub fn two_senders_wake_one_shard() {
    run(3, async |mesh, _| {
        if mesh.id() == SERVER {
            assert_eq!(echo(mesh).await + echo(mesh).await, 3);
        } else {
            mesh.notify(SERVER, mesh.id().0.try_into().unwrap()).await;
        }
    });
}

pub fn a_stop_fails_only_unanswered_calls() {
    run(2, async |mesh, exit| {
        if mesh.id() == SERVER {
            echo(mesh).await;
            echo(mesh).await;
            mesh.close();
            exit();
            return;
        }
        let (first, second) = (mesh.call(SERVER, 1).await, mesh.call(SERVER, 2).await);
        let third = mesh.call(SERVER, 3).await;
        assert_eq!([first.await, second.await], [Ok(1), Ok(2)]);
        assert_eq!(third.await, Err(PeerGone));
    });
}

async fn echo(mesh: &Mesh) -> u8 {
    let (_, request, responder) = mesh.incoming().await.unwrap();
    responder.respond(request);
    request
}

/// Runs `main` on each shard. A shard announces its end only if `main` calls its second argument,
/// because that announcement would make up for a lost wake-up.
fn run(shards: usize, main: impl AsyncFn(&Mesh, &dyn Fn()) + Copy + Send + 'static) {
    for port in mesh::fabric(shards).unwrap().0 {
        let shard = move || {
            let (poller, guard) = (Poller::default(), Cell::new(Some(port.exit_guard())));
            let mesh = port.open(&poller).unwrap();
            pump(&mesh, &poller, main(&mesh, &|| drop(guard.take())));
            std::mem::forget(guard);
        };
        let builder = loom::thread::Builder::new().stack_size(STACK_WORDS);
        builder.spawn(shard).unwrap();
    }
}

/// Drives the mesh as the real pump does, and polls the task only when it has been woken.
fn pump(mesh: &Mesh, poller: &Poller, task: impl Future<Output = ()>) {
    let (mailbox, mut task) = (mesh.mailbox(), pin!(task));
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    while task.as_mut().poll(&mut Context::from_waker(&waker)) == Poll::Pending {
        mailbox.collect();
        while !std::mem::take(&mut *woken.0.lock().unwrap()) {
            if let Some(_asleep) = mailbox.doorbell().fall_asleep() {
                poller.sleep();
            }
            mailbox.collect();
        }
    }
}

/// Only the shard's own thread uses this flag, so loom need not see it.
#[derive(Default)]
struct Woken(Mutex<bool>);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        *self.0.lock().unwrap() = true;
    }
}
