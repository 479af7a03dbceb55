//! The driver of a node run. It repeatedly starts the broker, injects faults and stops it, then
//! runs an audit.

use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{Crash, Simulation};

use super::isolation::{self, NODE, single_node};
use super::script::{self, Epoch};
use crate::checkers::{Checked, fail};
use crate::harness::broker::{Broker, LifecycleError};
use crate::harness::clients::audit::{audit, check_directories};
use crate::harness::clients::tenant;
use crate::harness::cluster::Cluster;
use crate::harness::driver::{Driver, PROGRESS};
use crate::harness::fault::{Class, Fault};
use crate::harness::injection::{Injected, Injection};
use crate::harness::settings::{Directories, draw_config};
use crate::harness::shipped::Shipped;
use crate::history::{Event, Shutdown};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

/// One in this many node runs is followed by an isolation run.
const ISOLATION_PERIOD: u64 = 8;

/// Half as many others are followed by one whose node has just restarted.
const RESTART_REMAINDER: u64 = ISOLATION_PERIOD / 2;

struct Run {
    cluster: Cluster,
    rng: Rng,
    shipped: Option<Shipped>,
}

/// Executes a node run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut outcome = run_epochs(seed, verbosity);
    let restarts = seed % (2 * ISOLATION_PERIOD) == RESTART_REMAINDER;
    if seed.is_multiple_of(ISOLATION_PERIOD) || restarts {
        let isolated = isolation::run(seed, restarts, verbosity);
        outcome.violations.extend(isolated.violations);
        outcome.hash ^= isolated.hash;
    }
    outcome
}

fn run_epochs(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut rng = Rng::new(seed);
    let directories = Directories::draw(&mut rng);
    let epochs = script::epochs(&mut rng);
    let cluster = single_node(&Rc::new(Simulation::new(seed)), &rng);
    (cluster.node(NODE)).configure(draw_config(directories, &[], &mut rng));
    for plan in script::tenants(&mut rng) {
        cluster.context.begin();
        cluster.spawn(tenant::run(Rc::clone(&cluster.context), plan, rng.fork()));
    }
    let shipped = Shipped::draw(&cluster, seed, 3).inspect(|it| it.start(&cluster));
    let mut run = Run {
        cluster,
        rng,
        shipped,
    };
    let checked = epochs.iter().try_for_each(|it| run.run_epoch(it));
    let checked = checked.and_then(|()| run.conclude());
    run.cluster.outcome(checked, verbosity)
}

impl Driver for Run {
    const PATIENCE: Duration = Duration::from_mins(2);
    const POLL_INTERVAL: Duration = Duration::from_millis(20);

    fn simulation(&self) -> &Simulation {
        &self.cluster.simulation
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn diagnose(&self) -> String {
        format!("the node's failure is {:?}", self.broker().failure())
    }
}

impl Run {
    fn broker(&self) -> &Broker {
        self.cluster.node(NODE)
    }

    fn inject(&self, fault: Fault) -> Injected {
        self.cluster.inject(self.cluster.draw(NODE, fault))
    }

    /// Runs one process, from its start to its scripted end.
    fn run_epoch(&mut self, epoch: &Epoch) -> Checked {
        self.cluster.trace(&format!("{epoch:?}"));
        let shards = self.cluster.widen(epoch.shards);
        self.cluster.trace(&format!("start with {shards} shards"));
        self.broker().start(shards);
        self.simulation().run_for(epoch.onset);
        let mut injected = epoch.fault.map(|it| self.inject(it));
        let mut rest = epoch.length.saturating_sub(epoch.onset);
        if let Some(before) = epoch.reset_after {
            self.simulation().run_for(before);
            self.cluster.heal(self.inject(Fault::Reset));
            rest = rest.saturating_sub(before);
        }
        self.simulation().run_for(rest);
        let injection = injected.as_ref().map(|it| &it.injection);
        if injection.is_some_and(Injection::fails_second_directory) {
            self.check_first_directory()?;
        }
        if let Some(failure) = self.cluster.failures().pop() {
            return fail(PROGRESS, failure);
        }
        if epoch.ending == Fault::Stop {
            let stall = injected.take_if(|it| it.injection.fault.class() == Class::Stall);
            if let Some(stall) = stall {
                self.cluster.heal(stall);
            }
            self.stop(epoch.fault.is_some_and(Fault::fails_disk))?;
        } else {
            // The next epoch starts the node.
            self.cluster.lift(self.inject(epoch.ending));
        }
        if let Some(injected) = injected {
            self.cluster.heal(injected);
        }
        Ok(())
    }

    /// Shuts the broker down cleanly. In half of the cases the power fails immediately afterwards.
    fn stop(&mut self, is_disk_failing: bool) -> Checked {
        self.broker().request_stop();
        match self.broker().wait_stopped() {
            Err(LifecycleError::StopFailed(_)) if self.broker().may_fail() => {}
            stopped => stopped?,
        }
        if is_disk_failing {
            (self.cluster.context).record_event(Event::Failed(Shutdown::DirtyStop));
        }
        if self.rng.percent(50) {
            self.cluster.crash(NODE, Crash::Power);
        }
        Ok(())
    }

    /// Lets the clients finish on a healthy broker, then audits it before and after a clean
    /// restart.
    fn conclude(&mut self) -> Checked {
        self.start()?;
        self.wait(20, 200)?;
        self.cluster.context.finish();
        self.expect("clients do not finish on a healthy broker", |it| {
            it.cluster.context.is_idle()
        })?;
        self.audit()?;
        self.stop(false)?;
        self.start()?;
        self.audit()?;
        self.stop(false)
    }

    fn start(&mut self) -> Checked {
        let shards = self.cluster.widen(script::shards(&mut self.rng));
        self.cluster.trace(&format!("start with {shards} shards"));
        self.broker().start(shards);
        Ok(self.broker().wait_ready()?)
    }

    /// Checks that the node still serves the partitions outside the failing directory.
    fn check_first_directory(&mut self) -> Checked {
        self.broker().wait_ready()?;
        let check = check_directories(Rc::clone(&self.cluster.context), self.rng.fork());
        self.finish("a request to a node with one failing directory", check)
    }

    fn audit(&mut self) -> Checked {
        let audit = audit(Rc::clone(&self.cluster.context), self.rng.fork());
        self.finish("the audit of a healthy broker", audit)?;
        match &self.shipped {
            Some(shipped) => self.finish("the audit of the shipped clients", shipped.audit())?,
            None => Ok(()),
        }
    }
}
