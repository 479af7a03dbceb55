//! Tests of launching, tasks, signals and the watchdog.

use std::cell::Cell;
use std::os::unix::process::CommandExt;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use types::ShardId;

use super::super::watchdog::{Heartbeat, STALL_MIN};
use super::super::{context, sys};
use super::support::{in_child, is_child, on_backend, on_shard, on_shards};
use crate::testing::{DEADLINE, has_io_uring};
use crate::{LaunchError, LaunchOptions, Mesh, Pinning, Queue, Signal, allowed_cpus, spawn};

/// A shard with no turn for this long is idle.
const QUIET_MIN: Duration = Duration::from_millis(100);

#[test]
fn every_shard_runs_and_the_launcher_waits_for_all() {
    let ran = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&ran);
    on_shards(3, move |mesh: Mesh<(), ()>| {
        let ran = Arc::clone(&ran);
        async move {
            assert_eq!(mesh.shards(), 3);
            crate::sleep(Duration::from_millis(10)).await;
            ran.fetch_or(1 << mesh.id().0, Ordering::Relaxed);
        }
    })
    .unwrap();
    assert_eq!(seen.load(Ordering::Relaxed), 0b111);
}

#[test]
fn a_pinned_shard_runs_only_on_its_core() {
    let cpus = allowed_cpus().unwrap();
    let cpu = *cpus.last().unwrap();
    let options = LaunchOptions {
        cpus: vec![cpu],
        pinning: Pinning::Pinned,
        ..crate::testing::launch_options()
    };
    crate::launch(&options, move |_: Mesh<(), ()>| async move {
        assert_eq!(allowed_cpus().unwrap(), vec![cpu]);
        let allowed = crate::offload(|| allowed_cpus().unwrap()).await;
        assert!(
            allowed.len() >= allowed_cpus().unwrap().len(),
            "helper threads are not pinned"
        );
    })
    .unwrap();
}

#[test]
fn shards_are_only_pinned_if_they_use_all_cores() {
    let all = sys::affinity().unwrap();
    for count in [1, all.len()] {
        let options = LaunchOptions {
            cpus: all[..count].to_vec(),
            pinning: Pinning::IfAllCores,
            ..crate::testing::launch_options()
        };
        let all = all.clone();
        crate::launch(&options, move |mesh: Mesh<(), ()>| {
            let own = vec![all[usize::from(mesh.id().0)]];
            let want = if count == all.len() { own } else { all.clone() };
            async move { assert_eq!(sys::affinity().unwrap(), want) }
        })
        .unwrap();
    }
}

#[test]
fn pinning_to_a_missing_core_fails() {
    let options = LaunchOptions {
        cpus: vec![1_000_000],
        pinning: Pinning::Pinned,
        ..crate::testing::launch_options()
    };
    let result = crate::launch(&options, |_: Mesh<(), ()>| async {});
    assert!(
        matches!(result, Err(LaunchError::Start { .. })),
        "{result:?}"
    );
}

