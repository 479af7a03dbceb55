//! Answers what other shards ask: the one task that takes this shard's end of the mesh.
//!
//! The loop itself never waits for a disk or a client: what takes time becomes a task of the shard.
//! Appends go through a queue of their own, so that one that waits for memory stops only those behind
//! it, in order, and no read.

use std::rc::Rc;

use coordinator::GroupError;
use peer::Admitted;
use runtime::{LocalQueue, Queue, Responder};
use server::Arrival;
use types::{ShardId, TopicPartition};

use crate::cluster::CallError;
use crate::drivers::ControlError;
use crate::node::Worker;
use crate::partition::Role;
use crate::shard::{
    AppendAnswer, AppendPart, Shard, ShardRequest, ShardResponse, acknowledge_each, any_has_data,
    append_each, inquire_each, read_each, timestamps_of_each,
};

/// Appends of other shards that wait for their turn.
const APPENDS_MAX: usize = 1_024;

struct QueuedAppend {
    parts: Vec<AppendPart>,
    answer: AppendAnswer,
    responder: Responder<ShardResponse>,
}

/// Serves other shards until the mesh is closed.
pub(super) async fn serve(node: Rc<Worker>) {
    let shard = Rc::clone(&node.shard);
    let appends = Rc::new(LocalQueue::new(APPENDS_MAX));
    shard.tasks.spawn(
        Queue::Latency,
        append_in_order(Rc::clone(&shard), Rc::clone(&appends)),
    );
    while let Some((from, ask, responder)) = shard.mesh.incoming().await {
        match ask {
            ShardRequest::Append { parts, answer } => {
                let queued = QueuedAppend {
                    parts,
                    answer,
                    responder,
                };
                if appends.push(queued).await.is_err() {
                    break;
                }
            }
            ShardRequest::Adopt(arrival) => adopt(&node, arrival, responder),
            ShardRequest::Replicate(admitted) => replicate(&shard, admitted, responder),
            ShardRequest::Apply(change) => {
                shard.follow(&change);
                responder.respond(ShardResponse::Done);
            }
            // Asked here, so that requests of one shard keep their order; the answer may take long.
            ShardRequest::Coordinate { partition, request } => {
                match shard.coordinators.ask(partition, *request) {
                    Ok(answer) => shard.tasks.spawn(Queue::Latency, async move {
                        let answer = answer.await.map_err(|_| GroupError::NotCoordinator);
                        responder.respond(ShardResponse::Coordinated(answer));
                    }),
                    Err(error) => responder.respond(ShardResponse::Coordinated(Err(error))),
                }
            }
            ShardRequest::Charge(charge) => {
                responder.respond(ShardResponse::Charged(shard.usage.charge(charge)));
            }
            ShardRequest::AwaitData { wait, parts } => {
                let ended = shard.waits.begin(from, wait);
                let waiting = Rc::clone(&shard);
                shard.tasks.spawn(Queue::Latency, async move {
                    let has_data = async {
                        waiting.ready().await;
                        any_has_data(&waiting, &parts).await;
                    };
                    waiting.waits.run(from, wait, ended, has_data).await;
                    responder.respond(ShardResponse::Done);
                });
            }
            ShardRequest::EndWait(wait) => {
                shard.waits.end(from, wait);
                responder.respond(ShardResponse::Done);
            }
            ShardRequest::Ping => responder.respond(ShardResponse::Done),
            ask => {
                let node = Rc::clone(&node);
                shard.tasks.spawn(queue(&ask), async move {
                    let answer = answer(&node, ask).await;
                    responder.respond(answer);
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
    let replicas = Rc::clone(&shard.replicas);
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
async fn answer(node: &Rc<Worker>, ask: ShardRequest) -> ShardResponse {
    let shard = &node.shard;
    match ask {
        ShardRequest::Read { parts, budget } => {
            ShardResponse::Read(read_each(shard, &parts, budget).await)
        }
        ShardRequest::Inquire(inquiries) => {
            ShardResponse::Found(inquire_each(shard, &inquiries).await)
        }
        ShardRequest::ListGroups(list) => {
            ShardResponse::Groups(shard.coordinators.list(&list).await)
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
        ShardRequest::Open(opening) => ShardResponse::Opened(shard.open(*opening).await),
        ShardRequest::NoteFaults(new) => {
            shard.faults.note(new);
            ShardResponse::Done
        }
        ShardRequest::Serve => {
            shard.serve();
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
        ShardRequest::Committed => ShardResponse::Committed(shard.coordinators.committed().await),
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

/// Makes sure that this shard leads a partition, whatever other nodes have done meanwhile.
async fn still_leads(shard: &Shard, partition: TopicPartition) -> bool {
    let Some(rivals) = shard.replicas.rivals(partition) else {
        let partition = shard.partition(partition);
        return partition.is_some_and(|it| !it.has_others() && it.role() != Role::Follower);
    };
    let rule_out = ShardRequest::RuleOut(partition, rivals);
    let answered = shard.mesh.call(ShardId(0), rule_out).await.await;
    matches!(answered, Ok(ShardResponse::Leads(true)))
}

/// Answers what has to do with the controller; the first shard knows it.
async fn answer_of_cluster(shard: &Shard, ask: ShardRequest) -> ShardResponse {
    match ask {
        ShardRequest::Control(request, deadline) => {
            shard.ready().await;
            ShardResponse::Controlled(match (shard.broker.get(), shard.controller.get()) {
                (Some(broker), _) => broker.carry_out(request, deadline).await,
                (None, Some(controller)) => controller.carry_out(&request).await,
                (None, None) => Err(ControlError::Stopping),
            })
        }
        ShardRequest::Forward(request, deadline) => {
            shard.ready().await;
            ShardResponse::Forwarded(match shard.broker.get() {
                Some(broker) => broker.forward(*request, deadline).await,
                None => None,
            })
        }
        ShardRequest::PassOn(node, request) => ShardResponse::PassedOn(match shard.broker.get() {
            Some(broker) => broker.pass_on(node, *request).await,
            None => Err(CallError::NotController),
        }),
        ShardRequest::RuleOut(partition, rivals) => {
            ShardResponse::Leads(match shard.broker.get() {
                Some(broker) => broker.still_leads(partition, &rivals).await,
                None => false,
            })
        }
        ShardRequest::Throttle {
            size,
            bytes_per_second,
        } => ShardResponse::Charged(shard.replicas.reserve_throttled(size, bytes_per_second)),
        ShardRequest::Propose(proposals) => {
            if let Some(broker) = shard.broker.get() {
                broker.propose(proposals).await;
            }
            ShardResponse::Done
        }
        ShardRequest::TellLogEnds(logs) => {
            if let Some(broker) = shard.broker.get() {
                broker.tell_log_ends(logs).await;
            }
            ShardResponse::Done
        }
        ShardRequest::Resign(partitions) => {
            if let Some(broker) = shard.broker.get() {
                broker.resign(partitions).await;
            }
            ShardResponse::Done
        }
        ShardRequest::DescribeQuorum => {
            shard.ready().await;
            match shard.controller.get() {
                Some(controller) => ShardResponse::Quorum(controller.status()),
                None => ShardResponse::Done,
            }
        }
        ShardRequest::OutOfService(partitions) => {
            shard.note_out_of_service(&partitions);
            tell_controller(shard, &partitions);
            ShardResponse::Done
        }
        _ => unreachable!("answered by others"),
    }
}

/// Has other brokers take over partitions whose logs are out of service here.
fn tell_controller(shard: &Shard, partitions: &[TopicPartition]) {
    let Some(broker) = shard.broker.get() else {
        return;
    };
    let image = shard.image();
    let logs = partitions.iter().filter_map(|&id| {
        let replica = image.partition(id)?.replica(shard.node())?;
        Some(replica.incarnation.0.cast_signed())
    });
    let (broker, logs) = (Rc::clone(broker), logs.collect());
    // The controller may have to be looked for.
    shard.tasks.spawn(Queue::Latency, async move {
        broker.take_offline(logs).await;
    });
}

/// Takes queued appends one by one: their places are fixed in the order in which they were sent.
async fn append_in_order(shard: Rc<Shard>, appends: Rc<LocalQueue<QueuedAppend>>) {
    while let Some(QueuedAppend {
        parts,
        answer,
        responder,
    }) = appends.pop().await
    {
        let placed = append_each(&shard, &parts).await;
        match answer {
            AppendAnswer::Appended => responder.respond(ShardResponse::Appended(placed)),
            AppendAnswer::Acknowledged(acks) => {
                let partitions: Vec<TopicPartition> =
                    parts.iter().map(|part| part.partition).collect();
                let waiting = Rc::clone(&shard);
                shard.tasks.spawn(Queue::Latency, async move {
                    let outcomes = acknowledge_each(&waiting, &partitions, placed, acks).await;
                    responder.respond(ShardResponse::Appended(outcomes));
                });
            }
        }
    }
}
