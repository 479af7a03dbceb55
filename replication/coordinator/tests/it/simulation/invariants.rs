//! The coordinator's invariants, checked against everything that the clients and the log observe.
//!
//! 1. Every request gets exactly one response.
//! 2. An acknowledged offset is neither lost nor overwritten by an older one.
//! 3. Within a generation, each partition has one owner.
//! 4. Generations never decrease.
//! 5. Commits from earlier generations and requests from fenced members are rejected.
//! 6. The offsets of an active group do not expire.
//!
//! A group that is deleted and recreated counts as a different group.

use std::collections::BTreeMap;

use coordinator::{Claim, GroupError, Record, Synced};

use crate::simulation::run::RETENTION_MS;

/// A commit for one partition.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    group: usize,
    partition: i32,
    /// Identifies the commit. A duplicated request has the same stamp as the original.
    stamp: u64,
    sent_at: u64,
    outcome: Option<(u64, bool)>,
    /// Whether the offset has since expired or been deleted.
    expired: bool,
}

/// The observations of one group.
#[derive(Default)]
struct GroupHistory {
    /// The number of times that the group has been deleted.
    incarnation: u64,
    /// The owner of each partition, by group incarnation, generation and partition.
    owners: BTreeMap<(u64, i32, i32), String>,
    /// The time and generation of each successful SyncGroup.
    generations: Vec<(u64, i32)>,
    /// For each instance ID, the member IDs that have held it and since when.
    instance_owners: BTreeMap<String, Vec<(u64, String)>>,
    /// The last time that a member's request succeeded.
    active_at: Option<u64>,
    /// The number of delete requests in flight.
    deletions: usize,
}

/// The history of a run, and the checks on it.
pub(crate) struct Invariants {
    groups: Vec<GroupHistory>,
    commits: Vec<Commit>,
    synced_count: usize,
}

impl Invariants {
    pub(crate) fn new(groups: usize) -> Self {
        let mut invariants = Self {
            groups: Vec::new(),
            commits: Vec::new(),
            synced_count: 0,
        };
        invariants.groups.resize_with(groups, GroupHistory::default);
        invariants
    }

    pub(crate) fn synced_count(&self) -> usize {
        self.synced_count
    }

    /// Records that a commit was sent, and returns its index.
    pub(crate) fn committing(
        &mut self,
        now: u64,
        group: usize,
        partition: i32,
        stamp: u64,
    ) -> usize {
        self.commits.push(Commit {
            group,
            partition,
            stamp,
            sent_at: now,
            outcome: None,
            expired: false,
        });
        self.commits.len() - 1
    }

    /// Records and checks the response to a commit.
    pub(crate) fn committed(
        &mut self,
        now: u64,
        number: usize,
        claim: &Claim,
        result: Result<(), GroupError>,
    ) {
        if result == Err(GroupError::TimedOut) {
            return; // The outcome is unknown.
        }
        let commit = &mut self.commits[number];
        commit.outcome = Some((now, result.is_ok()));
        if result.is_err() {
            return;
        }
        let (group, sent_at) = (commit.group, commit.sent_at);
        if claim.member.is_empty() {
            return;
        }
        self.on_success(now, group, claim, sent_at);
        let newer = self.groups[group]
            .generations
            .iter()
            .any(|&(at, generation)| at < sent_at && generation > claim.generation);
        assert!(
            !newer,
            "a commit of generation {} was accepted",
            claim.generation
        ); // invariant 5
    }

    /// Records that a member's request succeeded, and checks that the member was not fenced.
    pub(crate) fn on_success(&mut self, now: u64, group: usize, claim: &Claim, sent_at: u64) {
        let history = &mut self.groups[group];
        history.active_at = Some(now);
        if let Some(instance) = &claim.instance {
            let instance_owners = history.instance_owners.get(instance.as_str());
            let before = instance_owners
                .into_iter()
                .flatten()
                .rfind(|(at, _)| *at < sent_at);
            let is_fenced = before.is_some_and(|(_, member_id)| member_id != claim.member.as_str());
            assert!(!is_fenced, "{claim:?} is fenced and was served"); // invariant 5
        }
    }

