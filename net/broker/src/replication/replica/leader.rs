//! The leader's side of the replica driver, which handles follower fetches.

use std::rc::Rc;

use replica::{
    Broker, EpochEnd, Fetch, FetchResponse, Leader, LeaderMarks, LeadershipCheck, Relation,
};
use runtime::{Chunk, Queue};
use storage::{FirstBatch, ReadError, ReadLimits};
use types::{ByteCount, LeaderEpoch, NodeId, TopicPartition};
use wire::cluster::replication::{
    HIGH_WATERMARKS_VERSION, PartitionFetchResponse, PartitionHighWatermark,
};

use super::comparison::read_checksum;
use super::{Machine, Parked, ReplicaDriver, SentMarks, is_eligible};
use crate::mutants::{Mutant, is_on};
use crate::partition::Stall;
use crate::replication::contact::Contact;
use crate::replication::messages::{FetchRequest, Mailbox, Ready, response_message};

impl ReplicaDriver {
    /// Queues the parked fetches that can be completed, and a new high watermark for the others.
    pub(super) fn wake_parked(&self, leader: &Leader) {
        let marks = leader.marks();
        let end = self.log().positions().end;
        let sent_marks = self.sent_marks.borrow();
        for (node, parked) in &mut *self.parked.borrow_mut() {
            if parked.is_ready {
                continue;
            }
            let is_same_connection =
                |sent: &&SentMarks| sent.mailbox.as_ptr() == Rc::as_ptr(&parked.mailbox);
            let sent = sent_marks.get(node).filter(is_same_connection);
            let with_high_watermark = |sent: &SentMarks| LeaderMarks {
                high_watermark: marks.high_watermark,
                ..sent.marks
            };
            if parked.fetch.offset < end
                || leader.needs_fetch_from(*node)
                || sent.map(with_high_watermark) != Some(marks)
            {
                parked.wake(self.id());
            } else if let Some(sent) = sent.filter(|sent| sent.marks != marks)
                && !is_on(Mutant::HighWatermarkNotSent)
            {
                parked.mailbox.push_high_watermark(self.id(), sent.at);
            }
        }
    }

    /// Returns the message that tells a follower with a parked fetch of a new high watermark. In a
    /// protocol version without that message, this queues the fetch for completion instead.
    pub(in super::super) fn announce_high_watermark(
        &self,
        node: NodeId,
        mailbox: &Rc<Mailbox>,
        version: i16,
    ) -> Option<PartitionHighWatermark> {
        let high_watermark = match &*self.machine.borrow() {
            Machine::Leader(leader) => leader.high_watermark(),
            Machine::Waiting | Machine::Follower(_) => return None,
        };
        let (mut parked, mut sent) = (self.parked.borrow_mut(), self.sent_marks.borrow_mut());
        let (id, parked, sent) = (self.id(), parked.get_mut(&node)?, sent.get_mut(&node)?);
        let is_waiting = !parked.is_ready && Rc::ptr_eq(&parked.mailbox, mailbox);
        if !is_waiting || sent.marks.high_watermark == high_watermark {
            return None;
        }
        if version < HIGH_WATERMARKS_VERSION {
            parked.wake(id);
            return None;
        }
        sent.marks.high_watermark = high_watermark;
        Some(PartitionHighWatermark {
            topic_id: id.topic,
            partition: id.partition.get(),
            number: parked.fetch.number.cast_signed(),
            high_watermark: high_watermark.get(),
        })
    }

    /// Returns the check that confirms that there is no newer leader, or `None` if this node is not
    /// the leader.
    pub(in super::super) fn leadership_check(&self) -> Option<LeadershipCheck> {
        match &*self.machine.borrow() {
            Machine::Leader(leader) => Some(leader.leadership_check()),
            Machine::Waiting | Machine::Follower(_) => None,
        }
    }

    /// Handles a fetch from a follower.
    pub(in super::super) fn fetched(
        self: &Rc<Self>,
        from: Broker,
        request: FetchRequest,
        mailbox: &Rc<Mailbox>,
    ) {
        let fetch = request.fetch;
        let has_checksum = fetch.last_checksum.is_some();
        if has_checksum && !fetch.wants_records {
            // The fetch before it gets a response at once, and the follower then reports again.
            return;
        }
        self.lookups.supersede(from.node, &fetch);
        let checksum = fetch
            .last_checksum
            .and_then(|_| self.log().known_checksum_before(fetch.offset));
        let needs_read = has_checksum && checksum.is_none();
        if needs_read && !self.leads_in(fetch.leader_epoch) {
            // Only a leader's log cannot be truncated during the read.
            self.respond_now(&fetch, None, mailbox);
            return;
        }
        let known = match fetch.last_epoch {
            None => Some(None),
            Some(epoch) => self.log().known_epoch_end(epoch),
        };
        if let Some(known) = known.filter(|_| !needs_read) {
            self.compare(from, request, known, checksum, mailbox);
            return;
        }
        let lookup = self.lookups.begin(from.node);
        let (driver, mailbox) = (Rc::clone(self), Rc::clone(mailbox));
        self.tasks.spawn(Queue::Latency, async move {
            let checksum = if needs_read {
                read_checksum(driver.log(), fetch.offset).await
            } else {
                checksum
            };
            let epoch = fetch.last_epoch.unwrap_or(LeaderEpoch::ZERO);
            match driver.log().epoch_end(epoch).await {
                _ if !lookup.is_latest() => {}
                Ok(known) => driver.compare(from, request, known, checksum, &mailbox),
                Err(error) => {
                    driver.on_read_error(from.node, &error);
                    driver.respond_now(&fetch, None, &mailbox);
                }
            }
        });
    }

