//! Tests of tasks, clocks and randomness.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use runtime::testing::time_limit;
use runtime::{
    BlockingWork, Either, Elapsed, Payer, Queue, TaskGroup, both_backends, join_all, now, offload,
    race, random_bytes, random_u64, sleep, sleep_until, spawn, timeout, wall_clock, yield_if_due,
};

const SHORT: Duration = Duration::from_millis(5);
const LONG: Duration = Duration::from_mins(1);

both_backends!(awaiting_a_task_returns_its_output, |_dir| async {
    let early = spawn(Queue::Latency, async { 1 });
    let late = spawn(Queue::Background, async {
        sleep(SHORT).await;
        2
    });
    assert_eq!((late.await, early.await), (2, 1));
});

both_backends!(a_dropped_task_runs_no_further, |_dir| async {
    let reached = Rc::new(Cell::new(false));
    let inside = Rc::clone(&reached);
    let task = spawn(Queue::Throughput, async move {
        sleep(SHORT).await;
        inside.set(true);
    });
    drop(task);
    sleep(SHORT * 4).await;
    assert!(!reached.get());
    assert_eq!(Rc::strong_count(&reached), 1, "the future was dropped");
});

both_backends!(a_detached_task_runs_to_completion, |_dir| async {
    let (sender, receiver) = runtime::oneshot();
    let task = spawn(Queue::Latency, async move {
        sleep(SHORT).await;
        sender.send(7).unwrap();
    });
    task.detach();
    assert_eq!(receiver.await, Ok(7));
});

both_backends!(a_sleep_never_ends_early, |_dir| async {
    let start = now();
    sleep(SHORT).await;
    let woken = now();
    assert!(woken.since(start) >= SHORT);
    sleep_until(start).await;
    assert!(
        now().since(woken) < time_limit(LONG),
        "a past deadline returns immediately"
    );
});

both_backends!(a_timeout_only_cancels_slow_futures, |_dir| async {
    assert_eq!(timeout(SHORT, sleep(LONG)).await, Err(Elapsed));
    assert_eq!(timeout(LONG, async { 3 }).await, Ok(3));
});

both_backends!(a_race_returns_the_first_future_to_complete, |_dir| async {
    let winner = race(sleep(LONG), async {
        sleep(SHORT).await;
        "right"
    });
    assert_eq!(winner.await, Either::Right("right"));
    assert_eq!(race(async { 1 }, async { 2 }).await, Either::Left(1));
});

both_backends!(a_long_turn_that_yields_lets_others_run, |_dir| async {
    let stop = Rc::new(Cell::new(false));
    let inside = Rc::clone(&stop);
    let stopper = spawn(Queue::Latency, async move {
        sleep(Duration::from_millis(1)).await;
        inside.set(true);
    });
    let start = now();
    while !stop.get() {
        assert!(
            now().since(start) < time_limit(LONG),
            "the other task never ran"
        );
        yield_if_due().await;
    }
    stopper.await;
});

both_backends!(offload_returns_the_result, |_dir| async {
    let sum = offload(|| (1..=100_u64).sum::<u64>()).await;
    assert_eq!(sum, 5050);
});

both_backends!(blocking_jobs_run_one_at_a_time_in_order, |_dir| async {
    const JOBS: usize = 100;
    let work = BlockingWork::new();
    let (done, working) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let jobs = (0..JOBS).map(|number| {
        let (work, done, working) = (work.clone(), Arc::clone(&done), Arc::clone(&working));
        async move {
            let job = move || {
                let concurrent = working.fetch_add(1, Ordering::SeqCst);
                let before = done.fetch_add(1, Ordering::SeqCst);
                working.fetch_sub(1, Ordering::SeqCst);
                (concurrent, before)
            };
            assert_eq!(work.run(job).await, (0, number));
        }
    });
    join_all(jobs.map(Box::pin).collect()).await;
    assert_eq!(done.load(Ordering::SeqCst), JOBS);
});

#[test]
fn a_users_job_neither_waits_for_that_of_another_nor_is_charged_to_it() {
    runtime::testing::on_uring("payers", |_| async {
        let work = BlockingWork::new();
        let [alice, bob] = ["alice", "bob"].map(|it| Payer::timed(types::Principal::user(it)));
        let (release, released) = std::sync::mpsc::channel::<()>();
        let long = work.run(move || released.recv().is_ok());
        let short = work.run(move || {
            let sum: u64 = (0..20_000_000).map(std::hint::black_box).sum();
            release.send(()).is_ok() && sum > 0
        });
        let mut long = alice.clone().scope(Box::pin(long));
        assert_eq!(race(&mut long, async {}).await, Either::Right(()));
        assert!(bob.clone().scope(Box::pin(short)).await);
        assert!(long.await);
        assert!(bob.take_time() > alice.take_time().max(Duration::from_millis(2)));
        assert!(Payer::current().is_nobody());
    });
}

both_backends!(
    an_abandoned_blocking_job_finishes_before_the_next_starts,
    |_dir| async {
        let work = BlockingWork::new();
        let done = Arc::new(AtomicUsize::new(0));
        let count = || {
            let done = Arc::clone(&done);
            move || done.fetch_add(1, Ordering::SeqCst)
        };
        let cancelled = race(work.run(count()), async {});
        assert_eq!(cancelled.await, Either::Right(()));
        assert_eq!(work.run(count()).await, 1);
    }
);

both_backends!(
    a_group_is_joined_when_all_its_tasks_have_ended,
    |_dir| async {
        let group = TaskGroup::new();
        let ended = Rc::new(RefCell::new(Vec::new()));
        for number in [3_u32, 1, 2] {
            let ended = Rc::clone(&ended);
            group.spawn(Queue::Latency, async move {
                sleep(SHORT * number).await;
                ended.borrow_mut().push(number);
            });
        }
        assert_eq!(group.len(), 3);
        group.join_all().await;
        assert!(group.is_empty());
        ended.borrow_mut().sort_unstable();
        assert_eq!(*ended.borrow(), [1, 2, 3]);
    }
);

both_backends!(only_work_that_waits_gets_a_task, |_dir| async {
    let group = TaskGroup::new();
    let ended = Rc::new(Cell::new(0));
    for waits in [false, true] {
        let ended = Rc::clone(&ended);
        group.run_or_spawn(Queue::Latency, async move {
            if waits {
                runtime::yield_now().await;
            }
            ended.update(|count| count + 1);
        });
    }
    assert_eq!((ended.get(), group.len()), (1, 1));
    group.join_all().await;
    assert_eq!(ended.get(), 2);
});

both_backends!(dropping_a_group_cancels_its_tasks, |_dir| async {
    let alive = Rc::new(());
    let group = TaskGroup::new();
    for _ in 0..3 {
        let alive = Rc::clone(&alive);
        group.spawn(Queue::Background, async move {
            sleep(LONG).await;
            drop(alive);
        });
    }
    drop(group);
    sleep(SHORT).await;
    assert_eq!(Rc::strong_count(&alive), 1);
});

both_backends!(clocks_advance_and_random_values_differ, |_dir| async {
    let first = now();
    assert!(now() >= first);
    // Any working clock is past 2024-01-01.
    assert!(wall_clock().0 > 1_704_067_200_000);
    assert_ne!(random_u64(), random_u64());
    assert_ne!(random_bytes::<16>(), random_bytes::<16>());
});
