//! The membership and log contents of the controller quorum.
//!
//! The terminology is Raft's (Ongaro, "Consensus: Bridging Theory and Practice", 2014).

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;

use crate::ids::NodeId;
use crate::limits::QUORUM_MEMBERS_MAX;

/// Identifies a member of the controller quorum by its node and data directory.
///
/// A node that loses its directory rejoins as a different member, because it has forgotten its
/// votes.
///
/// The upper 32 bits are the node ID. The lower 32 come from the directory's random ID, with the
/// lowest bit set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VoterId(NonZeroU64);

impl VoterId {
    pub fn new(node: NodeId, directory: [u8; 16]) -> Self {
        let [.., a, b, c, d] = directory;
        let node = u64::from(node.0.cast_unsigned()) << 32;
        Self(NonZeroU64::MIN | node | u64::from(u32::from_be_bytes([a, b, c, d])))
    }

    pub fn node(self) -> NodeId {
        let node = u32::try_from(self.0.get() >> 32).expect("32 bits are left");
        NodeId(node.cast_signed())
    }

    /// The inverse of [`VoterId::get`]. Returns `None` for zero, which means "no member".
    pub fn from_number(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }

    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:08x}", self.node(), self.get() & 0xffff_ffff)
    }
}

impl fmt::Debug for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VoterId({self})")
    }
}

/// The term and index of a log entry. If two logs contain the same ID, they are identical up to
/// that entry.
///
/// Of two logs, the one whose last ID is greater is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub term: u64,
    /// Starts at 1. Index 0 is the position before the first entry.
    pub index: u64,
}

/// The bits of a log index from this position upwards change only when the quorum is recovered.
pub const RECOVERY_SHIFT: u32 = 32;

/// The number of [`TermStart`]s that a log remembers.
pub const TERM_STARTS_MAX: usize = 4_096;

/// The entry in which a leader has written the random ID of its term.
///
/// A restored disk can hand out a term twice, so two logs are known to agree only if their terms
/// have the same IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermStart {
    pub entry: EntryId,
    pub id: u64,
}

impl TermStart {
    /// Precedes the ID in the entry. No record has this length, so no other entry starts like this.
    const PREFIX: [u8; 8] = *b"\xff\xff\xff\xffterm";

    /// The size of one item in an encoded list.
    pub const SIZE: usize = 24;

    /// Returns the data of the entry that holds a term's ID.
    pub fn entry_data(id: u64) -> Vec<u8> {
        [Self::PREFIX, id.to_le_bytes()].concat()
    }

    /// Parses a data entry. Returns `None` if it does not hold a term's ID.
    pub fn of_entry(entry: EntryId, data: &[u8]) -> Option<Self> {
        let id = u64::from_le_bytes(data.strip_prefix(&Self::PREFIX)?.try_into().ok()?);
        Some(Self { entry, id })
    }

    /// Encodes the term, index and ID of each item as little-endian `u64`s.
    pub fn encode_list(starts: &[Self]) -> Vec<u8> {
        let numbers = starts
            .iter()
            .flat_map(|it| [it.entry.term, it.entry.index, it.id]);
        numbers.flat_map(u64::to_le_bytes).collect()
    }

    /// The inverse of [`TermStart::encode_list`]. Returns `None` if the list is malformed, too long
    /// or out of order.
    pub fn decode_list(bytes: &[u8]) -> Option<Vec<Self>> {
        if !bytes.len().is_multiple_of(Self::SIZE) || bytes.len() > TERM_STARTS_MAX * Self::SIZE {
            return None;
        }
        let (items, _) = bytes.as_chunks::<8>().0.as_chunks::<3>();
        let decode = |item: &[[u8; 8]; 3]| {
            let [term, index, id] = item.map(u64::from_le_bytes);
            let entry = EntryId { term, index };
            Self { entry, id }
        };
        let starts: Vec<Self> = items.iter().map(decode).collect();
        let is_ascending = starts
            .is_sorted_by(|a, b| a.entry.term < b.entry.term && a.entry.index < b.entry.index);
        is_ascending.then_some(starts)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// Proposed data. The first entry of a leader's term is empty or holds a [`TermStart`].
    Data,
    /// A membership change.
    Membership,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: EntryId,
    pub kind: EntryKind,
    pub data: Vec<u8>,
}

/// The Raft state that a member must persist in addition to its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The candidate that this member voted for in `term`.
    pub vote: Option<VoterId>,
    /// The highest index known to be committed.
    pub commit: u64,
}

