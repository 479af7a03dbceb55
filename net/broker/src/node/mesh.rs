//! The task that receives the requests of other shards.
//!
//! The loop never waits for a disk or a client: anything slow becomes a task of the shard.

use std::rc::Rc;

use peer::Admitted;
use runtime::{Queue, Responder};
use server::Arrival;

use super::apply::Applier;
use super::worker::Worker;
use crate::controller::{BrokerLifecycle, ControlError, ControllerDriver};
use crate::fetch::read_each;
use crate::groups::serve_request;
use crate::produce::AppendQueue;
use crate::replication::{Replicas, report_offline, start_replication, still_leads};
use crate::rpc::CallError;
use crate::shard::{Shard, ShardRequest, ShardResponse, execute_each, timestamps_of_each};

/// Serves other shards until the mesh is closed.
pub(super) async fn serve(node: Rc<Worker>) {
    let shard = Rc::clone(&node.shard);
    let services = &node.services;
    let appends = AppendQueue::start(&shard);
    while let Some((from, ask, responder)) = shard.mesh.incoming().await {
        match ask {
            ShardRequest::Append { parts, ack } => {
                if !appends.push(parts, ack, responder).await {
                    break;
                }
            }
            ShardRequest::Adopt(arrival) => adopt(&node, arrival, responder),
            ShardRequest::Replicate(admitted) => replicate(&shard, admitted, responder),
            ShardRequest::Apply(change) => {
                Applier::new(&shard).follow(&change);
                responder.respond(ShardResponse::Done);
            }
            // Asked here, so that requests of one shard keep their order; the answer may take long.
            ShardRequest::Coordinate { partition, request } => {
                serve_request(
                    &shard,
                    &services.coordinators,
                    partition,
                    *request,
                    responder,
                );
            }
            ShardRequest::Charge(charge) => {
                responder.respond(ShardResponse::Charged(services.usage.charge(charge)));
            }
            ShardRequest::AwaitData { wait, parts } => {
                services
                    .fetches
                    .waits
                    .serve(&shard, from, wait, parts, responder);
            }
            ShardRequest::EndWait(wait) => {
                services.fetches.waits.end(from, wait);
                responder.respond(ShardResponse::Done);
            }
            ShardRequest::Ping => responder.respond(ShardResponse::Done),
            ask => {
                let node = Rc::clone(&node);
                shard.tasks.spawn(queue(&ask), async move {
                    responder.respond(execute(&node, ask).await);
                });
            }
        }
    }
    appends.close();
}

/// Serves a client's connection to its end.
fn adopt(node: &Rc<Worker>, arrival: Box<Arrival>, responder: Responder<ShardResponse>) {
    let tasks = &node.shard.tasks;
    let node = Rc::clone(node);
    // A task of its own size: there may be many thousands.
    tasks.spawn(Queue::Latency, async move {
        node.serve_connection(arrival).await;
        responder.respond(ShardResponse::Done);
    });
}

/// Gives records to a follower until its connection ends.
fn replicate(shard: &Shard, admitted: Box<Admitted>, responder: Responder<ShardResponse>) {
    let replicas = shard.service::<Replicas>();
    shard.tasks.spawn(Queue::Latency, async move {
        if let Ok(connected) = admitted.into_connected() {
            replicas.serve(connected).await;
        }
        responder.respond(ShardResponse::Done);
    });
}

/// Returns which share of the shard's time an answer takes: no client waits for what is measured.
fn queue(ask: &ShardRequest) -> Queue {
    match ask {
        ShardRequest::Committed | ShardRequest::Timestamps(_) => Queue::Background,
        _ => Queue::Latency,
    }
}

