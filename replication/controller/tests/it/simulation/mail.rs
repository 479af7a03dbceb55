//! Delivers brokers' requests to the controller. Messages may be delayed, duplicated or lost.

use std::time::Duration;

use controller::image::BrokerEpoch;
use controller::request::{IsrProposal, LogCondition, Registration};
use controller::{DecideError, Heartbeat, Reply, Request};
use types::{Incarnation, NodeId};

use crate::simulation::node::Node;
use crate::simulation::world::{LEASE, Mail, World};

impl World {
    /// Delivers a random in-flight request, and sometimes keeps a duplicate for later.
    pub(crate) fn deliver(&mut self) {
        if self.mail.is_empty() {
            return;
        }
        let index = self.chance.below(self.mail.len());
        let mail = if !self.is_calm && self.chance.percent(40) {
            self.mail[index].clone()
        } else {
            self.mail.swap_remove(index)
        };
        self.take(mail);
    }

    pub(crate) fn take(&mut self, mail: Mail) {
        match mail {
            Mail::Proposal(node, epoch, proposal) => self.take_proposal(node, epoch, &proposal),
            Mail::Registration(start, mut registration) => {
                // A stalled process retries with the epoch that the controller returned.
                let present = self.image().broker(registration.node);
                if present.is_some_and(|it| it.directories == registration.directories) {
                    registration.replaces = present.map(|it| it.epoch);
                }
                drop(self.take_registration(start, registration));
            }
        }
    }

    fn take_proposal(&mut self, node: NodeId, epoch: BrokerEpoch, proposal: &IsrProposal) {
        let id = proposal.partition;
        if self.chance.percent(5) && !self.is_calm {
            let members: Vec<NodeId> = proposal.isr.iter().map(|&(node, _)| node).collect();
            let unlucky = self.chance.pick(&members).filter(|&it| it != node);
            if let Some(node) = self.nodes.iter().position(|it| Some(it.id) == unlucky) {
                self.accident(node);
            }
        }
        let count = |world: &Self| world.image().partition(id).map(|it| it.partition_epoch);
        let before = count(self);
        let request = Request::AlterPartitions {
            node,
            epoch,
            proposals: vec![proposal.clone()],
        };
        if let Ok(Reply::AlterPartitions(results)) = self.commit(&request) {
            let present = Some(proposal.partition_epoch);
            match &results[0] {
                Ok(_) => assert_eq!(before, present, "a proposal to an earlier state was taken"),
                Err(DecideError::IneligibleReplica { .. }) => {
                    assert!(
                        count(self) > before,
                        "a refused proposal may still be taken"
                    );
                    if self.chance.percent(80) {
                        self.forget(node, proposal);
                    }
                }
                Err(_) => {}
            }
        }
        if self.chance.percent(20) && !self.is_calm {
            self.strike(id);
        }
    }

    /// Clears a leader's pending proposal after the controller rejected it.
    pub(crate) fn forget(&mut self, leader: NodeId, refused: &IsrProposal) {
        let node = self
            .nodes
            .iter_mut()
            .find(|node| node.id == leader)
            .unwrap();
        let leading = node.process.as_mut().map(|process| &mut process.leading);
        if let Some(leading) = leading.and_then(|it| it.get_mut(&refused.partition)) {
            leading.proposal = leading.proposal.take().filter(|it| it != refused);
        }
    }

    pub(crate) fn take_registration(
        &mut self,
        start: u64,
        registration: Registration,
    ) -> Result<BrokerEpoch, DecideError> {
        let (node, length) = (registration.node, self.machine.log.len());
        let reply = self.commit(&Request::RegisterBroker(registration))?;
        let Reply::RegisterBroker(epoch) = reply else {
            unreachable!("{reply:?}");
        };
        if self.machine.log.len() > length {
            self.replaced.remove(&node);
            let last = self.accepted.insert(node, start);
            let is_later = last.is_none_or(|last| last <= start);
            assert!(is_later, "an earlier process of broker {node} took over");
        }
        Ok(epoch)
    }

    pub(crate) fn register(&mut self, node: usize) {
        let is_fenced = self.chance.percent(60);
        let is_late = self.chance.percent(30);
        let this = &self.nodes[node];
        let process = this.process.as_ref().unwrap();
        let (start, registration) = (process.start, this.registration(process, is_fenced));
        if is_late {
            self.mail
                .push(Mail::Registration(start, registration.clone()));
        }
        let told = self.take_registration(start, registration.clone());
        if self.chance.percent(20) {
            return; // The response is lost.
        }
        let Node { disk, process, .. } = &mut self.nodes[node];
        let process = process.as_mut().unwrap();
        match told {
            Ok(epoch) => {
                process.epoch = Some(epoch);
                process.leading.clear();
                let reported = |log: &Incarnation| {
                    registration.logs.listed.get(log) == Some(&LogCondition::Lost)
                };
                disk.lost.retain(|log| !reported(log));
            }
            Err(DecideError::StaleBrokerEpoch { present, .. }) => process.replaces = present,
            Err(_) => {}
        }
    }

    pub(crate) fn beat(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        let Some(epoch) = process.epoch else {
            return self.register(node);
        };
        let heartbeat = Heartbeat {
            node: id,
            epoch,
            revision: process.revision(),
            wants_fence: false,
            wants_shutdown: process.is_stopping,
            session_timeout: None,
        };
        match self
            .brokers
            .hear(self.machine.image(), self.now, &heartbeat)
        {
            Err(_) => {
                let process = self.nodes[node].process.as_mut().unwrap();
                process.epoch = None;
                process.replaces = None;
                return;
            }
            Ok(None) => {}
            Ok(Some(request)) => {
                self.commit(&request).unwrap();
                let broker = self.image().broker(id).unwrap();
                if broker.is_shutting_down && !broker.is_fenced {
                    self.replaced.insert(id, self.image().revision());
                }
            }
        }
        let heard = self.heard.entry((id, epoch)).or_insert((self.now, 0));
        *heard = (self.now, heard.1.max(heartbeat.revision));
        let reply = self.brokers.answer(self.machine.image(), &heartbeat);
        if reply.should_shut_down {
            self.stop(node);
        }
    }

    /// Completes a controlled shutdown, checking that all active brokers have seen the new leaders.
    pub(crate) fn stop(&mut self, node: usize) {
        let id = self.nodes[node].id;
        if let Some(revision) = self.replaced.remove(&id) {
            for (other, broker) in self.image().brokers().filter(|(_, it)| it.is_active()) {
                let known = self.heard.get(&(other, broker.epoch)).map_or(0, |it| it.1);
                assert!(
                    known >= revision,
                    "broker {other} still asks {id}, which stops"
                );
            }
        }
        self.kill_well(node);
    }

    pub(crate) fn pass_time(&mut self, ms: u64) {
        self.now = self.now.after(Duration::from_millis(ms));
        for request in self.brokers.silent(self.machine.image(), self.now) {
            let Request::ChangeBroker { node, epoch, .. } = request else {
                unreachable!("{request:?}");
            };
            let heard = self.heard.get(&(node, epoch)).map_or(self.since, |it| it.0);
            let silence = self.now.since(heard.max(self.since));
            assert!(
                silence >= LEASE,
                "broker {node} is fenced after {silence:?}"
            );
            self.commit(&request).unwrap();
            self.replaced.remove(&node); // A fenced broker may stop immediately.
        }
    }
}
