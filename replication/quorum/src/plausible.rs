//! Refuses messages that no member sends, where the library would stop the process.
//!
//! Members believe each other: one that lies can spoil the log, but not stop the others.

use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole};

use crate::error::MessageError;
use crate::log::Log;

/// The furthest that a message's term may be ahead. This keeps a single message from exhausting the
/// terms.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

pub(crate) fn check(
    raft: &Raft<Log>,
    message: &Message,
    has_unsynced: bool,
) -> Result<(), MessageError> {
    if message.term > raft.term + TERMS_AHEAD_MAX {
        return Err(MessageError::Implausible("a term far ahead"));
    }
    // A message from an earlier term is stale, and raft-rs ignores its content.
    if message.term < raft.term {
        return Ok(());
    }
    let last = raft.raft_log.last_index();
    let fault = match message.get_msg_type() {
        MessageType::MsgAppend if (message.index == 0) != (message.log_term == 0) => {
            "an append without a beginning"
        }
        MessageType::MsgAppendResponse
            if leads(raft, message) && message.index.max(message.reject_hint) > last =>
        {
            "an answer to more than there is"
        }
        // Votes are requested only after everything is synced.
        MessageType::MsgRequestVoteResponse
            if raft.state == StateRole::Candidate && message.term == raft.term && has_unsynced =>
        {
            "a vote that nobody asked for"
        }
        _ => return Ok(()),
    };
    Err(MessageError::Implausible(fault))
}

fn leads(raft: &Raft<Log>, message: &Message) -> bool {
    raft.state == StateRole::Leader && raft.term == message.term
}
