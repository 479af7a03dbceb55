//! The state of a run, its metadata, and the requests in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use controller::image::Partition;
use controller::request::NewTopic;
use controller::{Image, Reply, Request, Settings};
use replica::Follower;
use rng::Rng;
use tier::{Adoption, Claim, ClaimName, Key, Tier, TierName};
use types::{LeaderEpoch, NodeId};

use super::log::{Batches, Log};
use super::store::{Store, Stored};
use crate::cluster::P0;
use crate::support::{Harness, topic};
use crate::tiers::tiered;

pub(super) struct Leader {
    pub(super) epoch: LeaderEpoch,
    pub(super) epoch_start: i64,
    /// The log end that each follower has reported.
    pub(super) reports: BTreeMap<usize, i64>,
    /// Whether a sweep has found no rival of the head, so that records may be uploaded.
    pub(super) is_swept: bool,
}

#[derive(Default)]
pub(super) enum Role {
    #[default]
    Waiting,
    Leader(Leader),
    Follower(Box<Follower>),
}

#[derive(Default)]
pub(super) struct Node {
    /// The index of the node's image in [`World::images`].
    pub(super) position: usize,
    pub(super) log: Log,
    pub(super) role: Role,
    pub(super) has_claim: bool,
    pub(super) adoption: Option<(LeaderEpoch, Adoption)>,
    /// The epoch in which the node has last appended as a follower.
    pub(super) followed: Option<LeaderEpoch>,
}

pub(super) enum Message {
    /// An upload, and the commit that follows it.
    Put(Key, Box<Stored>, Option<Box<Request>>),
    Delete(Key),
    DeleteTier(TierName),
    Commit(Box<Request>),
    Claim(Claim, ClaimName),
}

/// An observer's record of the run, which no fault affects.
#[derive(Default)]
pub(super) struct Truth {
    /// `None` once a fault has allowed untiered records to be lost.
    pub(super) acknowledged: Option<Batches>,
    pub(super) tiered: Batches,
    /// The tier after the latest commit, even if the metadata has lost that.
    pub(super) tier: Option<Tier>,
    /// The highest log start offset that was ever requested.
    pub(super) requested: i64,
    /// The highest log start offset that was ever committed.
    pub(super) deleted_below: i64,
    /// The tiers of other topics that nobody has removed.
    pub(super) kept: BTreeSet<TierName>,
}

/// How often a run has reached the situations that the simulation is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) objects: u64,
    pub(super) pages: u64,
    pub(super) adoptions: u64,
    pub(super) restarts: u64,
    pub(super) expiries: u64,
}

pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) harness: Harness,
    /// Every image of the present history.
    pub(super) images: Vec<Rc<Image>>,
    pub(super) nodes: Vec<Node>,
    pub(super) store: Store,
    pub(super) in_flight: Vec<Message>,
    pub(super) truth: Truth,
    /// Counts the actions. It is both the time and the source of unique values.
    pub(super) clock: u32,
    pub(super) page_length: usize,
    /// A copy of the metadata and the log of a sole replica.
    pub(super) backup: Option<(Vec<Rc<Image>>, Log)>,
    /// Whether the cluster runs from a backup, and has not been recovered yet.
    pub(super) is_restored: bool,
    pub(super) is_healing: bool,
    pub(super) counts: Counts,
}

pub(super) fn node_id(index: usize) -> NodeId {
    NodeId(i32::try_from(index).unwrap() + 1)
}

pub(super) fn index_of(node: NodeId) -> usize {
    usize::try_from(node.0 - 1).unwrap()
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let brokers: &[i32] = if rng.once_in(3) { &[1] } else { &[1, 2, 3] };
        let mut harness = Harness::with_brokers(Settings::default(), brokers);
        let new = NewTopic {
            assignments: vec![(0, brokers.iter().copied().map(NodeId).collect())],
            ..tiered(topic(1, "t0"))
        };
        harness.create(new).unwrap();
        Self {
            page_length: 1 + rng.below(4),
            rng,
            images: vec![Rc::new(harness.image().clone())],
            harness,
            nodes: brokers.iter().map(|_| Node::default()).collect(),
            store: Store::default(),
            in_flight: Vec::new(),
            truth: Truth {
                acknowledged: Some(Batches::new()),
                ..Truth::default()
            },
            clock: 0,
            backup: None,
            is_restored: false,
            is_healing: false,
            counts: Counts::default(),
        }
    }

    pub(super) fn is_sole(&self) -> bool {
        self.nodes.len() == 1
    }

    pub(super) fn image_of(&self, index: usize) -> Rc<Image> {
        Rc::clone(&self.images[self.nodes[index].position])
    }

    pub(super) fn tier_of(&self, index: usize) -> Tier {
        self.image_of(index).tier(P0).unwrap()
    }

    pub(super) fn partition(&self) -> &Partition {
        self.harness.partition(P0)
    }

    pub(super) fn leader(&self, index: usize) -> Option<&Leader> {
        match &self.nodes[index].role {
            Role::Leader(leader) => Some(leader),
            Role::Waiting | Role::Follower(_) => None,
        }
    }

    /// Returns whether a node serves in the latest leader epoch.
    pub(super) fn is_current(&self, index: usize) -> bool {
        let epoch = self.partition().leader_epoch;
        self.leader(index).is_some_and(|it| it.epoch == epoch)
    }

    /// Returns whether a node is the current leader, and has the latest tier.
    pub(super) fn is_up_to_date(&self, index: usize) -> bool {
        self.is_current(index) && Some(self.tier_of(index)) == self.harness.image().tier(P0)
    }

    /// Makes the controller's image available to the nodes.
    pub(super) fn publish(&mut self) {
        let image = self.harness.image();
        if self.images.last().unwrap().revision() != image.revision() {
            self.images.push(Rc::new(image.clone()));
        }
    }

    pub(super) fn send_to_store(&mut self, message: Message) {
        assert!(!self.is_restored, "a restored cluster changes the store");
        self.in_flight.push(message);
    }

    /// Delivers one request. Most are quick, and a few take very long.
    pub(super) fn deliver(&mut self, _: usize) {
        let Some(last) = self.in_flight.len().checked_sub(1) else {
            return;
        };
        let is_quick = self.rng.percent(70);
        let index = if is_quick {
            last
        } else {
            self.rng.below(last + 1)
        };
        match self.in_flight.remove(index) {
            Message::Put(key, stored, commit) => {
                let earlier = self.store.objects.insert(key, *stored);
                assert!(earlier.is_none(), "an object is overwritten");
                if self.is_healing || self.rng.percent(85) {
                    self.in_flight.extend(commit.map(Message::Commit));
                }
            }
            Message::Delete(key) => drop(self.store.objects.remove(&key)),
            Message::DeleteTier(name) => self.store.others.retain(|&it| it != name),
            Message::Commit(request) => {
                if self.harness.commit(&request) == Ok(Reply::AdvanceTiers(vec![Ok(())])) {
                    self.observe_commit();
                }
            }
            Message::Claim(previous, name) => {
                let request = Request::ChangeClaim { previous, name };
                if self.harness.commit(&request) == Ok(Reply::ChangeClaim(true)) {
                    self.store
                        .claims
                        .retain(|it| it.number >= previous.name.number);
                }
            }
        }
        self.publish();
    }
}
