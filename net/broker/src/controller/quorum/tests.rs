//! Tests of the quorum's driver on simulated disks.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::PathBuf;

use runtime::sim::Simulation;
use storage::{DataDir, join_records, split_records};
use types::quorum::Membership;

use super::*;

/// A state machine that keeps every entry.
#[derive(Default)]
struct Entries {
    data: RefCell<Vec<Vec<u8>>>,
    leader: Cell<Option<NodeId>>,
}

impl StateMachine for Entries {
    type Error = Infallible;

    fn apply(&self, _id: EntryId, data: &[u8]) -> Result<(), Infallible> {
        if !data.is_empty() {
            self.data.borrow_mut().push(data.to_vec());
        }
        Ok(())
    }

    fn restore(&self, snapshot: &Snapshot) -> Result<(), Infallible> {
        let entries = split_records(&snapshot.state).unwrap();
        self.data
            .replace(entries.into_iter().map(<[u8]>::to_vec).collect());
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        join_records(&*self.data.borrow())
    }

    fn set_leader(&self, leader: Option<NodeId>) {
        self.leader.set(leader);
    }

    fn allows_term_ids(&self) -> bool {
        true
    }

    fn is_older_copy(&self, _member: VoterId, _generations: Generations) -> bool {
        false
    }
}

struct Running {
    driver: Rc<QuorumDriver<Entries>>,
    tasks: TaskGroup,
    inbox: Rc<MessageQueue>,
    _dir: DataDir,
}

fn voter(node: i32) -> VoterId {
    VoterId::new(NodeId(node), [1; 16])
}

/// Quorum members on one simulated machine, each with its own directory.
#[derive(Clone, Default)]
struct Cluster(Rc<RefCell<BTreeMap<VoterId, Running>>>);

impl Cluster {
    /// Starts a member. On the first start, `initial` is its initial log.
    async fn start(&self, node: i32, initial: Option<LogContent>) {
        let id = voter(node);
        let path = PathBuf::from(format!("/disk/{node}"));
        let dir = DataDir::open(&path, NodeId(node)).await.unwrap();
        let mut log = MetadataLog::open(dir.layout(), id).await.unwrap();
        if let Some(content) = initial {
            log.0.replace(&content).await.unwrap();
            log.1 = content;
        }
        let [inbox, outbox] = [(); 2].map(|()| Rc::new(MessageQueue::new(100)));
        let state = Entries::default();
        let driver =
            QuorumDriver::open((id, Generations::default()), log, state, Rc::clone(&outbox))
                .unwrap();
        let tasks = TaskGroup::new();
        driver.start(&tasks, Rc::clone(&inbox));
        let cluster = self.clone();
        tasks.spawn(Queue::Latency, async move {
            while let Some((to, message)) = outbox.pop().await {
                if let Some(receiver) = cluster.0.borrow().get(&to) {
                    let _lost = receiver.inbox.try_push((id, message));
                }
            }
        });
        let running = Running {
            driver,
            tasks,
            inbox,
            _dir: dir,
        };
        self.0.borrow_mut().insert(id, running);
    }

    fn kill(&self, node: i32) {
        let killed = self.0.borrow_mut().remove(&voter(node)).unwrap();
        killed.tasks.cancel_all();
    }

    /// Waits until all members follow one leader.
    async fn leader(&self) -> (i32, Rc<QuorumDriver<Entries>>) {
        loop {
            {
                let members = self.0.borrow();
                let leaders = members
                    .values()
                    .map(|member| member.driver.state().leader.get());
                let leaders: BTreeSet<_> = leaders.collect();
                if let [Some(leader)] = leaders.into_iter().collect::<Vec<_>>()[..]
                    && let Some(member) = members.get(&voter(leader.0))
                {
                    return (leader.0, Rc::clone(&member.driver));
                }
            }
            runtime::sleep(TICK).await;
        }
    }

    /// Waits until all members have applied the same entries.
    async fn assert_holds(&self, expected: &[&[u8]]) {
        let has_all = |member: &Running| *member.driver.state().data.borrow() == expected;
        let all = async {
            while !self.0.borrow().values().all(has_all) {
                runtime::sleep(TICK).await;
            }
        };
        let reached = runtime::timeout(Duration::from_secs(10), all).await;
        reached.expect("all members have the same entries");
    }
}

#[test]
fn members_agree_after_a_failover_and_a_restart() {
    let simulation = Simulation::new(1);
    let node = simulation.spawn_node("node", 1, |_mesh: runtime::Mesh<(), ()>| async {
        let mut bootstrapped = LogContent::founded_by(voter(1));
        bootstrapped.snapshot.membership = Membership {
            voters: [1, 2, 3].map(voter).into(),
            learners: [4].map(voter).into(),
            ..Membership::default()
        };
        let cluster = Cluster::default();
        for node in 1..=3 {
            cluster.start(node, Some(bootstrapped.clone())).await;
        }
        let (first, driver) = cluster.leader().await;
        driver.propose(b"one".to_vec()).await.unwrap();
        // The learner starts empty and receives a snapshot.
        cluster.start(4, Some(LogContent::default())).await;
        cluster.assert_holds(&[b"one"]).await;

        cluster.kill(first);
        let (second, driver) = cluster.leader().await;
        assert_ne!(first, second);
        driver.propose(b"two".to_vec()).await.unwrap();
        cluster.start(first, None).await;
        cluster.assert_holds(&[b"one", b"two"]).await;

        // After a full restart, every member recovers the committed entries from disk.
        (1..=4).for_each(|node| cluster.kill(node));
        for node in 1..=4 {
            cluster.start(node, None).await;
        }
        let (_, driver) = cluster.leader().await;
        driver.propose(b"three".to_vec()).await.unwrap();
        cluster.assert_holds(&[b"one", b"two", b"three"]).await;
    });
    simulation.join(&node);
}

#[test]
fn a_single_member_compacts_its_log_with_snapshots() {
    let simulation = Simulation::new(1);
    let node = simulation.spawn_node("node", 1, |_mesh: runtime::Mesh<(), ()>| async {
        let cluster = Cluster::default();
        cluster.start(1, None).await;
        let (_, driver) = cluster.leader().await;
        let large = vec![7; 1024 * 1024];
        for _ in 0..40 {
            driver.preallocate(&large).await.unwrap();
            driver.propose(large.clone()).await.unwrap();
        }
        assert!(driver.log.size() < ByteCount(2 * SNAPSHOT_SIZE.0));
        drop(driver);
        cluster.kill(1);
        cluster.start(1, None).await;
        cluster.assert_holds(&[&large[..]; 40]).await;
    });
    simulation.join(&node);
}
