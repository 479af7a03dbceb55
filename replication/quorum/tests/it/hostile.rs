//! Tests that malformed and invalid messages never cause a panic.

use quorum::{MESSAGE_SIZE_MAX, Member, MessageError, Output, Role, Write};
use types::VoterId;
use types::quorum::{LogContent, Membership};

use crate::support::{Cluster, founded_by, voter, voters};
use rng::Rng;

/// The position of the checksum in a message.
const CRC: std::ops::Range<usize> = 4..8;

fn seal(message: &mut [u8]) {
    message[CRC].fill(0);
    let crc = crc32c::crc32c(message);
    message[CRC].copy_from_slice(&crc.to_le_bytes());
}

fn three_voters() -> Membership {
    Membership {
        voters: voters([1, 2, 3]),
        ..Membership::default()
    }
}

/// Captures messages of every type from a quorum of three voters and a new learner.
fn messages() -> Vec<(VoterId, VoterId, Vec<u8>)> {
    [false, true].into_iter().flat_map(capture).collect()
}

fn capture(has_term_ids: bool) -> Vec<(VoterId, VoterId, Vec<u8>)> {
    let mut cluster = Cluster::new(&three_voters());
    if has_term_ids {
        cluster.enable_term_ids();
    }
    cluster.tick(30);
    let leader = cluster.leader();
    for number in 0..3 {
        let member = cluster.members.get_mut(&leader).unwrap();
        member.propose(vec![number; 30]).unwrap();
        cluster.settle(leader);
    }
    let member = cluster.members.get_mut(&leader).unwrap();
    member.read().unwrap();
    let change = quorum::Change::AddLearner(voter(4));
    member.change(&[change]).unwrap();
    let new_member = Member::open(voter(4), LogContent::default());
    cluster.members.insert(voter(4), new_member);
    cluster.settle(leader);
    cluster.tick(10);
    let other = voter(if leader == voter(1) { 2 } else { 1 });
    let member = cluster.members.get_mut(&leader).unwrap();
    member.transfer_leadership(other);
    cluster.settle(leader);
    cluster.sent
}

#[test]
fn truncated_and_corrupt_messages_are_rejected() {
    let messages = messages();
    let mut kinds: Vec<u8> = messages.iter().map(|(.., bytes)| bytes[1]).collect();
    kinds.sort_unstable();
    kinds.dedup();
    assert_eq!(kinds, (1..=10).collect::<Vec<_>>(), "every kind is sent");
    for (from, to, message) in messages {
        let mut member = Member::open(to, founded_by(three_voters()));
        for length in 0..message.len() {
            assert!(member.receive(from, &message[..length]).is_err());
        }
        for bit in 0..message.len() * 8 {
            let mut changed = message.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(member.receive(from, &changed).is_err(), "bit {bit}");
        }
    }
}

#[test]
fn a_message_for_a_replaced_directory_is_rejected() {
    let (from, to, message) = messages().swap_remove(0);
    let mut member = Member::open(voter(9), LogContent::default());
    let wrong = MessageError::Misdirected {
        wanted: to,
        found: voter(9),
    };
    assert_eq!(member.receive(from, &message), Err(wrong));
}

#[test]
fn unknown_versions_and_oversized_messages_are_rejected() {
    let mut member = Member::open(voter(1), founded_by(three_voters()));
    let mut message = vec![0; 64];
    message[0] = 3;
    let unknown = MessageError::UnknownVersion { found: 3 };
    assert_eq!(member.receive(voter(2), &message), Err(unknown));
    let size = MESSAGE_SIZE_MAX.as_usize() + 1;
    let large = MessageError::TooLarge { size };
    assert_eq!(member.receive(voter(2), &vec![0; size]), Err(large));
}

/// Replaces random fields of a message with edge-case values, and fixes the checksum.
fn mutate(message: &mut Vec<u8>, to: VoterId, rng: &mut Rng) {
    let (numbers, version) = (message.len() / 8, message[0]);
    for _ in 0..rng.within(0..4) {
        let position = rng.pick_of(0..numbers).unwrap() * 8;
        let number = match rng.within(0..6) {
            0 => rng.within(0..8),
            1 => (1 << 62) - rng.within(0..2),
            2 => u64::MAX,
            3 => rng.within(1..6) << 32,
            4 => rng.bits(),
            _ => u64::from_le_bytes(message[position..position + 8].try_into().unwrap())
                .wrapping_add(1),
        };
        message[position..position + 8].copy_from_slice(&number.to_le_bytes());
    }
    if rng.percent(5) {
        message.truncate(rng.pick_of(8..=message.len()).unwrap());
    }
    // Keep the version and the receiver valid, or the message would be rejected immediately.
    // Sometimes change the type.
    message[0] = version;
    if rng.percent(30) {
        message[1] = u8::try_from(rng.within(1..12)).unwrap();
    }
    if let Some(position) = message.get_mut(8..16) {
        position.copy_from_slice(&to.get().to_le_bytes());
    }
    seal(message);
}

/// Completes most of a member's writes, to simulate a slow disk, and discards its other outputs.
fn execute_outputs(member: &mut Member, rng: &mut Rng) {
    let mut outputs = member.outputs();
    while let Some(output) = outputs.pop() {
        match output {
            Output::Write(Write { write_id, .. }) | Output::Install(write_id, _)
                if rng.percent(80) =>
            {
                member.persisted(write_id);
                outputs.extend(member.outputs());
            }
            _ => {}
        }
    }
}

#[test]
fn mutated_messages_never_panic() {
    let messages = messages();
    let (mut leaders, mut accepted) = (0, 0);
    for seed in 0..3_000 {
        let mut rng = Rng::new(seed);
        let (id, content) = match seed % 3 {
            0 => (voter(1), founded_by(three_voters())),
            1 => (voter(4), LogContent::default()),
            _ => (voter(1), LogContent::founded_by(voter(1))),
        };
        let mut member = Member::open(id, content);
        for _ in 0..rng.within(10..100) {
            let (from, _, message) = rng.pick_of(&messages).unwrap();
            let mut message = message.clone();
            mutate(&mut message, id, &mut rng);
            accepted += u64::from(member.receive(*from, &message).is_ok());
            if rng.percent(20) {
                member.tick();
            }
            if member.role() == Role::Leader {
                leaders += 1;
                // The proposal may be rejected.
                let _proposed = member.propose(vec![1]);
            }
            execute_outputs(&mut member, &mut rng);
        }
    }
    assert!(leaders > 1_000 && accepted > 10_000, "{leaders} {accepted}");
}
