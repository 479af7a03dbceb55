//! Tests for members whose log was lost or restored from an older copy.

use std::collections::BTreeSet;

use quorum::{MessageError, Role};
use types::VoterId;
use types::quorum::{Entry, EntryId, EntryKind, LogContent, Membership};

use crate::support::{Cluster, voter, voters};

/// Enough ticks for startup and several elections.
const SETTLE: usize = 200;

/// Starts three voters and a learner. Returns the cluster and the voters, leader first.
fn started() -> (Cluster, [VoterId; 3]) {
    let mut cluster = Cluster::new(&Membership {
        voters: voters([1, 2, 3]),
        learners: voters([4]),
        ..Membership::default()
    });
    cluster.tick(SETTLE);
    let mut ids = [1, 2, 3].map(voter);
    ids.sort_by_key(|&id| id != cluster.leader());
    (cluster, ids)
}

fn commit(cluster: &mut Cluster, data: &[u8]) {
    let leader = cluster.leader();
    let member = cluster.members.get_mut(&leader).unwrap();
    member.propose(data.to_vec()).unwrap();
    cluster.settle(leader);
    cluster.tick(5);
}

fn has_leader(cluster: &Cluster) -> bool {
    cluster.members.values().any(|it| it.role() == Role::Leader)
}

/// Commits an entry without the third voter. Returns a copy of the second voter's disk from before
/// the commit.
fn commit_on_two(cluster: &mut Cluster, [_, restored, lagging]: [VoterId; 3]) -> LogContent {
    let copy = cluster.disks[&restored].clone();
    cluster.members.remove(&lagging);
    commit(cluster, b"kept");
    copy
}

#[test]
fn a_voter_or_learner_with_an_older_log_is_current_only_when_it_has_caught_up() {
    for is_voter in [true, false] {
        let (mut cluster, [_, follower, _]) = started();
        let id = if is_voter { follower } else { voter(4) };
        let copy = cluster.disks[&id].clone();
        commit(&mut cluster, b"first");
        cluster.members.remove(&id);
        cluster.sent.clear();
        commit(&mut cluster, b"second");
        cluster.start(id, copy);
        // An append reaches the member before the first heartbeat.
        let (from, _, append) = cluster.sent.iter().find(|it| it.1 == id).unwrap();
        let member = cluster.members.get_mut(&id).unwrap();
        member.receive(*from, append).unwrap();
        cluster.settle(id);
        assert!(!cluster.members[&id].is_current());
        cluster.tick(SETTLE);
        assert!(cluster.members[&id].is_current());
        assert_eq!(cluster.committed[&id], [&b"first"[..], b"second"]);
    }
}

#[test]
fn a_voter_without_its_log_gets_a_snapshot() {
    let (mut cluster, [_, id, _]) = started();
    commit(&mut cluster, b"first");
    cluster.start(id, LogContent::default());
    cluster.tick(SETTLE);
    assert!(cluster.members[&id].is_current());
    assert_eq!(cluster.disks[&id].snapshot.state, b"state");
}

#[test]
fn a_heartbeat_does_not_commit_entries_that_a_later_leader_replaced() {
    let (mut cluster, [first, ..]) = started();
    let mut copy = cluster.disks[&first].clone();
    for _ in 0..5 {
        let EntryId { term, index } = copy.last();
        let index = index + 1;
        copy.entries.push(Entry {
            id: EntryId { term, index },
            kind: EntryKind::Data,
            data: b"never committed".to_vec(),
        });
    }
    cluster.members.remove(&first);
    cluster.tick(SETTLE);
    cluster.start(first, cluster.disks[&first].clone());
    commit(&mut cluster, b"kept");
    cluster.start(first, copy);
    cluster.tick(SETTLE);
    assert_eq!(cluster.committed[&first], [b"kept"]);
}

#[test]
fn a_restored_voter_rejects_candidates_behind_a_known_commit_index() {
    let (mut cluster, ids @ [leader, restored, lagging]) = started();
    let copy = commit_on_two(&mut cluster, ids);
    cluster.start(restored, copy);
    cluster.tick(2);
    cluster.members.remove(&leader);
    cluster.start(lagging, cluster.disks[&lagging].clone());
    cluster.tick(SETTLE);
    assert!(!has_leader(&cluster));
    cluster.start(leader, cluster.disks[&leader].clone());
    cluster.tick(SETTLE);
    for id in ids {
        assert_eq!(cluster.committed[&id], [b"kept"]);
    }
}

