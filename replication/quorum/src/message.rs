//! Encodes, decodes and validates the messages between members.
//!
//! A message is a 64-byte header, [`RawMessage`], followed by a body for appends and snapshots.
//! Integers are little-endian, and unused fields are zero.
//!
//! | message | body (sizes in bytes) |
//! |---|---|
//! | append | for each entry: term (8), kind (4; 0 is data, 1 is a membership change), length (4) and data. Indexes continue from the header's |
//! | snapshot | length of the membership (8), membership, state |
//!
//! In version 2, the sender's [`Lineage`] lies between the header and the body: its commit index
//! (8), the length of the list (8) and a list of term IDs. Only a member whose log has term IDs
//! sends it, except to report a fork.
//!
//! The protobuf codec of raft-rs is never used on the wire.

use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use raft::{Raft, StateRole};
use types::limits::FRAME_SIZE_MAX;
use types::quorum::{EntryId, EntryKind, Membership, TermStart};
use types::{ByteCount, VoterId};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::change::decode_changes;
use crate::convert::{
    entry_data, entry_kind, entry_to_raft, membership_from_raft, membership_to_raft,
};
use crate::error::MessageError;
use crate::lineage::Lineage;
use crate::log::Log;
use crate::run::Generations;

/// The maximum message size, chosen so that a message fits in one frame between nodes.
pub const MESSAGE_SIZE_MAX: ByteCount = FRAME_SIZE_MAX;

const VERSION: u8 = 1;
const VERSION_LINEAGE: u8 = 2;

/// The context that raft-rs gives a vote request during a leadership transfer. Such a request
/// overrides the leader's lease.
const TRANSFER: &[u8] = b"CampaignTransfer";

/// The limit for indexes and terms. Real values stay far below it, and the sum of two cannot
/// overflow.
const NUMBER_MAX: u64 = 1 << 62;

const IS_REJECTED: u8 = 1;
const IS_TRANSFER: u8 = 2;
/// Set on a heartbeat or heartbeat response whose `extra` field is a read ID.
const HAS_READ: u8 = 4;
const IS_UNVERIFIED: u8 = 8;
const IS_LINEAGE_PARTIAL: u8 = 16;
const IS_FROM_LEADER: u8 = 32;
const IS_IN_DOUBT: u8 = 64;

/// The message that reports a fork. raft-rs never sends or receives this type.
pub(crate) const FORK_NOTICE: MessageType = MessageType::MsgUnreachable;

/// What a message says about its sender, in addition to Raft's fields. Earlier releases neither
/// send nor read any of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sender {
    pub(crate) lineage: Option<Lineage>,
    /// Sent with votes and vote requests until the member has caught up.
    pub(crate) generations: Option<Generations>,
    /// Whether the member votes without having seen the logs of all other voters.
    pub(crate) is_unverified: bool,
    pub(crate) is_leader: bool,
    /// Whether the sender leads, but has not heard from a majority for a while.
    pub(crate) is_in_doubt: bool,
}

pub(crate) fn is_about_votes(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestVoteResponse
    )
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawMessage {
    version: u8,
    kind: u8,
    flags: u8,
    reserved: u8,
    /// The CRC-32C of the message, computed with this field set to zero.
    crc: U32,
    to: U64,
    term: U64,
    log_term: U64,
    index: U64,
    commit: U64,
    commit_term: U64,
    /// The hint of a rejected append, a read ID, or a voter's [`Generations`].
    extra: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawEntry {
    term: U64,
    kind: U32,
    length: U32,
}

/// The message types, in the order of their wire numbers, starting at 1.
const KINDS: [MessageType; 11] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
    FORK_NOTICE,
];

/// Encodes a message. Returns `None` if it is too large or its type is never sent.
pub(crate) fn encode(message: &Message, sender: &Sender) -> Option<Vec<u8>> {
    let kind = message.get_msg_type();
    let number = KINDS.iter().position(|&known| known == kind)? + 1;
    let mut raw = RawMessage::new_zeroed();
    raw.version = VERSION;
    raw.kind = u8::try_from(number).ok()?;
    raw.to = message.to.into();
    raw.term = message.term.into();
    raw.log_term = message.log_term.into();
    raw.index = message.index.into();
    raw.commit = message.commit.into();
    raw.commit_term = message.commit_term.into();
    raw.extra = message.reject_hint.into();
    if message.reject {
        raw.flags |= IS_REJECTED;
    }
    if message.context == TRANSFER {
        raw.flags |= IS_TRANSFER;
    } else if let Ok(read) = <[u8; 8]>::try_from(&message.context[..]) {
        raw.flags |= HAS_READ;
        raw.extra = read.into();
    }
    let mut bytes = raw.as_bytes().to_vec();
    encode_sender(sender, &mut raw, &mut bytes);
    match kind {
        MessageType::MsgAppend => {
            for entry in message.get_entries() {
                encode_entry(entry, &mut bytes)?;
            }
        }
        MessageType::MsgSnapshot => {
            let snapshot = message.get_snapshot();
            let metadata = snapshot.get_metadata();
            raw.log_term = metadata.term.into();
            raw.index = metadata.index.into();
            let membership = membership_from_raft(metadata.get_conf_state()).encode();
            bytes.extend(ByteCount::of(&membership).0.to_le_bytes());
            bytes.extend(membership);
            bytes.extend_from_slice(&snapshot.data);
        }
        _ => {}
    }
    bytes[..size_of::<RawMessage>()].copy_from_slice(raw.as_bytes());
    if ByteCount::of(&bytes) > MESSAGE_SIZE_MAX {
        return None;
    }
    seal(&mut bytes);
    Some(bytes)
}

