//! The state that each feature keeps on every shard.

use std::any::Any;
use std::cell::{Cell, OnceCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use controller::image;
use runtime::Queue;
use server::{Acceptor, Clients, Unauthenticated};

use crate::api::Usage;
use crate::controller::{ControllerClient, LocalController};
use crate::fetch::FetchManager;
use crate::groups::Coordinators;
use crate::metadata::{DeletedTopics, FencedBrokers};
use crate::partition::Partition;
use crate::replication::{FollowerConnections, Replicas, ThrottleSchedule, run_detours};
use crate::security::{Certificates, Logins};
use crate::shard::{Shard, Sharded};
use crate::share::Shares;
use crate::tiering::Tiering;
use crate::transactions::{Transactions, start_sweeping_for};

/// The services of one shard. All code outside `node` gets those that it uses as arguments.
pub(super) struct Services {
    pub(super) sharded: Sharded<Self>,
    pub(super) controller: Rc<ControllerClient>,
    pub(super) local_controller: Rc<LocalController>,
    pub(super) replicas: Rc<Replicas>,
    pub(super) followers: Rc<FollowerConnections>,
    throttle_schedule: Rc<ThrottleSchedule>,
    pub(super) tiering: Tiering,
    pub(super) coordinators: Rc<Coordinators>,
    pub(super) transactions: Rc<Transactions>,
    pub(super) fetches: Rc<FetchManager>,
    pub(super) shares: Rc<Shares>,
    pub(super) fenced_brokers: FencedBrokers,
    pub(super) deleted_topics: DeletedTopics,
    pub(super) logins: Rc<Logins>,
    /// Loaded only on shard 0, before it listens.
    pub(super) certificates: OnceCell<Rc<Certificates>>,
    pub(super) sharded_certificates: Sharded<Certificates>,
    /// Set once the shard's server exists.
    pub(super) unauthenticated: OnceCell<Unauthenticated>,
    pub(super) idle_timeout: OnceCell<Rc<Cell<Duration>>>,
    /// Ends the sessions that the metadata no longer allows.
    pub(super) review_sessions: OnceCell<Box<dyn Fn()>>,
    pub(super) clients: OnceCell<Rc<Clients>>,
    pub(super) sharded_clients: Sharded<Clients>,
    /// Set only on shard 0, once it listens.
    pub(super) acceptor: OnceCell<Rc<Acceptor>>,
    /// The quota buckets that this shard keeps for the node.
    pub(super) usage: Rc<Usage>,
}

impl Services {
    pub(super) fn new(shard: &Rc<Shard>, local_controller: Rc<LocalController>) -> Rc<Self> {
        let mesh = &shard.mesh;
        let sharded = Sharded::new(mesh, |it| Rc::clone(&of(it).local_controller));
        let controller = Rc::new(ControllerClient::new(sharded));
        Rc::new_cyclic(|this: &Weak<Self>| {
            let (this, weak) = (Weak::clone(this), Weak::clone(this));
            let reassign = Rc::new(move |shard: &Shard, partition: &Rc<Partition>| {
                if let Some(services) = weak.upgrade() {
                    services.reassign_role(shard, partition);
                }
            });
            let on_role_change = Box::new(move |partition: &Rc<Partition>| {
                if let Some(services) = this.upgrade() {
                    services.follow(partition);
                }
            });
            let sharded = Sharded::new(mesh, |it| Rc::clone(&of(it).throttle_schedule));
            let replicas = Replicas::new(shard, &controller, sharded, on_role_change);
            let sharded = Sharded::new(mesh, |it| Rc::clone(&of(it).transactions));
            let transactions = Rc::new(Transactions::new(shard, sharded, &controller, &replicas));
            let sharded = Sharded::new(mesh, |it| Rc::clone(&of(it).coordinators));
            let groups = Coordinators::new(shard, sharded, &controller, &replicas, &transactions);
            let groups = Rc::new(groups);
            let shares = Sharded::new(mesh, |it| Rc::clone(&of(it).shares));
            let fetches = Sharded::new(mesh, |it| Rc::clone(&of(it).fetches));
            let logins = Sharded::new(mesh, |it| Rc::clone(&of(it).logins));
            let followers = Sharded::new(mesh, |it| Rc::clone(&of(it).followers));
            Self {
                sharded: Sharded::new(mesh, |it| Rc::clone(of(it))),
                tiering: Tiering::new(shard, &controller, &replicas, reassign),
                controller,
                local_controller,
                followers: Rc::new(FollowerConnections::new(shard, followers, &replicas)),
                replicas,
                throttle_schedule: Rc::default(),
                shares: Rc::new(Shares::new(shard, shares, &groups)),
                coordinators: groups,
                transactions,
                fetches: Rc::new(FetchManager::new(shard, fetches)),
                fenced_brokers: FencedBrokers::default(),
                deleted_topics: DeletedTopics::default(),
                logins: Rc::new(Logins::new(shard, logins)),
                certificates: OnceCell::new(),
                sharded_certificates: Sharded::new(mesh, |it| of(it).certificates()),
                unauthenticated: OnceCell::new(),
                idle_timeout: OnceCell::new(),
                review_sessions: OnceCell::new(),
                clients: OnceCell::new(),
                sharded_clients: Sharded::new(mesh, |it| {
                    of(it).clients.get().cloned().unwrap_or_default()
                }),
                acceptor: OnceCell::new(),
                usage: Rc::default(),
            }
        })
    }

    pub(super) fn start_detours(&self, shard: &Rc<Shard>) {
        let all = Sharded::new(&shard.mesh, |it| Rc::clone(&of(it).replicas));
        let detours = run_detours(Rc::clone(shard), Rc::clone(&self.replicas), all);
        shard.tasks.spawn(Queue::Latency, detours);
    }

    /// Gives a partition the role that the metadata assigns to this node. A replicated partition
    /// changes its role asynchronously.
    pub(super) fn assign_role(
        &self,
        shard: &Shard,
        partition: &Rc<Partition>,
        state: &image::Partition,
    ) {
        let node = shard.node();
        if !shard.config.quorum_voters.is_empty() {
            partition.note_leader(state, node);
        }
        self.tiering.follow(partition, state);
        if state.replicas.len() > 1 || self.replicas.is_busy(partition) {
            self.replicas.follow(partition);
        } else {
            self.replicas.forget(partition.id());
            partition.follow(state, node);
        }
        self.follow(partition);
        start_sweeping_for(&self.transactions, partition);
    }

    /// Assigns the role again, unless the partition has been removed from the shard.
    fn reassign_role(&self, shard: &Shard, partition: &Rc<Partition>) {
        let (image, current) = (shard.image(), shard.partition(partition.id()));
        if current.is_some_and(|it| Rc::ptr_eq(&it, partition))
            && let Some(state) = image.partition(partition.id())
        {
            self.assign_role(shard, partition, state);
        }
    }

    /// Starts or resigns the coordinator of a partition, after a change of its role.
    fn follow(&self, partition: &Rc<Partition>) {
        self.coordinators.follow(partition);
        self.transactions.follow(partition);
    }

    pub(super) fn certificates(&self) -> Rc<Certificates> {
        // A default would turn TLS off.
        Rc::clone(self.certificates.get().expect("shard 0 has loaded them"))
    }
}

/// Sets a service that is created during startup.
pub(super) fn set_once<T>(cell: &OnceCell<T>, service: T) {
    assert!(cell.set(service).is_ok(), "a service is set once");
}

/// Recovers the services that `mesh::serve` passes to the work of other shards.
fn of(services: &dyn Any) -> &Rc<Services> {
    services.downcast_ref().expect("the mesh passes no other")
}
