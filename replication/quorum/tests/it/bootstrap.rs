//! Tests for bootstrapping a quorum and growing it from one voter to three.

use std::collections::BTreeSet;

use quorum::{Change, Member, Output, ProposeError, Role, Write};
use types::quorum::{EntryId, LogContent, Membership};

use crate::support::{Cluster, voter, voters, write};

/// Persists all of a member's writes to `content`, and returns its other outputs.
fn write_all(member: &mut Member, content: &mut LogContent) -> Vec<Output> {
    let mut others = Vec::new();
    loop {
        let outputs = member.outputs();
        if outputs.is_empty() {
            return others;
        }
        for output in outputs {
            match output {
                Output::Write(unit) => {
                    write(content, &unit);
                    member.persisted(unit.write_id);
                }
                other => others.push(other),
            }
        }
    }
}

#[test]
fn a_sole_voter_leads_without_a_tick_and_not_before_its_vote_is_synced() {
    let founder = voter(7);
    let mut member = Member::open(founder, LogContent::founded_by(founder));
    assert!(!member.needs_ticks());
    let outputs = member.outputs();
    let [
        Output::Write(Write {
            write_id,
            needs_sync: true,
            hard_state,
            entries,
        }),
    ] = &outputs[..]
    else {
        panic!("{outputs:?}");
    };
    assert_eq!((hard_state.term, hard_state.vote), (2, Some(founder)));
    assert_eq!(entries.len(), 1);
    assert_eq!(member.role(), Role::Leaderless);
    assert_eq!(member.read(), Err(ProposeError::NotLeader));
    // An entry proposed now is synced with the vote, or lost with it.
    let proposed = member.propose(b"first".to_vec()).unwrap();
    assert_eq!(proposed, EntryId { term: 2, index: 3 });
    member.persisted(*write_id);
    assert_eq!(member.role(), Role::Leader);
}

