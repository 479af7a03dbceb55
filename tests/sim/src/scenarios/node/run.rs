//! The driver of a node run. It repeatedly starts the broker, injects faults and stops it, then
//! runs an audit.

use std::rc::Rc;
use std::time::Duration;

use runtime::Mesh;
use runtime::sim::{Crash, DiskPlan, NetworkPlan, Simulation};

use super::isolation;
use super::script::{self, Directories, Ending, Epoch, InjectedFault};
use crate::harness::broker::{Broker, LifecycleError, PORT};
use crate::harness::clients::audit::{audit, check_directories};
use crate::harness::clients::tenant;
use crate::harness::context::ClientContext;
use crate::history::{Event, Fault};
use crate::outcome::{Outcome, Verbosity};
use crate::rng::Rng;

/// The timeout for clients to finish their pending work once the broker is healthy.
const FINISH_TIMEOUT: Duration = Duration::from_mins(2);

const AUDIT_TIMEOUT: Duration = Duration::from_mins(2);

/// One in this many node runs is followed by an isolation run.
const ISOLATION_PERIOD: u64 = 8;

/// The reason why a run could not be completed.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    LifecycleError(#[from] LifecycleError),
    #[error("clients do not finish on a healthy broker")]
    ClientsDoNotFinish,
    #[error("the audit does not finish on a healthy broker")]
    AuditDoesNotFinish,
    #[error("a node with one failing directory does not respond")]
    DirectoryCheckTimedOut,
}

struct Driver<'a> {
    simulation: &'a Simulation,
    broker: Broker<'a>,
    context: Rc<ClientContext>,
    rng: Rng,
}

/// Executes a node run.
pub(crate) fn run(seed: u64, verbosity: Verbosity) -> Outcome {
    let mut outcome = run_epochs(seed, verbosity);
    if seed.is_multiple_of(ISOLATION_PERIOD) {
        let isolated = isolation::run(seed, verbosity);
        outcome.violations.extend(isolated.violations);
        outcome.hash ^= isolated.hash;
    }
    outcome
}

fn run_epochs(seed: u64, verbosity: Verbosity) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let directories = Directories::draw(&mut rng);
    let epochs = script::epochs(&mut rng, directories);
    let shards = script::shards(&mut rng);
    let broker = Broker::spawn(&simulation, directories, shards, &mut rng);
    let context = Rc::new(ClientContext::new(broker.node.address(PORT)));
    start_clients(&simulation, &context, &mut rng);
    let mut driver = Driver {
        simulation: &simulation,
        broker,
        context: Rc::clone(&context),
        rng,
    };
    if let Err(error) = driver.run(&epochs) {
        context.unexpected(error.to_string());
    }
    let history = context.take_history();
    if verbosity == Verbosity::History {
        history.print();
    }
    Outcome::from_history(&history, simulation.trace_hash(), simulation.now())
}

fn start_clients(simulation: &Simulation, context: &Rc<ClientContext>, rng: &mut Rng) {
    for plan in script::tenants(rng) {
        let (context, rng) = (Rc::clone(context), rng.fork());
        context.begin();
        let name = format!("client of {}", plan.name);
        let main = move |_: Mesh<(), ()>| {
            let context = Rc::clone(&context);
            tenant::run(context, plan.clone(), rng.clone())
        };
        simulation.spawn_node(&name, 1, main);
    }
}