/// Answers whatever may take time.
async fn execute(node: &Rc<Worker>, ask: ShardRequest) -> ShardResponse {
    let shard = &node.shard;
    match ask {
        ShardRequest::Read { parts, budget } => {
            ShardResponse::Read(read_each(shard, &parts, budget).await)
        }
        ShardRequest::Inquire(ops) => ShardResponse::Found(execute_each(shard, &ops).await),
        ShardRequest::ListGroups(list) => {
            ShardResponse::Groups(node.services.coordinators.list(&list).await)
        }
        ShardRequest::Replay {
            layout,
            journals,
            known,
            last_shutdown,
        } => {
            let replayed = storage::replay_journals(&layout, &journals, &known, last_shutdown);
            ShardResponse::Replayed(replayed.await)
        }
        ShardRequest::Open(opening) => {
            ShardResponse::Opened(Applier::new(shard).open(*opening).await)
        }
        ShardRequest::NoteFaults(new) => {
            shard.faults.note(new);
            ShardResponse::Done
        }
        ShardRequest::Serve => {
            start_replication(shard);
            shard.set_ready();
            ShardResponse::Done
        }
        ShardRequest::HandOver => {
            shard.hand_over().await;
            ShardResponse::Done
        }
        ShardRequest::Report => ShardResponse::Report(Box::new(node.report())),
        ShardRequest::StillLead(partition) => {
            ShardResponse::Leads(still_leads(shard, partition).await)
        }
        ShardRequest::Committed => {
            ShardResponse::Committed(node.services.coordinators.committed().await)
        }
        ShardRequest::Timestamps(places) => {
            ShardResponse::Timestamps(timestamps_of_each(shard, &places).await)
        }
        ShardRequest::Stop => {
            let stopped = node.stop().await;
            shard.mesh.close();
            ShardResponse::Stopped(stopped)
        }
        ShardRequest::Control(..)
        | ShardRequest::DescribeQuorum
        | ShardRequest::Forward(..)
        | ShardRequest::PassOn(..)
        | ShardRequest::RuleOut(..)
        | ShardRequest::Propose(_)
        | ShardRequest::TellLogEnds(_)
        | ShardRequest::Resign(_)
        | ShardRequest::Throttle { .. }
        | ShardRequest::OutOfService(_) => answer_of_cluster(shard, ask).await,
        ShardRequest::Append { .. }
        | ShardRequest::AwaitData { .. }
        | ShardRequest::Adopt(_)
        | ShardRequest::Apply(_)
        | ShardRequest::Replicate(_)
        | ShardRequest::Charge(_)
        | ShardRequest::Coordinate { .. }
        | ShardRequest::EndWait(_)
        | ShardRequest::Ping => {
            unreachable!("taken by the loop")
        }
    }
}

/// Answers what has to do with the controller; the first shard knows it.
async fn answer_of_cluster(shard: &Shard, ask: ShardRequest) -> ShardResponse {
    match ask {
        ShardRequest::Control(request, deadline) => {
            shard.ready().await;
            ShardResponse::Controlled(
                match (
                    shard.try_service::<BrokerLifecycle>(),
                    shard.try_service::<ControllerDriver>(),
                ) {
                    (Some(broker), _) => broker.execute(request, deadline).await,
                    (None, Some(controller)) => controller.execute(&request).await,
                    (None, None) => Err(ControlError::Stopping),
                },
            )
        }
        ShardRequest::Forward(request, deadline) => {
            shard.ready().await;
            ShardResponse::Forwarded(match shard.try_service::<BrokerLifecycle>() {
                Some(broker) => broker.forward(*request, deadline).await,
                None => None,
            })
        }
        ShardRequest::PassOn(node, request) => {
            ShardResponse::PassedOn(match shard.try_service::<BrokerLifecycle>() {
                Some(broker) => broker.pass_on(node, *request).await,
                None => Err(CallError::NotController),
            })
        }
        ShardRequest::RuleOut(partition, rivals) => {
            ShardResponse::Leads(match shard.try_service::<BrokerLifecycle>() {
                Some(broker) => broker.still_leads(partition, &rivals).await,
                None => false,
            })
        }
        ShardRequest::Throttle {
            size,
            bytes_per_second,
        } => ShardResponse::Charged(
            shard
                .service::<Replicas>()
                .reserve_throttled(size, bytes_per_second),
        ),
        ShardRequest::Propose(proposals) => {
            if let Some(broker) = shard.try_service::<BrokerLifecycle>() {
                broker.propose(proposals).await;
            }
            ShardResponse::Done
        }
        ShardRequest::TellLogEnds(logs) => {
            if let Some(broker) = shard.try_service::<BrokerLifecycle>() {
                broker.report_log_ends(logs).await;
            }
            ShardResponse::Done
        }
        ShardRequest::Resign(partitions) => {
            if let Some(broker) = shard.try_service::<BrokerLifecycle>() {
                broker.resign(partitions).await;
            }
            ShardResponse::Done
        }
        ShardRequest::DescribeQuorum => {
            shard.ready().await;
            match shard.try_service::<ControllerDriver>() {
                Some(controller) => ShardResponse::Quorum(controller.status()),
                None => ShardResponse::Done,
            }
        }
        ShardRequest::OutOfService(partitions) => {
            shard.note_out_of_service(&partitions);
            report_offline(shard, &partitions);
            ShardResponse::Done
        }
        _ => unreachable!("answered by others"),
    }
}