    /// Records and checks a member's assignment.
    pub(crate) fn synced(
        &mut self,
        now: u64,
        group: usize,
        claim: &Claim,
        sent_at: u64,
        synced: &Synced,
    ) {
        self.synced_count += 1;
        let history = &mut self.groups[group];
        history.active_at = Some(now);
        let name = claim
            .instance
            .as_ref()
            .map_or(claim.member.as_str(), |name| name.as_str());
        for &partition in synced.assignment.iter() {
            let key = (history.incarnation, claim.generation, i32::from(partition));
            let owner = history.owners.entry(key).or_insert_with(|| name.to_owned());
            assert_eq!(owner, name, "{key:?} is owned twice"); // invariant 3
        }
        let later = history.generations.iter().filter(|(at, _)| *at < sent_at);
        let highest = later.map(|(_, generation)| *generation).max();
        assert!(
            highest.unwrap_or(0) <= claim.generation,
            "the generation decreased"
        ); // invariant 4
        history.generations.push((now, claim.generation));
        if let Some(instance) = &claim.instance {
            let instance_owners = history
                .instance_owners
                .entry(instance.as_str().to_owned())
                .or_default();
            if instance_owners
                .last()
                .is_none_or(|(_, member_id)| member_id != claim.member.as_str())
            {
                instance_owners.push((now, claim.member.as_str().to_owned()));
            }
        }
    }

    /// Checks the result of an OffsetFetch sent at `sent_at`. `stamp` is `None` if there was no
    /// offset.
    pub(crate) fn fetched(&self, sent_at: u64, group: usize, partition: i32, stamp: Option<u64>) {
        let here = |commit: &&Commit| commit.group == group && commit.partition == partition;
        let read: Vec<&Commit> = self
            .commits
            .iter()
            .filter(here)
            .filter(|commit| Some(commit.stamp) == stamp)
            .collect();
        // The latest time at which the fetched commit, or a duplicate of it, can have reached the
        // log.
        let read_until = read
            .iter()
            .map(|commit| commit.outcome.map_or(u64::MAX, |(at, _)| at))
            .max();
        let lost = self.commits.iter().filter(here).find(|commit| {
            let is_known = matches!(commit.outcome, Some((at, true)) if at < sent_at);
            is_known && !commit.expired && read_until.is_none_or(|until| until < commit.sent_at)
        });
        assert!(
            lost.is_none(),
            "{lost:?} was lost; the fetch returned {read:?}"
        ); // invariant 2
        let rejected = read.iter().all(|c| matches!(c.outcome, Some((_, false))));
        assert!(read.is_empty() || !rejected, "{read:?} was refused"); // invariant 2
    }

    pub(crate) fn deletion_begins(&mut self, group: usize) {
        self.groups[group].deletions += 1;
    }

    pub(crate) fn deletion_ends(&mut self, group: usize) {
        self.groups[group].deletions -= 1;
    }

    /// Forgets all delete requests in flight, because the coordinator has crashed.
    pub(crate) fn deletions_end(&mut self) {
        self.groups.iter_mut().for_each(|group| group.deletions = 0);
    }

    /// Records and checks a record that has become durable.
    pub(crate) fn on_durable(&mut self, now: u64, group: usize, record: &Record) {
        let history = &mut self.groups[group];
        match record {
            Record::Group { value: None, .. } => {
                history.incarnation += 1;
                history.generations.clear();
                history.instance_owners.clear();
            }
            Record::Offset {
                partition,
                value: None,
                ..
            } => {
                let idle_for = history.active_at.map_or(u64::MAX, |at| now - at);
                let is_due = idle_for >= RETENTION_MS || history.deletions > 0;
                assert!(is_due, "an offset in use expired"); // invariant 6
                let expired = partition.get();
                let commits = self.commits.iter_mut();
                let here = |c: &&mut Commit| c.group == group && c.partition == expired;
                commits
                    .filter(here)
                    .for_each(|commit| commit.expired = true);
            }
            Record::Group { .. }
            | Record::Offset { .. }
            | Record::Consumer { .. }
            | Record::Share { .. } => {}
        }
    }
}
