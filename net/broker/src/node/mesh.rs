//! The task that receives the requests of other shards.
//!
//! The loop never waits for a disk or a client: anything slow becomes a task of the shard.

use std::rc::Rc;

use runtime::{Queue, Responder};
use server::IncomingConnection;

use super::apply::apply_change;
use super::worker::Worker;
use crate::fetch::serve_read;
use crate::groups::serve_request;
use crate::produce::AppendQueue;
use crate::shard::{ShardRequest, ShardResponse, spawn_job};

/// Serves other shards until the mesh is closed.
pub(super) async fn serve(node: Rc<Worker>) {
    let (shard, services) = (&node.shard, &node.services);
    let coordinators = &services.coordinators;
    let appends = AppendQueue::new(shard);
    while let Some((from, request, responder)) = shard.mesh.incoming().await {
        if from != shard.id() {
            node.mesh_requests.update(|count| count + 1);
        }
        match request {
            ShardRequest::Append { parts, ack, payer } => {
                appends.push(parts, ack, payer, responder);
            }
            ShardRequest::Read {
                parts,
                budget,
                mut payer,
            } => payer.enter(|| serve_read(shard, parts, budget, responder)),
            ShardRequest::Ready {
                watchlist,
                delivery,
            } => {
                shard.parked.wake(watchlist, delivery);
                responder.respond(ShardResponse::Done);
            }
            ShardRequest::Coordinate {
                partition,
                request,
                mut payer,
            } => {
                payer.enter(|| serve_request(shard, coordinators, partition, *request, responder));
            }
            ShardRequest::Charge(charge) => {
                responder.respond(ShardResponse::Charged(services.usage.charge(charge)));
            }
            ShardRequest::Adopt(connection) => adopt(&node, connection, responder),
            ShardRequest::Apply(change) => match apply_change(shard, services, &change) {
                None => responder.respond(ShardResponse::Done),
                Some(remainder) => shard.tasks.spawn(Queue::Latency, async move {
                    remainder.await;
                    responder.respond(ShardResponse::Done);
                }),
            },
            ShardRequest::Report => {
                let node = Rc::clone(&node);
                shard.tasks.spawn(Queue::Latency, async move {
                    responder.respond(ShardResponse::Report(Box::new(node.report().await)));
                });
            }
            ShardRequest::Stop => {
                let node = Rc::clone(&node);
                shard.tasks.spawn(Queue::Latency, async move {
                    let stopped = node.stop().await;
                    node.shard.mesh.close();
                    responder.respond(ShardResponse::Stopped(stopped));
                });
            }
            ShardRequest::Run(job) => spawn_job(shard, services, job, responder),
        }
    }
    appends.close();
}

/// Serves a client connection until it ends.
fn adopt(
    node: &Rc<Worker>,
    connection: Box<IncomingConnection>,
    responder: Responder<ShardResponse>,
) {
    let tasks = &node.shard.tasks;
    let node = Rc::clone(node);
    // Each connection gets a dedicated task that stays small, since there may be many thousands.
    tasks.spawn(Queue::Latency, async move {
        node.serve_connection(connection).await;
        responder.respond(ShardResponse::Done);
    });
}
