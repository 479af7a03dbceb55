//! Tests of how a shard shares its core.

use std::time::Duration;

use super::super::sys;
use super::support::on_shard;
use crate::{Queue, TaskGroup};

#[test]
fn helper_threads_have_a_lower_priority_than_their_shard() {
    fn nice() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let mut fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        fields.nth(16).unwrap().parse().unwrap()
    }

    on_shard("priorities", |_| async {
        let own = nice();
        for _ in 0..4 {
            assert_eq!(crate::offload(nice).await, (own + 5).min(19));
            assert_eq!(crate::in_background(nice).await, (own + 10).min(19));
        }
        assert_eq!(nice(), own);
    });
}

#[test]
fn a_shard_has_a_longer_slice_than_the_default_and_a_shorter_one_than_its_helpers() {
    fn slice_ns() -> Option<u64> {
        let text = std::fs::read_to_string("/proc/thread-self/sched").ok()?;
        let line = text.lines().find(|it| it.starts_with("se.slice"))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    let default = slice_ns();
    on_shard("slices", move |_| async move {
        let slices = [slice_ns(), crate::offload(slice_ns).await];
        // Kernels before 6.12 give every thread the same slice.
        let is_ignored = slices == [default; 2];
        assert!(
            is_ignored || slices == [Some(3_200_000), Some(3_500_000)],
            "{slices:?}"
        );
    });
}

#[test]
fn a_long_turn_is_counted_under_the_function_of_its_task() {
    async fn compute() {
        // A stall of the test machine may make another task the longest of a turn.
        for _ in 0..5 {
            let end = sys::thread_time() + Duration::from_millis(3);
            while sys::thread_time() < end {}
            crate::yield_if_due().await;
        }
    }

    on_shard("long-turn", |_| async {
        let tasks = TaskGroup::new();
        tasks.spawn(Queue::Background, compute());
        tasks.join_all().await;
        let turns = crate::turns();
        assert!(turns.cpu_time_max >= Duration::from_millis(2), "{turns:?}");
        let is_named = turns.long.keys().any(|it| it.ends_with("::compute"));
        assert!(is_named, "{turns:?}");
    });
}
