//! Delivers a coordinator's responses, once it is certain that no other node has replaced it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coordinator::{GroupError, GroupId, Lease, RequestId, Response};
use runtime::{Receiver, Sender, Watch, oneshot};
use types::Monotonic;

use super::shared::Shared;
use crate::config::OFFSETS_TOPIC;
use crate::partition::Partition;
use crate::replication::still_leads;

/// The time after which a check is repeated, since a silent replica may have left the ISR.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The delay before a failed check is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Where a response goes, and the group under which its error is logged.
type Waiter = (Sender<Response>, Option<GroupId>);

/// The requests that wait for one coordinator.
pub(super) struct Responses {
    partition: Rc<Partition>,
    shared: Rc<Shared>,
    waiting: RefCell<BTreeMap<RequestId, Waiter>>,
    request_id_next: Cell<u64>,
    lease: RefCell<Lease>,
    held: Watch<()>,
}

impl Responses {
    pub(super) fn new(partition: Rc<Partition>, shared: Rc<Shared>) -> Self {
        Self {
            partition,
            shared,
            waiting: RefCell::default(),
            request_id_next: Cell::new(0),
            lease: RefCell::default(),
            held: Watch::new(()),
        }
    }

    pub(super) fn request_id(&self) -> RequestId {
        RequestId(self.request_id_next.replace(self.request_id_next.get() + 1))
    }

    pub(super) fn expect(&self, group: Option<GroupId>) -> (RequestId, Receiver<Response>) {
        let (request_id, (sender, receiver)) = (self.request_id(), oneshot());
        self.waiting
            .borrow_mut()
            .insert(request_id, (sender, group));
        (request_id, receiver)
    }

    pub(super) fn reply(&self, request_id: RequestId, response: Response) {
        let now = runtime::now();
        if !self.partition.is_replicated() {
            self.confirm(now);
        }
        let admitted = self.lease.borrow_mut().admit(now, request_id, response);
        match admitted {
            Some(response) => self.send([(request_id, response)]),
            None => self.held.set(()),
        }
    }

    /// Reports that this node still led the partition at `time`.
    pub(super) fn confirm(&self, time: Monotonic) {
        let released = self.lease.borrow_mut().confirm(time);
        self.send(released);
    }

    pub(super) fn resign(&self) {
        let failed = self.lease.borrow_mut().resign();
        self.send(failed);
    }

    /// Asks the other replicas for their epochs while responses are held. One check serves all of
    /// them, and writes nothing.
    pub(super) async fn check_leadership(&self) {
        loop {
            let held = self.held.changed();
            if !self.lease.borrow().is_awaited() {
                held.await;
                continue;
            }
            let began = runtime::now();
            if self.still_leads().await {
                self.confirm(began);
                continue;
            }
            let failed = self.lease.borrow_mut().doubt(runtime::now());
            if !failed.is_empty() {
                let index = self.partition.id().partition.get();
                let reason = format!(
                    "the other replicas of partition {index} do not confirm that this node leads it"
                );
                self.shared.reasons.unavailable(OFFSETS_TOPIC, &reason);
            }
            self.send(failed);
            runtime::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn still_leads(&self) -> bool {
        let Some(shard) = self.shared.shard.upgrade() else {
            return false;
        };
        let check = still_leads(&shard, self.partition.id());
        runtime::timeout(CHECK_TIMEOUT, check)
            .await
            .unwrap_or(false)
    }

    fn send(&self, responses: impl IntoIterator<Item = (RequestId, Response)>) {
        for (request_id, response) in responses {
            let Some((sender, group)) = self.waiting.borrow_mut().remove(&request_id) else {
                continue;
            };
            match (group, response.error()) {
                (_, Some(error @ GroupError::TimedOut)) => {
                    let index = self.partition.id().partition.get();
                    let reason = format!("partition {index} cannot be written: {error}");
                    self.shared.reasons.unavailable(OFFSETS_TOPIC, &reason);
                }
                (Some(group), Some(error)) => self.shared.reasons.error(group.as_str(), error),
                _ => {}
            }
            // The client may have disconnected.
            let _result = sender.send(response).err();
        }
    }
}
