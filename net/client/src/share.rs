//! The deliveries and acknowledgements of a share group's member, without any I/O. See
//! [`crate::blocking::ShareConsumer`].

use std::collections::BTreeMap;
use std::sync::Arc;

use types::TopicId;
use wire::messages::share_acknowledge::{
    ACCEPT, AcknowledgementBatch, GAP, Partition, RELEASE, RENEW, Topic,
};
use wire::messages::share_fetch::PartitionResponse;
use wire::messages::topic::by_topic;

use crate::consumer::{ConsumedRecord, visit_records};
use crate::error::Error;

/// A topic ID and a partition index.
pub(crate) type PartitionId = (TopicId, i32);

/// A record that is locked for this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub record: ConsumedRecord,
    /// 1 for the first delivery.
    pub count: i16,
    topic_id: TopicId,
}

/// A member's verdict on a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    /// The record is delivered again, unless it has reached the group's delivery limit.
    Release,
}

/// The acknowledgements for one request: ranges of offsets, each with its type.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(BTreeMap<PartitionId, Vec<(i64, i64, i8)>>);

impl Acknowledgements {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, delivery: &Delivery, verdict: Verdict) {
        let kind = match verdict {
            Verdict::Accept => ACCEPT,
            Verdict::Release => RELEASE,
        };
        self.push(delivery, kind);
    }

    pub(crate) fn renew(&mut self, delivery: &Delivery) {
        self.push(delivery, RENEW);
    }

    pub(crate) fn has_renewal(&self) -> bool {
        self.0.values().flatten().any(|it| it.2 == RENEW)
    }

    fn push(&mut self, delivery: &Delivery, kind: i8) {
        let offset = delivery.record.offset.get();
        let id = (delivery.topic_id, delivery.record.partition);
        self.0.entry(id).or_default().push((offset, offset, kind));
    }

    /// Returns the acquired records of a response, and acknowledges the offsets without a record as
    /// gaps. Acknowledges nothing if a batch is corrupt.
    pub(crate) fn receive(
        &mut self,
        (topic_id, topic): (TopicId, &Arc<str>),
        response: &PartitionResponse,
    ) -> Result<Vec<Delivery>, Error> {
        let (partition, acquired) = (response.partition_index, &response.acquired_records);
        let Some(from) = acquired.first().map(|it| it.first_offset) else {
            return Ok(Vec::new());
        };
        let mut deliveries = Vec::new();
        let visited = visit_records((topic, partition), from, &response.records, |record| {
            let offset = record.offset.get();
            let range = acquired.get(acquired.partition_point(|it| it.last_offset < offset));
            let count = range
                .filter(|it| it.first_offset <= offset)
                .map(|it| it.delivery_count);
            deliveries.extend(count.map(|count| Delivery {
                record,
                count,
                topic_id,
            }));
        });
        visited.map_err(|fault| Error::Records {
            topic: topic.to_string(),
            partition,
            offset: from,
            fault,
        })?;
        let mut present = deliveries
            .iter()
            .map(|it| it.record.offset.get())
            .peekable();
        for range in acquired {
            let mut next = range.first_offset;
            let within = std::iter::from_fn(|| present.next_if(|it| *it <= range.last_offset));
            for offset in within.chain([range.last_offset.saturating_add(1)]) {
                if next < offset {
                    let ranges = self.0.entry((topic_id, partition)).or_default();
                    ranges.push((next, offset - 1, GAP));
                }
                next = offset.saturating_add(1);
            }
        }
        Ok(deliveries)
    }

    /// Returns the number of records that are accepted in a partition, and forgets the partition.
    pub(crate) fn take_accepted(&mut self, id: PartitionId) -> Option<u64> {
        let ranges = self.0.remove(&id)?;
        Some(ranges.iter().map(|it| u64::from(it.2 == ACCEPT)).sum())
    }

    /// Builds the topics of a request, which also lists the partitions in `added`.
    pub(crate) fn topics(&self, added: impl Iterator<Item = PartitionId>) -> Vec<Topic> {
        let mut all = BTreeMap::new();
        all.extend(added.map(|id| (id, Vec::new())));
        all.extend(self.0.iter().map(|(id, it)| (*id, batches(it.clone()))));
        let partitions = all.into_iter().map(|(id, acknowledgement_batches)| {
            let partition = Partition {
                partition_index: id.1,
                acknowledgement_batches,
            };
            (id.0, partition)
        });
        by_topic(partitions, |topic_id, partitions| Topic {
            topic_id,
            partitions,
        })
    }
}

fn batches(mut ranges: Vec<(i64, i64, i8)>) -> Vec<AcknowledgementBatch> {
    ranges.sort_unstable();
    let runs = ranges.chunk_by(|one, next| one.1 == next.0 - 1 && one.2 == next.2);
    let batch = |run: &[(i64, i64, i8)]| AcknowledgementBatch {
        first_offset: run[0].0,
        last_offset: run[run.len() - 1].1,
        acknowledge_types: vec![run[0].2],
    };
    runs.map(batch).collect()
}

#[cfg(test)]
mod tests {
    use record::{BatchBuilder, Compression, NewRecord, stamp};
    use types::{LeaderEpoch, Offset, TimestampMs};
    use wire::messages::share_fetch::AcquiredRecords;

    use super::*;

    /// Builds a response with records at offsets 10 to 13, of which some are acquired.
    fn response(acquired: &[(i64, i64, i16)]) -> PartitionResponse {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..4 {
            let record = NewRecord {
                timestamp: TimestampMs(1),
                key: None,
                value: Some(b"job"),
                headers: &[],
            };
            builder.push(&record).unwrap();
        }
        let mut batch = builder.build().unwrap().to_vec();
        stamp(&mut batch, Offset::new(10).unwrap(), LeaderEpoch::ZERO);
        let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        PartitionResponse {
            records: batch.into(),
            acquired_records: acquired.iter().map(range).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_ones_are_gaps() {
        let (mut acks, topic) = (Acknowledgements::default(), Arc::from("t"));
        let response = response(&[(8, 10, 2), (12, 20, 1)]);
        let deliveries = acks.receive((TopicId::ZERO, &topic), &response).unwrap();
        let got = deliveries
            .iter()
            .map(|it| (it.record.offset.get(), it.count));
        assert_eq!(got.collect::<Vec<_>>(), [(10, 2), (12, 1), (13, 1)]);
        acks.add(&deliveries[2], Verdict::Accept);
        acks.add(&deliveries[1], Verdict::Accept);
        acks.add(&deliveries[0], Verdict::Release);
        let topics = acks.topics([(TopicId::ZERO, 3)].into_iter());
        let sent = topics[0].partitions[0].acknowledgement_batches.iter();
        let sent = sent.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0]));
        let want = [
            (8, 9, GAP),
            (10, 10, RELEASE),
            (12, 13, ACCEPT),
            (14, 20, GAP),
        ];
        assert_eq!(sent.collect::<Vec<_>>(), want);
        assert_eq!(topics[0].partitions[1].partition_index, 3);
        assert_eq!(acks.take_accepted((TopicId::ZERO, 0)), Some(2));
    }

    #[test]
    fn a_corrupt_batch_is_not_acknowledged_as_a_gap() {
        let (mut acks, mut response) = (Acknowledgements::default(), response(&[(10, 13, 1)]));
        let mut bytes = response.records.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        response.records = bytes.into();
        let received = acks.receive((TopicId::ZERO, &Arc::from("t")), &response);
        assert!(received.is_err() && acks.is_empty());
    }
}
