//! Broker startup: log recovery, the check for data loss, and registration.

use replica::{BrokerEpoch, Recovered, Shutdown, check_recovered_log};

use crate::simulation::cluster_mutants::{ClusterMutant, is_on};
use crate::simulation::disk::offset;
use crate::simulation::messages::{Event, Message, Metadata, Registration};
use crate::simulation::process::Process;
use crate::simulation::world::{CONTROLLER, World};

impl World {
    pub(crate) fn start(&mut self, node: usize) {
        let slow_ms = self.nodes[node].slow_ms;
        let delay = self.rng.between(1, 4) + slow_ms;
        let it = &mut self.nodes[node];
        it.disk.incarnation += 1;
        it.is_up = true;
        let generation = it.generation;
        self.after(delay, Event::Recovered { node, generation });
    }

    /// Recovers the log. It is synced first, because data that a crash left in the page cache could
    /// still be lost.
    pub(crate) fn recover(&mut self, node: usize) {
        let min_in_file = self.controller.metadata.min_isr;
        let it = &mut self.nodes[node];
        if !is_on(ClusterMutant::RecoveredCountsAsSynced) {
            it.disk.sync(it.disk.entry_count());
        }
        let log = it.disk.read();
        let shutdown = match it.disk.clean_shutdown.take() {
            Some(epoch) => Shutdown::Clean(BrokerEpoch(epoch)),
            None => Shutdown::Unclean {
                is_same_boot: it.disk.boot == it.boot,
            },
        };
        it.process = Process::recovered(log, shutdown, min_in_file);
        self.check_for_loss(node);
        // Update the boot ID only after any loss has been recorded, because the old ID is the
        // evidence.
        let it = &mut self.nodes[node];
        it.disk.boot = it.boot;
        self.wake(node);
    }

    /// Returns whether the log is intact, and records a loss on disk if it is not.
    fn check_for_loss(&mut self, node: usize) -> bool {
        let durability = self.durability();
        let it = &mut self.nodes[node];
        let process = &it.process;
        let recovered = Recovered {
            log_end: offset(process.log.end()),
            high_watermark: offset(process.recovered_high_watermark),
            is_damaged: false,
            durability,
            has_unreported_loss: it.disk.has_unreported_loss,
        };
        let replaced = BrokerEpoch(process.replaces);
        let verdict = check_recovered_log(process.shutdown, replaced, Some(&recovered));
        it.disk.has_unreported_loss |= verdict.is_err();
        verdict.is_ok()
    }

    pub(crate) fn register_node(&mut self, node: usize) {
        let is_intact = self.check_for_loss(node);
        let it = &self.nodes[node];
        let registration = Registration {
            directory: it.disk.directory,
            incarnation: it.disk.incarnation,
            replaces: it.process.replaces,
            is_intact,
        };
        self.send(node, CONTROLLER, Message::Register(registration));
    }

    fn is_own(&self, node: usize, registration: Registration) -> bool {
        let disk = &self.nodes[node].disk;
        let own = (disk.directory, disk.incarnation);
        (registration.directory, registration.incarnation) == own
    }

    pub(crate) fn on_register_refused(&mut self, node: usize, refused: Registration, current: i64) {
        if self.is_own(node, refused) {
            let replaces = &mut self.nodes[node].process.replaces;
            *replaces = current.max(*replaces);
        }
    }

    pub(crate) fn on_registered(
        &mut self,
        node: usize,
        accepted: Registration,
        metadata: Metadata,
    ) {
        let it = &mut self.nodes[node];
        if it.process.broker_epoch.is_some() || !self.is_own(node, accepted) {
            return;
        }
        let it = &mut self.nodes[node];
        it.process.broker_epoch = Some(metadata.broker_epochs[node]);
        it.disk.has_unreported_loss = false;
        self.apply_metadata(node, metadata);
    }
}