    fn leads_in(&self, epoch: LeaderEpoch) -> bool {
        matches!(&*self.machine.borrow(), Machine::Leader(leader) if leader.epoch() == epoch)
    }

    fn compare(
        &self,
        from: Broker,
        request: FetchRequest,
        known: Option<storage::EpochEnd>,
        checksum: Option<u32>,
        mailbox: &Rc<Mailbox>,
    ) {
        let fetch = request.fetch;
        // The replica may have been removed and added again since it sent the fetch.
        let is_replica = {
            let image = self.image.borrow();
            let replica = image
                .partition(request.id)
                .and_then(|it| it.replica(from.node));
            replica.is_some_and(|replica| replica.incarnation == request.incarnation)
        };
        if !is_replica {
            self.respond_now(&fetch, None, mailbox);
            return;
        }
        let known = known.map(|storage::EpochEnd { epoch, end }| EpochEnd { epoch, end });
        let now = runtime::now();
        let relation = match &mut *self.machine.borrow_mut() {
            Machine::Leader(leader) => {
                if leader.needs_fetch_from(from.node)
                    || fetch.last_checksum.is_some()
                    || fetch.withholds_progress()
                {
                    // The follower may have restarted, and then no longer has the offsets that were
                    // sent to it.
                    self.sent_marks.borrow_mut().remove(&from.node);
                }
                let relation = leader.fetched(from, &fetch, known, checksum, now);
                relation.ok().map(|relation| (relation, leader.marks()))
            }
            Machine::Waiting | Machine::Follower(_) => None,
        };
        if relation.is_some() {
            self.contact.set(Contact::at(now));
        }
        match relation {
            Some((Relation::Matches, _)) => {
                if fetch.wants_records {
                    let parked = Parked {
                        fetch,
                        mailbox: Rc::clone(mailbox),
                        is_ready: false,
                    };
                    if self.parked.borrow_mut().insert(from.node, parked).is_some() {
                        // The previous fetch has timed out. A follower drops a response that
                        // crosses the next fetch, so repeat the offsets once per timeout.
                        self.sent_marks.borrow_mut().remove(&from.node);
                    }
                }
            }
            Some((relation, leader)) => {
                let response = FetchResponse {
                    relation,
                    leader,
                    records_end: None,
                };
                self.respond_now(&fetch, Some(&response), mailbox);
            }
            None => self.respond_now(&fetch, None, mailbox),
        }
        self.drive();
    }

    fn respond_now(&self, fetch: &Fetch, response: Option<&FetchResponse>, mailbox: &Mailbox) {
        let message = response_message(self.id(), fetch, response);
        mailbox.push(Ready::FetchResponse(message, Vec::new()));
    }

    /// Returns whether the records that a follower waits for are in memory.
    pub(in super::super) fn is_in_memory(&self, node: NodeId) -> bool {
        let parked = self.parked.borrow();
        let parked = parked.get(&node);
        parked.is_none_or(|parked| self.log().is_in_memory(parked.fetch.offset))
    }

    /// Reads records for a follower's parked fetch and builds the response. Returns `None` if no
    /// fetch is parked.
    pub(in super::super) async fn complete_fetch(
        &self,
        node: NodeId,
        size_max: ByteCount,
    ) -> Option<(PartitionFetchResponse, Vec<Chunk>)> {
        let Parked { fetch, mailbox, .. } = self.parked.borrow_mut().remove(&node)?;
        let limits = ReadLimits {
            size_max,
            until: self.log().positions().end,
            first_batch: FirstBatch::Whole,
        };
        let removed_to = self.log().tombstones_removed();
        let read = self.log().read(fetch.offset, limits).await;
        // Tombstones were removed during the read. The records may predate the removal, but the
        // follower would assume that they do not.
        if self.log().tombstones_removed() != removed_to {
            return Some((response_message(self.id(), &fetch, None), Vec::new()));
        }
        let leader = match &*self.machine.borrow() {
            // The state machine learns of a compaction only when it is next driven, which may be
            // after this read.
            Machine::Leader(leader) if leader.epoch() == fetch.leader_epoch => LeaderMarks {
                tombstones_removed_to: removed_to,
                ..leader.marks()
            },
            _ => return Some((response_message(self.id(), &fetch, None), Vec::new())),
        };
        let Ok(read) = read.inspect_err(|error| self.on_read_error(node, error)) else {
            return Some((response_message(self.id(), &fetch, None), Vec::new()));
        };
        let sent = SentMarks {
            marks: leader,
            at: runtime::now(),
            mailbox: Rc::downgrade(&mailbox),
        };
        self.sent_marks.borrow_mut().insert(node, sent);
        let response = FetchResponse {
            relation: Relation::Matches,
            leader,
            records_end: read.end,
        };
        let mut message = response_message(self.id(), &fetch, Some(&response));
        message.size = i32::try_from(read.size.0).ok()?;
        Some((message, read.chunks))
    }

    /// Records a stall if corruption blocks an eligible follower, which may then have to take over
    /// as the leader.
    fn on_read_error(&self, follower: NodeId, error: &ReadError) {
        let is_eligible = self
            .state_of(follower)
            .is_some_and(|(_, it)| is_eligible(it));
        if is_eligible && matches!(error, ReadError::Corrupt { .. }) {
            self.partition.record_stall(Stall::Leader { follower });
        }
    }

    /// Drops the parked fetches of a closed follower connection.
    pub(in super::super) fn on_disconnect(&self, mailbox: &Rc<Mailbox>) {
        let mut parked = self.parked.borrow_mut();
        parked.retain(|_, parked| !Rc::ptr_eq(&parked.mailbox, mailbox));
    }
}

impl Parked {
    fn wake(&mut self, id: TopicPartition) {
        self.is_ready = true;
        self.mailbox.push(Ready::Parked(id));
    }
}
