//! Asks the voters for their time, and gives every shard the result. Runs on shard 0.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use runtime::clock_jumps::{own_vote, set_votes};
use runtime::clock_votes::{Vote, Votes};
use runtime::{Queue, TaskGroup, Watch, race};
use types::{NodeId, TimestampMs};

use super::rebuild::Peers;
use super::services::Services;
use super::worker::Worker;
use crate::controller::{ControllerDriver, own_status};
use crate::rpc::RpcClient;

const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The interval while no majority has responded.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The limit on a round trip, and thus on the error of a vote.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for which a start waits for a majority. It then goes on without expiring anything.
const START_WAIT: Duration = Duration::from_secs(1);

struct Poll {
    own: NodeId,
    services: Rc<Services>,
    controller: Rc<ControllerDriver>,
    /// A call that times out closes its connection, which heartbeats must not share.
    calls: RpcClient,
    /// The latest vote of each other voter.
    votes: RefCell<BTreeMap<NodeId, Vote>>,
    has_voted: Watch<()>,
    /// The result that all shards have.
    published: Watch<Votes>,
}

/// Makes the node follow the time of most voters from now on.
pub(super) async fn follow_voters(node: &Worker, peers: &Peers) {
    let poll = Rc::new(Poll {
        own: node.shard.node(),
        services: Rc::clone(&node.services),
        controller: Rc::clone(&peers.controller),
        calls: RpcClient::new(Rc::clone(peers.calls.dialer())),
        votes: RefCell::default(),
        has_voted: Watch::new(()),
        published: Watch::new(Votes::Alone),
    });
    poll.publish().await;
    let running = Rc::clone(&poll);
    node.shard.tasks.spawn(Queue::Background, async move {
        race(running.ask_all(), running.publish_all()).await;
    });
    let counted = poll.published.wait_until(|&it| it != Votes::Missing);
    let _late = runtime::timeout(START_WAIT, counted).await;
}

impl Poll {
    /// Never returns.
    async fn ask_all(self: &Rc<Self>) {
        let asking = Rc::new(RefCell::new(BTreeSet::new()));
        let calls = TaskGroup::new();
        loop {
            for voter in self.other_voters() {
                if asking.borrow_mut().insert(voter) {
                    let (poll, asking) = (Rc::clone(self), Rc::clone(&asking));
                    calls.spawn(Queue::Latency, async move {
                        poll.ask(voter).await;
                        asking.borrow_mut().remove(&voter);
                    });
                }
            }
            runtime::sleep(RETRY_INTERVAL).await;
            // This node's own vote counts too, and may have changed.
            self.has_voted.set(());
            if self.published.get() != Votes::Missing {
                runtime::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn ask(&self, voter: NodeId) {
        // A distant node needs several round trips to connect.
        let connected = runtime::timeout(POLL_INTERVAL, self.calls.caller(voter)).await;
        if !matches!(connected, Ok(Ok(_))) {
            return;
        }
        let sent = runtime::now();
        let response = self.calls.call(voter, &own_status(), CALL_TIMEOUT).await;
        let now = runtime::now();
        // This process may have been paused since the response arrived.
        let Some(status) = response.ok().filter(|_| now.since(sent) <= CALL_TIMEOUT) else {
            return;
        };
        let vote = if status.latest < 0 {
            // Release 0.8.0 reports only its wall clock, which may just have jumped like this one.
            let (own, clock) = (own_vote(), TimestampMs(status.clock));
            Vote::new(
                now,
                clock.min(own.earliest(now)),
                clock.max(own.latest(now)),
            )
        } else {
            Vote::new(
                now,
                TimestampMs(status.earliest),
                TimestampMs(status.latest),
            )
        };
        self.votes.borrow_mut().insert(voter, vote);
        self.has_voted.set(());
    }

    /// Never returns.
    async fn publish_all(&self) {
        loop {
            let changed = self.has_voted.changed();
            self.publish().await;
            changed.await;
        }
    }

    /// A node that is not a voter counts as one more, so that a sole voter cannot overrule it.
    async fn publish(&self) {
        let others = self.other_voters();
        let mut known = vec![own_vote()];
        known.extend(
            others
                .iter()
                .filter_map(|it| self.votes.borrow().get(it).copied()),
        );
        let votes = Votes::count(&known, others.len() + 1);
        if votes.differs_from(self.published.get()) {
            let set = move |_, _| async move { set_votes(votes) };
            for reply in self.services.sharded.run_on_all(Queue::Latency, set).await {
                // A shard that has stopped expires nothing.
                let _gone = reply.await;
            }
            self.published.set(votes);
        }
    }

    fn other_voters(&self) -> BTreeSet<NodeId> {
        let status = self.controller.status();
        let voters = status.voters.iter().map(|it| it.id.node());
        voters.filter(|&it| it != self.own).collect()
    }
}
