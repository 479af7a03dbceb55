//! Checks the records of a group's dead-letter topic.

use std::collections::BTreeSet;

use record::{Batches, Record, Records};

use super::dead_letters::PARTITION_COUNT;
use super::group::Group;
use crate::scenarios::transactions::topics::Partition;

/// The source partition and offset of each dead letter, and the number in its value if it has one.
pub(super) type Copies = BTreeSet<(Partition, i64, Option<usize>)>;

/// Checks and adds the records of one partition of the topic. Returns the offset after them.
pub(super) fn collect(
    group: &Group,
    index: i32,
    bytes: &[u8],
    copies: &mut Copies,
) -> Result<Option<i64>, String> {
    let mut end = None;
    for batch in Batches::new(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        for record in Records::new(batch.header(), batch.body()) {
            let record = record.map_err(|error| error.to_string())?;
            let wrong = || format!("partition {index} has the wrong dead letter {record:?}");
            copies.insert(check(group, index, &record).ok_or_else(wrong)?);
            end = Some(record.offset.get() + 1);
        }
    }
    Ok(end)
}

fn check(
    group: &Group,
    index: i32,
    record: &Record<'_>,
) -> Option<(Partition, i64, Option<usize>)> {
    let header = |name: &str| {
        let key = format!("__dlq.errors.{name}");
        let found = record.headers.clone().find(|it| it.key == key.as_bytes());
        str::from_utf8(found?.value?).ok()
    };
    let source = (header("topic")?, header("partition")?.parse().ok()?);
    let partition = group.partitions().into_iter().find(|it| *it == source)?;
    let offset = header("offset")?.parse().ok()?;
    let count: i16 = header("delivery.count")?.parse().ok()?;
    let limit = group.choices.delivery_limit;
    let has_cause = match header("message")? {
        "Offset rejected by client." => {
            (1..=limit).contains(&count) && group.rejected.borrow().contains(&(partition, offset))
        }
        "Offset delivery count exceeded the threshold." => count == limit,
        _ => false,
    };
    let number = record.value.and_then(<[u8]>::first_chunk);
    let is_right = has_cause
        && partition.1 % PARTITION_COUNT == index
        && header("group")? == group.name()
        && (number.is_none() || group.choices.dead_letters?.copies_records);
    is_right.then(|| {
        (
            partition,
            offset,
            number.map(|it| usize::from_be_bytes(*it)),
        )
    })
}
