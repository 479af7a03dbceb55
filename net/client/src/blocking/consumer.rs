//! The blocking consumer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::LeaderEpoch;
use wire::messages::{fetch, list_offsets, offset_for_leader_epoch};

use super::cluster::{Cluster, Peer};
use super::exchange::{CallId, Event};
use super::retries::Retries;
use crate::admin::PartitionKey;
use crate::connection::ClientResponse;
use crate::consumer::{
    ConsumedRecord, Consumer as Machine, ConsumerOptions, ConsumerRequest, RequestBody, Reset,
    Start,
};
use crate::error::Error;
use crate::request::RequestId;

/// A consumer that runs on the caller's thread. Requests are only sent and completed while the
/// caller polls for records.
#[derive(Debug)]
pub struct Consumer {
    cluster: Cluster,
    machine: Machine,
    in_flight: BTreeMap<CallId, (RequestId, RequestKind)>,
}

/// The API of a request in flight.
#[derive(Clone, Copy, Debug)]
enum RequestKind {
    ListOffsets,
    Fetch,
    EpochEnds,
}

impl Consumer {
    /// Creates a consumer with no assigned partitions.
    pub fn new(cluster: Cluster, options: ConsumerOptions) -> Self {
        Self {
            cluster,
            machine: Machine::new(options),
            in_flight: BTreeMap::new(),
        }
    }

    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// Starts consuming a partition. Fails if the topic or partition does not exist or has no
    /// leader.
    pub fn assign(&mut self, topic: &str, partition: i32, start: Start) -> Result<(), Error> {
        self.cluster.await_topic(topic, false)?;
        if self
            .cluster
            .metadata()
            .partition(topic, partition)
            .is_none()
        {
            let topic = topic.to_owned();
            return Err(Error::NoPartition { topic, partition });
        }
        self.cluster.await_leader(topic, partition)?;
        self.machine.assign(topic, partition, start);
        Ok(())
    }

    /// Makes the leader confirm a partition's position, whose previous record has this epoch.
    pub(super) fn validate(&mut self, key: &PartitionKey, epoch: LeaderEpoch) {
        self.machine.validate(&key.0, key.1, epoch);
    }

    /// Like [`Self::assign`] for each partition, with one Metadata request for all of them.
    pub fn assign_all(&mut self, starts: &[(PartitionKey, Start)]) -> Result<(), Error> {
        let topics: BTreeSet<&str> = starts.iter().map(|(key, _)| key.0.as_str()).collect();
        if !topics.is_empty() {
            self.cluster.refresh(Some(&Vec::from_iter(topics)), false)?;
        }
        for ((topic, partition), start) in starts {
            if self.cluster.metadata().leader(topic, *partition).is_some() {
                self.machine.assign(topic, *partition, *start);
            } else {
                self.assign(topic, *partition, *start)?;
            }
        }
        Ok(())
    }

    /// See [`Machine::take_reset`].
    pub(super) fn take_reset(&mut self) -> Option<Reset> {
        self.machine.take_reset()
    }

    /// See [`Machine::fetch_offset`].
    pub(super) fn fetch_offset(&self, topic: &str, partition: i32) -> Option<i64> {
        self.machine.fetch_offset(topic, partition)
    }

    /// Stops consuming a partition.
    pub fn unassign(&mut self, topic: &str, partition: i32) {
        self.machine.unassign(topic, partition);
    }

    /// Waits up to `wait` for the next record. An error means that one partition has failed
    /// permanently. The other partitions can still be consumed.
    pub fn next_record(&mut self, wait: Duration) -> Result<Option<ConsumedRecord>, Error> {
        if let Some(record) = self.machine.next_record() {
            return record.map(Some);
        }
        let until = self.cluster.now().after(wait);
        loop {
            let left = until.since(self.cluster.now());
            self.drive(left);
            if let Some(record) = self.machine.next_record() {
                // Prefetch the next records while the caller processes these.
                self.send_requests();
                return record.map(Some);
            }
            if left.is_zero() || self.machine.is_at_end() {
                return Ok(None);
            }
        }
    }

    /// Returns whether every partition has been consumed up to its last known high watermark.
    pub fn is_at_end(&self) -> bool {
        self.machine.is_at_end()
    }

    fn drive(&mut self, wait: Duration) {
        if self.machine.take_metadata_is_stale() {
            self.refresh();
        }
        self.send_requests();
        let now = self.cluster.now();
        let due = self.machine.deadline().map(|time| time.since(now));
        let due = due.filter(|due| !due.is_zero()).unwrap_or(wait);
        let mut wait = wait.min(due);
        // Wait for the first event only, then drain the rest.
        while let Some(event) = self.cluster.receive(wait) {
            wait = Duration::ZERO;
            self.handle_event(event);
        }
        self.send_requests();
    }

    /// Refreshes the partition leaders. On failure, the state machine requests another refresh
    /// after its backoff.
    fn refresh(&mut self) {
        let names: Vec<&str> = self.machine.topics().into_iter().collect();
        let refresh = |cluster: &mut Cluster| cluster.refresh(Some(&names), false);
        let _retried_later = self.cluster.with_retries(Retries::Never, refresh);
    }

    fn send_requests(&mut self) {
        for request in self
            .machine
            .poll(self.cluster.now(), self.cluster.metadata())
        {
            self.send(&request);
        }
    }

    fn send(&mut self, request: &ConsumerRequest) {
        let peer = Peer::Node(request.node);
        let (sent, kind) = match &request.body {
            RequestBody::ListOffsets(body) => {
                let sent = self.cluster.send(peer, body, request.version_max);
                (sent, RequestKind::ListOffsets)
            }
            RequestBody::Fetch(body) => {
                let sent = self.cluster.send(peer, body, request.version_max);
                (sent, RequestKind::Fetch)
            }
            RequestBody::EpochEnds(body) => {
                let sent = self.cluster.send(peer, body, request.version_max);
                (sent, RequestKind::EpochEnds)
            }
        };
        match sent {
            Ok(call) => {
                self.in_flight.insert(call, (request.id, kind));
            }
            Err(_) => self.machine.handle_failure(self.cluster.now(), request.id),
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Response(call, received) => {
                let Some((id, kind)) = self.in_flight.remove(&call) else {
                    return;
                };
                if self.handle_response(id, kind, &received).is_err() {
                    self.machine.handle_failure(self.cluster.now(), id);
                }
            }
            Event::Failed(call, _) => {
                if let Some((id, _)) = self.in_flight.remove(&call) {
                    self.machine.handle_failure(self.cluster.now(), id);
                }
            }
        }
    }

    fn handle_response(
        &mut self,
        id: RequestId,
        kind: RequestKind,
        received: &ClientResponse,
    ) -> Result<(), Error> {
        let now = self.cluster.now();
        match kind {
            RequestKind::ListOffsets => {
                let response = received.decode::<list_offsets::Request>()?;
                self.machine.handle_list_offsets(now, id, &response);
            }
            RequestKind::EpochEnds => {
                let response = received.decode::<offset_for_leader_epoch::Request>()?;
                self.machine.handle_epoch_ends(now, id, &response);
            }
            RequestKind::Fetch => {
                let response = received.decode::<fetch::Request>()?;
                let metadata = self.cluster.metadata();
                self.machine.handle_fetch(now, id, response, metadata);
            }
        }
        Ok(())
    }
}
