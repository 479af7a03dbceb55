//! Decides which nodes belong to the controller quorum, and which of them vote. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller::Image;
use quorum::{Change, Replica, Status};
use types::{CollectMap, Monotonic, NodeId, VoterId};

use crate::mutants::{Mutant, is_on};

/// A member counts as running if it responded within this many ticks. It can become a voter if it
/// was also caught up within that time.
const RECENT_TICKS: u64 = 40;

/// A member that is no longer needed is removed after being down for this long. The delay is needed
/// because a new leader has not yet had contact with any member, and a new node joins the quorum
/// before its broker registers.
const ABSENCE_MAX: Duration = Duration::from_secs(2);

/// Returns the nodes that should vote: the configured voters, adjusted by any that an operator has
/// added or removed.
pub fn wanted_voters(image: &Image, listed: &[NodeId]) -> Vec<NodeId> {
    let others = image.brokers().map(|(node, _)| node);
    let others = others.filter(|node| !listed.contains(node) && image.vote(*node) == Some(true));
    let listed = listed.iter().copied();
    let listed = listed.filter(|&node| image.vote(node) != Some(false));
    listed.chain(others).collect()
}

/// The members that the configuration and the metadata call for.
pub(super) struct DesiredMembers {
    voters: Vec<NodeId>,
    /// Nodes that an operator has removed as voters.
    removed_voters: BTreeSet<NodeId>,
    /// Nodes that remain members while they are down.
    needed: BTreeSet<NodeId>,
}

impl DesiredMembers {
    pub(super) fn of(image: &Image, listed: &[NodeId]) -> Self {
        let is_removed = |node: &NodeId| image.vote(*node) == Some(false);
        let needed = (image.brokers()).filter(|(node, it)| !(it.is_fenced && is_removed(node)));
        let registered = image.brokers().map(|(node, _)| node);
        Self {
            voters: wanted_voters(image, listed),
            removed_voters: registered.filter(is_removed).collect(),
            needed: needed.map(|(node, _)| node).collect(),
        }
    }
}

/// The leader's view of the members over time.
#[derive(Default)]
pub(super) struct MemberTracker {
    /// Members that are neither running nor needed.
    absent_since: BTreeMap<VoterId, Monotonic>,
}

impl MemberTracker {
    /// Returns the next change that can be made safely, or an empty list.
    pub(super) fn next_change(
        &mut self,
        status: &Status,
        desired: &DesiredMembers,
        now: Monotonic,
    ) -> Vec<Change> {
        let removals = self.removals(status, desired, now);
        // Replacements come first, because a node with a new disk does not finish starting until it
        // votes.
        let changes = [
            replacements(status),
            removals,
            vote_changes(status, desired),
        ];
        let mut changes = changes.into_iter();
        changes.find(|it| !it.is_empty()).unwrap_or_default()
    }

    /// Removing a voter that is down never costs the majority. If the node returns, it joins like a
    /// new one.
    fn removals(
        &mut self,
        status: &Status,
        desired: &DesiredMembers,
        now: Monotonic,
    ) -> Vec<Change> {
        if is_on(Mutant::RemovedBrokerStaysMember) {
            return Vec::new();
        }
        let members = status.voters.iter().chain(&status.observers);
        let absent =
            members.filter(|it| !is_running(it) && !desired.needed.contains(&it.id.node()));
        let since = |id| self.absent_since.get(&id).copied().unwrap_or(now);
        self.absent_since = absent.map(|it| (it.id, since(it.id))).collect_map();
        let absent = self.absent_since.iter();
        let gone = absent.filter(|&(_, &since)| now.since(since) >= ABSENCE_MAX);
        gone.map(|(&id, _)| Change::Remove(id)).collect()
    }
}

fn is_running(member: &Replica) -> bool {
    member.last_contact.is_some_and(|ago| ago <= RECENT_TICKS)
}

/// Finds a node's learner, if it has caught up.
fn caught_up_learner(status: &Status, node: NodeId) -> Option<VoterId> {
    let is_caught_up = |it: &&Replica| it.caught_up.is_some_and(|ago| ago <= RECENT_TICKS);
    let mut learners = status.observers.iter().filter(is_caught_up);
    learners.rfind(|it| it.id.node() == node).map(|it| it.id)
}

/// Replaces the voter of a lost disk with the learner on the same node's new disk.
fn replacements(status: &Status) -> Vec<Change> {
    let replace = |former: &Replica| {
        let successor = caught_up_learner(status, former.id.node())?;
        Some([Change::Remove(former.id), Change::AddVoter(successor)])
    };
    status.voters.iter().filter_map(replace).flatten().collect()
}

fn vote_changes(status: &Status, desired: &DesiredMembers) -> Vec<Change> {
    let has = |members: &[Replica], node: NodeId| members.iter().any(|it| it.id.node() == node);
    let (mut promoted, mut missing) = (Vec::new(), Vec::new());
    for &node in desired
        .voters
        .iter()
        .filter(|&&it| !has(&status.voters, it))
    {
        match caught_up_learner(status, node) {
            Some(learner) => promoted.push(learner),
            None => missing.push(node),
        }
    }
    // A sole voter adds all the others in one step, and never only one of two, because two voters
    // tolerate no failure.
    let is_arriving = missing.iter().any(|&node| has(&status.observers, node));
    if status.voters.len() == 1 && !missing.is_empty() && (is_arriving || promoted.len() < 2) {
        return Vec::new();
    }
    // A voter that was only dropped from the configuration stays until its successor has caught up.
    let loses_vote = |voter: &&Replica| {
        let node = voter.id.node();
        !desired.voters.contains(&node)
            && (missing.is_empty() || desired.removed_voters.contains(&node))
    };
    let (mut demoted, staying): (Vec<_>, Vec<_>) = status.voters.iter().partition(loses_vote);
    // The change would stall halfway unless a majority of the new voters is running.
    let running = staying.iter().filter(|it| is_running(it)).count() + promoted.len();
    if 2 * running <= staying.len() + promoted.len() {
        demoted.clear();
    }
    // As a learner, the node keeps receiving the metadata that its broker depends on.
    let demote = if is_on(Mutant::DemotedVoterRemoved) {
        Change::Remove
    } else {
        Change::AddLearner
    };
    let promoted = promoted.into_iter().map(Change::AddVoter);
    promoted
        .chain(demoted.iter().map(|it| demote(it.id)))
        .collect()
}