#[test]
fn a_panic_in_a_task_ends_the_launch_with_its_message() {
    let result = on_shards(2, |mesh: Mesh<(), ()>| async move {
        if mesh.id() == ShardId(1) {
            spawn(Queue::Background, async { panic!("invariant 7") }).await;
        }
        std::future::pending::<()>().await;
    });
    match result {
        Err(LaunchError::Panicked { shard, message }) => {
            assert_eq!((shard, message.as_str()), (ShardId(1), "invariant 7"));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_panic_in_offloaded_work_reaches_the_caller() {
    let result = on_shards(1, |_: Mesh<(), ()>| async {
        let ((), value) = (crate::offload(|| ()).await, crate::offload(|| 42).await);
        assert_eq!(value, 42);
        crate::offload(|| panic!("no such file")).await;
    });
    match result {
        Err(LaunchError::Panicked { message, .. }) => assert_eq!(message, "no such file"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn offloaded_work_may_outlive_its_shard() {
    static GATES: [OnceLock<()>; 2] = [const { OnceLock::new() }; 2];
    if !has_io_uring() {
        return;
    }
    let (sender, has_run) = std::sync::mpsc::channel();
    on_backend(crate::IoBackend::Uring, move |_| {
        let sender = sender.clone();
        async move {
            for gate in &GATES {
                crate::race(crate::offload(move || *gate.wait()), crate::yield_now()).await;
            }
            let queued = crate::offload(move || sender.send(()).unwrap());
            crate::race(queued, crate::yield_now()).await;
        }
    });
    // The third job only runs if a thread survives the end of the first.
    GATES[0].set(()).unwrap();
    assert_eq!(has_run.recv_timeout(DEADLINE), Ok(()));
    GATES[1].set(()).unwrap();
}

#[test]
fn background_work_has_a_low_priority_and_can_be_cancelled() {
    use std::sync::mpsc;

    use crate::task::in_background;

    fn nice() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1;
        fields.split(' ').nth(16).unwrap().parse().unwrap()
    }

    on_shards(1, |_: Mesh<(), ()>| async {
        assert_eq!(in_background(nice).await, (nice() + 10).min(19));

        // The first job ends only if the shard keeps running meanwhile.
        let (release, released) = mpsc::channel();
        let mut first = Box::pin(in_background(move || released.recv().unwrap()));
        assert!(crate::timeout(QUIET_MIN, &mut first).await.is_err());
        let ran = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&ran);
        let second = in_background(move || counter.fetch_add(1, Ordering::Relaxed));
        assert!(crate::timeout(QUIET_MIN, second).await.is_err());
        assert_eq!(Arc::strong_count(&ran), 1, "a cancelled job is freed");
        release.send(7).unwrap();
        assert_eq!(first.await, 7);
        in_background(|| ()).await;
        assert_eq!(ran.load(Ordering::Relaxed), 0);
    })
    .unwrap();
}

/// glommio's own yields never poll I/O, so with them the reads below would never complete.
#[test]
fn a_long_computation_that_yields_does_not_block_io() {
    on_shard("yields", |dir| async move {
        let path = dir.join("file");
        std::fs::write(&path, vec![1; 4096]).unwrap();
        let file = crate::File::open(&path, crate::OpenMode::Existing)
            .await
            .unwrap();
        let done = Rc::new(Cell::new(false));
        let read = spawn(Queue::Latency, {
            let done = Rc::clone(&done);
            async move {
                // So many reads miss the deadline if the busy shard looks for them only once a second.
                for _ in 0..500 {
                    file.read_at(0, 4096).await.unwrap();
                }
                done.set(true);
            }
        });
        let started = crate::now();
        while !done.get() {
            crate::yield_if_due().await;
            let waited = crate::now().since(started);
            assert!(waited < DEADLINE, "the reads never complete");
        }
        read.await;
    });
}

#[test]
fn sleeps_never_end_early() {
    on_shard("sleeps", |_| async move {
        let nap = Duration::from_millis(3);
        for _ in 0..3 {
            let started = crate::now();
            crate::sleep(nap).await;
            assert!(crate::now().since(started) >= nap);
        }
        let raced = crate::timeout(nap, std::future::pending::<()>()).await;
        assert!(raced.is_err());
    });
}

#[test]
fn a_dropped_task_is_cancelled_and_a_detached_one_is_not() {
    on_shard("cancelling", |_| async move {
        let alive = Rc::new(());
        let held = Rc::clone(&alive);
        drop(spawn(Queue::Latency, async move {
            std::future::pending::<()>().await;
            drop(held);
        }));
        let (done, finished) = crate::oneshot();
        spawn(Queue::Background, async move { done.send(5).unwrap() }).detach();
        assert_eq!(finished.await, Ok(5));
        crate::sleep(Duration::from_millis(1)).await;
        assert_eq!(
            Rc::strong_count(&alive),
            1,
            "the cancelled future was dropped"
        );
    });
}

#[test]
fn a_long_turn_counts_as_a_stall() {
    // Stalls of the test machine are counted too, so the count may exceed those that the test
    // causes.
    const SLEEPS: u64 = 5;
    let began = Instant::now();
    on_shard("stalls", move |_| async move {
        let before = crate::stalls().count;
        for _ in 0..SLEEPS {
            crate::sleep(STALL_MIN * 2).await;
        }
        let slept = crate::stalls().count;
        assert!(slept - before < SLEEPS, "sleeping is not a stall");
        std::thread::sleep(STALL_MIN * 2);
        crate::sleep(Duration::from_millis(1)).await;
        let stalls = crate::stalls();
        assert!(stalls.count > slept, "{stalls:?} after {slept}");
        assert!(stalls.longest >= STALL_MIN * 2 && stalls.longest < began.elapsed());
    });
}

#[test]
fn an_idle_shard_uses_almost_no_cpu() {
    if !is_child() {
        let name = "uring::tests::shards::an_idle_shard_uses_almost_no_cpu";
        let output = in_child(name, |_| ());
        assert!(output.status.success(), "{output:?}");
        return;
    }
    on_shards(2, |mesh: Mesh<(), ()>| async move {
        crate::sleep(Duration::from_millis(50)).await;
        let ticks = || {
            let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
            stat.split_whitespace()
                .next()
                .unwrap()
                .parse::<u64>()
                .unwrap()
        };
        let before = ticks();
        crate::sleep(Duration::from_millis(2500)).await;
        let used = Duration::from_nanos(ticks() - before);
        assert!(
            used < Duration::from_millis(10),
            "{used:?} on shard {}",
            mesh.id()
        );
    })
    .unwrap();
}

#[test]
fn signals_are_delivered_in_order() {
    if !is_child() {
        let name = "uring::tests::shards::signals_are_delivered_in_order";
        // Block the signals before exec, because the test harness starts threads before the
        // launcher can block them.
        let output = in_child(name, |command| {
            // SAFETY: the hook only makes async-signal-safe calls.
            #[expect(unsafe_code, reason = "sets the signal mask of the child process")]
            unsafe {
                command.pre_exec(sys::block_signals)
            };
        });
        assert!(output.status.success(), "{output:?}");
        return;
    }
    on_shards(2, |mesh: Mesh<(), ()>| async move {
        if mesh.id() != ShardId(0) {
            let never = crate::timeout(Duration::from_millis(200), crate::next_signal()).await;
            assert!(never.is_err(), "only shard 0 receives signals");
            return;
        }
        for (number, want) in [
            ("-TERM", Signal::Terminate),
            ("-INT", Signal::Interrupt),
            ("-HUP", Signal::HangUp),
        ] {
            let kill = format!("kill {number} {}", std::process::id());
            let kill = std::process::Command::new("sh")
                .args(["-c", &kill])
                .status();
            assert!(kill.unwrap().success());
            assert_eq!(crate::next_signal().await, want);
        }
    })
    .unwrap();
}

/// The watchdog recovers from a wake-up that glommio lost by forcing an idle shard to take a turn.
#[test]
fn the_watchdog_wakes_an_idle_shard() {
    let idle = Arc::new(OnceLock::new());
    on_shards(2, move |mesh: Mesh<(), ()>| {
        let idle = Arc::clone(&idle);
        async move {
            if mesh.id() == ShardId(1) {
                let heartbeat = context::with(|context| Arc::clone(&context.heartbeat));
                idle.set(heartbeat).unwrap();
                let (_, (), responder) = mesh.incoming().await.unwrap();
                responder.respond(());
                return;
            }
            let turned = crate::offload(move || {
                let deadline = Instant::now() + DEADLINE;
                let heartbeat: &Arc<Heartbeat> = idle.wait();
                let mut quiet_since = (heartbeat.turns(), Instant::now());
                loop {
                    let (turns, since) = quiet_since;
                    if heartbeat.turns() != turns {
                        // A turn after such a long idle period must have come from the watchdog.
                        if since.elapsed() >= QUIET_MIN {
                            return true;
                        }
                        quiet_since = (heartbeat.turns(), Instant::now());
                    }
                    if Instant::now() > deadline {
                        return false;
                    }
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
            assert!(turned.await, "the idle shard was not woken");
            mesh.call(ShardId(1), ()).await.await.unwrap();
        }
    })
    .unwrap();
}
