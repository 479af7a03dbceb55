//! Delivers brokers' requests to the controller. Messages may be delayed, duplicated or lost.

use std::time::Duration;

use controller::image::BrokerEpoch;
use controller::request::{IsrProposal, LogCondition, Registration};
use controller::{DecideError, Heartbeat, Reply, Request};
use types::{Incarnation, NodeId};

use crate::simulation::node::Node;
use crate::simulation::world::{LEASE, Message, World};

impl World {
    /// Delivers a random in-flight request, and sometimes keeps a duplicate for later.
    pub(crate) fn deliver(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let index = self.rng.below(self.in_flight.len());
        let message = if !self.is_healed && self.rng.percent(40) {
            self.in_flight[index].clone()
        } else {
            self.in_flight.swap_remove(index)
        };
        self.handle(message);
    }

    pub(crate) fn handle(&mut self, message: Message) {
        match message {
            Message::Proposal(node, epoch, proposal) => {
                self.handle_proposal(node, epoch, &proposal);
            }
            Message::Registration(start, mut registration) => {
                // A stalled process retries with the epoch that the controller returned.
                let current = self.image().broker(registration.node);
                if current.is_some_and(|it| it.directories == registration.directories) {
                    registration.replaces = current.map(|it| it.epoch);
                }
                drop(self.handle_registration(start, registration));
            }
        }
    }

    fn handle_proposal(&mut self, node: NodeId, epoch: BrokerEpoch, proposal: &IsrProposal) {
        let id = proposal.partition;
        if self.rng.percent(5) && !self.is_healed {
            let members: Vec<NodeId> = proposal.isr.iter().map(|&(node, _)| node).collect();
            let victim = self.rng.pick(&members).filter(|&it| it != node);
            if let Some(node) = self.nodes.iter().position(|it| Some(it.id) == victim) {
                self.restart_with_data_loss(node);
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
            let current = Some(proposal.partition_epoch);
            match &results[0] {
                Ok(_) => assert_eq!(before, current, "a stale proposal was accepted"),
                Err(DecideError::IneligibleReplica { .. }) => {
                    assert!(
                        count(self) > before,
                        "a rejected proposal can still be accepted"
                    );
                    if self.rng.percent(80) {
                        self.clear_proposal(node, proposal);
                    }
                }
                Err(_) => {}
            }
        }
        if self.rng.percent(20) && !self.is_healed {
            self.crash_leader(id);
        }
    }

    /// Clears a leader's pending proposal after the controller rejected it.
    pub(crate) fn clear_proposal(&mut self, leader: NodeId, refused: &IsrProposal) {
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

    pub(crate) fn handle_registration(
        &mut self,
        start: u64,
        registration: Registration,
    ) -> Result<BrokerEpoch, DecideError> {
        let (node, length) = (registration.node, self.harness.log.len());
        let reply = self.commit(&Request::RegisterBroker(registration))?;
        let Reply::RegisterBroker(epoch) = reply else {
            unreachable!("{reply:?}");
        };
        if self.harness.log.len() > length {
            self.handover_revisions.remove(&node);
            let last = self.accepted.insert(node, start);
            let is_later = last.is_none_or(|last| last <= start);
            assert!(is_later, "an earlier process of broker {node} took over");
        }
        Ok(epoch)
    }

    pub(crate) fn register(&mut self, node: usize) {
        let is_fenced = self.rng.percent(60);
        let is_late = self.rng.percent(30);
        let this = &self.nodes[node];
        let process = this.process.as_ref().unwrap();
        let (start, registration) = (process.start, this.registration(process, is_fenced));
        if is_late {
            self.in_flight
                .push(Message::Registration(start, registration.clone()));
        }
        let result = self.handle_registration(start, registration.clone());
        if self.rng.percent(20) {
            return; // The response is lost.
        }
        let Node { disk, process, .. } = &mut self.nodes[node];
        let process = process.as_mut().unwrap();
        match result {
            Ok(epoch) => {
                process.epoch = Some(epoch);
                process.leading.clear();
                let reported = |log: &Incarnation| {
                    registration.logs.listed.get(log) == Some(&LogCondition::Lost)
                };
                disk.lost.retain(|log| !reported(log));
            }
            Err(DecideError::StaleBrokerEpoch { current, .. }) => process.replaces = current,
            Err(_) => {}
        }
    }

    pub(crate) fn send_heartbeat(&mut self, node: usize) {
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
            cannot_persist: false,
            wants_shutdown: process.is_stopping,
            session_timeout: None,
        };
        match self
            .brokers
            .on_heartbeat(self.harness.image(), self.now, &heartbeat)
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
                    self.handover_revisions.insert(id, self.image().revision());
                }
            }
        }
        let last = self.heartbeats.entry((id, epoch)).or_insert((self.now, 0));
        *last = (self.now, last.1.max(heartbeat.revision));
        let reply = self.brokers.respond(self.harness.image(), &heartbeat);
        if reply.should_shut_down {
            self.stop(node);
        }
    }

    /// Completes a controlled shutdown, checking that all active brokers have seen the new leaders.
    pub(crate) fn stop(&mut self, node: usize) {
        let id = self.nodes[node].id;
        if let Some(revision) = self.handover_revisions.remove(&id) {
            for (other, broker) in self.image().brokers().filter(|(_, it)| it.is_active()) {
                let known = self
                    .heartbeats
                    .get(&(other, broker.epoch))
                    .map_or(0, |it| it.1);
                assert!(
                    known >= revision,
                    "broker {other} has not seen the shutdown of {id}"
                );
            }
        }
        self.stop_cleanly(node);
    }

    pub(crate) fn advance_time(&mut self, ms: u64) {
        self.now = self.now.after(Duration::from_millis(ms));
        for request in self.brokers.fence_expired(self.harness.image(), self.now) {
            let Request::ChangeBroker { node, epoch, .. } = request else {
                unreachable!("{request:?}");
            };
            let last = self
                .heartbeats
                .get(&(node, epoch))
                .map_or(self.active_since, |it| it.0);
            let silence = self.now.since(last.max(self.active_since));
            assert!(
                silence >= LEASE,
                "broker {node} is fenced after {silence:?}"
            );
            self.commit(&request).unwrap();
            self.handover_revisions.remove(&node); // A fenced broker may stop immediately.
        }
    }
}