#[test]
fn voters_that_restart_together_elect_the_most_complete_log() {
    let (mut cluster, ids @ [leader, restored, lagging]) = started();
    let copy = commit_on_two(&mut cluster, ids);
    cluster.members.clear();
    cluster.start(restored, copy);
    cluster.start(lagging, cluster.disks[&lagging].clone());
    cluster.tick(35);
    cluster.start(leader, cluster.disks[&leader].clone());
    cluster.tick(SETTLE);
    for id in ids {
        assert_eq!(cluster.committed[&id], [b"kept"]);
    }
}

/// Returns the members that have been told to stop with this error.
fn stopped(cluster: &Cluster, error: MessageError) -> BTreeSet<VoterId> {
    let errors = cluster.errors.iter().filter(|it| it.1 == error);
    errors.map(|it| it.0).collect()
}

fn restart(cluster: &mut Cluster, id: VoterId) {
    cluster.start(id, cluster.disks[&id].clone());
}

/// Lets a restored voter and a lagging one elect a leader without the first voter.
fn fork(cluster: &mut Cluster, [_, restored, lagging]: [VoterId; 3], copy: LogContent) {
    cluster.members.clear();
    cluster.start(restored, copy);
    restart(cluster, lagging);
    cluster.tick(SETTLE);
}

#[test]
fn a_member_reports_committed_entries_that_the_quorum_has_lost() {
    let (mut cluster, ids @ [leader, ..]) = started();
    let copy = commit_on_two(&mut cluster, ids);
    fork(&mut cluster, ids, copy);
    restart(&mut cluster, leader);
    cluster.tick(SETTLE);
    assert_eq!(stopped(&cluster, MessageError::Diverged), [leader].into());
}

#[test]
fn a_fork_is_found_whatever_terms_the_two_sides_have_used() {
    for (elections, is_compacted) in [(0, true), (1, false), (1, true), (4, false), (4, true)] {
        let (mut cluster, ids @ [third, restored, lagging]) = started();
        cluster.enable_term_ids();
        cluster.tick(5);
        let copy = commit_on_two(&mut cluster, ids);
        for _ in 0..elections {
            let leader = cluster.leader();
            restart(&mut cluster, leader);
            cluster.tick(SETTLE);
        }
        fork(&mut cluster, ids, copy);
        for _ in 0..10 {
            commit(&mut cluster, b"kept");
        }
        for id in [restored, lagging].into_iter().filter(|_| is_compacted) {
            let content = cluster.members.get_mut(&id).unwrap().snapshot(Vec::new());
            cluster.start(id, content);
        }
        cluster.tick(SETTLE);
        let (leader, log) = (cluster.leader(), cluster.disks[&third].entries.clone());
        restart(&mut cluster, third);
        cluster.tick(SETTLE);
        assert_eq!(
            stopped(&cluster, MessageError::Diverged),
            [third].into(),
            "{elections}"
        );
        assert_eq!(stopped(&cluster, MessageError::RolledBack), [].into());
        assert_eq!(
            (cluster.leader(), &cluster.disks[&third].entries),
            (leader, &log)
        );
        assert!(!cluster.members[&third].is_current());
    }
}

#[test]
fn a_recognized_copy_forms_no_majority_with_a_lagging_voter() {
    let (mut cluster, ids @ [leader, restored, _]) = started();
    let copy = commit_on_two(&mut cluster, ids);
    cluster.older_copies.insert(restored);
    fork(&mut cluster, ids, copy);
    assert!(!has_leader(&cluster));
    restart(&mut cluster, leader);
    cluster.tick(SETTLE);
    for id in ids {
        assert_eq!(cluster.committed[&id], [b"kept"]);
    }
}

#[test]
fn an_election_without_all_voters_is_unverified_until_the_first_proposal() {
    let (mut cluster, [first, second, third]) = started();
    cluster.enable_term_ids();
    let is_unverified = |cluster: &Cluster| cluster.members[&cluster.leader()].is_unverified();
    assert!(!is_unverified(&cluster));
    cluster.members.clear();
    restart(&mut cluster, first);
    restart(&mut cluster, second);
    cluster.tick(SETTLE);
    assert!(is_unverified(&cluster));
    restart(&mut cluster, third);
    cluster.tick(SETTLE);
    let leader = cluster.leader();
    cluster.members.remove(&leader);
    cluster.tick(SETTLE);
    assert!(is_unverified(&cluster), "the next leader inherits it");
    commit(&mut cluster, b"skip");
    assert!(!is_unverified(&cluster));
}

