//! A producer that writes several streams to one topic, and retries every batch until it is
//! acknowledged.
//!
//! ```text
//!   dial ─► retry unacknowledged batches,  ─► pipeline requests with new batches ─► drain after a
//!    ▲      oldest first, one at a time             │                               failed batch
//!    │            ▲                                 ▼                                  │
//!    └── lost ────┴─────────────────────────────────┴──────────────────────────────────┘
//! ```
//!
//! Only an idempotent producer has several requests in flight, because only then does the broker
//! preserve their order.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use types::{ErrorCode, ProducerEpoch, ProducerId};
use wire::messages::{init_producer_id, produce};

use super::stream::{Batch, Stream};
use super::topic::Topic;
use crate::harness::context::{ClientContext, error_name, is_transient};
use crate::harness::link::{DATA_VERSIONS_MAX, Link, LinkError, pause};
use crate::history::{Delivery, Durability};
use crate::rng::Rng;

/// The batches of a request in flight, each as a stream index and the number of its first record.
type InFlight = Vec<(usize, u32)>;

/// The result of one or more Produce requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendResult {
    Acknowledged,
    /// At least one batch must be retried.
    NeedsRetry,
}

pub(crate) struct Producer {
    context: Rc<ClientContext>,
    topic: Rc<Topic>,
    rng: Rng,
    delivery: Delivery,
    acks: i16,
    identity: Option<(ProducerId, ProducerEpoch)>,
    streams: Vec<Stream>,
    in_flight_max: usize,
    pause_max_ms: u64,
    batches_left: u64,
    /// Set after an unexpected error, which a retry would only repeat.
    gave_up: Cell<bool>,
}

impl Producer {
    pub(crate) fn new(context: &Rc<ClientContext>, topic: &Rc<Topic>, mut rng: Rng) -> Self {
        let (delivery, acks) = match rng.between(1, 10) {
            1..=5 => (Delivery::Idempotent, -1),
            6..=7 => (Delivery::AtLeastOnce, -1),
            // With `acks=1` or `acks=0`, a failover may lose records, so clusters use neither.
            _ if context.is_cluster() => (Delivery::Idempotent, -1),
            8..=9 => (Delivery::AtLeastOnce, 1),
            _ => (Delivery::FireAndForget, 0),
        };
        let mut partitions: Vec<i32> = (0..topic.initial_partitions).collect();
        let mut streams = Vec::new();
        for _ in 0..rng.between(1, 4).min(partitions.len() as u64) {
            let partition = partitions.swap_remove(rng.index(partitions.len()));
            streams.push(Stream::open(context, topic.log(partition), delivery));
        }
        let in_flight_max = match delivery {
            Delivery::Idempotent => rng.pick(&[1, 2, 5]),
            Delivery::AtLeastOnce | Delivery::FireAndForget => 1,
        };
        Self {
            context: Rc::clone(context),
            topic: Rc::clone(topic),
            delivery,
            acks,
            identity: None,
            streams,
            in_flight_max,
            pause_max_ms: rng.pick(&[0, 2, 10, 40]),
            batches_left: rng.pick(&[40, 150, 400]),
            gave_up: Cell::new(false),
            rng,
        }
    }

    /// Produces until the run finishes or the topic is deleted.
    pub(crate) async fn run(mut self) {
        while !self.is_done() {
            let version_max = self.rng.pick(DATA_VERSIONS_MAX);
            let Ok(mut link) = Link::dial(&self.context, version_max).await else {
                pause(&mut self.rng, 2, 50).await;
                continue;
            };
            if self.serve(&mut link).await.is_err() {
                pause(&mut self.rng, 0, 20).await;
            }
        }
    }

    fn is_done(&self) -> bool {
        let has_pending = self.streams.iter().any(Stream::has_unacknowledged);
        self.gave_up.get() || self.topic.is_doomed() || (self.is_draining() && !has_pending)
    }

    fn is_draining(&self) -> bool {
        self.context.is_finishing() || self.batches_left == 0
    }

    async fn serve(&mut self, link: &mut Link) -> Result<(), LinkError> {
        if self.delivery == Delivery::Idempotent && self.identity.is_none() {
            self.init_producer_id(link).await?;
        }
        while !self.is_done() {
            if self.retry(link).await? == SendResult::NeedsRetry {
                pause(&mut self.rng, 5, 60).await;
                continue;
            }
            self.produce(link).await?;
        }
        Ok(())
    }

