//! Appends a leader's records to a follower's log, in the order of their arrival.

use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;
use record::{Batch, check_stored, empty_batch};
use replica::{Fetch, FetchResponse, Follower, Relation};
use runtime::{Either, Queue, race};
use storage::{CopyError, is_loss_batch, loss_batch};
use types::{Offset, TimestampMs};

use super::backlog::Entry;
use super::{Machine, Operation, RETRY_AFTER, ReplicaDriver};
use crate::causes::with_causes;
use crate::mutants::streams::{Mutant, is_on};
use crate::replication::buffers::Records;

impl ReplicaDriver {
    /// Handles the leader's response to a fetch.
    pub(in super::super) fn on_response(
        self: &Rc<Self>,
        fetch: &Fetch,
        response: &FetchResponse,
        records: Records,
    ) {
        if self.backlog.is_in_use() && response.relation == Relation::Matches {
            self.backlog.push(*fetch, *response, records);
        } else {
            self.apply_response(fetch, response, records);
        }
    }

    /// Appends the leader's records, immediately if the log can accept them.
    pub(super) fn copy(self: &Rc<Self>, records: Records) {
        if let Machine::Follower(follower) = &mut *self.machine.borrow_mut() {
            self.inherit(follower);
            if let Some(mark) = follower.copied_with() {
                self.log().limit_tombstones_removed(mark);
            }
        }
        let is_copied = records.bytes.is_empty()
            || self
                .log()
                .copy(&records.bytes, runtime::stamp_time())
                .is_ok();
        if is_copied {
            // Nothing was awaited, so no change of the role is pending.
            self.end_step();
            self.drive();
            return;
        }
        let operation = self.begin(Operation::Append);
        self.backlog.is_blocked.set(true);
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            let is_online = driver.copy_later(records).await;
            driver.backlog.is_blocked.set(false);
            drop(operation);
            if is_online {
                driver.step_completed();
            }
            // Other logs have waited for the same memory, and go first.
            runtime::yield_now().await;
            while let Some((fetch, entry)) = driver.backlog.pop() {
                match entry {
                    Entry::Response(response, records) => {
                        driver.apply_response(&fetch, &response, records);
                    }
                    Entry::Overflow => driver.on_failure(&fetch),
                }
                runtime::yield_briefly_if_due().await;
            }
        });
    }

    /// Returns whether a follower in the middle of a step may report the sync of earlier records.
    pub(super) fn may_report(&self, follower: &Follower) -> bool {
        let is_current = |(epoch, _)| epoch == follower.leader_epoch();
        self.backlog.awaits_log.get()
            && self.state_of(self.node).is_some_and(is_current)
            && !is_on(Mutant::BlockedFollowerSilent)
    }

    /// Appends records once the log can accept them, or drops them to be fetched again. Returns
    /// `false` if the log is offline.
    async fn copy_later(&self, mut records: Records) -> bool {
        loop {
            match self.log().copy(&records.bytes, runtime::stamp_time()) {
                Ok(_) => return true,
                Err(CopyError::Busy) => {
                    // The disk may hang. A new role cannot wait for it, because this node may
                    // have to lead and then resign.
                    let mut writable = pin!(self.log().until_writable());
                    let mut woken = pin!(race(&mut writable, self.interrupted()));
                    self.backlog.awaits_log.set(true);
                    self.drive();
                    let waited = race(&mut woken, records.overdue()).await;
                    self.backlog.awaits_log.set(false);
                    match waited {
                        Either::Left(Either::Left(Ok(()))) => {}
                        Either::Left(woken) => return !matches!(woken, Either::Left(Err(_))),
                        Either::Right(()) => {
                            self.backlog.discard(records);
                            return !matches!(woken.await, Either::Left(Err(_)));
                        }
                    }
                }
                Err(CopyError::Offline(_)) => return false,
                Err(CopyError::Full) => {
                    // Do not stay busy while the disk is full. This node may be elected, and must
                    // then be able to resign.
                    self.backlog.discard(records);
                    runtime::sleep(RETRY_AFTER).await;
                    return true;
                }
                // The leader's log start offset is inside a batch, which is copied whole.
                Err(CopyError::Offset { first, end })
                    if first < end && self.log().positions().start == end =>
                {
                    if self.log().truncate_fully_and_start_at(first).await.is_err() {
                        return false;
                    }
                    // The reset has dropped the mark, and a log that has passed it inherits none.
                    if let Machine::Follower(follower) = &*self.machine.borrow()
                        && let Some(mark) = follower.copied_with()
                    {
                        self.log().set_tombstones_removed(mark);
                    }
                }
                Err(error) => {
                    if let Some(rest) = shorten_filler(&records.bytes, self.log().positions().end) {
                        records.bytes = rest;
                        continue;
                    }
                    let (id, reason) = (self.id(), with_causes(&error));
                    tracing::warn!(partition = %id, reason, "cannot append the records fetched from the leader");
                    self.backlog.discard(records);
                    runtime::sleep(RETRY_AFTER).await;
                    return true;
                }
            }
        }
    }
}

/// Makes batches begin at `end`, if that is inside a leading empty batch that a repair has written.
/// Such a batch covers the offsets of many, so a follower that has some of those ends within it.
fn shorten_filler(batches: &[u8], end: Offset) -> Option<Bytes> {
    let (first, rest) = Batch::split_first(batches).ok()?;
    let first = check_stored(first).ok()?;
    let header = first.header();
    let is_filler = header.record_count() == 0
        && header.producer_id().is_none()
        && header.max_timestamp() == TimestampMs::NONE;
    if !is_filler || end <= first.base_offset() || end >= first.end_offset() {
        return None;
    }
    let count = u32::try_from(first.end_offset().since(end)?).ok()?;
    let epoch = header.leader_epoch()?;
    let shortened = if is_loss_batch(header) {
        loss_batch(end, count, epoch)
    } else {
        empty_batch(end, count, epoch)
    };
    let mut bytes = shortened.to_vec();
    bytes.extend_from_slice(rest);
    Some(bytes.into())
}
