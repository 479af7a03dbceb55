//! A group's dead-letter topic, and an operator who keeps breaking it.

use client::admin::{self, ConfigChange, ConfigResource};
use config::dead_letters::GROUP_ENABLE;
use wire::messages::create_topics;

use crate::harness::link::pause;
use crate::rng::Rng;
use crate::scenarios::transactions::caller::Caller;

pub(super) const PARTITION_COUNT: i32 = 2;

/// The configs with which every dead letter can be written.
const HEALTHY: [(&str, &str); 2] = [(GROUP_ENABLE, "true"), ("max.message.bytes", "1000000")];

/// The last one leaves room only for the small records.
const FAULTS: [(&str, &str); 3] = [
    (GROUP_ENABLE, "false"),
    ("max.message.bytes", "100"),
    ("max.message.bytes", "2000"),
];

#[derive(Clone, Copy, Debug)]
pub(super) struct DeadLetters {
    pub(super) topic: &'static str,
    pub(super) copies_records: bool,
    durability: &'static str,
    /// The share of the operator's changes that break the topic.
    fault_percent: u64,
}

impl DeadLetters {
    pub(super) fn draw(group: u32, rng: &mut Rng) -> Option<Self> {
        rng.percent(40).then(|| Self {
            topic: if group.is_multiple_of(2) {
                "dlq.even"
            } else {
                "dlq.odd"
            },
            copies_records: rng.percent(75),
            durability: rng.pick(&["group", "group", "os"]),
            fault_percent: rng.pick(&[0, 30, 70]),
        })
    }

    /// Returns whether only the copier's own sync makes a dead letter durable.
    pub(super) fn is_unsynced(self) -> bool {
        self.durability == "os"
    }

    /// Creates the topic late, and then breaks and repairs it until the run finishes.
    pub(super) async fn disturb(self, mut caller: Caller) {
        while !caller.is_finishing() {
            pause(&mut caller.rng, 100, 2_000).await;
            if caller.rng.percent(self.fault_percent) {
                let fault = caller.rng.pick(&FAULTS);
                caller.trace(format_args!("{} gets {fault:?}", self.topic));
                self.alter(&mut caller, &[fault]).await;
            } else {
                Box::pin(self.repair(&mut caller)).await;
            }
        }
        // A topic whose dead letters wait cannot be deleted, so its operator would never finish.
        while !Box::pin(self.repair(&mut caller)).await {
            pause(&mut caller.rng, 50, 200).await;
        }
    }

    /// Makes one attempt to give the group a topic that takes its dead letters, and returns
    /// whether it has succeeded.
    pub(super) async fn repair(self, caller: &mut Caller) -> bool {
        let config = |(name, value): (&str, &str)| create_topics::Config {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        // Within the usual 50 ms, a power failure would hardly ever find a copy that lacks its sync.
        let configs = [("durability", self.durability), ("flush.ms", "60000")].map(config);
        let create = create_topics::Request {
            topics: vec![create_topics::Topic {
                name: self.topic.to_owned(),
                num_partitions: PARTITION_COUNT,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: configs.into(),
            }],
            timeout_ms: 1_000,
            validate_only: false,
        };
        caller.call_any(&create).await;
        self.alter(caller, &HEALTHY).await
    }

    async fn alter(self, caller: &mut Caller, configs: &[(&str, &str)]) -> bool {
        let change = |&(name, value): &(&str, &str)| ConfigChange {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let changes: Vec<_> = configs.iter().map(change).collect();
        let resource = ConfigResource::Topic(self.topic.to_owned());
        let request = admin::alter_configs(&resource, &changes);
        let response = caller.call_any(&request).await;
        response.is_some_and(|it| it.responses.iter().all(|it| it.error_code == 0))
    }
}
