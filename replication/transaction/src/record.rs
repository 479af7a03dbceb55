//! The records of `__transaction_state`: Kafka's `TransactionLogKey` version 0 and
//! `TransactionLogValue` version 1, with one tagged field of ours. See
//! `docs/formats/transaction_record.md`.

use std::time::Duration;

use types::primitive::{CLASSIC, FLEXIBLE, Malformed, Reader, Writer};
use types::{
    EpochOffset, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, TimestampMs, TopicName,
    TransactionResult,
};

use crate::entry::UNKNOWN_LOCATION;
use crate::identity::{PartitionName, Partitions, Producer, Protocol, TransactionalId};
use crate::state::{Decider, Decision, Phase, Transaction, TransactionState};

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;

const TAG_NEXT_PRODUCER_ID: u32 = 1;
const TAG_PROTOCOL: u32 = 2;
const TAG_NEXT_PRODUCER_EPOCH: u32 = 3;
/// Kafka's tools skip tags that they do not know.
const TAG_EXTENSION: u32 = 10_000;

const HAS_REPLACED: u8 = 1;
const HAS_DECISION: u8 = 2;
const IS_COMMIT: u8 = 4;
const IS_COMPLETE: u8 = 8;
const IS_RENEWED: u8 = 16;

/// The deciders by their stored numbers.
const DECIDERS: [Decider; 4] = [
    Decider::V1,
    Decider::V1AfterV2Writes,
    Decider::V2,
    Decider::Coordinator,
];

/// The state of one transactional ID, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: TransactionalId,
    pub state: Option<Transaction>,
}