fn encode_sender(sender: &Sender, raw: &mut RawMessage, bytes: &mut Vec<u8>) {
    let flag = |is_set: bool, flag| if is_set { flag } else { 0 };
    raw.flags |= flag(sender.is_unverified, IS_UNVERIFIED) | flag(sender.is_leader, IS_FROM_LEADER);
    raw.flags |= flag(sender.is_in_doubt, IS_IN_DOUBT);
    if let Some(generations) = sender.generations {
        raw.extra = generations.to_bits().into();
    }
    if let Some(lineage) = &sender.lineage {
        raw.version = VERSION_LINEAGE;
        raw.flags |= flag(lineage.is_partial, IS_LINEAGE_PARTIAL);
        let starts = TermStart::encode_list(&lineage.starts);
        bytes.extend(lineage.committed.to_le_bytes());
        bytes.extend(ByteCount::of(&starts).0.to_le_bytes());
        bytes.extend(starts);
    }
}

fn encode_entry(entry: &Entry, bytes: &mut Vec<u8>) -> Option<()> {
    let data = entry_data(entry);
    let kind: u32 = match entry_kind(entry) {
        EntryKind::Data => 0,
        EntryKind::Membership => 1,
    };
    let raw = RawEntry {
        term: entry.term.into(),
        kind: kind.into(),
        length: u32::try_from(data.len()).ok()?.into(),
    };
    bytes.extend_from_slice(raw.as_bytes());
    bytes.extend_from_slice(data);
    Some(())
}

/// The position of the checksum in the header.
const CRC: std::ops::Range<usize> = 4..8;

/// Writes the checksum into an encoded message.
fn seal(bytes: &mut [u8]) {
    let crc = crc32c::crc32c(bytes);
    bytes[CRC].copy_from_slice(&crc.to_le_bytes());
}

/// Decodes a message that `from` sent to `to`.
pub(crate) fn decode(
    from: VoterId,
    to: VoterId,
    bytes: &[u8],
) -> Result<(Message, Sender), MessageError> {
    if ByteCount::of(bytes) > MESSAGE_SIZE_MAX {
        return Err(MessageError::TooLarge { size: bytes.len() });
    }
    let (raw, body) =
        RawMessage::read_from_prefix(bytes).map_err(|_| MessageError::Malformed("header"))?;
    if ![VERSION, VERSION_LINEAGE].contains(&raw.version) {
        return Err(MessageError::UnknownVersion { found: raw.version });
    }
    let covered = RawMessage {
        crc: 0.into(),
        ..raw
    };
    let crc = crc32c::crc32c_append(crc32c::crc32c(covered.as_bytes()), body);
    if raw.crc.get() != crc {
        return Err(MessageError::Malformed("checksum"));
    }
    if raw.to.get() != to.get() || from == to {
        let (Some(wanted), found) = (VoterId::from_number(raw.to.get()), to) else {
            return Err(MessageError::Malformed("receiver"));
        };
        return Err(MessageError::Misdirected { wanted, found });
    }
    let numbers = [
        raw.term,
        raw.log_term,
        raw.index,
        raw.commit,
        raw.commit_term,
    ];
    if numbers.iter().any(|number| number.get() > NUMBER_MAX) || raw.term.get() == 0 {
        return Err(MessageError::Malformed("number"));
    }
    let (lineage, body) = decode_lineage(&raw, body).ok_or(MessageError::Malformed("lineage"))?;
    let message = decode_kind(from, &raw, body)?;
    let generations = Generations::from_bits(raw.extra.get());
    let sender = Sender {
        lineage,
        generations: generations.filter(|_| is_about_votes(message.get_msg_type())),
        is_unverified: raw.flags & IS_UNVERIFIED != 0,
        is_leader: raw.flags & IS_FROM_LEADER != 0,
        is_in_doubt: raw.flags & IS_IN_DOUBT != 0,
    };
    Ok((message, sender))
}

