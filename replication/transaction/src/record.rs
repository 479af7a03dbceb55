//! The records of `__transaction_state`: Kafka's `TransactionLogKey` version 0 and
//! `TransactionLogValue` version 1, with one tagged field of ours. See
//! `docs/formats/transaction_record.md`.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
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

impl From<bytes::TryGetError> for DecodeError {
    fn from(_: bytes::TryGetError) -> Self {
        Self("length")
    }
}

impl Record {
    pub fn key(&self) -> Vec<u8> {
        let id = self.id.as_str().as_bytes();
        let mut key = Vec::with_capacity(4 + id.len());
        key.put_i16(KEY_VERSION);
        key.put_i16(i16::try_from(id.len()).expect("an ID fits in a key"));
        key.put_slice(id);
        key
    }

    pub fn value(&self) -> Option<Vec<u8>> {
        self.state.as_ref().map(encode)
    }

    pub fn decode(mut key: &[u8], value: Option<&[u8]>) -> Result<Self, DecodeError> {
        if key.try_get_i16()? != KEY_VERSION {
            return Err(DecodeError("key version"));
        }
        let length = usize::try_from(key.try_get_i16()?);
        let id = str::from_utf8(key).ok().filter(|id| Ok(id.len()) == length);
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
    let mut out = Vec::with_capacity(128);
    out.put_i16(VALUE_VERSION);
    put_producer(&mut out, producer);
    out.put_i32(i32::try_from(state.timeout.as_millis()).unwrap_or(i32::MAX));
    out.put_u8(state.state() as u8);
    if state.phase == Phase::Empty {
        put_varint(&mut out, 0);
    } else {
        let partitions = prepared.map_or(&state.partitions, |it| &it.partitions);
        put_partitions(&mut out, partitions);
    }
    out.put_i64(state.updated.0);
    out.put_i64(state.started.unwrap_or(TimestampMs::NONE).0);

    let is_replaced = producer != state.producer;
    let (next_id, next_epoch) = (state.producer.id.0, state.producer.epoch.0);
    let extension = encode_extension(state);
    let tags: [(u32, bool, &[u8]); 4] = [
        (TAG_NEXT_PRODUCER_ID, is_replaced, &next_id.to_be_bytes()),
        (TAG_PROTOCOL, state.protocol == Protocol::V2, &[0, 2]),
        (
            TAG_NEXT_PRODUCER_EPOCH,
            is_replaced,
            &next_epoch.to_be_bytes(),
        ),
        (TAG_EXTENSION, extension != [0], &extension),
    ];
    let present = tags.iter().filter(|(_, is_present, _)| *is_present);
    put_varint(&mut out, present.clone().count());
    for &(tag, _, bytes) in present {
        put_varint(&mut out, tag as usize);
        put_varint(&mut out, bytes.len());
        out.put_slice(bytes);
    }
    out
}

fn encode_extension(state: &Transaction) -> Vec<u8> {
    let mut out = vec![0];
    if let Some(replaced) = state.replaced {
        out[0] |= HAS_REPLACED;
        put_producer(&mut out, replaced);
    }
    let Some(decision) = &state.decision else {
        return out;
    };
    out[0] |= HAS_DECISION;
    if decision.result == TransactionResult::Commit {
        out[0] |= IS_COMMIT;
    }
    if decision.is_complete {
        out[0] |= IS_COMPLETE;
    }
    let decider = DECIDERS.iter().position(|&it| it == decision.by);
    put_varint(&mut out, decider.expect("every decider is listed"));
    put_producer(&mut out, decision.producer);
    out.put_i16(decision.marker_epoch.0);
    if state.phase != Phase::Prepare {
        out.put_i32(decision.at.epoch.get());
        out.put_i64(decision.at.offset.get());
        put_partitions(&mut out, &decision.partitions);
    }
    out
}

fn put_producer(out: &mut Vec<u8>, producer: Producer) {
    out.put_i64(producer.id.0);
    out.put_i16(producer.epoch.0);
}

fn put_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.put_u8(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.put_u8(value.to_le_bytes()[0]);
}

fn put_partitions(out: &mut Vec<u8>, partitions: &Partitions) {
    let partitions: Vec<&PartitionName> = partitions.iter().collect();
    let topics = || partitions.chunk_by(|one, other| one.topic == other.topic);
    put_varint(out, topics().count() + 1);
    for topic in topics() {
        let name = topic[0].topic.as_str();
        put_varint(out, name.len() + 1);
        out.put_slice(name.as_bytes());
        put_varint(out, topic.len() + 1);
        for partition in topic {
            out.put_i32(partition.index.get());
        }
        put_varint(out, 0);
    }
}

fn decode(mut input: &[u8]) -> Result<Transaction, DecodeError> {
    use TransactionState as State;
    let input = &mut input;
    if input.try_get_i16()? != VALUE_VERSION {
        return Err(DecodeError("value version"));
    }
    let producer = get_producer(input)?;
    let timeout = u64::try_from(input.try_get_i32()?).map_err(|_| DecodeError("timeout"))?;
    let shown = State::ALL.get(usize::from(input.try_get_u8()?));
    let shown = *shown.ok_or(DecodeError("state"))?;
    let mut state = Transaction {
        producer,
        replaced: None,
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
        updated: TimestampMs(input.try_get_i64()?),
        started: Some(TimestampMs(input.try_get_i64()?)).filter(|&it| it != TimestampMs::NONE),
    };
    for_each_tag(input, |tag, mut field| {
        match tag {
            TAG_NEXT_PRODUCER_ID => state.producer.id.0 = field.try_get_i64()?,
            TAG_NEXT_PRODUCER_EPOCH => state.producer.epoch.0 = field.try_get_i16()?,
            TAG_PROTOCOL if field.try_get_i16()? >= 2 => state.protocol = Protocol::V2,
            TAG_EXTENSION => decode_extension(&mut field, &mut state)?,
            _ => {}
        }
        Ok(())
    })?;
    let is_decided = matches!(state.phase, Phase::Prepare | Phase::Complete);
    if is_decided && (state.decision.is_none() || state.state() != shown) {
        return Err(DecodeError("decision"));
    }
    if !input.is_empty() {
        return Err(DecodeError("length"));
    }
    Ok(state)
}

fn decode_extension(input: &mut &[u8], state: &mut Transaction) -> Result<(), DecodeError> {
    let flags = input.try_get_u8()?;
    if flags & HAS_REPLACED != 0 {
        state.replaced = Some(get_producer(input)?);
    }
    if flags & HAS_DECISION == 0 {
        return Ok(());
    }
    let by = *DECIDERS
        .get(get_varint(input)?)
        .ok_or(DecodeError("decision"))?;
    let producer = get_producer(input)?;
    let marker_epoch = ProducerEpoch(input.try_get_i16()?);
    let (at, partitions) = if state.phase == Phase::Prepare {
        (UNKNOWN_LOCATION, std::mem::take(&mut state.partitions))
    } else {
        let epoch = LeaderEpoch::new(input.try_get_i32()?);
        let at = epoch.zip(Offset::new(input.try_get_i64()?));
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

fn get_producer(input: &mut &[u8]) -> Result<Producer, DecodeError> {
    Ok(Producer::new(input.try_get_i64()?, input.try_get_i16()?))
}

fn get_varint(input: &mut &[u8]) -> Result<usize, DecodeError> {
    let mut value = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.try_get_u8()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(DecodeError("varint"))
}

/// Reads the length of a compact array or string. Null counts as empty.
fn get_length(input: &mut &[u8]) -> Result<usize, DecodeError> {
    Ok(get_varint(input)?.saturating_sub(1))
}

fn get_bytes<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8], DecodeError> {
    input.split_off(..length).ok_or(DecodeError("length"))
}

fn get_partitions(input: &mut &[u8]) -> Result<Partitions, DecodeError> {
    let mut partitions = Partitions::new();
    for _ in 0..get_length(input)? {
        let length = get_length(input)?;
        let name = str::from_utf8(get_bytes(input, length)?).ok();
        let topic = name.and_then(|name| name.parse::<TopicName>().ok());
        let topic = topic.ok_or(DecodeError("topic name"))?;
        for _ in 0..get_length(input)? {
            let index = PartitionIndex::new(input.try_get_i32()?);
            partitions.insert(PartitionName {
                topic: topic.clone(),
                index: index.ok_or(DecodeError("partition"))?,
            });
        }
        for_each_tag(input, |_, _| Ok(()))?;
    }
    Ok(partitions)
}

fn for_each_tag(
    input: &mut &[u8],
    mut visit: impl FnMut(u32, &[u8]) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    for _ in 0..get_varint(input)? {
        let tag = u32::try_from(get_varint(input)?).map_err(|_| DecodeError("tag"))?;
        let length = get_varint(input)?;
        visit(tag, get_bytes(input, length)?)?;
    }
    Ok(())
}
