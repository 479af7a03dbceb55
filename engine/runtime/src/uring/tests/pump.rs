//! Tests of the pump: timers, the disk ring, and fairness between queues.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use super::super::context;
use super::super::disk::Driver;
use super::support::{RunQueue, on_backend, on_shard, pair, pattern, write_pattern};
use crate::testing::{DEADLINE, has_io_uring};
use crate::{AlignedBuffer, File, IoBackend, OpenMode, Queue, spawn};

/// Much longer than any expected delay, but shorter than the watchdog interval, which would also
/// wake the shard.
const LONG: Duration = Duration::from_millis(700);

/// Polls a future once and drops it.
async fn poll_once(future: impl Future<Output = std::io::Result<()>>) {
    let mut future = pin!(future);
    poll_fn(|context| {
        assert!(future.as_mut().poll(context).is_pending());
        Poll::Ready(())
    })
    .await;
}

#[test]
fn an_earlier_timer_interrupts_the_pumps_sleep() {
    // A stalled test machine is only late occasionally, but a pump that misses the timer is late
    // every time.
    let is_in_time = Arc::new(AtomicBool::new(false));
    let started = Instant::now();
    while !is_in_time.load(Ordering::Relaxed) {
        assert!(
            started.elapsed() < DEADLINE,
            "the timer was late every time"
        );
        let is_in_time = Arc::clone(&is_in_time);
        on_shard("timers", move |_| {
            let is_in_time = Arc::clone(&is_in_time);
            async move {
                let late = spawn(Queue::Latency, crate::sleep(Duration::from_mins(1)));
                // This completes during a sleep in the reactor.
                crate::offload(|| std::thread::sleep(Duration::from_millis(50))).await;
                let began = crate::now();
                crate::sleep(Duration::from_millis(5)).await;
                let slept = crate::now().since(began);
                assert!(slept >= Duration::from_millis(5), "{slept:?}");
                is_in_time.fetch_or(slept < LONG, Ordering::Relaxed);
                drop(late);
            }
        });
    }
}

#[test]
fn a_quiet_shard_stays_out_of_the_reactor() {
    const NAP: Duration = Duration::from_millis(20);
    on_shard("quiet", |_| async {
        // The periodic run of the reactor can fall into some of the naps.
        let started = Instant::now();
        while started.elapsed() < DEADLINE {
            crate::sleep(NAP).await;
            if context::with(|context| context.turn.since_reactor_run(crate::now())) >= NAP {
                return;
            }
        }
        panic!("the reactor ran during every nap");
    });
}

#[test]
fn busy_time_counts_work_but_not_sleep() {
    const SPAN: Duration = Duration::from_millis(20);
    on_shard("busy-time", |_| async {
        let before = crate::busy_time();
        std::thread::sleep(SPAN);
        crate::sleep(Duration::from_millis(1)).await;
        crate::sleep(SPAN).await;
        assert!(crate::busy_time() >= before + SPAN);
        // A stall of the test machine can fall into some of the naps.
        let started = Instant::now();
        while started.elapsed() < DEADLINE {
            let before = crate::busy_time();
            crate::sleep(SPAN).await;
            if crate::busy_time() < before + SPAN / 2 {
                return;
            }
        }
        panic!("sleeping counts as work");
    });
}

/// Dropping a cancelled task is not a poll, but may wake a task in a queue that has just drained.
#[test]
fn a_task_that_a_cancellation_wakes_runs_before_the_shard_sleeps() {
    const QUEUES: [Queue; 3] = [Queue::Latency, Queue::Throughput, Queue::Background];
    /// A stall of the whole machine, which no run queue shows, may delay this many.
    const LATE_MAX: usize = 2;

    async fn cancel_and_wait(cancelled: Queue, woken: Queue) {
        let (sender, receiver) = crate::oneshot::<()>();
        let holder = spawn(cancelled, async move {
            std::future::pending::<()>().await;
            drop(sender);
        });
        let waiter = spawn(woken, receiver);
        crate::sleep(Duration::from_micros(200)).await;
        drop(holder);
        assert_eq!(waiter.await, Err(crate::Dropped));
    }

    on_shard("cancellation", |_| async {
        let run_queue = RunQueue::of_this_thread();
        let mut late = 0;
        for round in 0..90 {
            let began = crate::now();
            let cancelling = cancel_and_wait(QUEUES[round % 3], QUEUES[round / 3 % 3]);
            spawn(Queue::Latency, cancelling).await;
            late += usize::from(crate::now().since(began) >= LONG);
            assert!(
                late <= LATE_MAX + run_queue.delays(LONG),
                "only the watchdog woke the shard"
            );
        }
    });
}

