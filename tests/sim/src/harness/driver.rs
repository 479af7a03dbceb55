//! Lets time pass in a run, while its scenario judges what happens.

use std::time::Duration;

use runtime::Either;
use runtime::sim::Simulation;

use super::cluster::Cluster;
use super::decay::{REPAIR, REPAIR_TIME_MAX};
use super::fault::Fault;
use super::injection::Injection;
use crate::checkers::{Checked, fail};
use crate::rng::Rng;

/// The checker for everything that must happen in time.
pub(crate) const PROGRESS: &str = "progress";

/// The time within which a leader drops a follower from the ISR because of a fault that has ended.
const SHRINK_TIME_MAX_MS: u64 = 1_000;

/// The state of a scenario's run. A run ends at its first violation, because later ones are usually
/// consequences of it.
pub(crate) trait Driver: Sized {
    /// The timeout for anything that must happen.
    const PATIENCE: Duration;

    /// The time between two inspections.
    const POLL_INTERVAL: Duration = Duration::from_millis(5);

    /// Whether a record may be acknowledged while it is on one disk. Only a healthy cluster can then
    /// afford to lose data.
    const HAS_LONE_COPIES: bool = true;

    fn simulation(&self) -> &Simulation;

    fn rng(&mut self) -> &mut Rng;

    /// Judges the state of the nodes, and what clients have seen since the last call.
    fn inspect(&self) -> Checked {
        Ok(())
    }

    /// Returns what helps to understand a lack of progress.
    fn diagnose(&self) -> String;

    /// Lets time pass until a condition holds, and returns whether it does.
    fn until(&self, limit: Duration, mut condition: impl FnMut(&Self) -> bool) -> Checked<bool> {
        let deadline = self.simulation().now().after(limit);
        loop {
            self.inspect()?;
            let (is_met, now) = (condition(self), self.simulation().now());
            if is_met || now >= deadline {
                return Ok(is_met);
            }
            (self.simulation()).run_for(Self::POLL_INTERVAL.min(deadline.since(now)));
        }
    }

    /// Fails with `failure` unless a condition holds soon.
    fn expect(&self, failure: &str, condition: impl FnMut(&Self) -> bool) -> Checked {
        if self.until(Self::PATIENCE, condition)? {
            return Ok(());
        }
        fail(PROGRESS, format!("{failure}; {}", self.diagnose()))
    }

    /// Lets a random time pass.
    fn wait(&mut self, least_ms: u64, most_ms: u64) -> Checked {
        let time = Duration::from_micros(self.rng().between(least_ms * 1_000, most_ms * 1_000));
        self.until(time, |_| false).map(drop)
    }

    /// Runs a task to its end, which must come soon.
    fn finish<T>(&self, what: &str, task: impl Future<Output = T>) -> Checked<T> {
        self.finish_within(Self::PATIENCE, what, task)
    }

    fn finish_within<T>(
        &self,
        limit: Duration,
        what: &str,
        task: impl Future<Output = T>,
    ) -> Checked<T> {
        let inspections = async {
            let deadline = runtime::now().after(limit);
            while runtime::now() < deadline {
                runtime::sleep(Self::POLL_INTERVAL).await;
                self.inspect()?;
            }
            fail(PROGRESS, format!("{what} does not finish"))
        };
        let raced = runtime::race(Box::pin(task), Box::pin(inspections));
        match self.simulation().block_on(raced) {
            Either::Left(output) => self.inspect().map(|()| output),
            Either::Right(failure) => failure,
        }
    }

    /// Checks that the nodes repair the batches that have gone bad under them. This must precede the
    /// audit, whose reads would find the damage for them.
    fn await_repairs(&self, cluster: &Cluster) -> Checked {
        self.until(REPAIR_TIME_MAX, |_| cluster.unrepaired().is_none())?;
        cluster.unrepaired().map_or(Ok(()), |it| fail(REPAIR, it))
    }

    /// Injects a fault, and ends it after a random time. The cluster may still be recovering
    /// afterwards.
    fn disturb(&mut self, cluster: &Cluster, injection: Injection) -> Checked {
        let Injection {
            node,
            fault,
            time_max_ms,
            ..
        } = injection;
        // A voter that loses its metadata log needs all other voters.
        let needs_health =
            (fault.is_damage() && Self::HAS_LONE_COPIES) || fault == Fault::BadMetadata;
        if needs_health {
            cluster.start_all();
            self.wait(SHRINK_TIME_MAX_MS, SHRINK_TIME_MAX_MS)?;
            self.expect("the cluster does not heal", |_| cluster.is_healthy())?;
        }
        let injected = cluster.inject(injection);
        if fault == Fault::Stop {
            self.expect("a node does not stop", |_| !cluster.host(node).is_running())?;
            if let Some(failure) = cluster.node(node).failure() {
                return fail(PROGRESS, format!("node {node} stopped with {failure}"));
            }
        }
        self.wait(0, time_max_ms)?;
        let down = cluster.lift(injected);
        for &node in &down {
            if down.len() > 1 {
                self.wait(0, 100)?;
            }
            cluster.start(node);
        }
        if needs_health {
            self.expect("lost data is not replaced", |_| cluster.is_healthy())?;
        }
        Ok(())
    }
}