/// The members of the quorum. Empty on a member that has not joined yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub voters: BTreeSet<VoterId>,
    /// The previous voters during joint consensus. A majority of them is also required.
    pub outgoing: BTreeSet<VoterId>,
    /// Members that replicate the log but do not vote.
    pub learners: BTreeSet<VoterId>,
    /// Outgoing voters that become learners when joint consensus ends.
    pub learners_next: BTreeSet<VoterId>,
}

impl Membership {
    /// Returns whether there is at least one voter, the size is within the limit, and no member has
    /// conflicting roles.
    pub fn is_valid(&self) -> bool {
        let members = self.voters.len() + self.outgoing.len() + self.learners.len();
        !self.voters.is_empty()
            && members <= 2 * QUORUM_MEMBERS_MAX
            && self.learners.is_disjoint(&self.voters)
            && self.learners.is_disjoint(&self.outgoing)
            && self.learners_next.is_disjoint(&self.voters)
            && self.learners_next.is_subset(&self.outgoing)
    }

    pub fn contains(&self, member: VoterId) -> bool {
        self.votes(member) || self.learners.contains(&member)
    }

    pub fn votes(&self, member: VoterId) -> bool {
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Returns whether `member` is the only voter.
    pub fn is_sole_voter(&self, member: VoterId) -> bool {
        let mut voters = self.voters.union(&self.outgoing);
        voters.next() == Some(&member) && voters.next().is_none()
    }

    /// Encodes each of the four sets as its length followed by its members in ascending order. All
    /// numbers are little-endian `u64`s.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for members in [
            &self.voters,
            &self.outgoing,
            &self.learners,
            &self.learners_next,
        ] {
            let count = u64::try_from(members.len()).expect("a count fits 64 bits");
            bytes.extend(count.to_le_bytes());
            bytes.extend(members.iter().flat_map(|member| member.get().to_le_bytes()));
        }
        bytes
    }

    /// The inverse of [`Membership::encode`]. Returns `None` if the bytes are malformed or the
    /// membership is invalid.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, []) = bytes.as_chunks::<8>() else {
            return None;
        };
        let mut numbers = numbers.iter().map(|bytes| u64::from_le_bytes(*bytes));
        let mut read = || {
            let count = numbers.next()?;
            let mut members = BTreeSet::new();
            for _ in 0..count {
                let member = VoterId::from_number(numbers.next()?)?;
                if members.last().is_some_and(|&last| member <= last) {
                    return None;
                }
                members.insert(member);
            }
            Some(members)
        };
        let membership = Self {
            voters: read()?,
            outgoing: read()?,
            learners: read()?,
            learners_next: read()?,
        };
        let is_blank = membership == Self::default();
        (numbers.next().is_none() && (is_blank || membership.is_valid())).then_some(membership)
    }
}

/// A snapshot that replaces all entries up to and including `last`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    pub last: EntryId,
    pub membership: Membership,
    /// The latest term IDs in those entries, oldest first.
    pub term_starts: Vec<TermStart>,
    /// The state after applying those entries. Empty if none of them had data.
    pub state: Vec<u8>,
}

/// The full contents of a member's log. The default value is the log of a member that has not
/// joined yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogContent {
    pub hard_state: HardState,
    pub snapshot: Snapshot,
    /// The entries after the snapshot.
    pub entries: Vec<Entry>,
}

impl LogContent {
    /// Returns the initial log of a new quorum.
    ///
    /// The log starts after index 1, so that every joining member receives a snapshot. Only the
    /// snapshot records that the founder is a voter.
    pub fn founded_by(founder: VoterId) -> Self {
        Self::with_sole_voter(founder, EntryId { term: 1, index: 1 }, Vec::new())
    }