/// A record is truncated, has an invalid field, or has a version of a later release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the transaction record has an invalid {0}")]
pub struct DecodeError(&'static str);

impl From<Malformed> for DecodeError {
    fn from(_: Malformed) -> Self {
        Self("encoding")
    }
}

impl Record {
    pub fn key(&self) -> Vec<u8> {
        let id = self.id.as_str();
        let mut key = Writer::with_capacity(4 + id.len());
        key.int16(KEY_VERSION);
        key.str(id, CLASSIC);
        key.finish()
    }

    pub fn value(&self) -> Option<Vec<u8>> {
        self.state.as_ref().map(encode)
    }

    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, DecodeError> {
        let mut key = Reader::new(key);
        if key.int16()? != KEY_VERSION {
            return Err(DecodeError("key version"));
        }
        let id = key.str(CLASSIC).ok().filter(|_| key.remaining() == 0);
        let id = id.and_then(|id| id.parse().ok());
        Ok(Self {
            id: id.ok_or(DecodeError("transactional ID"))?,
            state: value.map(decode).transpose()?,
        })
    }
}

fn encode(state: &Transaction) -> Vec<u8> {
    // A Prepare record names the producer ID and epoch of its markers.
    let prepared = state.decision.as_ref();
    let prepared = prepared.filter(|_| state.phase == Phase::Prepare);
    let producer = prepared.map_or(state.producer, |decision| Producer {
        id: decision.producer.id,
        epoch: decision.marker_epoch,
    });
    let mut out = Writer::with_capacity(128);
    out.int16(VALUE_VERSION);
    put_producer(&mut out, producer);
    out.int32(i32::try_from(state.timeout.as_millis()).unwrap_or(i32::MAX));
    out.int8(state.state() as i8);
    if state.phase == Phase::Empty {
        out.nullable_length(None, FLEXIBLE);
    } else {
        let partitions = prepared.map_or(&state.partitions, |it| &it.partitions);
        put_partitions(&mut out, partitions);
    }
    out.int64(state.updated.0);
    out.int64(state.started.unwrap_or(TimestampMs::NONE).0);

    let is_replaced = producer != state.producer;
    let (next_id, next_epoch) = (state.producer.id.0, state.producer.epoch.0);
    let extension = encode_extension(state);
    let (next_id, next_epoch) = (next_id.to_be_bytes(), next_epoch.to_be_bytes());
    let is_v2 = state.protocol == Protocol::V2;
    out.tagged_fields(&[
        (TAG_NEXT_PRODUCER_ID, is_replaced.then_some(&next_id)),
        (TAG_PROTOCOL, is_v2.then_some(&[0, 2])),
        (TAG_NEXT_PRODUCER_EPOCH, is_replaced.then_some(&next_epoch)),
        (TAG_EXTENSION, (extension != [0]).then_some(&extension)),
    ]);
    out.finish()
}

fn encode_extension(state: &Transaction) -> Vec<u8> {
    let decision = state.decision.as_ref();
    let flag = |flag, is_set| if is_set { flag } else { 0 };
    let flags = flag(HAS_REPLACED, state.replaced.is_some())
        | flag(IS_RENEWED, state.is_renewed)
        | decision.map_or(0, |it| {
            HAS_DECISION
                | flag(IS_COMMIT, it.result == TransactionResult::Commit)
                | flag(IS_COMPLETE, it.is_complete)
        });
    let mut out = Writer::default();
    out.bytes(&[flags]);
    if let Some(replaced) = state.replaced {
        put_producer(&mut out, replaced);
    }
    let Some(decision) = decision else {
        return out.finish();
    };
    let decider = (0..).zip(DECIDERS).find(|&(_, it)| it == decision.by);
    out.varint(decider.expect("every decider is listed").0);
    put_producer(&mut out, decision.producer);
    out.int16(decision.marker_epoch.0);
    if state.phase != Phase::Prepare {
        out.int32(decision.at.epoch.get());
        out.int64(decision.at.offset.get());
        put_partitions(&mut out, &decision.partitions);
    }
    out.finish()
}

fn put_producer(out: &mut Writer, producer: Producer) {
    out.int64(producer.id.0);
    out.int16(producer.epoch.0);
}

fn put_partitions(out: &mut Writer, partitions: &Partitions) {
    let partitions: Vec<&PartitionName> = partitions.iter().collect();
    let topics = || partitions.chunk_by(|one, other| one.topic == other.topic);
    out.length(topics().count(), FLEXIBLE);
    for topic in topics() {
        out.str(topic[0].topic.as_str(), FLEXIBLE);
        out.length(topic.len(), FLEXIBLE);
        for partition in topic {
            out.int32(partition.index.get());
        }
        out.tagged_fields(&[]);
    }
}

fn decode(input: &[u8]) -> Result<Transaction, DecodeError> {
    use TransactionState as State;
    let input = &mut Reader::new(input);
    if input.int16()? != VALUE_VERSION {
        return Err(DecodeError("value version"));
    }
    let producer = get_producer(input)?;
    let timeout = u64::try_from(input.int32()?).map_err(|_| DecodeError("timeout"))?;
    let [shown] = input.array()?;
    let shown = *State::ALL
        .get(usize::from(shown))
        .ok_or(DecodeError("state"))?;
    let mut state = Transaction {
        producer,
        replaced: None,
        is_renewed: false,
        timeout: Duration::from_millis(timeout),
        phase: match shown {
            State::Empty => Phase::Empty,
            State::Ongoing => Phase::Ongoing,
            State::PrepareCommit | State::PrepareAbort => Phase::Prepare,
            State::CompleteCommit | State::CompleteAbort => Phase::Complete,
        },
        protocol: Protocol::V1,
        partitions: get_partitions(input)?,
        decision: None,
        updated: TimestampMs(input.int64()?),
        started: Some(TimestampMs(input.int64()?)).filter(|&it| it != TimestampMs::NONE),
    };
    for _ in 0..input.varint()? {
        let (tag, field) = input.next_tagged_field()?;
        let mut field = Reader::new(field);
        match tag {
            TAG_NEXT_PRODUCER_ID => state.producer.id.0 = field.int64()?,
            TAG_NEXT_PRODUCER_EPOCH => state.producer.epoch.0 = field.int16()?,
            TAG_PROTOCOL if field.int16()? >= 2 => state.protocol = Protocol::V2,
            TAG_EXTENSION => decode_extension(&mut field, &mut state)?,
            _ => {}
        }
    }
    let is_decided = matches!(state.phase, Phase::Prepare | Phase::Complete);
    if is_decided && (state.decision.is_none() || state.state() != shown) {
        return Err(DecodeError("decision"));
    }
    if input.remaining() > 0 {
        return Err(DecodeError("length"));
    }
    Ok(state)
}

fn decode_extension(input: &mut Reader<'_>, state: &mut Transaction) -> Result<(), DecodeError> {
    let [flags] = input.array()?;
    state.is_renewed = flags & IS_RENEWED != 0;
    if flags & HAS_REPLACED != 0 {
        state.replaced = Some(get_producer(input)?);
    }
    if flags & HAS_DECISION == 0 {
        return Ok(());
    }
    let by = *DECIDERS
        .get(input.varint()? as usize)
        .ok_or(DecodeError("decision"))?;
    let producer = get_producer(input)?;
    let marker_epoch = ProducerEpoch(input.int16()?);
    let (at, partitions) = if state.phase == Phase::Prepare {
        (UNKNOWN_LOCATION, std::mem::take(&mut state.partitions))
    } else {
        let epoch = LeaderEpoch::new(input.int32()?);
        let at = epoch.zip(Offset::new(input.int64()?));
        let (epoch, offset) = at.ok_or(DecodeError("decision"))?;
        (EpochOffset { epoch, offset }, get_partitions(input)?)
    };
    state.decision = Some(Decision {
        result: if flags & IS_COMMIT == 0 {
            TransactionResult::Abort
        } else {
            TransactionResult::Commit
        },
        by,
        producer,
        marker_epoch,
        partitions,
        at,
        is_complete: flags & IS_COMPLETE != 0,
    });
    Ok(())
}

fn get_producer(input: &mut Reader<'_>) -> Result<Producer, DecodeError> {
    Ok(Producer::new(input.int64()?, input.int16()?))
}

/// Reads partitions, grouped by topic. A null array counts as empty.
fn get_partitions(input: &mut Reader<'_>) -> Result<Partitions, DecodeError> {
    let mut partitions = Partitions::new();
    for _ in 0..input.nullable_count(FLEXIBLE, 1)?.unwrap_or(0) {
        let topic = input.str(FLEXIBLE)?.parse::<TopicName>();
        let topic = topic.map_err(|_| DecodeError("topic name"))?;
        for _ in 0..input.nullable_count(FLEXIBLE, 1)?.unwrap_or(0) {
            let index = PartitionIndex::new(input.int32()?);
            partitions.insert(PartitionName {
                topic: topic.clone(),
                index: index.ok_or(DecodeError("partition"))?,
            });
        }
        for _ in 0..input.varint()? {
            input.next_tagged_field()?;
        }
    }
    Ok(partitions)
}
