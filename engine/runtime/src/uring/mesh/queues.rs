//! Creates all queues between shards, and groups their ends into one port per shard.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};

use types::ShardId;

use super::calls::CallId;
use super::doorbell::{Doorbell, ExitGuard};
use crate::uring::load::Load;

/// The capacity of the request queue from one shard to another.
pub(in crate::uring) const QUEUE_REQUESTS_MAX: usize = 256;

/// The four channel ends that connect one shard to one peer.
pub(super) struct Ends<Q, R> {
    /// A request without an ID gets no response.
    pub(super) requests_out: SyncSender<(Option<CallId>, Q)>,
    pub(super) requests_in: Receiver<(Option<CallId>, Q)>,
    pub(super) responses_out: Sender<(CallId, Option<R>)>,
    pub(super) responses_in: Receiver<(CallId, Option<R>)>,
    /// Set while this shard waits for space in `requests_out`.
    pub(super) send_blocked: Arc<AtomicBool>,
    /// Set while the peer waits for space in `requests_in`.
    pub(super) remote_blocked: Arc<AtomicBool>,
}

/// A shard's mesh endpoint in a form that can be sent to the shard's thread.
pub(in crate::uring) struct Port<Q, R> {
    pub(super) id: ShardId,
    pub(super) doorbells: Arc<[Doorbell]>,
    pub(super) ends: Vec<Ends<Q, R>>,
}

/// Creates a node's mesh. Returns one port and one doorbell per shard, in shard order.
#[expect(clippy::type_complexity, reason = "only the launcher uses this type")]
pub(in crate::uring) fn fabric<Q, R>(
    shards: usize,
) -> io::Result<(Vec<Port<Q, R>>, Arc<[Doorbell]>)> {
    let doorbells: Arc<[Doorbell]> = (0..shards)
        .map(|_| Doorbell::new())
        .collect::<io::Result<Vec<_>>>()?
        .into();
    // Row a holds the calling ends of the queues from shard a. Column b holds the serving ends of
    // the queues to shard b.
    let mut sending: Vec<VecDeque<_>> = Vec::new();
    let mut receiving: Vec<VecDeque<_>> = (0..shards).map(|_| VecDeque::new()).collect();
    for _ in 0..shards {
        let mut row = VecDeque::new();
        for column in &mut receiving {
            let (requests_out, requests_in) = mpsc::sync_channel(QUEUE_REQUESTS_MAX);
            let (responses_out, responses_in) = mpsc::channel();
            let blocked = Arc::new(AtomicBool::new(false));
            row.push_back((requests_out, responses_in, Arc::clone(&blocked)));
            column.push_back((requests_in, responses_out, blocked));
        }
        sending.push(row);
    }
    let ports = (0..).map(ShardId).zip(sending.into_iter().zip(receiving));
    let ports = ports.map(|(id, (row, column))| {
        let ends = row.into_iter().zip(column).map(|(to, from)| {
            let (requests_out, responses_in, send_blocked) = to;
            let (requests_in, responses_out, remote_blocked) = from;
            Ends {
                requests_out,
                requests_in,
                responses_out,
                responses_in,
                send_blocked,
                remote_blocked,
            }
        });
        Port {
            id,
            doorbells: Arc::clone(&doorbells),
            ends: ends.collect(),
        }
    });
    Ok((ports.collect(), Arc::clone(&doorbells)))
}

impl<Q, R> Port<Q, R> {
    /// Returns the shared counters in which this shard publishes its load.
    pub(in crate::uring) fn load(&self) -> Arc<Load> {
        let own = self.doorbells.get(self.id.index());
        Arc::clone(&own.expect("every shard has its doorbell").load)
    }

    /// Returns a guard that notifies the other shards when this one stops.
    pub(in crate::uring) fn exit_guard(&self) -> ExitGuard {
        ExitGuard {
            id: self.id,
            doorbells: Arc::clone(&self.doorbells),
        }
    }
}
