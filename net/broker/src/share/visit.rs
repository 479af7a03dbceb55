//! The part of a fetch that runs on the shard of its partitions (F4 to F7 and F10).

use std::rc::Rc;
use std::sync::{Arc, Weak};

use config::ShareConfig;
use share::{Delivery, Ticket, Want};
use storage::ReadError;
use types::{ErrorCode, Monotonic, Offset, TopicPartition};

use super::buffer::{Buffer, READ_SIZE};
use super::driver;
use super::led::{Led, isolation_of};
use super::readers::Waiter;
use super::service::Shares;
use super::sessions::Handle;
use crate::api::{error_text, partition_error_code};
use crate::mutants::shares::{Mutant, is_on};
use crate::partition::PartitionError;
use crate::shard::READ_TIME_MAX;

/// The number of buffers that a fetch takes from one partition in one round.
const BUFFERS_PER_VISIT_MAX: usize = 16;

/// One pass of a fetch over its partitions. It travels from shard to shard.
pub(super) struct Round {
    pub(super) session: Arc<Handle>,
    pub(super) waiter: Weak<Waiter>,
    pub(super) want: Want,
    /// The memory that is reserved for records, which not even the first batch may exceed.
    pub(super) memory: usize,
    /// The size of a batch that was left for lack of memory, or 0.
    pub(super) needs_memory: usize,
    /// If this is set, nothing is acquired, and the available bytes are added to it instead (F3).
    pub(super) measured: Option<usize>,
    /// Whether a partition still has records for the fetch, and so will not wake it.
    pub(super) should_retry: bool,
}

impl Round {
    pub(super) fn is_full(&self) -> bool {
        // A first batch that lacks memory ends the round, or smaller ones would always pass it.
        let is_blocked = self.want.is_empty && self.needs_memory > 0;
        self.want.records == 0 || is_blocked || (self.want.bytes == 0 && !self.want.is_empty)
    }
}

/// The records that a fetch has acquired from one partition.
#[derive(Default)]
pub(super) struct Records {
    pub(super) bytes: Vec<u8>,
    pub(super) deliveries: Vec<Delivery>,
}

/// The partitions that have records or an error.
pub(super) type Found = Vec<(TopicPartition, Result<Records, ErrorCode>)>;

/// Visits partitions in order. Each comes with its number in the session.
pub(super) async fn visit_all(
    shares: Rc<Shares>,
    mut round: Round,
    partitions: Vec<(TopicPartition, u64)>,
) -> (Round, Found) {
    let mut found = Found::new();
    for (id, added) in partitions {
        if round.session.is_ended() {
            break;
        }
        // Even a fetch that is full attaches, which fixes a start that is not stored yet (D6).
        match attach(&shares, &round.session, id, added) {
            Ok(Some((led, barrier))) if !round.is_full() => {
                match visit(&shares, &led, barrier, &mut round).await {
                    Ok(records) if records.deliveries.is_empty() => {}
                    result => found.push((id, result)),
                }
            }
            Ok(_) => {}
            Err(code) => found.push((id, Err(code))),
        }
        runtime::yield_if_due().await;
    }
    (round, found)
}

/// Finds or starts a share-partition, and returns it with the session's barrier. Returns `None` if
/// the pool is full.
fn attach(
    shares: &Rc<Shares>,
    session: &Handle,
    id: TopicPartition,
    added: u64,
) -> Result<Option<(Rc<Led>, Ticket)>, ErrorCode> {
    let memory = shares.memory.allowance(&session.group, &session.principal);
    let led = driver::find_or_start(shares, &session.group, id, &memory)?;
    let mut attached = None;
    if let Some(led) = led {
        led.check()?;
        let now = runtime::now();
        led.used.set(now);
        let barrier = (led.readers.borrow_mut()).attach((session, added), &memory, || {
            led.changed.set(());
            led.machine.borrow_mut().barrier(now)
        });
        attached = barrier.map(|barrier| (led, barrier));
    }
    if attached.is_none() && shares.warnings.is_due() {
        let group = session.group.as_str();
        tracing::warn!(group, "a share group lacks memory for some partitions");
    }
    Ok(attached)
}

