//! Damages the transaction log of a repair run, on one of its replicas or on all.

use std::rc::Rc;

use config::TRANSACTIONS_TOPIC;
use record::Producer;
use types::NodeId;

use super::Run;
use crate::checkers::{Checked, fail};
use crate::harness::decay::REPAIR;
use crate::harness::driver::Driver;
use crate::scenarios::repairs::client::{self, Caller};
use crate::scenarios::repairs::disks::{self, Harm};
use crate::scenarios::repairs::ledger::{Ledger, Shape};
use crate::scenarios::repairs::producer;

impl Run {
    /// Returns the nodes that have the transaction log. The voter is last, so that it stops last.
    pub(super) fn coordinators(&self) -> Vec<NodeId> {
        let others = self.cluster.ids().into_iter().skip(self.replicas.len());
        others.rev().collect()
    }

    /// The coordinator must load again, and remember its producer unless a loss was listed.
    pub(super) fn damage_transaction_log(&mut self) -> Checked {
        let nodes = self.coordinators();
        let before = self.ledger.producer.get().expect("the run has written");
        let victims = self.rng.pick(&[
            &nodes[..1],
            &nodes[nodes.len() - 1..],
            &nodes[..],
            &nodes[..],
        ]);
        self.stop(&nodes)?;
        let offset = self
            .rng
            .pick(&disks::offsets(self.cluster.host(victims[0])));
        for &node in victims {
            let harm = self
                .rng
                .pick(&[Harm::FlippedBit, Harm::BadSector, Harm::DeletedSegment]);
            self.harm(node, offset, harm);
        }
        self.start(&nodes)?;
        let log = Rc::new(Ledger {
            topic: TRANSACTIONS_TOPIC,
            ..Ledger::new(&self.cluster.context, Shape::default())
        });
        let mut rng = self.rng.fork();
        let mut operator = || Caller::new(&log, rng.fork());
        if victims == nodes {
            self.finish("a verification", client::verify(operator(), &nodes))?;
            self.finish(
                "recovering the transaction log",
                client::recover(operator(), &nodes),
            )?;
        }
        let mut after = self.restart_producer()?;
        // A coordinator that has read its log again replaces the producer ID, but counts on. One that
        // has forgotten the transactional ID begins at epoch 0.
        if log.listed.borrow().is_empty() && after.epoch.0 <= before.epoch.0 {
            return fail(
                REPAIR,
                format!("the coordinator has given {after:?} after {before:?}"),
            );
        }
        // The partition fences the instances whose epoch the coordinator has forgotten.
        while after.id == before.id && after.epoch.0 < before.epoch.0 {
            after = self.restart_producer()?;
        }
        self.finish("a verification", client::verify(operator(), &nodes))?;
        self.expect("the transaction log stays damaged", |run| {
            (nodes.iter()).all(|&it| run.replica(it).is_some_and(|it| it.log().fault().is_none()))
        })?;
        self.heal()
    }

    fn restart_producer(&mut self) -> Checked<Producer> {
        let mut caller = self.caller();
        self.finish(
            "loading the transaction log",
            producer::initialize(&mut caller),
        )
    }
}