#[test]
fn an_election_is_unverified_if_all_voters_have_restarted_but_not_if_one_has() {
    let (mut cluster, ids) = started();
    let is_unverified = |cluster: &Cluster| cluster.members[&cluster.leader()].is_unverified();
    cluster.members.clear();
    for id in ids {
        restart(&mut cluster, id);
    }
    cluster.tick(SETTLE);
    assert!(is_unverified(&cluster));
    commit(&mut cluster, b"skip");
    let leader = cluster.leader();
    cluster.members.remove(&leader);
    cluster.tick(SETTLE);
    restart(&mut cluster, leader);
    cluster.tick(SETTLE);
    assert!(!is_unverified(&cluster));
}

#[test]
fn a_sole_voter_is_unverified_after_each_restart() {
    for learners in [voters([]), voters([2])] {
        let sole = voter(1);
        let mut cluster = Cluster::new(&Membership {
            voters: voters([1]),
            learners,
            ..Membership::default()
        });
        cluster.tick(5);
        assert!(!cluster.members[&sole].is_unverified());
        restart(&mut cluster, sole);
        cluster.tick(5);
        assert!(cluster.members[&sole].is_unverified());
        commit(&mut cluster, b"skip");
        assert!(!cluster.members[&sole].is_unverified());
    }
}

#[test]
fn a_stalled_leader_does_not_resume_its_term_with_a_restored_voter() {
    let (mut cluster, [first, restored, _]) = started();
    let copy = cluster.disks[&restored].clone();
    let mut stalled = cluster.members.remove(&first).unwrap();
    cluster.tick(SETTLE);
    commit(&mut cluster, b"undone");
    cluster.members.clear();
    cluster.start(restored, copy);
    stalled.on_stall();
    cluster.members.insert(first, stalled);
    cluster.tick(40);
    assert!(
        !has_leader(&cluster),
        "the restored voter waits for the third"
    );
    cluster.tick(SETTLE);
    assert!(cluster.members[&cluster.leader()].is_unverified());
}

#[test]
fn a_restored_sole_voter_stops_before_it_accepts_a_proposal() {
    for (has_term_ids, restarts) in [(false, 1), (false, 3), (true, 1), (true, 3)] {
        let sole = voter(1);
        let mut cluster = Cluster::new(&Membership {
            voters: voters([1]),
            learners: voters([2, 3]),
            ..Membership::default()
        });
        if has_term_ids {
            cluster.enable_term_ids();
        }
        cluster.tick(5);
        let copy = cluster.disks[&sole].clone();
        for _ in 0..restarts {
            restart(&mut cluster, sole);
            cluster.tick(5);
            assert!(cluster.members[&sole].is_current());
            commit(&mut cluster, b"kept");
        }
        cluster.start(sole, copy);
        cluster.tick(5);
        assert_eq!(stopped(&cluster, MessageError::RolledBack), [sole].into());
        assert_eq!(stopped(&cluster, MessageError::Diverged), [].into());
        assert!(!cluster.members[&sole].is_current());
    }
}

#[test]
fn a_leader_stops_if_most_members_contradict_it() {
    let learners = voters([4, 5, 6]);
    let mut cluster = Cluster::new(&Membership {
        voters: voters([1, 2, 3]),
        learners: learners.clone(),
        ..Membership::default()
    });
    cluster.enable_term_ids();
    cluster.tick(SETTLE);
    let mut ids = [1, 2, 3].map(voter);
    ids.sort_by_key(|&id| id != cluster.leader());
    let copy = commit_on_two(&mut cluster, ids);
    fork(&mut cluster, ids, copy);
    let leader = cluster.leader();
    for id in learners {
        restart(&mut cluster, id);
    }
    cluster.tick(10);
    assert_eq!(stopped(&cluster, MessageError::RolledBack), [leader].into());
    assert_eq!(stopped(&cluster, MessageError::Diverged), [].into());
}

#[test]
fn former_voters_do_not_depose_a_recovered_one() {
    let (mut cluster, [recovered, second, third]) = started();
    cluster.members.clear();
    let (term, index) = (1_000, 1 << 32);
    let content = LogContent::with_sole_voter(recovered, EntryId { term, index }, Vec::new());
    cluster.start(recovered, content);
    for id in [second, third] {
        cluster.start(id, cluster.disks[&id].clone());
    }
    cluster.tick(SETTLE);
    let roles = [recovered, second, third].map(|id| cluster.members[&id].role());
    assert_eq!(roles, [Role::Leader, Role::Leaderless, Role::Leaderless]);
}