impl Driver<'_> {
    fn run(&mut self, epochs: &[Epoch]) -> Result<(), RunError> {
        for (number, epoch) in epochs.iter().enumerate() {
            if number > 0 {
                self.start(epoch.shards);
            }
            self.context
                .record_event(Event::Action(format!("{epoch:?}")));
            self.simulation.set_network(epoch.fault.network());
            self.broker.node.set_disk(epoch.fault.disk());
            self.run_epoch(epoch);
            if epoch.fault.affects_one_directory() {
                self.check_failing_directory()?;
            }
            self.end(epoch)?;
            self.simulation.set_network(NetworkPlan::default());
            self.broker.node.set_disk(DiskPlan::default());
        }
        self.conclude()
    }

    /// Runs the simulation for the length of an epoch.
    fn run_epoch(&self, epoch: &Epoch) {
        let before = epoch.reset_after.unwrap_or(epoch.length / 2);
        self.simulation.run_for(before);
        if epoch.reset_after.is_some() {
            self.simulation.reset_connections(&self.broker.node);
        }
        let node = &self.broker.node;
        node.limit_descriptors(epoch.fault.descriptors_left());
        self.simulation.run_for(epoch.length.saturating_sub(before));
        node.limit_descriptors(None);
    }

    /// Ends an epoch's process as scripted.
    fn end(&mut self, epoch: &Epoch) -> Result<(), RunError> {
        if let Some(failure) = self.broker.failure()
            && !epoch.fault.excuses_failure()
        {
            return Err(LifecycleError::DoesNotStart(failure).into());
        }
        match epoch.ending {
            Ending::PowerFailure => self.fail_power(),
            Ending::Kill => {
                self.context.record_event(Event::Failed(Fault::Kill));
                self.broker.crash(Crash::Process);
            }
            Ending::Stop => {
                self.stop(&epoch.fault)?;
            }
            Ending::InterruptedStop { after } => {
                self.broker.request_stop();
                self.simulation.run_for(after);
                self.fail_power();
            }
        }
        Ok(())
    }

    fn start(&mut self, shards: u16) {
        self.context
            .record_event(Event::Action(format!("start with {shards} shards")));
        self.broker.start(shards);
    }

    fn fail_power(&self) {
        self.context
            .record_event(Event::Failed(Fault::PowerFailure));
        self.broker.crash(Crash::Power);
    }

    /// Shuts the broker down cleanly. In half of the cases the power fails immediately afterwards.
    fn stop(&mut self, fault: &InjectedFault) -> Result<(), RunError> {
        self.broker.request_stop();
        match self.broker.wait_stopped() {
            Err(LifecycleError::StopFailed(_)) if fault.excuses_failure() => {}
            stopped => stopped?,
        }
        if fault.excuses_dirty_stop() {
            self.context.record_event(Event::Failed(Fault::DirtyStop));
        }
        if self.rng.percent(50) {
            self.fail_power();
        }
        Ok(())
    }

    /// Lets the clients finish on a healthy broker, then audits it before and after a clean
    /// restart.
    fn conclude(&mut self) -> Result<(), RunError> {
        let shards = script::shards(&mut self.rng);
        self.start(shards);
        self.broker.wait_ready()?;
        let quiet_us = self.rng.between(20_000, 200_000);
        self.simulation.run_for(Duration::from_micros(quiet_us));
        self.context.finish();
        let finished = self
            .simulation
            .run_until(FINISH_TIMEOUT, || self.context.is_idle());
        finished.map_err(|_| RunError::ClientsDoNotFinish)?;
        self.audit()?;
        self.stop(&InjectedFault::None)?;
        let shards = script::shards(&mut self.rng);
        self.start(shards);
        self.broker.wait_ready()?;
        self.audit()?;
        self.stop(&InjectedFault::None)
    }

    /// Checks that the node still serves the partitions outside the failing directory.
    fn check_failing_directory(&mut self) -> Result<(), RunError> {
        self.broker.wait_ready()?;
        let check = check_directories(Rc::clone(&self.context), self.rng.fork());
        let checked = self
            .simulation
            .block_on(runtime::timeout(AUDIT_TIMEOUT, Box::pin(check)));
        checked.map_err(|_| RunError::DirectoryCheckTimedOut)
    }

    fn audit(&mut self) -> Result<(), RunError> {
        let audit = audit(Rc::clone(&self.context), self.rng.fork());
        let audited = self
            .simulation
            .block_on(runtime::timeout(AUDIT_TIMEOUT, Box::pin(audit)));
        audited.map_err(|_| RunError::AuditDoesNotFinish)
    }
}