    /// Requests a producer ID.
    async fn init_producer_id(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let request = init_producer_id::Request {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        while self.identity.is_none() && !self.is_done() {
            let response = link.call(&self.context, &request).await?;
            match response.error_code {
                0 => {
                    let epoch = ProducerEpoch(response.producer_epoch);
                    self.identity = Some((ProducerId(response.producer_id), epoch));
                }
                code if is_transient(code) => pause(&mut self.rng, 5, 60).await,
                code => self.unexpected("InitProducerId", code, None),
            }
        }
        Ok(())
    }

    /// Resends the oldest unacknowledged batch of each stream until none is left.
    async fn retry(&mut self, link: &mut Link) -> Result<SendResult, LinkError> {
        loop {
            let pending = self.streams.iter().enumerate();
            let pending: Vec<(usize, Batch)> = pending
                .filter_map(|(index, it)| Some((index, it.oldest()?.clone())))
                .collect();
            if pending.is_empty() || self.is_done() {
                return Ok(SendResult::Acknowledged);
            }
            let in_flight = self.send(link, pending).await?;
            if self
                .receive(link, in_flight, SendResult::Acknowledged)
                .await?
                == SendResult::NeedsRetry
            {
                return Ok(SendResult::NeedsRetry);
            }
        }
    }

    /// Sends new batches until one fails or none is left, then waits for all responses.
    async fn produce(&mut self, link: &mut Link) -> Result<(), LinkError> {
        let mut waiting: VecDeque<InFlight> = VecDeque::new();
        let mut result = SendResult::Acknowledged;
        loop {
            let may_send =
                result == SendResult::Acknowledged && !self.is_draining() && !self.is_done();
            if may_send && waiting.len() < self.in_flight_max {
                let batches = self.make_batches();
                let in_flight = self.send(link, batches).await?;
                if self.delivery != Delivery::FireAndForget {
                    waiting.push_back(in_flight);
                }
                let most = self.pause_max_ms;
                if most > 0 && self.rng.percent(60) {
                    pause(&mut self.rng, 0, most).await;
                }
                if self.delivery == Delivery::FireAndForget {
                    pause(&mut self.rng, 1, 10).await;
                }
                continue;
            }
            let Some(in_flight) = waiting.pop_front() else {
                return Ok(());
            };
            result = self.receive(link, in_flight, result).await?;
        }
    }

    /// Builds one batch each for a random, non-empty subset of the streams.
    fn make_batches(&mut self) -> Vec<(usize, Batch)> {
        self.batches_left -= 1;
        let always = self.rng.index(self.streams.len());
        let mut batches = Vec::new();
        for (index, stream) in self.streams.iter_mut().enumerate() {
            if index == always || self.rng.percent(50) {
                let batch = stream.next_batch(&self.context, &mut self.rng, self.identity);
                batches.push((index, batch));
            }
        }
        batches
    }

    async fn send(
        &mut self,
        link: &mut Link,
        batches: Vec<(usize, Batch)>,
    ) -> Result<InFlight, LinkError> {
        let mut in_flight = Vec::new();
        let mut partition_data = Vec::new();
        for (index, batch) in batches {
            in_flight.push((index, batch.first));
            partition_data.push(produce::PartitionData {
                index: self.streams[index].partition,
                records: Some(batch.bytes),
            });
        }
        let request = produce::Request {
            transactional_id: None,
            acks: self.acks,
            timeout_ms: 5_000,
            topic_data: vec![produce::TopicData {
                name: self.topic.name.clone(),
                topic_id: self.topic.id,
                partition_data,
            }],
        };
        if self.delivery == Delivery::FireAndForget {
            link.send_without_response(&self.context, &request).await?;
        } else {
            link.send(&self.context, &request).await?;
        }
        Ok(in_flight)
    }

    /// Handles the next response. `before` is the result of the preceding requests.
    async fn receive(
        &mut self,
        link: &mut Link,
        in_flight: InFlight,
        before: SendResult,
    ) -> Result<SendResult, LinkError> {
        let response = link.receive::<produce::Request>(&self.context).await?;
        let mut partitions = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partition_responses);
        let mut result = before;
        for (index, first) in in_flight {
            let partition = self.streams[index].partition;
            let Some(partition_response) = partitions
                .next()
                .filter(|partition_response| partition_response.index == partition)
            else {
                self.context.unexpected(format!(
                    "partition {partition} is missing from a Produce response"
                ));
                self.gave_up.set(true);
                return Ok(SendResult::NeedsRetry);
            };
            if partition_response.error_code == ErrorCode::NotLeaderOrFollower.code() {
                return Err(LinkError::WrongBroker);
            }
            if partition_response.error_code == 0 {
                self.streams[index].acknowledged(
                    &self.context,
                    first,
                    partition_response.base_offset,
                );
                continue;
            }
            self.check_error(
                partition_response.error_code,
                partition_response.error_message,
                before,
            );
            result = SendResult::NeedsRetry;
        }
        Ok(result)
    }

    /// Reports a batch's error as unexpected unless something explains it.
    fn check_error(&mut self, code: i16, message: Option<String>, before: SendResult) {
        let out_of_order = code == ErrorCode::OutOfOrderSequenceNumber.code();
        // A failed batch leaves a gap in the sequence numbers, so the next one is out of order.
        let follows = out_of_order && before == SendResult::NeedsRetry;
        if is_transient(code) || follows {
            return;
        }
        if out_of_order && self.topic.durability == Durability::Os {
            // A power failure may have lost acknowledged batches, after which no sequence number
            // fits.
            self.gave_up.set(true);
            return;
        }
        if self.topic.is_doomed() {
            self.streams.iter_mut().for_each(Stream::give_up);
            return;
        }
        self.unexpected("Produce", code, message);
    }

    fn unexpected(&self, what: &str, code: i16, message: Option<String>) {
        let (topic, message) = (&self.topic.name, message.unwrap_or_default());
        let code = error_name(code);
        self.context.unexpected(format!(
            "{what} to {topic} ({}): {code} {message}",
            self.topic.id
        ));
        self.gave_up.set(true);
    }
}
