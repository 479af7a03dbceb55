//! Fuzzes the messages between quorum members. No message may crash a member, in any state.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorum::{Member, Output, Write};
use types::VoterId;
use types::quorum::LogContent;

/// The positions of the checksum and the recipient.
const CRC: std::ops::Range<usize> = 4..8;
const TO: std::ops::Range<usize> = 8..16;

// The input is a sequence of length-prefixed messages.
fuzz_target!(|input: &[u8]| {
    let voter = |number| VoterId::from_number(number).expect("the voter ID is not zero");
    let mut three = LogContent::founded_by(voter(1));
    three
        .snapshot
        .membership
        .voters
        .extend([voter(2), voter(3)]);
    for content in [
        LogContent::default(),
        LogContent::founded_by(voter(1)),
        three,
    ] {
        let mut member = Member::open(voter(1), content);
        let mut rest = input;
        while let Some((&[low, high], tail)) = rest.split_first_chunk() {
            let length = usize::from(u16::from_le_bytes([low, high])).min(tail.len());
            let (message, tail) = tail.split_at(length);
            rest = tail;
            let mut message = message.to_vec();
            // Fix the recipient and the checksum, which the fuzzer cannot guess, so that it reaches
            // the checks after them.
            if message.len() >= TO.end {
                message[TO].copy_from_slice(&voter(1).get().to_le_bytes());
                message[CRC].fill(0);
                let crc = crc32c::crc32c(&message);
                message[CRC].copy_from_slice(&crc.to_le_bytes());
            }
            let from = voter(2 + u64::from(low) % 2);
            if member.receive(from, &message).is_err() {
                member.tick();
            }
            for output in member.outputs() {
                if let Output::Write(Write { write_id, .. }) | Output::Install(write_id, _) = output
                {
                    member.persisted(write_id);
                }
            }
        }
    }
});