#[test]
fn timers_fire_in_order_and_dropped_ones_do_not() {
    /// Returns the order in which the timers fired, or `None` if a stall delayed setting one.
    async fn fire() -> Option<Vec<u64>> {
        let began = crate::now();
        let fired = Rc::new(std::cell::RefCell::new(Vec::new()));
        let mut tasks = Vec::from([30_u64, 10, 20, 40].map(|ms| {
            let fired = Rc::clone(&fired);
            spawn(Queue::Latency, async move {
                let is_in_time = crate::now().since(began) < Duration::from_millis(5);
                crate::sleep_until(began.after(Duration::from_millis(ms))).await;
                fired.borrow_mut().push(ms);
                is_in_time
            })
        }));
        tasks.pop();
        let are_in_time = crate::join_all(tasks).await.into_iter().all(|it| it);
        crate::sleep(Duration::from_millis(20)).await;
        are_in_time.then(|| fired.take())
    }
    on_shard("order", |_| async {
        let fired = loop {
            if let Some(fired) = fire().await {
                break fired;
            }
        };
        assert_eq!(fired, [10, 20, 30]);
        assert_eq!(context::with(|context| context.timers.earliest()), None);
    });
}

#[test]
fn a_dropped_write_still_completes() {
    on_shard("abandoned", |dir| async move {
        let file = write_pattern(&dir.join("file"), 64 * 1024).await;
        for block in 0..16 {
            let mut buffer = AlignedBuffer::zeroed(4096);
            buffer.copy_from_slice(&pattern(7, 4096));
            poll_once(file.write_at(buffer, block * 4096)).await;
        }
        context::with(|context| context.disk.drain());
        for block in 0..16 {
            let read = file.read_at(block * 4096, 4096).await.unwrap();
            assert_eq!(read.to_vec(), pattern(7, 4096));
        }
        file.sync_data().await.unwrap();
    });
}

#[test]
fn a_refused_submission_is_retried_without_another_event() {
    fn replace_refusals(count: u32) -> u32 {
        context::with(|context| match &context.disk.driver {
            Driver::Ring(ring) => ring.refusals.replace(count),
            Driver::Threads(_) => panic!("the shard has no ring"),
        })
    }

    if !has_io_uring() {
        return;
    }
    on_backend(IoBackend::Uring, |dir| async move {
        let file = write_pattern(&dir.join("file"), 4096).await;
        // With only the watchdog's wake-ups, these would outlast the deadline.
        replace_refusals(300);
        let synced = crate::timeout(DEADLINE, file.sync_data()).await;
        synced
            .expect("the shard slept with an unsubmitted sync")
            .unwrap();
        assert_eq!(replace_refusals(0), 0);
    });
}

#[test]
fn a_failed_write_returns_the_kernel_error() {
    on_shard("refused", |dir| async move {
        let path = dir.join("file");
        write_pattern(&path, 4096).await.close().await.unwrap();
        let file = File::open(&path, OpenMode::ReadOnly).await.unwrap();
        let refused = file.write_at(AlignedBuffer::zeroed(4096), 0).await;
        assert_eq!(refused.unwrap_err().raw_os_error(), Some(libc::EBADF));
        assert_eq!(
            file.read_at(0, 4096).await.unwrap().to_vec(),
            pattern(0, 4096)
        );
    });
}

/// A computation that yields and sockets that are always ready must not starve other queues, timers
/// or glommio's operations.
#[test]
fn a_busy_queue_lets_the_others_run() {
    on_shard("busy", |dir| async move {
        let done = Rc::new(Cell::new(false));
        let computing = spawn(Queue::Latency, {
            let done = Rc::clone(&done);
            async move {
                while !done.get() {
                    let began = crate::now();
                    while crate::now().since(began) < Duration::from_micros(50) {}
                    crate::yield_if_due().await;
                }
            }
        });
        let mut pair = pair().await;
        let talking = spawn(Queue::Latency, {
            let done = Rc::clone(&done);
            async move {
                while !done.get() {
                    pair.client
                        .1
                        .queue(crate::Chunk::Memory(vec![0, 0, 0, 1, 9].into()));
                    pair.client.1.flush().await.unwrap();
                    let size_max = types::ByteCount::kib(1);
                    pair.server.0.frame(size_max).await.unwrap().unwrap();
                }
            }
        });
        let others = spawn(Queue::Background, async move {
            for number in 0..20 {
                let file = write_pattern(&dir.join(format!("{number}")), 4096).await;
                crate::sleep(Duration::from_millis(1)).await;
                file.read_at(0, 4096).await.unwrap();
                file.close().await.unwrap();
            }
        });
        let ended = crate::timeout(DEADLINE, others).await;
        assert!(ended.is_ok(), "the background queue is starved");
        done.set(true);
        computing.await;
        talking.await;
    });
}

#[test]
fn a_polling_shard_notices_timers_sockets_and_the_disk() {
    for poll_time in [Duration::from_micros(50), Duration::from_hours(1)] {
        let options = crate::LaunchOptions {
            poll_time,
            ..crate::testing::launch_options()
        };
        let launched = crate::launch(&options, |_: crate::Mesh<(), ()>| async {
            let dir = tempfile::tempdir().unwrap();
            let file = write_pattern(&dir.path().join("file"), 4096).await;
            file.sync_data().await.unwrap();
            let _connected = pair().await;
            // With only the watchdog's wake-ups, these would outlast the deadline.
            let naps = async {
                for _ in 0..300 {
                    crate::sleep(Duration::from_micros(200)).await;
                }
            };
            crate::timeout(DEADLINE, naps).await.unwrap();
        });
        launched.unwrap();
    }
}
