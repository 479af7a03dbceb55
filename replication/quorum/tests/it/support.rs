//! Test helpers, including a cluster with reliable disks and a reliable network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorum::{Generations, Member, MessageError, Output, Role, Run, Write};
use types::VoterId;
use types::quorum::{LogContent, Membership};

pub(crate) fn voter(number: u64) -> VoterId {
    VoterId::from_number(number).unwrap()
}

pub(crate) fn voters(numbers: impl IntoIterator<Item = u64>) -> BTreeSet<VoterId> {
    numbers.into_iter().map(voter).collect()
}

/// Applies a write to the content of a log.
pub(crate) fn write(content: &mut LogContent, write: &Write) {
    content.hard_state = write.hard_state;
    if let Some(first) = write.entries.first() {
        content
            .entries
            .retain(|entry| entry.id.index < first.id.index);
        content.entries.extend_from_slice(&write.entries);
    }
}

/// Returns the initial log of a quorum that is bootstrapped with the given membership.
pub(crate) fn founded_by(members: Membership) -> LogContent {
    let mut content = LogContent::founded_by(*members.voters.first().unwrap());
    content.snapshot.membership = members;
    content
}

/// An in-process cluster in which writes are synced and messages are delivered immediately.
pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<VoterId, Member>,
    pub(crate) committed: BTreeMap<VoterId, Vec<Vec<u8>>>,
    pub(crate) disks: BTreeMap<VoterId, LogContent>,
    /// The errors from rejected messages, each with its receiver.
    pub(crate) errors: Vec<(VoterId, MessageError)>,
    /// The membership that the leader last reported.
    pub(crate) reported: Option<Membership>,
    /// Every message sent, with its sender and receiver.
    pub(crate) sent: Vec<(VoterId, VoterId, Vec<u8>)>,
    /// The members that everyone recognizes as older copies until they have caught up.
    pub(crate) older_copies: BTreeSet<VoterId>,
    has_term_ids: bool,
    starts: u32,
    generations: BTreeMap<VoterId, u32>,
}

impl Cluster {
    pub(crate) fn new(membership: &Membership) -> Self {
        let ids = membership.voters.union(&membership.learners);
        let mut cluster = Self {
            members: BTreeMap::new(),
            disks: BTreeMap::new(),
            errors: Vec::new(),
            committed: BTreeMap::new(),
            reported: None,
            sent: Vec::new(),
            older_copies: BTreeSet::new(),
            has_term_ids: false,
            starts: 0,
            generations: BTreeMap::new(),
        };
        for &id in ids {
            cluster.start(id, founded_by(membership.clone()));
        }
        cluster
    }

    /// Starts a member on the given disk, replacing the running one.
    pub(crate) fn start(&mut self, id: VoterId, disk: LogContent) {
        self.starts += 1;
        let generation = self.generations.entry(id).or_default();
        *generation += 1;
        let run = Run {
            seed: self.starts.into(),
            generations: Generations {
                current: *generation,
                registered: 0,
            },
        };
        let mut member = Member::open(id, disk.clone()).with_run(run);
        if self.has_term_ids {
            member.enable_term_ids();
        }
        self.members.insert(id, member);
        self.disks.insert(id, disk);
        self.committed.remove(&id);
    }

    pub(crate) fn enable_term_ids(&mut self) {
        self.has_term_ids = true;
        self.members.values_mut().for_each(Member::enable_term_ids);
    }

    pub(crate) fn leader(&self) -> VoterId {
        let leads = |(_, member): &(&VoterId, &Member)| member.role() == Role::Leader;
        *self.members.iter().find(leads).unwrap().0
    }

    /// Executes a member's outputs, and those that they cause on other members, until none are
    /// left.
    pub(crate) fn settle(&mut self, first: VoterId) {
        let mut queue = VecDeque::from([first]);
        while let Some(id) = queue.pop_front() {
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            let mut outputs = VecDeque::from(member.outputs());
            while let Some(output) = outputs.pop_front() {
                let disk = self.disks.entry(id).or_default();
                match &output {
                    Output::Write(unit) => write(disk, unit),
                    Output::Install(_, content) => disk.clone_from(content),
                    _ => {}
                }
                match output {
                    Output::Write(Write { write_id, .. }) | Output::Install(write_id, _) => {
                        let member = self.members.get_mut(&id).unwrap();
                        member.persisted(write_id);
                        outputs.extend(member.outputs());
                    }
                    Output::Send(to, message) => {
                        self.sent.push((id, to, message.clone()));
                        if let Some(receiver) = self.members.get_mut(&to) {
                            let refused = receiver
                                .receive_checked(id, &message, |_| self.older_copies.contains(&id))
                                .err();
                            self.errors.extend(refused.map(|error| (to, error)));
                            queue.push_back(to);
                        }
                    }
                    Output::Commit(_, data) if !data.is_empty() => {
                        self.committed.entry(id).or_default().push(data);
                    }
                    Output::Members(members) => self.reported = Some(members),
                    Output::Commit(..) | Output::Read { .. } => {}
                }
            }
            let member = self.members.get_mut(&id).unwrap();
            if member.is_snapshot_wanted() {
                member.snapshot(b"state".to_vec());
                queue.push_back(id);
            }
        }
    }

    pub(crate) fn tick(&mut self, times: usize) {
        for _ in 0..times {
            for id in self.members.keys().copied().collect::<Vec<_>>() {
                self.members.get_mut(&id).unwrap().tick();
                self.settle(id);
            }
        }
    }
}
