//! A shard's connections for the RPCs between coordinators and partition leaders.
//!
//! A shard connects to one shard of each node, which passes each call on to its partition's shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use peer::{Caller, Lane, Purpose};
use runtime::{Either, Semaphore};
use types::{LeaderEpoch, NodeId, TopicPartition};
use wire::cluster::calls::{
    CallRejection, NodeCall, decode, decode_response, encode_call, encode_response,
};

use crate::shard::Shard;

/// Longer than a coordinator lets a request wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);

/// The kind of a call. Confirmations wait for markers, so they must not use up the lane that
/// markers need. Nor must starts and dead letters, which wait for other partitions, delay Stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    Coordinator,
    Markers,
    Shares,
    Starts,
    DeadLetters,
}

type Link = (NodeId, Purpose);

/// A partition and the leader epoch in the sender's metadata.
pub(crate) type Target = (TopicPartition, LeaderEpoch);

#[derive(Default)]
pub(crate) struct Peers {
    callers: RefCell<BTreeMap<Link, Rc<Caller>>>,
    /// Lets concurrent calls share one new connection.
    dialing: RefCell<BTreeMap<Link, Rc<Semaphore>>>,
}

impl Peers {
    /// Returns `None` if there is no response, in which case the call may have been executed. Stops
    /// waiting when the leader epoch of a target changes, since its node may never respond.
    pub(crate) async fn call<C: NodeCall>(
        &self,
        shard: &Shard,
        to: (NodeId, CallKind),
        targets: &[Target],
        call: &C,
    ) -> Option<C::Response> {
        let response = self.try_call(shard, to, targets, call, CALL_TIMEOUT);
        response.await?.ok()
    }

    /// Like [`Self::call`], but also returns a rejection, as of a call that the node does not know.
    pub(crate) async fn try_call<C: NodeCall>(
        &self,
        shard: &Shard,
        (node, kind): (NodeId, CallKind),
        targets: &[Target],
        call: &C,
        timeout: Duration,
    ) -> Option<Result<C::Response, CallRejection>> {
        let (purpose, lane) = match kind {
            CallKind::Coordinator => (Purpose::Transactions, Lane::First),
            CallKind::Markers => (Purpose::Transactions, Lane::Second),
            CallKind::Shares => (Purpose::Shares, Lane::First),
            CallKind::Starts | CallKind::DeadLetters => (Purpose::Shares, Lane::Second),
        };
        let to = (node, purpose);
        let used = Cell::new(Weak::new());
        let attempt = async {
            let caller = self.caller(shard, to).await?;
            used.set(Rc::downgrade(&caller));
            let version = caller.version();
            let request = encode_call(call, version).ok()?;
            let response = caller.call_in(lane, request).await.ok()?;
            decode_response(&response, version).ok()
        };
        let attempt = runtime::timeout(timeout, attempt);
        let response = match runtime::race(attempt, leader_changed(shard, targets)).await {
            Either::Left(response) => response.ok().flatten(),
            Either::Right(()) => return None,
        };
        if !matches!(response, Some(Ok(_))) {
            // The node may come back with another address. An earlier call that failed may already
            // have replaced the connection.
            let used = used.take();
            self.callers
                .borrow_mut()
                .retain(|_, it| Rc::as_ptr(it) != used.as_ptr());
        }
        response
    }

    async fn caller(&self, shard: &Shard, to: Link) -> Option<Rc<Caller>> {
        let cached = || {
            let cached = self.callers.borrow().get(&to).map(Rc::clone);
            cached.filter(|cached| !cached.is_lost())
        };
        if let Some(cached) = cached() {
            return Some(cached);
        }
        let one = || Rc::new(Semaphore::new(1));
        let dialing = Rc::clone(self.dialing.borrow_mut().entry(to).or_insert_with(one));
        let _permit = dialing.acquire(1).await;
        if let Some(cached) = cached() {
            return Some(cached);
        }
        let connected = shard.dialer()?.dial(to.0, to.1, shard.id()).await.ok()?;
        let caller = Rc::new(Caller::new(connected));
        self.callers.borrow_mut().insert(to, Rc::clone(&caller));
        Some(caller)
    }
}

async fn leader_changed(shard: &Shard, targets: &[Target]) {
    let is_current = |&(id, epoch): &Target| {
        let image = shard.image();
        image
            .partition(id)
            .is_some_and(|it| it.leader_epoch == epoch)
    };
    loop {
        let changed = shard.metadata_changed();
        if !targets.iter().all(is_current) {
            return;
        }
        changed.await;
    }
}

/// Decodes a request and encodes its response. The handler returns `None` for an invalid request.
pub(crate) async fn serve_call<C: NodeCall>(
    body: &Bytes,
    version: i16,
    handler: impl AsyncFnOnce(C) -> Option<C::Response>,
) -> Bytes {
    let response = match decode(body, version) {
        Ok((request, _)) => handler(request).await,
        Err(_) => None,
    };
    let response = response.ok_or_else(|| CallRejection::Refused("invalid request".to_owned()));
    encode_response(&response, version).unwrap_or_default()
}
