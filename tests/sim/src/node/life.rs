//! The driver of a node run. It repeatedly starts the broker, injects faults and stops it, then
//! runs an audit.

use std::rc::Rc;
use std::time::Duration;

use runtime::Mesh;
use runtime::sim::{Crash, DiskPlan, NetworkPlan, Simulation};

use super::audit::audit;
use super::broker::{Broker, PORT, Stuck};
use super::context::ClientContext;
use super::directories;
use super::script::{self, Directories, Ending, Epoch, Trouble};
use super::tenant;
use crate::history::{Event, Fault};
use crate::outcome::Outcome;
use crate::outcome::Telling;
use crate::rng::Rng;

/// The timeout for clients to finish their pending work once the broker is healthy.
const FINISH_MAX: Duration = Duration::from_mins(2);

const AUDIT_MAX: Duration = Duration::from_mins(2);

/// The reason why a run could not be completed.
#[derive(Debug, thiserror::Error)]
enum Cut {
    #[error(transparent)]
    Stuck(#[from] Stuck),
    #[error("clients do not come to an end on a healthy broker")]
    ClientsDoNotFinish,
    #[error("the audit does not come to an end on a healthy broker")]
    AuditDoesNotFinish,
    #[error("a node with one directory that fails does not answer")]
    DirectoriesNotTold,
}

struct Life<'a> {
    simulation: &'a Simulation,
    broker: Broker<'a>,
    context: Rc<ClientContext>,
    rng: Rng,
}

/// Executes a node run.
pub(crate) fn live(seed: u64, telling: Telling) -> Outcome {
    let simulation = Simulation::new(seed);
    let mut rng = Rng::new(seed);
    let directories = Directories::draw(&mut rng);
    let epochs = script::epochs(&mut rng, directories);
    let shards = script::shards(&mut rng);
    let broker = Broker::spawn(&simulation, directories, shards, &mut rng);
    let context = Rc::new(ClientContext::new(broker.node.address(PORT)));
    start_clients(&simulation, &context, &mut rng);
    let mut life = Life {
        simulation: &simulation,
        broker,
        context: Rc::clone(&context),
        rng,
    };
    if let Err(cut) = life.run(&epochs) {
        context.unexpected(cut.to_string());
    }
    let history = context.take_history();
    if telling == Telling::History {
        history.print();
    }
    Outcome::judge(&history, simulation.trace_hash(), simulation.now())
}

fn start_clients(simulation: &Simulation, context: &Rc<ClientContext>, rng: &mut Rng) {
    for plan in script::tenants(rng) {
        let (context, rng) = (Rc::clone(context), rng.fork());
        context.begin();
        let name = format!("client of {}", plan.name);
        let main = move |_: Mesh<(), ()>| {
            let context = Rc::clone(&context);
            tenant::live(context, plan.clone(), rng.clone())
        };
        simulation.spawn_node(&name, 1, main);
    }
}

impl Life<'_> {
    fn run(&mut self, epochs: &[Epoch]) -> Result<(), Cut> {
        for (number, epoch) in epochs.iter().enumerate() {
            if number > 0 {
                self.start(epoch.shards);
            }
            self.context.note(Event::Driven(format!("{epoch:?}")));
            self.simulation.set_network(epoch.trouble.network());
            self.broker.node.set_disk(epoch.trouble.disk());
            self.pass(epoch);
            if epoch.trouble.is_of_one_directory() {
                self.look_at_directories()?;
            }
            self.end(epoch)?;
            self.simulation.set_network(NetworkPlan::default());
            self.broker.node.set_disk(DiskPlan::default());
        }
        self.conclude()
    }

    /// Runs the simulation for the length of an epoch.
    fn pass(&self, epoch: &Epoch) {
        let before = epoch.reset_after.unwrap_or(epoch.length / 2);
        self.simulation.run_for(before);
        if epoch.reset_after.is_some() {
            self.simulation.reset_connections(&self.broker.node);
        }
        let node = &self.broker.node;
        node.limit_descriptors(epoch.trouble.descriptors_left());
        self.simulation.run_for(epoch.length.saturating_sub(before));
        node.limit_descriptors(None);
    }

    /// Ends an epoch's process as scripted.
    fn end(&mut self, epoch: &Epoch) -> Result<(), Cut> {
        if let Some(failure) = self.broker.failure()
            && !epoch.trouble.excuses_failure()
        {
            return Err(Stuck::DoesNotStart(failure).into());
        }
        match epoch.ending {
            Ending::PowerFailure => self.fail_power(),
            Ending::Kill => {
                self.context.note(Event::Failed(Fault::Kill));
                self.broker.crash(Crash::Process);
            }
            Ending::Stop => {
                self.stop(&epoch.trouble)?;
            }
            Ending::StopCutShort { after } => {
                self.broker.ask_to_stop();
                self.simulation.run_for(after);
                self.fail_power();
            }
        }
        Ok(())
    }

    fn start(&mut self, shards: u16) {
        self.context
            .note(Event::Driven(format!("start with {shards} shards")));
        self.broker.start(shards);
    }

    fn fail_power(&self) {
        self.context.note(Event::Failed(Fault::PowerFailure));
        self.broker.crash(Crash::Power);
    }

    /// Shuts the broker down cleanly. In half of the cases the power fails immediately afterwards.
    fn stop(&mut self, trouble: &Trouble) -> Result<(), Cut> {
        self.broker.ask_to_stop();
        match self.broker.wait_stopped() {
            Err(Stuck::StopsBadly(_)) if trouble.excuses_failure() => {}
            stopped => stopped?,
        }
        if trouble.excuses_dirt() {
            self.context.note(Event::Failed(Fault::DirtyStop));
        }
        if self.rng.percent(50) {
            self.fail_power();
        }
        Ok(())
    }

    /// Lets the clients finish on a healthy broker, then audits it before and after a clean
    /// restart.
    fn conclude(&mut self) -> Result<(), Cut> {
        let shards = script::shards(&mut self.rng);
        self.start(shards);
        self.broker.wait_ready()?;
        let calm_us = self.rng.between(20_000, 200_000);
        self.simulation.run_for(Duration::from_micros(calm_us));
        self.context.finish();
        let finished = self
            .simulation
            .run_until(FINISH_MAX, || self.context.is_idle());
        finished.map_err(|_| Cut::ClientsDoNotFinish)?;
        self.audit()?;
        self.stop(&Trouble::None)?;
        let shards = script::shards(&mut self.rng);
        self.start(shards);
        self.broker.wait_ready()?;
        self.audit()?;
        self.stop(&Trouble::None)
    }

    /// Checks that the node still serves the partitions outside the failing directory.
    fn look_at_directories(&mut self) -> Result<(), Cut> {
        self.broker.wait_ready()?;
        let look = directories::look(Rc::clone(&self.context), self.rng.fork());
        let looked = self
            .simulation
            .block_on(runtime::timeout(AUDIT_MAX, Box::pin(look)));
        looked.map_err(|_| Cut::DirectoriesNotTold)
    }

    fn audit(&mut self) -> Result<(), Cut> {
        let audit = audit(Rc::clone(&self.context), self.rng.fork());
        let audited = self
            .simulation
            .block_on(runtime::timeout(AUDIT_MAX, Box::pin(audit)));
        audited.map_err(|_| Cut::AuditDoesNotFinish)
    }
}