/// Acquires records, or else queues the fetch for a wake-up.
async fn visit(
    shares: &Shares,
    led: &Led,
    barrier: Ticket,
    round: &mut Round,
) -> Result<Records, ErrorCode> {
    let (config, mut records) = (led.config(), Records::default());
    let result = acquire(shares, led, (&config, barrier), round, &mut records).await;
    if round.want.is_empty {
        if led.available(&config, barrier).is_some() {
            round.should_retry = true;
        } else {
            (led.readers.borrow_mut()).enqueue(&round.session.member, &round.waiter);
        }
    }
    led.next_wake.set(Monotonic::ZERO);
    if is_on(Mutant::WakeUpLost) && led.available(&config, barrier).is_some() {
        (led.next_wake).set(runtime::now().after(config.limits.lock_duration));
    }
    led.settle();
    if records.deliveries.is_empty() {
        // A fetch that was queued after the driver's end would not be woken.
        led.check().and(result)?;
    }
    // Locked records must reach the client (F10). The next fetch meets the error again.
    (led.partition.delivered()).add(records.bytes.len() as u64);
    Ok(records)
}

async fn acquire(
    shares: &Shares,
    led: &Led,
    (config, barrier): (&ShareConfig, Ticket),
    round: &mut Round,
    records: &mut Records,
) -> Result<(), ErrorCode> {
    // The response lists offsets in ascending order, and has no batch twice.
    let mut passed = Offset::ZERO;
    for _ in 0..BUFFERS_PER_VISIT_MAX {
        let next = led.available(config, barrier);
        let Some(from) = next.filter(|it| *it >= passed && !round.is_full()) else {
            break;
        };
        let Some(buffer) = load(shares, led, (config, from), round).await? else {
            break;
        };
        led.check()?;
        if round.session.is_ended() {
            break;
        } else if let Some(measured) = &mut round.measured {
            *measured = measured.saturating_add(buffer.size_from(from));
            break;
        }
        // Other fetches may have run during the read.
        let next = led.available(config, barrier);
        let Some(from) = next.filter(|it| *it >= passed && buffer.contains(*it)) else {
            continue;
        };
        let read = match buffer.within(from, round.memory) {
            Ok(read) => read,
            Err(size) => {
                round.needs_memory = round.needs_memory.max(size);
                break;
            }
        };
        let (now, admission) = (runtime::now(), (barrier, led.memory.room()));
        let acquired = {
            let mut machine = led.machine.borrow_mut();
            machine.acquire(now, &config.limits, admission, &mut round.want, &read)
        };
        led.charge_records();
        buffer.copy(&acquired, &mut records.bytes);
        records.deliveries.extend(acquired.deliveries);
        if !records.deliveries.is_empty() {
            passed = read.offsets.end;
        } else if led.available(config, barrier) == Some(from) {
            break;
        }
    }
    Ok(())
}

/// Returns a buffer that has an offset. A fetch that holds new locks does not wait for a disk (F3).
async fn load(
    shares: &Shares,
    led: &Led,
    (config, from): (&ShareConfig, Offset),
    round: &mut Round,
) -> Result<Option<Rc<Buffer>>, ErrorCode> {
    let (partition, isolation) = (&led.partition, isolation_of(config));
    let kept = || {
        let positions = partition.log().positions();
        let until = isolation.end(positions.high_watermark, positions.last_stable);
        let is_complete = |it: &Rc<Buffer>| it.until == until || it.offsets.end < it.until;
        (led.buffer(from, isolation)).filter(|it| round.measured.is_none() || is_complete(it))
    };
    if let Some(buffer) = kept() {
        return Ok(Some(buffer));
    }
    let is_in_memory = partition.is_in_memory(from) && !partition.log().lacks_transactions();
    if !is_in_memory && !round.want.is_empty {
        return Ok(None);
    } else if !is_in_memory && round.memory < READ_SIZE.as_usize() {
        round.needs_memory = READ_SIZE.as_usize();
        return Ok(None);
    }
    let deadline = runtime::coarse_now().after(READ_TIME_MAX);
    let _permit = if is_in_memory {
        None
    } else {
        Some(led.reading.acquire(1).await)
    };
    if let Some(buffer) = kept() {
        return Ok(Some(buffer));
    }
    let read = Box::pin(Buffer::read(Rc::clone(partition), from, isolation));
    let result = if is_in_memory {
        let read = partition.within(led.shard.wait_limit(deadline), read).await;
        read.unwrap_or_else(|why| Err(partition.read_error(why)))
    } else {
        led.shard.read_from_disk(partition, deadline, read).await
    };
    if let Err(PartitionError::Read(ReadError::OutOfRange { .. })) = result {
        // The records were deleted meanwhile.
        return Ok(None);
    }
    let buffer = result.map_err(|error| {
        let code = partition_error_code(&error);
        if code != ErrorCode::NotLeaderOrFollower && shares.warnings.is_due() {
            led.warn("a share group cannot read", &error_text(&error));
        }
        code
    })?;
    Ok(buffer.map(Rc::new).inspect(|buffer| led.keep(buffer)))
}
