//! Reads of many partitions of one shard, for one request.
//!
//! What is in memory is taken at once. What is on a disk is read several partitions at a time: one
//! after the other, each would wait for its files alone.

use std::future::Future;
use std::pin::Pin;

use types::limits::BATCH_SIZE_MAX_DEFAULT;
use types::{ByteCount, Offset, TopicPartition};

use super::messages::{ReadBudget, ReadPart};
use super::state::Shard;
use super::waits::first_of;
use crate::partition::{PartitionData, PartitionError};

/// How many partitions are read from disks at a time: what is read comes before a commit round's write
/// (docs/decisions/0001-fetch-path.md).
const READS_MAX: usize = 4;

type Read<'a> = Pin<Box<dyn Future<Output = Result<PartitionData, PartitionError>> + 'a>>;

/// 1. `left` and `checked_left` are what the response may still hold, less what the reads under way may bring.
struct Reads<'a> {
    portions: Vec<Option<Result<PartitionData, PartitionError>>>,
    left: ByteCount,
    shared_left: ByteCount,
    checked_left: ByteCount,
    /// Whether the memory is spent.
    is_spent: bool,
    under_way: Vec<(usize, Reserved, Read<'a>)>,
}

/// The parts of `left` and `checked_left` that one read may use.
type Reserved = (ByteCount, ByteCount);

/// Reads what is there of each partition, in order, until the budget is spent.
pub async fn read_each(
    shard: &Shard,
    parts: &[ReadPart],
    budget: ReadBudget,
) -> Vec<Result<PartitionData, PartitionError>> {
    shard.ready().await;
    let mut reads = Reads {
        portions: parts.iter().map(|_| None).collect(),
        left: budget.size_max,
        shared_left: budget.shared_max,
        checked_left: budget.checked_max,
        is_spent: false,
        under_way: Vec::new(),
    };
    for (slot, part) in parts.iter().enumerate() {
        let is_short = part.size_max > reads.left
            || part.size_max.max(BATCH_SIZE_MAX_DEFAULT) > reads.checked_left;
        if (is_short && !reads.under_way.is_empty()) || reads.under_way.len() == READS_MAX {
            reads.finish().await;
        }
        let Some(partition) = shard.partition(part.partition) else {
            reads.portions[slot] = Some(Err(if shard.is_elsewhere(part.partition) {
                PartitionError::NotLeader
            } else {
                PartitionError::Gone
            }));
            continue;
        };
        let size_max = part.size_max.min(reads.left);
        if reads.left == ByteCount::ZERO || reads.is_spent {
            reads.put(slot, partition.nothing());
        } else if partition.is_in_memory(part.from) {
            let size_max = size_max.min(reads.shared_left);
            reads.put(
                slot,
                partition
                    .read(part.from, size_max, reads.checked_left)
                    .await,
            );
        } else {
            reads.left.0 -= size_max.0;
            let memory_max = reads.checked_left.min(size_max.max(BATCH_SIZE_MAX_DEFAULT));
            reads.checked_left.0 -= memory_max.0;
            let read =
                Box::pin(async move { partition.read(part.from, size_max, memory_max).await });
            reads.under_way.push((slot, (size_max, memory_max), read));
        }
        runtime::yield_if_due().await;
    }
    reads.finish().await;
    let portions = reads.portions.into_iter();
    portions
        .map(|portion| portion.expect("every part was read or refused"))
        .collect()
}

impl Reads<'_> {
    fn put(&mut self, slot: usize, portion: Result<PartitionData, PartitionError>) {
        if let Ok(portion) = &portion {
            // The first batch of a portion is whole, however large.
            self.left.0 = self.left.0.saturating_sub(portion.size.0);
            self.shared_left.0 = self.shared_left.0.saturating_sub(portion.memory().0);
            let is_spent = self.shared_left == ByteCount::ZERO
                || portion.needs_memory > ByteCount::ZERO
                || (portion.checked > ByteCount::ZERO && portion.checked >= self.checked_left);
            self.checked_left.0 = self.checked_left.0.saturating_sub(portion.checked.0);
            self.is_spent |= is_spent;
        }
        self.portions[slot] = Some(portion);
    }

    /// Waits for what is under way.
    async fn finish(&mut self) {
        let (mut places, mut reads) = (Vec::new(), Vec::new());
        for (slot, (size, memory), read) in self.under_way.drain(..) {
            self.left.0 += size.0;
            self.checked_left.0 += memory.0;
            places.push(slot);
            reads.push(read);
        }
        for (slot, portion) in places.into_iter().zip(runtime::join_all(reads).await) {
            self.put(slot, portion);
        }
    }
}

/// Waits until one of the partitions has more than the offset beside it, or is gone.
pub async fn any_has_data(shard: &Shard, parts: &[(TopicPartition, Offset)]) {
    let mut waits: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::with_capacity(parts.len());
    for &(partition, from) in parts {
        let Some(partition) = shard.partition(partition) else {
            return;
        };
        waits.push(Box::pin(async move { partition.has_data(from).await }));
    }
    first_of(waits).await;
}
