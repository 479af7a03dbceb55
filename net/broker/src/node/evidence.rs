//! Decides whether the cluster has everything that a damaged node would give up, free of I/O.
//!
//! The metadata alone proves nothing, because the nodes that it lists may be damaged too. Only the
//! responses of running processes count (decision 0071).

use std::collections::{BTreeMap, BTreeSet};

use controller::Image;
use controller::image::{Partition, Replica, ReplicaState};
use types::{Incarnation, NodeId, VoterId};
use wire::cluster::calls::Holdings;

use crate::mutants::{Mutant, is_on};

/// The reason why a node must keep relying on its damaged files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingEvidence {
    #[error("no other replica is known to have all records of {topic} partition {index}")]
    OnlyCopy { topic: String, index: usize },
    #[error("no running node confirms that it has all records of {topic} partition {index}")]
    Unconfirmed { topic: String, index: usize },
    #[error("it is a standalone node")]
    Standalone,
    #[error("another of its data directories is offline")]
    DirectoryOffline,
    #[error("no majority of the voters confirms that it has all metadata")]
    NoMajority,
    #[error("voter {0} does not respond")]
    SilentVoter(NodeId),
}

/// The outcome of one round of queries.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) responses: BTreeMap<NodeId, Holdings>,
}

impl Evidence {
    /// Returns the logs of node `own` that `is_lost` selects, if another node has each of them.
    pub(super) fn replaceable_logs(
        &self,
        image: &Image,
        own: NodeId,
        is_lost: impl Fn(Incarnation) -> bool,
    ) -> Result<BTreeSet<Incarnation>, MissingEvidence> {
        let is_confirmed = |replica: &Replica| {
            let both = image
                .broker(replica.node)
                .zip(self.responses.get(&replica.node));
            both.is_some_and(|(broker, it)| {
                broker.epoch.0 == it.broker_epoch
                    && !it
                        .damaged_logs
                        .contains(&replica.incarnation.0.cast_signed())
            }) || is_on(Mutant::RebuildTrustsMetadata)
        };
        let mut logs = BTreeSet::new();
        let mut unconfirmed = None;
        for topic in image.topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let Some(replica) = partition.replica(own).filter(|it| is_lost(it.incarnation))
                else {
                    continue;
                };
                if complete_replicas(partition, own).any(is_confirmed) {
                    logs.insert(replica.incarnation);
                    continue;
                }
                let topic = topic.name.as_str().to_owned();
                if complete_replicas(partition, own).next().is_none() {
                    return Err(MissingEvidence::OnlyCopy { topic, index });
                }
                unconfirmed = Some(MissingEvidence::Unconfirmed { topic, index });
            }
        }
        unconfirmed.map_or(Ok(logs), Err)
    }

    /// Checks that nothing depends on the entries and votes of member `own` any more.
    pub(super) fn check_metadata(&self, own: VoterId) -> Result<(), MissingEvidence> {
        let term = self.responses.values().map(|it| it.term).max();
        let current = self.responses.values().filter(|it| Some(it.term) == term);
        let leader = current.clone().find(|it| it.leader_end >= 0);
        let leader = leader.ok_or(MissingEvidence::NoMajority)?;
        let votes = |member: i64| leader.voters.iter().any(|it| it.member == member);
        // An entry that this member has acknowledged may still be committed, so the others need
        // the leader's whole log.
        let complete = current.filter(|it| votes(it.member) && it.committed >= leader.leader_end);
        if complete.count() <= leader.voters.len() / 2 {
            return Err(MissingEvidence::NoMajority);
        }
        // A silent voter may be a candidate in a later term, with a vote that this member would
        // give again. A refused connection proves nothing, because a firewall can cause it.
        let is_silent = |node: &NodeId| *node != own.node() && !self.responses.contains_key(node);
        let mut voters = leader.voters.iter().filter_map(|it| node_of(it.member));
        match voters.find(is_silent) {
            Some(node) if votes(own.get().cast_signed()) => Err(MissingEvidence::SilentVoter(node)),
            _ => Ok(()),
        }
    }
}

pub(super) fn node_of(member: i64) -> Option<NodeId> {
    VoterId::from_number(member.cast_unsigned()).map(VoterId::node)
}

/// Lists the other replicas that have every committed record according to the metadata.
fn complete_replicas(partition: &Partition, own: NodeId) -> impl Iterator<Item = &Replica> {
    // After a quorum recovery, the states say nothing until the logs have been compared.
    let is_known =
        partition.leader.is_some() || partition.unclean_epoch != Some(partition.leader_epoch);
    let others = partition
        .replicas
        .iter()
        .filter(move |it| is_known && it.node != own);
    others.filter(|it| !it.is_offline && it.state != ReplicaState::OutOfSync)
}

#[cfg(test)]
mod tests {
    use wire::cluster::calls::VoterAddress;

    use super::*;

    fn id(node: i32) -> VoterId {
        VoterId::new(NodeId(node), [1; 16])
    }

    /// Nodes 1 to 3 of five voters have the whole log of node 1, and node 4 lags.
    fn majority() -> Evidence {
        let voter = |node| VoterAddress {
            member: id(node).get().cast_signed(),
            ..VoterAddress::default()
        };
        let holdings = |node| Holdings {
            broker_epoch: -1,
            damaged_logs: Vec::new(),
            member: voter(node).member,
            term: 7,
            committed: if node == 4 { 10 } else { 20 },
            leader_end: if node == 1 { 20 } else { -1 },
            voters: (1..=5).map(voter).collect(),
        };
        Evidence {
            responses: [1, 2, 3, 4].map(|it| (NodeId(it), holdings(it))).into(),
        }
    }

    #[test]
    fn a_majority_of_the_other_voters_must_have_the_whole_log_in_the_latest_term() {
        assert_eq!(majority().check_metadata(id(5)), Ok(()));
        let flaws: [fn(&mut Holdings); 4] = [
            |it| it.committed -= 1,
            |it| it.term -= 1,
            |it| it.term += 1,
            |it| it.member += 1,
        ];
        for flaw in flaws {
            let mut evidence = majority();
            flaw(evidence.responses.get_mut(&NodeId(3)).unwrap());
            assert_eq!(
                evidence.check_metadata(id(5)),
                Err(MissingEvidence::NoMajority)
            );
        }
    }

    #[test]
    fn only_a_voter_waits_for_a_silent_voter() {
        let mut evidence = majority();
        evidence.responses.remove(&NodeId(4));
        assert_eq!(
            evidence.check_metadata(id(5)),
            Err(MissingEvidence::SilentVoter(NodeId(4)))
        );
        assert_eq!(evidence.check_metadata(id(6)), Ok(()));
    }
}
