//! An application that copies its inputs exactly once. It commits, aborts, stalls and vanishes.

use std::time::Duration;

use super::batches;
use super::clients::{Client, Reaction};
use super::ledger::{Source, Stage, Transaction};
use super::periods::Cause;
use super::producer::{Membership, Producer, TIMEOUT_MS};
use super::topics::{self, PLAIN, Partition, UNREPLICATED};
use crate::harness::link::pause;

const CLIENTS: [Client; 6] = [
    Client::Java3,
    Client::Java4,
    Client::Java4,
    Client::Librdkafka,
    Client::Librdkafka,
    Client::KafkaJs,
];

/// The inputs that a transaction may consume.
pub(crate) struct Input {
    pub(crate) source: Source,
    pub(crate) position: u32,
    pub(crate) membership: Option<Membership>,
}

/// Runs instances one after the other, with pauses of up to `pause_max_ms`, until the run finishes.
pub(crate) async fn run(mut producer: Producer, pause_max_ms: u64) {
    while !producer.caller.is_finishing() {
        Box::pin(run_instance(&mut producer)).await;
        pause(&mut producer.caller.rng, 0, pause_max_ms).await;
    }
}

async fn run_instance(producer: &mut Producer) -> Option<()> {
    let client = producer.caller.rng.pick(&CLIENTS);
    producer.restart(client).await.ok()?;
    let source = Source {
        group: producer.number,
        partition: (PLAIN, 0),
    };
    let mut position = producer.caller.position(source).await;
    while !producer.caller.is_finishing() {
        let input = Input {
            source,
            position,
            membership: None,
        };
        position = Box::pin(transact(producer, input)).await?;
        if producer.caller.rng.percent(50) {
            let idle_max_ms = producer.caller.state.plan.idle_max_ms;
            pause(&mut producer.caller.rng, 0, idle_max_ms).await;
        }
    }
    Some(())
}

/// Runs one transaction. Returns the next position, or `None` if the instance has ended.
pub(crate) async fn transact(producer: &mut Producer, input: Input) -> Option<u32> {
    let number = producer.caller.state.ledger.borrow_mut().begin();
    let (id, position) = (producer.number, input.position);
    producer
        .caller
        .trace(format_args!("client {id} begins transaction {number}"));
    let next = match Box::pin(fill(producer, number, input)).await {
        Ok(next) => next,
        Err(Reaction::Abort) => return recover(producer).await.map(|()| position),
        Err(Reaction::Retry | Reaction::Restart) => return None,
    };
    match producer.caller.rng.between(1, 40) {
        1 => return None,
        2 => pause(&mut producer.caller.rng, 0, u64::from(TIMEOUT_MS) * 3 / 2).await,
        3..=14 => return producer.end(false).await.ok().map(|()| position),
        _ => {}
    }
    update(producer, number, |it| it.stage = Stage::CommitSent);
    producer.end(true).await.ok()?;
    update(producer, number, |it| it.stage = Stage::CommitAcknowledged);
    Some(next)
}

fn update(producer: &Producer, number: usize, change: impl FnOnce(&mut Transaction)) {
    change(&mut producer.caller.state.ledger.borrow_mut().transactions[number]);
}

/// Writes a transaction's records and offsets, and returns the position after it.
async fn fill(producer: &mut Producer, number: usize, input: Input) -> Result<u32, Reaction> {
    let is_member = input.membership.is_some();
    for round in 0..producer.caller.rng.pick(&[1, 1, 2]) {
        let partitions = draw_partitions(producer, round == 0, is_member);
        // The addition may take effect long before its response arrives.
        let adds_unreplicated = partitions.contains(&(UNREPLICATED, 0));
        update(producer, number, |it| {
            it.needs_unreplicated |= adds_unreplicated;
        });
        producer.add(&partitions).await?;
        let written = Box::pin(write(producer, number, &partitions)).await;
        let needs_unreplicated = producer.history.borrow().needs_unreplicated();
        update(producer, number, |it| {
            it.needs_unreplicated |= needs_unreplicated;
        });
        written?;
        let linger_percent = producer.caller.state.plan.linger_percent;
        if !is_member && producer.caller.rng.percent(linger_percent) {
            pause(&mut producer.caller.rng, 0, u64::from(TIMEOUT_MS) * 2 / 5).await;
        }
        producer.deliver_late().await;
    }
    let next = input.position + producer.caller.rng.pick(&[0, 1, 1, 2]);
    if next > input.position {
        update(producer, number, |it| {
            it.inputs = Some((input.source, input.position..next));
        });
        producer
            .send_position(input.source, next, input.membership)
            .await?;
    }
    Ok(next)
}

/// Draws the partition of each batch of one round of writes.
fn draw_partitions(producer: &mut Producer, is_first: bool, is_member: bool) -> Vec<Partition> {
    let (shared, rng) = (&producer.caller.state, &mut producer.caller.rng);
    let is_offline = shared
        .faults
        .borrow()
        .was_active(Cause::Outage, runtime::now());
    let mut partitions = shared.plan.partitions();
    partitions.retain(|&(topic, _)| match topic {
        // A member that waited for it would miss its heartbeats.
        UNREPLICATED => !is_member && rng.percent(if is_offline { 3 } else { 30 }),
        PLAIN => rng.percent(15),
        _ => rng.percent(40),
    });
    if is_first {
        partitions.push(rng.pick(&topics::partitions(PLAIN).collect::<Vec<_>>()));
    }
    let repeat = |partition| std::iter::repeat_n(partition, rng.pick(&[1, 1, 2, 3]));
    partitions.into_iter().flat_map(repeat).collect()
}

/// Writes batches, but at times gives up on those in flight, as after `delivery.timeout.ms`.
async fn write(
    producer: &mut Producer,
    number: usize,
    partitions: &[Partition],
) -> Result<(), Reaction> {
    if producer.client == Client::KafkaJs || producer.caller.rng.percent(95) {
        return batches::write(producer, number, partitions).await;
    }
    producer.started.get_or_insert_with(runtime::now);
    let patience = Duration::from_micros(producer.caller.rng.between(100, 5_000));
    let written = runtime::timeout(patience, batches::write(producer, number, partitions));
    written.await.unwrap_or(Err(Reaction::Abort))
}

/// Aborts after an error. Sequence numbers may be unused, so version 1 also needs a new epoch.
async fn recover(producer: &mut Producer) -> Option<()> {
    // Older releases of librdkafka leave the abort to InitProducerId.
    if producer.client != Client::Librdkafka || producer.caller.rng.percent(50) {
        producer.end(false).await.ok()?;
    }
    if producer.is_v1() {
        producer.bump_epoch().await.ok()?;
    }
    Some(())
}