#[test]
fn a_restart_commits_everything_that_a_sole_voter_wrote() {
    let founder = voter(7);
    let mut content = LogContent::founded_by(founder);
    let mut member = Member::open(founder, content.clone());
    write_all(&mut member, &mut content);
    for number in 0..5 {
        member.propose(vec![number]).unwrap();
    }
    write_all(&mut member, &mut content);
    // The entries were committed, but the commit index on disk does not show it.
    content.hard_state.commit = 1;
    let mut member = Member::open(founder, content);
    let committed = member
        .outputs()
        .into_iter()
        .filter_map(|output| match output {
            Output::Commit(_, data) => data.first().copied(),
            _ => None,
        });
    assert_eq!(committed.collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
}

#[test]
fn a_snapshot_replaces_entries() {
    let founder = voter(7);
    let mut content = LogContent::founded_by(founder);
    let mut member = Member::open(founder, content.clone());
    write_all(&mut member, &mut content);
    member.propose(b"old".to_vec()).unwrap();
    write_all(&mut member, &mut content);
    let mut content = member.snapshot(b"old".to_vec());
    assert_eq!((content.snapshot.last.index, content.entries.len()), (3, 0));
    member.propose(b"new".to_vec()).unwrap();
    write_all(&mut member, &mut content);
    let mut member = Member::open(founder, content);
    let outputs = member.outputs();
    let committed = |output: &&Output| matches!(output, Output::Commit(_, data) if data == b"new");
    assert_eq!(outputs.iter().filter(committed).count(), 1, "{outputs:?}");
}

#[test]
fn one_voter_becomes_three_in_one_change_once_the_others_have_its_log() {
    let founder = voter(1);
    let alone = Membership {
        voters: voters([1]),
        ..Membership::default()
    };
    let mut cluster = Cluster::new(&alone);
    cluster.settle(founder);
    let leader = cluster.members.get_mut(&founder).unwrap();
    leader.propose(b"before".to_vec()).unwrap();
    let early = leader.change(&[Change::AddVoter(voter(2))]);
    assert_eq!(early, Err(ProposeError::InvalidMembership));
    leader
        .change(&[Change::AddLearner(voter(2)), Change::AddLearner(voter(3))])
        .unwrap();
    for id in [2, 3].map(voter) {
        let member = Member::open(id, LogContent::default());
        assert_eq!(member.role(), Role::Leaderless);
        cluster.members.insert(id, member);
    }
    cluster.settle(founder);
    cluster.tick(20);
    let status = cluster.members[&founder].status();
    assert!(
        status
            .observers
            .iter()
            .all(|observer| observer.caught_up.is_some()),
        "{status:?}"
    );
    let leader = cluster.members.get_mut(&founder).unwrap();
    leader
        .change(&[Change::AddVoter(voter(2)), Change::AddVoter(voter(3))])
        .unwrap();
    let busy = leader.change(&[Change::AddLearner(voter(9))]);
    assert_eq!(busy, Err(ProposeError::Busy));
    cluster.settle(founder);
    cluster.tick(10);
    let reported = cluster.reported.clone().unwrap();
    assert_eq!(reported.voters, voters([1, 2, 3]));
    assert!(reported.outgoing.is_empty() && reported.learners.is_empty());

    // The first voter is removed, and another one takes over with its log.
    let leader = cluster.members.get_mut(&founder).unwrap();
    leader.change(&[Change::Remove(founder)]).unwrap();
    cluster.settle(founder);
    cluster.tick(60);
    assert_eq!(cluster.reported.clone().unwrap().voters, voters([2, 3]));
    assert_ne!(cluster.members[&founder].role(), Role::Leader);
    cluster.members.remove(&founder);
    let leader = cluster.leader();
    let member = cluster.members.get_mut(&leader).unwrap();
    member.propose(b"after".to_vec()).unwrap();
    cluster.settle(leader);
    assert_eq!(cluster.committed[&leader].last().unwrap(), b"after");
}

#[test]
fn status_lists_the_outgoing_voters_until_a_change_is_complete() {
    let members = Membership {
        voters: voters([1, 2, 3]),
        learners: voters([4]),
        ..Membership::default()
    };
    let replace = [Change::Remove(voter(3)), Change::AddVoter(voter(4))];
    let reported = |member: &Member| -> [BTreeSet<_>; 2] {
        let status = member.status();
        [status.voters, status.observers].map(|all| all.iter().map(|it| it.id).collect())
    };
    let mut cluster = Cluster::new(&members);
    cluster.members.remove(&voter(3));
    cluster.tick(100);
    let leader = cluster.leader();
    let member = cluster.members.get_mut(&leader).unwrap();
    member.change(&replace).unwrap();
    cluster.settle(leader);
    // The entry that completes the change is sent with the next heartbeat.
    let halfway = &cluster.members[&leader];
    assert_eq!(halfway.membership().voters, voters([1, 2, 4]));
    assert_eq!(reported(halfway), [voters([1, 2, 3]), voters([4])]);
    cluster.tick(10);
    let complete = &cluster.members[&leader];
    assert_eq!(reported(complete), [voters([1, 2, 4]), voters([])]);
}

#[test]
fn status_reports_the_log_end_and_last_contact_of_each_replica() {
    let members = Membership {
        voters: voters([1, 2, 3]),
        learners: voters([4]),
        ..Membership::default()
    };
    let mut cluster = Cluster::new(&members);
    cluster.tick(40);
    let leader = cluster.leader();
    let gone = voter(if leader == voter(3) { 2 } else { 3 });
    cluster.members.remove(&gone);
    let proposed = cluster
        .members
        .get_mut(&leader)
        .unwrap()
        .propose(b"x".to_vec());
    cluster.settle(leader);
    cluster.tick(5);
    let status = cluster.members[&leader].status();
    assert_eq!(status.leader, Some(leader));
    assert_eq!(status.high_watermark, proposed.unwrap().index);
    for replica in status.voters.iter().chain(&status.observers) {
        let is_caught_up = replica.id != gone;
        assert_eq!(
            replica.log_end == Some(status.high_watermark),
            is_caught_up,
            "{replica:?}"
        );
        assert_eq!(
            replica.last_contact.is_some_and(|ago| ago < 3),
            is_caught_up,
            "{replica:?}"
        );
    }
    assert_eq!(cluster.members[&voter(4)].role(), Role::Follower { leader });
}