/// Splits the lineage off the body. Returns `None` if it is malformed.
fn decode_lineage<'a>(raw: &RawMessage, body: &'a [u8]) -> Option<(Option<Lineage>, &'a [u8])> {
    if raw.version == VERSION {
        return Some((None, body));
    }
    let ([committed, length], rest) = <[U64; 2]>::read_from_prefix(body).ok()?;
    let (starts, rest) = rest.split_at_checked(usize::try_from(length.get()).ok()?)?;
    let lineage = Lineage {
        committed: committed.get(),
        starts: TermStart::decode_list(starts)?,
        is_partial: raw.flags & IS_LINEAGE_PARTIAL != 0,
    };
    Some((Some(lineage), rest))
}

fn decode_kind(from: VoterId, raw: &RawMessage, body: &[u8]) -> Result<Message, MessageError> {
    let kind = usize::from(raw.kind).checked_sub(1);
    let kind = kind.and_then(|position| KINDS.get(position));
    let kind = *kind.ok_or(MessageError::Malformed("kind"))?;
    let mut message = Message {
        from: from.get(),
        to: raw.to.get(),
        term: raw.term.get(),
        log_term: raw.log_term.get(),
        index: raw.index.get(),
        commit: raw.commit.get(),
        commit_term: raw.commit_term.get(),
        reject: raw.flags & IS_REJECTED != 0,
        ..Default::default()
    };
    message.set_msg_type(kind);
    match kind {
        MessageType::MsgAppend => message.entries = decode_entries(raw, body)?.into(),
        MessageType::MsgSnapshot => {
            message.set_snapshot(decode_snapshot(raw, body)?);
            (message.log_term, message.index) = (0, 0);
        }
        _ if !body.is_empty() => return Err(MessageError::Malformed("end")),
        MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse
            if raw.flags & HAS_READ != 0 =>
        {
            message.context = raw.extra.as_bytes().to_vec().into();
        }
        MessageType::MsgRequestVote if raw.flags & IS_TRANSFER != 0 => {
            message.context = TRANSFER.into();
        }
        MessageType::MsgAppendResponse if message.reject => {
            message.reject_hint = raw.extra.get().min(NUMBER_MAX);
        }
        _ => {}
    }
    Ok(message)
}

fn decode_entries(raw: &RawMessage, mut body: &[u8]) -> Result<Vec<Entry>, MessageError> {
    let malformed = MessageError::Malformed("entry");
    let mut last = EntryId {
        term: raw.log_term.get(),
        index: raw.index.get(),
    };
    let mut entries = Vec::new();
    while !body.is_empty() {
        let (entry, rest) = RawEntry::read_from_prefix(body).map_err(|_| malformed)?;
        let length = ByteCount(entry.length.get().into()).as_usize();
        let (data, rest) = rest.split_at_checked(length).ok_or(malformed)?;
        body = rest;
        let kind = match entry.kind.get() {
            0 => EntryKind::Data,
            1 if decode_changes(data).is_some() => EntryKind::Membership,
            _ => return Err(malformed),
        };
        let id = EntryId {
            term: entry.term.get(),
            index: last.index + 1,
        };
        // Terms never decrease and cannot exceed the sender's term.
        if id.term < last.term.max(1) || id.term > raw.term.get() {
            return Err(malformed);
        }
        last = id;
        entries.push(entry_to_raft(id, kind, data.to_vec()));
    }
    Ok(entries)
}

fn decode_snapshot(raw: &RawMessage, body: &[u8]) -> Result<Snapshot, MessageError> {
    let malformed = MessageError::Malformed("snapshot");
    let (length, rest) = body.split_first_chunk().ok_or(malformed)?;
    let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| malformed)?;
    let (membership, state) = rest.split_at_checked(length).ok_or(malformed)?;
    let membership = Membership::decode(membership).filter(Membership::is_valid);
    let membership = membership.ok_or(malformed)?;
    let (term, index) = (raw.log_term.get(), raw.index.get());
    if term == 0 || term > raw.term.get() || index == 0 {
        return Err(malformed);
    }
    let mut snapshot = Snapshot {
        data: state.to_vec().into(),
        ..Default::default()
    };
    let metadata = snapshot.mut_metadata();
    (metadata.term, metadata.index) = (term, index);
    metadata.set_conf_state(membership_to_raft(&membership));
    Ok(snapshot)
}

