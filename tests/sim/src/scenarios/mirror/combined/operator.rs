//! Changes configs, quotas and replicas, and adds a second fault to an episode.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{
    self, ConfigChange, ConfigResource, PartitionKey, QuotaChange, QuotaEntity, Targets,
};
use mirror::Side;
use runtime::sim::Crash;
use runtime::{Queue, TaskGroup};
use types::NodeId;
use wire::Call;
use wire::messages::produce;

use super::features::Feature;
use super::run::{Combined, RETRY_PAUSE};
use crate::checkers::Checked;
use crate::harness::broker::PORT;
use crate::harness::driver::Driver;
use crate::harness::link::Link;
use crate::scenarios::mirror::faults::FAULTS;
use crate::scenarios::mirror::operator::TIMEOUT;
use crate::scenarios::mirror::plan::{COMPACTED, PLAIN, TRIMMED};

pub(super) const LOCAL_RETENTION: &str = "local.retention.ms";

/// Together, these requests exceed the smallest pool on each of a node's shards.
const SLOW_REQUESTS: usize = 12;
const SLOW_REQUEST_SIZE: usize = 60_000;

impl Combined {
    /// Repeats a request until it succeeds.
    pub(super) fn insist<C: Call>(
        &mut self,
        side: Side,
        request: &C,
        succeeds: impl Fn(C::Response) -> bool,
    ) -> Checked {
        let mut caller = self.caller(side);
        self.finish(&format!("{} on {side}", C::KEY), async {
            while !caller.call_any(request).await.is_some_and(&succeeds) {
                runtime::sleep(RETRY_PAUSE).await;
            }
        })
    }

    pub(super) fn alter(
        &mut self,
        side: Side,
        resource: &ConfigResource,
        name: &str,
        value: Option<&str>,
    ) -> Checked {
        self.trace(&format!(
            "{name} of {resource:?} becomes {value:?} on {side}"
        ));
        let change = ConfigChange {
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        let request = admin::alter_configs(resource, &[change]);
        self.insist(side, &request, |it| {
            it.responses.iter().all(|it| it.error_code == 0)
        })
    }

    /// Changes a config of the watched topic.
    pub(super) fn set(&mut self, side: Side, name: &str, value: Option<&str>) -> Checked {
        self.alter(side, &ConfigResource::Topic(PLAIN.to_owned()), name, value)
    }

    /// Begins a move, which is complete once the cluster has healed.
    pub(super) fn reassign(
        &mut self,
        side: Side,
        key: &PartitionKey,
        nodes: Vec<NodeId>,
    ) -> Checked {
        self.trace(&format!("{key:?} moves to {nodes:?} on {side}"));
        let request = admin::reassign(&Targets::from([(key.clone(), Some(nodes))]), TIMEOUT);
        self.insist(side, &request, |it| {
            admin::reassigned(it).is_ok_and(|all| all.values().all(Result::is_ok))
        })
    }

    /// Like [`Self::add_fault`], but may also move a partition.
    pub(super) fn add_fault_or_move(&mut self, side: Side) -> Checked {
        let mut nodes = self.cluster(side).ids();
        if self.features.has(Feature::Moves) && nodes.len() > 1 && self.rng.percent(70) {
            nodes.swap_remove(self.rng.index(nodes.len()));
            let topic = self.rng.pick(&[PLAIN, PLAIN, COMPACTED, TRIMMED]);
            self.reassign(side, &(topic.to_owned(), 0), nodes)?;
        }
        self.add_fault(side)
    }

    /// Injects and ends a fault that destroys no data, and so needs no healthy cluster.
    pub(super) fn add_fault(&mut self, side: Side) -> Checked {
        let cluster = Rc::clone(self.cluster(side));
        let mut rng = self.rng.fork();
        let node = rng.pick(&cluster.ids());
        match rng.index(5) {
            0 if self.features.has(Feature::Quotas) => {
                self.set_quotas(side, Some(rng.pick(&[200.0, 2_000.0])))?;
                self.wait(500, 2_000)?;
                self.set_quotas(side, None)
            }
            1 => self.fill_request_pool(side, node),
            _ => {
                let fault = FAULTS.draw(&self.state.plan, &mut rng, |it| {
                    cluster.can_have(it) && !it.is_damage()
                });
                self.disturb(&cluster, cluster.draw(node, fault))
            }
        }
    }

    fn set_quotas(&mut self, side: Side, value: Option<f64>) -> Checked {
        self.trace(&format!("the quotas become {value:?} on {side}"));
        let entity = QuotaEntity::from([("client-id".to_owned(), None)]);
        let changes = ["producer_byte_rate", "consumer_byte_rate"].map(|key| QuotaChange {
            key: key.to_owned(),
            value,
        });
        let request = admin::alter_quotas(&entity, &changes);
        self.insist(side, &request, |it| admin::quotas_altered(it).is_ok())
    }

    /// Sends large requests too slowly for any of them to arrive.
    fn fill_request_pool(&mut self, side: Side, node: NodeId) -> Checked {
        self.trace(&format!("node {node} of {side} gets slow requests"));
        let address = self.cluster(side).host(node).address(PORT);
        let context = Rc::clone(&self.state.context);
        let records = Some(Bytes::from(vec![0; SLOW_REQUEST_SIZE]));
        let request = produce::Request {
            topic_data: vec![produce::TopicData {
                partition_data: vec![produce::PartitionData { index: 0, records }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let host = self.spawn(async move {
            let senders = TaskGroup::new();
            for _ in 0..SLOW_REQUESTS {
                let context = Rc::clone(&context);
                let request = request.clone();
                senders.spawn(Queue::Latency, async move {
                    if let Ok(mut link) = Link::dial_at(&context, address, i16::MAX).await {
                        let pause = Duration::from_secs(1);
                        let _closed = link
                            .send_slowly(&request, SLOW_REQUEST_SIZE / 4, pause)
                            .await;
                    }
                });
            }
            senders.join_all().await;
        });
        self.wait(500, 2_500)?;
        self.simulation().crash(&host, Crash::Process);
        Ok(())
    }
}
