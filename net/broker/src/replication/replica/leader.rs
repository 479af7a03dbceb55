//! The leader's side of the replica driver, which handles follower fetches.

use std::rc::Rc;

use replica::{
    Broker, EpochEnd, Fetch, FetchResponse, Leader, LeaderMarks, LeadershipCheck, Relation,
};
use runtime::{Chunk, Queue};
use storage::{FirstBatch, ReadError, ReadLimits};
use types::{ByteCount, LeaderEpoch, Monotonic, NodeId};
use wire::cluster::replication::{
    HIGH_WATERMARKS_VERSION, PartitionFetchResponse, PartitionHighWatermark,
};

use super::comparison::read_checksum;
use super::parked::{NextRead, Parked, Stage};
use super::{Machine, ReplicaDriver, SentMarks, is_eligible};
use crate::mutants::{Mutant, is_on, streams};
use crate::partition::Stall;
use crate::replication::contact::Contact;
use crate::replication::messages::{FetchRequest, Mailbox, Ready, response_message};

impl ReplicaDriver {
    /// Queues the parked fetches that are due a response, and a new high watermark for the others.
    pub(super) fn wake_parked(&self, leader: &Leader) {
        let marks = self.current_marks(leader);
        let end = self.log().positions().end;
        let sent_marks = self.sent_marks.borrow();
        for (node, parked) in &mut *self.parked.borrow_mut() {
            if parked.stage == Stage::Deferred && !parked.is_catching_up(leader, *node, end) {
                parked.wake(self.id());
            }
            if parked.stage != Stage::Waiting
                || (streams::is_on(streams::Mutant::ProbeWaitsForWindow) && !parked.has_room())
            {
                continue;
            }
            let sent = sent_marks.get(node).filter(|it| it.is_on(&parked.mailbox));
            let with_high_watermark = |sent: &SentMarks| LeaderMarks {
                high_watermark: marks.high_watermark,
                ..sent.marks
            };
            if parked.may_send_records(end)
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

    /// The state machine learns of a compaction only when it is next driven.
    fn current_marks(&self, leader: &Leader) -> LeaderMarks {
        LeaderMarks {
            tombstones_removed_to: self.log().tombstones_removed(),
            ..leader.marks()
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
        let is_waiting = parked.is_at(Stage::Waiting, mailbox);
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
        self.with_leader(Leader::leadership_check)
    }

    /// Looks at the state machine if this node is the leader.
    pub(in super::super) fn with_leader<T>(&self, look: impl FnOnce(&Leader) -> T) -> Option<T> {
        match &*self.machine.borrow() {
            Machine::Leader(leader) => Some(look(leader)),
            Machine::Waiting | Machine::Follower(_) => None,
        }
    }

    /// Tells a leader which nodes report a hung disk.
    pub(in super::super) fn set_hung_disks(&self, nodes: &[NodeId]) {
        match &mut *self.machine.borrow_mut() {
            Machine::Leader(leader) => leader.set_hung_disks(nodes),
            Machine::Waiting | Machine::Follower(_) => return,
        }
        self.drive();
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
            Some((Relation::Matches, _)) => self.park(from.node, fetch, mailbox, now),
            Some((relation, leader)) => {
                let response = FetchResponse {
                    relation,
                    leader,
                    records_end: None,
                    stays_open: false,
                };
                self.respond_now(&fetch, Some(&response), mailbox);
            }
            None => self.respond_now(&fetch, None, mailbox),
        }
        self.drive();
    }

    /// Applies the progress in a matching fetch to its window, and parks it if it requests records.
    pub(super) fn park(&self, node: NodeId, fetch: Fetch, mailbox: &Rc<Mailbox>, now: Monotonic) {
        let mut parked = self.parked.borrow_mut();
        if let Some(parked) = parked.get_mut(&node) {
            parked.persisted(fetch.persisted_end, now);
        }
        if !fetch.wants_records {
            return;
        }
        let previous = parked.remove(&node);
        if let Some(open) = previous.as_ref().filter(|it| it.stage != Stage::Completed) {
            if !Rc::ptr_eq(&open.mailbox, mailbox) {
                // The new fetch may be a late one, from a connection that the follower has left.
                self.respond_now(&open.fetch, None, &open.mailbox);
            }
            // The follower has given up the previous fetch, and drops its responses.
            self.sent_marks.borrow_mut().remove(&node);
        }
        let end = self.log().positions().end;
        parked.insert(node, Parked::new(fetch, mailbox, previous, end));
    }

    fn respond_now(&self, fetch: &Fetch, response: Option<&FetchResponse>, mailbox: &Mailbox) {
        let message = response_message(self.id(), fetch, response);
        mailbox.push(Ready::FetchResponse(message, Vec::new()));
    }

    /// Describes the read for a follower's fetch, if one is ready on this connection.
    pub(in super::super) fn next_read(
        &self,
        node: NodeId,
        mailbox: &Rc<Mailbox>,
        size_max: ByteCount,
    ) -> Option<NextRead> {
        let parked = self.parked.borrow();
        let parked = parked
            .get(&node)
            .filter(|it| it.is_at(Stage::Ready, mailbox))?;
        let end = self.log().positions().end;
        Some(NextRead {
            size_max,
            is_in_memory: self.log().is_in_memory(parked.fetch.offset),
            is_awaited: matches!(&*self.machine.borrow(), Machine::Leader(it) if it.waits_for(node)),
            may_be_throttled: parked.fetch.offset < end
                && matches!(&*self.machine.borrow(), Machine::Leader(it) if !it.is_counted(node)),
            is_catching_up: match &*self.machine.borrow() {
                Machine::Leader(leader) => parked.is_catching_up(leader, node, end),
                Machine::Waiting | Machine::Follower(_) => false,
            },
        })
    }

    /// Returns whether the next records for a follower are in memory.
    pub(in super::super) fn has_in_memory(&self, node: NodeId) -> bool {
        let parked = self.parked.borrow();
        parked
            .get(&node)
            .is_some_and(|it| self.log().is_in_memory(it.fetch.offset))
    }

    /// Records that the result of [`Self::next_read`] waits for its turn to catch up.
    pub(in super::super) fn defer(&self, node: NodeId) {
        if let Some(parked) = self.parked.borrow_mut().get_mut(&node) {
            parked.stage = Stage::Deferred;
        }
    }

    /// Builds the next response to a follower's fetch, if one is ready on this connection. Call
    /// [`Self::continue_stream`] when the response enters a frame.
    pub(in super::super) async fn read_response(
        &self,
        node: NodeId,
        mailbox: &Rc<Mailbox>,
        next: NextRead,
    ) -> Option<(PartitionFetchResponse, Vec<Chunk>)> {
        let stage = if next.is_catching_up {
            Stage::Deferred
        } else {
            Stage::Ready
        };
        let fetch = {
            let mut parked = self.parked.borrow_mut();
            let parked = parked
                .get_mut(&node)
                .filter(|it| it.is_at(stage, mailbox))?;
            parked.stage = Stage::Sending;
            parked.fetch
        };
        let response = self.read_records(node, mailbox, &fetch, next).await;
        Some(response.unwrap_or_else(|| (response_message(self.id(), &fetch, None), Vec::new())))
    }

    /// Returns `None` if the fetch must be rejected.
    async fn read_records(
        &self,
        node: NodeId,
        mailbox: &Rc<Mailbox>,
        fetch: &Fetch,
        next: NextRead,
    ) -> Option<(PartitionFetchResponse, Vec<Chunk>)> {
        // A probe and new offsets are due even if the window is full.
        let has_room = self.parked.borrow().get(&node)?.has_room()
            || streams::is_on(streams::Mutant::ProbeOverrunsWindow);
        let limits = ReadLimits {
            size_max: next.size_max,
            until: if has_room {
                self.log().positions().end
            } else {
                fetch.offset
            },
            first_batch: FirstBatch::Whole,
        };
        let removed_to = self.log().tombstones_removed();
        let read = self.log().read(fetch.offset, limits).await;
        // Tombstones were removed during the read. The records may predate the removal, but the
        // follower would assume that they do not.
        if self.log().tombstones_removed() != removed_to {
            return None;
        }
        let (marks, may_stream) = match &*self.machine.borrow() {
            Machine::Leader(leader) if leader.epoch() == fetch.leader_epoch => {
                (self.current_marks(leader), leader.may_stream_to(node))
            }
            _ => return None,
        };
        let read = read
            .inspect_err(|error| self.on_read_error(node, error))
            .ok()?;
        let size = i32::try_from(read.size.0).ok()?;
        let mut parked = self.parked.borrow_mut();
        let parked = parked
            .get_mut(&node)
            .filter(|it| it.is_sending(fetch.number, mailbox))?;
        let now = runtime::now();
        parked.sent(next, &read, limits.until, now);
        let sent = SentMarks {
            marks,
            at: now,
            mailbox: Rc::downgrade(mailbox),
        };
        // Without earlier offsets, this is a first response or a probe. Both need another fetch.
        let earlier = self.sent_marks.borrow_mut().insert(node, sent);
        let is_established = earlier.is_some_and(|it| it.is_on(mailbox));
        let response = FetchResponse {
            relation: Relation::Matches,
            leader: marks,
            records_end: read.end,
            stays_open: may_stream
                && is_established
                && parked.window.is_some()
                && read.end.is_some(),
        };
        let mut message = response_message(self.id(), fetch, Some(&response));
        message.size = size;
        // A follower of a tiered partition may have skipped all records.
        if !is_established
            && (fetch.offset < self.log().positions().end || self.partition.tiered().is_some())
        {
            message.append_times = self.log().append_times();
        }
        Some((message, read.chunks))
    }

    /// Lets a fetch wait for its next response after `sent`, or completes it.
    pub(in super::super) fn continue_stream(
        &self,
        node: NodeId,
        mailbox: &Rc<Mailbox>,
        sent: &PartitionFetchResponse,
    ) {
        if let Some(parked) = self.parked.borrow_mut().get_mut(&node)
            && parked.is_sending(sent.number.cast_unsigned(), mailbox)
        {
            parked.stage = if sent.stays_open {
                Stage::Waiting
            } else {
                Stage::Completed
            };
        }
        if let Machine::Leader(leader) = &*self.machine.borrow() {
            self.wake_parked(leader);
        }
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

impl SentMarks {
    fn is_on(&self, mailbox: &Rc<Mailbox>) -> bool {
        self.mailbox.as_ptr() == Rc::as_ptr(mailbox)
    }
}