/// The furthest that a message's term may be ahead. This keeps a single message from exhausting the
/// terms.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// Rejects messages that no correct member sends and that would make raft-rs panic.
///
/// Members trust each other. A malicious one can corrupt the log, but cannot cause a panic.
pub(crate) fn validate(
    raft: &Raft<Log>,
    message: &Message,
    has_unsynced: bool,
) -> Result<(), MessageError> {
    if message.term > raft.term + TERMS_AHEAD_MAX {
        return Err(MessageError::Invalid("the term is too far ahead"));
    }
    // A message from an earlier term is stale, and raft-rs ignores its content.
    if message.term < raft.term {
        return Ok(());
    }
    let reason = match message.get_msg_type() {
        MessageType::MsgAppend if (message.index == 0) != (message.log_term == 0) => {
            "the append has an invalid previous entry"
        }
        // Votes are requested only after everything is synced.
        MessageType::MsgRequestVoteResponse
            if raft.state == StateRole::Candidate && message.term == raft.term && has_unsynced =>
        {
            "the vote was not requested"
        }
        _ => return Ok(()),
    };
    Err(MessageError::Invalid(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Change, encode_changes};

    fn voter(number: u64) -> VoterId {
        VoterId::from_number(number).unwrap()
    }

    fn message(kind: MessageType) -> Message {
        let mut message = Message {
            from: 1,
            to: 2,
            term: 9,
            ..Default::default()
        };
        message.set_msg_type(kind);
        match kind {
            MessageType::MsgAppend => {
                (message.log_term, message.index, message.commit) = (7, 20, 19);
                let change = encode_changes(&[Change::AddLearner(voter(3))]);
                let id = |term, index| EntryId { term, index };
                message.entries = vec![
                    entry_to_raft(id(7, 21), EntryKind::Data, b"a topic".to_vec()),
                    entry_to_raft(id(9, 22), EntryKind::Membership, change),
                    entry_to_raft(id(9, 23), EntryKind::Data, Vec::new()),
                ]
                .into();
            }
            MessageType::MsgAppendResponse => {
                (message.reject, message.index, message.reject_hint) = (true, 20, 12);
                (message.log_term, message.commit) = (5, 11);
            }
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => {
                message.commit = 3;
                message.context = 77_u64.to_le_bytes().to_vec().into();
            }
            MessageType::MsgSnapshot => {
                let mut snapshot = Snapshot {
                    data: b"topics".to_vec().into(),
                    ..Default::default()
                };
                let metadata = snapshot.mut_metadata();
                (metadata.term, metadata.index) = (8, 100);
                let membership = Membership {
                    voters: [voter(1), voter(2)].into(),
                    outgoing: [voter(1)].into(),
                    ..Membership::default()
                };
                metadata.set_conf_state(membership_to_raft(&membership));
                message.set_snapshot(snapshot);
            }
            _ => {
                (message.index, message.log_term, message.commit) = (4, 3, 2);
                message.commit_term = 1;
                if kind == MessageType::MsgRequestVote {
                    message.context = TRANSFER.into();
                }
            }
        }
        message
    }

    #[test]
    fn every_message_type_round_trips() {
        for kind in KINDS {
            let sent = message(kind);
            let entry = EntryId { term: 7, index: 3 };
            let generations = Generations {
                current: 5,
                registered: 3,
            };
            let described = Sender {
                lineage: Some(Lineage {
                    committed: 19,
                    starts: vec![TermStart { entry, id: 99 }],
                    is_partial: true,
                }),
                generations: is_about_votes(kind).then_some(generations),
                is_unverified: true,
                is_leader: true,
                is_in_doubt: true,
            };
            for (version, sender) in [(1, Sender::default()), (2, described)] {
                let bytes = encode(&sent, &sender).unwrap();
                assert_eq!(bytes[0], version);
                assert_eq!(
                    decode(voter(1), voter(2), &bytes),
                    Ok((sent.clone(), sender))
                );
            }
        }
    }

    #[test]
    fn forwarded_requests_are_not_encoded() {
        for kind in [MessageType::MsgPropose, MessageType::MsgReadIndex] {
            assert_eq!(encode(&message(kind), &Sender::default()), None);
        }
    }

    #[test]
    fn decreasing_terms_and_invalid_memberships_are_rejected() {
        let refused = |sent: &Message| {
            let bytes = encode(sent, &Sender::default()).unwrap();
            decode(voter(1), voter(2), &bytes).unwrap_err()
        };
        let mut append = message(MessageType::MsgAppend);
        append.mut_entries()[1].term = 6;
        assert_eq!(refused(&append), MessageError::Malformed("entry"));
        let mut snapshot = message(MessageType::MsgSnapshot);
        let members = snapshot.mut_snapshot().mut_metadata().mut_conf_state();
        members.learners = vec![1];
        assert_eq!(refused(&snapshot), MessageError::Malformed("snapshot"));
    }
}
