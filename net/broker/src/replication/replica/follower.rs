//! The steps in which a follower uses the evidence of [`super::comparison`].

use std::rc::Rc;

use replica::Fetch;
use runtime::Queue;
use types::NodeId;

use super::comparison::read_checksum;
use super::{RETRY_AFTER, ReplicaDriver, ReplicaHost};
use crate::replication::messages::FetchRequest;

impl ReplicaDriver {
    /// Sends a fetch once the checksum of the log's last batch is known.
    pub(super) fn send_with_checksum(
        &self,
        host: &Rc<dyn ReplicaHost>,
        leader: NodeId,
        mut request: FetchRequest,
    ) {
        request.fetch.last_checksum = self.log().known_checksum_before(request.fetch.offset);
        if request.fetch.last_checksum.is_some() {
            host.send_fetch(leader, request);
            return;
        }
        let lookup = self.lookups.begin(self.node);
        let log = Rc::clone(self.log());
        let host = Rc::downgrade(host);
        self.tasks.spawn(Queue::Latency, async move {
            request.fetch.last_checksum = read_checksum(&log, request.fetch.offset).await;
            if let Some(host) = host.upgrade().filter(|_| lookup.is_latest()) {
                host.send_fetch(leader, request);
            }
        });
    }

    /// Fetches again after a response whose records are not in place.
    pub(super) fn reject_records(self: &Rc<Self>, fetch: Fetch) {
        tracing::warn!(partition = %self.id(), offset = %fetch.offset, "the leader sent a batch with a damaged offset or epoch: fetching it again");
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            runtime::sleep(RETRY_AFTER).await;
            driver.on_failure(&fetch);
        });
    }
}