    /// Returns the log of a single-voter quorum, consisting of a snapshot up to the committed entry
    /// `last`.
    pub fn with_sole_voter(voter: VoterId, last: EntryId, state: Vec<u8>) -> Self {
        Self {
            hard_state: HardState {
                term: last.term,
                vote: None,
                commit: last.index,
            },
            snapshot: Snapshot {
                last,
                membership: Membership {
                    voters: BTreeSet::from([voter]),
                    ..Membership::default()
                },
                term_starts: Vec::new(),
                state,
            },
            entries: Vec::new(),
        }
    }

    /// Returns the ID of the last entry, which may be in the snapshot.
    pub fn last(&self) -> EntryId {
        let last = self.entries.last();
        last.map_or(self.snapshot.last, |entry| entry.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(numbers: &[u64]) -> BTreeSet<VoterId> {
        let ids = numbers.iter().copied();
        ids.map(|number| VoterId::from_number(number).unwrap())
            .collect()
    }

    #[test]
    fn each_node_and_directory_has_a_distinct_voter_id() {
        let (one, other) = ([0; 16], [7; 16]);
        let ids = [
            VoterId::new(NodeId(0), one),
            VoterId::new(NodeId(0), other),
            VoterId::new(NodeId(i32::MAX), one),
        ];
        assert_eq!(BTreeSet::from(ids).len(), 3);
        assert_eq!(ids.map(VoterId::node), [0, 0, i32::MAX].map(NodeId));
        assert_eq!(ids[1].to_string(), "0/07070707");
    }

    #[test]
    fn only_an_ascending_list_of_term_starts_is_decoded() {
        let start = |term, index| {
            let entry = EntryId { term, index };
            TermStart::of_entry(entry, &TermStart::entry_data(term * 77)).unwrap()
        };
        let starts = [start(2, 5), start(4, 9)];
        let bytes = TermStart::encode_list(&starts);
        assert_eq!(TermStart::decode_list(&bytes).unwrap(), starts);
        assert_eq!(TermStart::decode_list(&bytes[..47]), None);
        let too_many = (1..).take(TERM_STARTS_MAX + 1).map(|it| start(it, it));
        for wrong in [
            vec![start(2, 5), start(2, 9)],
            vec![start(2, 5), start(4, 5)],
            too_many.collect(),
        ] {
            assert_eq!(
                TermStart::decode_list(&TermStart::encode_list(&wrong)),
                None
            );
        }
        assert_eq!(TermStart::of_entry(EntryId::default(), &[7; 16]), None);
    }

    #[test]
    fn only_a_valid_membership_is_decoded() {
        let membership = Membership {
            voters: voters(&[1, 5]),
            outgoing: voters(&[1, 2, 3]),
            learners: voters(&[4]),
            learners_next: voters(&[2]),
        };
        let bytes = membership.encode();
        assert_eq!(Membership::decode(&bytes), Some(membership));
        for length in 0..bytes.len() {
            assert_eq!(Membership::decode(&bytes[..length]), None);
        }
        let blank = Membership::default();
        assert_eq!(Membership::decode(&blank.encode()), Some(blank));
        for wrong in [
            // The cases are a learner that is also a voter, a future learner that is not an
            // outgoing voter, and no voters.
            ([&[1][..], &[], &[1], &[]]),
            ([&[1], &[2], &[], &[3]]),
            ([&[], &[1], &[], &[]]),
        ] {
            let [voters, outgoing, learners, learners_next] = wrong.map(voters);
            let wrong = Membership {
                voters,
                outgoing,
                learners,
                learners_next,
            };
            assert_eq!(Membership::decode(&wrong.encode()), None, "{wrong:?}");
        }
        let not_ascending = [2, 5, 5, 0, 0, 0].map(u64::to_le_bytes).concat();
        assert_eq!(Membership::decode(&not_ascending), None);
        let huge_count = [u64::MAX, 5, 0, 0, 0].map(u64::to_le_bytes).concat();
        assert_eq!(Membership::decode(&huge_count), None);
    }
}