#[cfg(test)]
mod tests {

    use Change::{AddLearner, AddVoter, Remove};

    use super::*;

    fn id(node: i32) -> VoterId {
        VoterId::new(NodeId(node), [1; 16])
    }

    fn up(node: i32) -> Replica {
        Replica {
            id: id(node),
            log_end: Some(1),
            last_contact: Some(0),
            caught_up: Some(0),
        }
    }

    fn behind(node: i32) -> Replica {
        let caught_up = Some(RECENT_TICKS + 1);
        Replica {
            caught_up,
            ..up(node)
        }
    }

    fn down(node: i32) -> Replica {
        let last_contact = Some(RECENT_TICKS + 1);
        Replica {
            last_contact,
            ..behind(node)
        }
    }

    fn status(voters: &[Replica], observers: &[Replica]) -> Status {
        Status {
            leader: voters.first().map(|it| it.id),
            term: 1,
            high_watermark: 1,
            voters: voters.to_vec(),
            observers: observers.to_vec(),
        }
    }

    fn desired(voters: &[i32], removed_voters: &[i32]) -> DesiredMembers {
        DesiredMembers {
            voters: voters.iter().copied().map(NodeId).collect(),
            removed_voters: removed_voters.iter().copied().map(NodeId).collect(),
            needed: (1..=9).map(NodeId).collect(),
        }
    }

    fn next(voters: &[Replica], observers: &[Replica], desired: &DesiredMembers) -> Vec<Change> {
        MemberTracker::default().next_change(&status(voters, observers), desired, Monotonic::ZERO)
    }

    #[test]
    fn one_voter_becomes_three_in_one_step_once_both_learners_catch_up() {
        let three = desired(&[1, 2, 3], &[]);
        assert_eq!(next(&[up(1)], &[up(2)], &three), []);
        assert_eq!(next(&[up(1)], &[up(2), behind(3)], &three), []);
        let both = [AddVoter(id(2)), AddVoter(id(3))];
        assert_eq!(next(&[up(1)], &[up(2), up(3)], &three), both);
        assert_eq!(next(&[up(1), up(2), up(3)], &[], &three), []);
    }

    #[test]
    fn a_new_disk_replaces_the_voter_of_the_old_one() {
        let new_disk = Replica {
            id: VoterId::new(NodeId(3), [4; 16]),
            ..up(3)
        };
        let want = [Remove(id(3)), AddVoter(new_disk.id)];
        // This holds even while another change is waiting for a node that is down.
        for listed in [[1, 2, 3], [1, 3, 4], [1, 2, 4]] {
            let voters = [up(1), up(2), down(3)];
            assert_eq!(
                next(&voters, &[new_disk, up(9)], &desired(&listed, &[])),
                want
            );
        }
    }

    #[test]
    fn an_unlisted_voter_is_demoted_once_its_successor_catches_up() {
        let voters = [up(1), up(2), up(3)];
        let moved = desired(&[1, 2, 4], &[]);
        assert_eq!(next(&voters, &[], &moved), []);
        let want = [AddVoter(id(4)), AddLearner(id(3))];
        assert_eq!(next(&voters, &[up(4)], &moved), want);
    }

    #[test]
    fn a_listed_node_that_is_gone_does_not_block_the_operator() {
        let voters = [up(1), up(2)];
        let added = desired(&[1, 2, 3, 4], &[]);
        assert_eq!(next(&voters, &[up(4)], &added), [AddVoter(id(4))]);
        let removed = desired(&[1, 3], &[2]);
        assert_eq!(next(&voters, &[], &removed), [AddLearner(id(2))]);
    }

    #[test]
    fn no_voter_is_demoted_without_a_running_majority_of_the_rest() {
        let removed = desired(&[1, 3], &[2]);
        assert_eq!(next(&[up(1), up(2), down(3)], &[], &removed), []);
        let want = [AddLearner(id(2))];
        assert_eq!(next(&[up(1), up(2), up(3)], &[], &removed), want);
    }

    #[test]
    fn removed_brokers_leave_the_quorum_unless_they_are_running() {
        let status = status(&[up(1), up(2), down(3)], &[down(4), up(5), down(6)]);
        let desired = DesiredMembers {
            needed: [1, 2, 6].map(NodeId).into(),
            ..desired(&[1, 2, 3], &[])
        };
        let mut members = MemberTracker::default();
        assert_eq!(members.next_change(&status, &desired, Monotonic::ZERO), []);
        let later = Monotonic::ZERO.after(ABSENCE_MAX);
        let want = [Remove(id(3)), Remove(id(4))];
        assert_eq!(members.next_change(&status, &desired, later), want);
    }
}
