//! Decides how long a stopping broker waits for other brokers to take over.

use std::time::Duration;

/// The time for which a broker waits without a controller, and in a cluster with few partitions.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Service managers allow five minutes for a stop, and most of that is for closing the logs.
const TIMEOUT_MAX: Duration = Duration::from_mins(1);

/// Every broker applies a change for each partition, in about a hundredth of this time if it is idle.
const TIME_PER_PARTITION: Duration = Duration::from_millis(1);

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when a handover in a cluster with this many partitions has taken too long.
/// `has_controller` tells whether there was a controller since its last call.
///
/// It counts its checks instead of reading the clock, because the node's own work on the handover may
/// keep it from hearing the controller.
pub(super) async fn handover_timeout(partitions: usize, has_controller: impl Fn() -> bool) {
    let extension = TIME_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX);
    let limit = (TIMEOUT_MIN + extension).min(TIMEOUT_MAX);
    let mut waited = Duration::ZERO;
    let mut heard_at = Duration::ZERO;
    while waited + CHECK_INTERVAL <= limit.min(heard_at + TIMEOUT_MIN) {
        runtime::sleep(CHECK_INTERVAL).await;
        waited += CHECK_INTERVAL;
        if has_controller() {
            heard_at = waited;
        }
    }
}

#[cfg(test)]
mod tests {
    use runtime::sim::Simulation;

    use super::*;

    /// Checks the seconds until the timeout, if the controller is there for `controller_seconds`.
    fn check(partitions: usize, controller_seconds: u64, wanted: u64) {
        let simulation = Simulation::new(1);
        let node = simulation.spawn_node("node", 1, move |_: runtime::Mesh<(), ()>| async move {
            let began = runtime::now();
            let seconds = || (runtime::now().since(began) + CHECK_INTERVAL * 3 / 2).as_secs();
            handover_timeout(partitions, || seconds() < controller_seconds).await;
            assert_eq!(
                (runtime::now().since(began) + CHECK_INTERVAL * 5).as_secs(),
                wanted
            );
        });
        simulation.join(&node);
    }

    #[test]
    fn the_wait_grows_with_the_partitions_up_to_a_minute() {
        check(10, u64::MAX, 5);
        check(20_000, u64::MAX, 25);
        check(1_000_000, u64::MAX, 60);
    }

    #[test]
    fn the_wait_ends_five_seconds_after_the_controller_is_lost() {
        check(20_000, 0, 5);
        check(20_000, 10, 15);
    }
}
