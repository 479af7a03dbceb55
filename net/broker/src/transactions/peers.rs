//! Converts the fields of transaction RPCs.

use transaction::PartitionName;
use types::{
    EpochOffset, LeaderEpoch, Marker, Offset, PartitionIndex, ProducerEpoch, ProducerId,
    TransactionResult,
};
use wire::cluster::transactions as calls;

pub(super) fn marker_to_wire(marker: Marker) -> calls::Marker {
    calls::Marker {
        producer_id: marker.producer.0,
        producer_epoch: marker.epoch.0,
        committed: marker.result == TransactionResult::Commit,
        decision_epoch: marker.decision.map_or(-1, |at| at.epoch.get()),
        decision_offset: marker.decision.map_or(-1, |at| at.offset.get()),
    }
}

pub(super) fn marker_from_wire(marker: &calls::Marker) -> Option<Marker> {
    Some(Marker {
        producer: ProducerId(marker.producer_id),
        epoch: ProducerEpoch(marker.producer_epoch),
        result: result_of(marker.committed),
        decision: Some(location(marker.decision_epoch, marker.decision_offset)?),
    })
}

pub(super) fn result_of(is_committed: bool) -> TransactionResult {
    if is_committed {
        TransactionResult::Commit
    } else {
        TransactionResult::Abort
    }
}

pub(super) fn location(epoch: i32, offset: i64) -> Option<EpochOffset> {
    Some(EpochOffset {
        epoch: LeaderEpoch::new(epoch)?,
        offset: Offset::new(offset)?,
    })
}

pub(super) fn name_to_wire(name: &PartitionName) -> calls::NamedPartition {
    calls::NamedPartition {
        topic: name.topic.as_str().to_owned(),
        partition: name.index.get(),
    }
}

pub(super) fn name_from_wire(name: &calls::NamedPartition) -> Option<PartitionName> {
    Some(PartitionName {
        topic: name.topic.parse().ok()?,
        index: PartitionIndex::new(name.partition)?,
    })
}
