//! Startup of a node in a cluster: it listens for other nodes, joins the controller quorum, and
//! registers its broker.

use std::collections::BTreeSet;
use std::iter;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use controller::image::{Broker, Endpoint, LEVEL_DEDICATED_CONTROLLERS, LEVEL_NEWEST};
use peer::{Admitted, Identity};
use quorum::Generations;
use runtime::{Either, Listener, LocalQueue, Queue, Resolver, Watch, race};
use storage::{DataDir, DataDirs, MetadataLog};
use types::quorum::{LogContent, Membership};
use types::{BrokerEpoch, Incarnation, LeaderEpoch, NodeId, VoterId};
use wire::cluster::calls::{self, RegisterBroker};

use super::founding::{check_joining, check_unused};
use super::own_name::OwnName;
use super::peer_handler::PeerHandler;
use super::plan::StartError;
use super::rebuild::{Peers, damaged_logs, open_metadata_log};
use super::services::{Services, set_once};
use super::worker::Worker;
use crate::controller::{
    ActiveController, BrokerHealth, BrokerLifecycle, ControllerDriver, LevelError, MessageQueue,
    NodeListener, NodeService, QuorumDriver, QuorumLinks, ReplicationSink, StartMode,
    discover_cluster, initial_metadata, introduce, stored_level, wanted_voters,
    warn_about_settings,
};
use crate::replication::{Conditions, restored};
use crate::rpc::{CallError, ClusterSettings, Dialer, RpcClient, registered_address};
use crate::shard::Shard;

/// The capacity of the Raft inbox and outbox. Further messages are dropped.
pub(super) const MESSAGES_MAX: usize = 1_024;

/// The interval between log lines while the node waits for other nodes.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum time that a new node waits for the other nodes to become voters.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(10);
const VOTERS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The capacity of the queue of members whose process has exited.
const EXITED_MAX: usize = 64;

/// A node that has joined the quorum.
pub(super) struct Joined {
    pub(super) controller: Rc<ControllerDriver>,
    /// The bound address for other nodes.
    pub(super) address: SocketAddr,
    pub(super) peers: Peers,
    settings: Arc<ClusterSettings>,
    dialer: Rc<Dialer>,
    service: Rc<NodeService>,
    active: Rc<ActiveController>,
    broker: Rc<BrokerLifecycle>,
    addresses: Addresses,
    generations: Generations,
    /// Whether the node had no metadata before this start.
    is_new: bool,
    /// Set when the controller has permanently rejected the running broker.
    is_rejected: Rc<Watch<bool>>,
}

/// The node's addresses, other than the one for other nodes.
pub(super) struct Addresses {
    /// The addresses for clients, one per listener. A dedicated controller has none.
    pub(super) advertised: Vec<Endpoint>,
    /// The admin port's address, if it is enabled.
    pub(super) admin: Option<SocketAddr>,
}

/// The results of startup that the registration reports.
pub(super) struct BrokerStart<'a> {
    pub(super) run_id: [u8; 16],
    pub(super) data: &'a mut DataDirs,
    pub(super) conditions: Conditions,
    /// The highest log incarnation in any data directory.
    pub(super) newest_log: Option<Incarnation>,
}

/// Hands each connection for replication, transactions or share groups to the shard that it requested.
struct ShardSink(Rc<Services>);

impl ReplicationSink for ShardSink {
    async fn adopt(&self, admitted: Admitted) {
        let owner = admitted.shard;
        let serve = |_, it: Rc<Services>| async move {
            match (admitted.purpose, admitted.into_connected()) {
                (peer::Purpose::Transactions, Ok(connected)) => {
                    crate::transactions::serve_peer(Rc::clone(&it.transactions), connected).await;
                }
                (peer::Purpose::Shares, Ok(connected)) => {
                    crate::share::serve_peer(Rc::clone(&it.shares), connected).await;
                }
                (_, Ok(connected)) => Box::pin(it.followers.serve(connected)).await,
                (_, Err(_)) => {}
            }
        };
        let pending = self.0.sharded.run_on(owner, Queue::Latency, serve);
        // A shard that has stopped has closed the connection.
        let _result = pending.await.await;
    }
}

/// The connections and queues between this node and the others.
struct Transport {
    address: SocketAddr,
    dialer: Rc<Dialer>,
    service: Rc<NodeService>,
    calls: Rc<RpcClient>,
    /// Incoming Raft messages. `outbox` has the outgoing ones.
    inbox: Rc<MessageQueue>,
    outbox: Rc<MessageQueue>,
}

/// Joins the controller quorum, waiting indefinitely for the other nodes.
pub(super) async fn join(
    node: &Rc<Worker>,
    settings: &Arc<ClusterSettings>,
    addresses: Addresses,
    data: &mut DataDir,
) -> Result<Joined, StartError> {
    let shard = &node.shard;
    let id = VoterId::new(data.node(), data.directory_id().0);
    let (log, content) = Box::pin(open_metadata_log(shard, settings, data, id)).await?;
    let is_blank =
        content.snapshot.membership == Membership::default() && content.entries.is_empty();
    let transport = listen(node, settings, (!is_blank).then_some(data.cluster_id().0)).await?;
    // The listener's task has not run yet.
    transport.dialer.set_stored_level(stored_level(&content));
    let content = if is_blank {
        bootstrap_or_join(&transport, data, id, &log).await?
    } else {
        content
    };
    let generations = Generations {
        current: data.generation(),
        registered: data.registered_generation().await,
    };
    let is_copy = restored::is_copy(data).await;
    let controller = start_quorum(shard, &transport, (id, generations), (log, content))?;
    controller.set_copy(is_copy);
    let dialer = Rc::clone(&transport.dialer);
    let active = ActiveController::new(Rc::clone(&controller), dialer, &shard.config);
    transport.service.open(Rc::clone(&active));
    let calls = Rc::clone(&transport.calls);
    let member = Rc::clone(&controller);
    shard.tasks.spawn(Queue::Background, async move {
        introduce(&calls, id, &member).await;
    });
    let quorum = controller.quorum();
    let entered = async {
        // This fails only if the node has left the quorum, which is reported below.
        let _left = with_progress_log(&controller, "the metadata", quorum.catch_up()).await;
        let vote = await_own_vote(&controller, id);
        with_progress_log(
            &controller,
            "this node's new disk to replace the old one as a voter",
            vote,
        )
        .await;
    };
    if let Either::Left(exit_reason) = race(quorum.left(), entered).await {
        return Err(exit_reason.into());
    }
    let (config, node_health) = (Arc::clone(&shard.config), Arc::clone(&shard.health()));
    let dialer = Rc::clone(&transport.dialer);
    let health = BrokerHealth::new(config, node_health, Rc::clone(&controller), dialer);
    let broker = BrokerLifecycle::new(
        Rc::clone(&transport.calls),
        Rc::clone(&transport.service),
        Rc::clone(&controller),
        health,
    );
    Ok(Joined {
        peers: Peers {
            calls: transport.calls,
            controller: Rc::clone(&controller),
        },
        controller,
        address: transport.address,
        settings: Arc::clone(settings),
        dialer: transport.dialer,
        service: transport.service,
        active,
        broker: Rc::new(broker),
        addresses,
        generations,
        is_new: is_blank,
        is_rejected: Rc::new(Watch::new(false)),
    })
}

/// Waits until a new disk has replaced the lost one as a voter. Until then the quorum counts this
/// node as down, so it must not look healthy to an operator who is about to stop the next node.
async fn await_own_vote(controller: &ControllerDriver, own: VoterId) {
    let is_lost = |it: &quorum::Replica| it.id.node() == own.node() && it.id != own;
    while controller.status().voters.iter().any(is_lost) {
        runtime::sleep(VOTERS_POLL_INTERVAL).await;
    }
}

/// Waits for a startup step, and periodically logs what it is waiting for.
async fn with_progress_log<T>(
    controller: &ControllerDriver,
    awaited: &str,
    step: impl Future<Output = T>,
) -> T {
    let mut step = std::pin::pin!(step);
    loop {
        if let Ok(done) = runtime::timeout(PROGRESS_LOG_INTERVAL, &mut step).await {
            return done;
        }
        let status = controller.status();
        if let Some(leader) = status.leader {
            tracing::info!(controller = %leader.node(), "waiting for {awaited}");
        } else if status.voters.is_empty() {
            tracing::info!("waiting for the controller to connect to this node's cluster.listen");
        } else {
            let voters = status.voters.iter().map(|it| it.id.node().to_string());
            let voters = voters.collect::<Vec<_>>().join(", ");
            tracing::info!(voters, "waiting for a majority of the voters");
        }
    }
}

/// Starts listening for other nodes.
async fn listen(
    Worker {
        shard, services, ..
    }: &Worker,
    settings: &Arc<ClusterSettings>,
    cluster: Option<[u8; 16]>,
) -> Result<Transport, StartError> {
    let identity = Identity {
        node: shard.node(),
        cluster,
        shards: shard.mesh.shards(),
        known_peer: None,
    };
    let image = shard.shared_image();
    let dialer = Rc::new(Dialer::new(Arc::clone(settings), identity, image));
    let service = Rc::new(NodeService::new(Rc::clone(&dialer)));
    let [inbox, outbox] = [(); 2].map(|()| Rc::new(MessageQueue::new(MESSAGES_MAX)));
    let listener = NodeListener::new(
        Rc::clone(&dialer),
        Rc::clone(&service),
        Rc::clone(&inbox),
        ShardSink(Rc::clone(services)),
        Arc::clone(&shard.health()),
    );
    let bound = bind(settings).await?;
    let address = bound.local_addr();
    shard.tasks.spawn(Queue::Latency, listener.serve(bound));
    Ok(Transport {
        address,
        calls: Rc::new(RpcClient::new(Rc::clone(&dialer))),
        dialer,
        service,
        inbox,
        outbox,
    })
}

/// Bootstraps or joins a cluster on a node without metadata. Returns the node's initial log.
async fn bootstrap_or_join(
    transport: &Transport,
    data: &mut DataDir,
    id: VoterId,
    log: &MetadataLog,
) -> Result<LogContent, StartError> {
    let content = match discover_cluster(&transport.calls, &transport.service, id).await {
        StartMode::Bootstrap => {
            Box::pin(check_unused(data.layout().path())).await?;
            if let Some(weakness) = &transport.dialer.settings().weakness {
                return Err(StartError::Security(weakness.clone()));
            }
            let content = LogContent::founded_by(id);
            log.replace(&content).await?;
            tracing::info!(cluster = %data.cluster_id(), "bootstrapped a new cluster");
            content
        }
        StartMode::Join(cluster) => {
            let cluster = storage::Identity(cluster);
            Box::pin(check_joining(data, cluster)).await?;
            data.join_cluster(cluster).await?;
            tracing::info!(cluster = %data.cluster_id(), "joining a cluster");
            LogContent::default()
        }
    };
    transport.dialer.set_cluster(data.cluster_id().0);
    Ok(content)
}

/// Starts this node's member of the quorum.
fn start_quorum(
    shard: &Shard,
    transport: &Transport,
    (id, generations): (VoterId, Generations),
    log: (MetadataLog, LogContent),
) -> Result<Rc<ControllerDriver>, StartError> {
    let tasks = &shard.tasks;
    let outbox = Rc::clone(&transport.outbox);
    let quorum = QuorumDriver::open(
        (id, generations),
        log,
        initial_metadata(&shard.config),
        Rc::clone(&outbox),
    )?;
    quorum.set_election_timeout(shard.config.election_timeout);
    quorum.start(tasks, Rc::clone(&transport.inbox));
    let exited = Rc::new(LocalQueue::new(EXITED_MAX));
    let links = QuorumLinks::new(id, Rc::clone(&transport.dialer), Rc::clone(&exited));
    tasks.spawn(Queue::Latency, Rc::new(links).run(outbox));
    let driver = Rc::clone(&quorum);
    tasks.spawn(Queue::Latency, async move {
        driver.watch_exited_peers(&exited).await;
    });
    let controller = Rc::new(ControllerDriver::new(quorum, shard.mesh.clone()));
    let registry = Rc::downgrade(&controller);
    (transport.dialer)
        .use_registry(move |node| registered_address(&registry.upgrade()?.image(), node));
    Ok(controller)
}

/// Listens for other nodes on the first address of the configured name that belongs to this
/// machine, and waits until there is one.
async fn bind(settings: &ClusterSettings) -> Result<Listener, StartError> {
    let (listen, resolver) = (&settings.listen, Resolver::default());
    let mut name = OwnName::new("cluster.listen", listen);
    let address = loop {
        match name.choose(resolver.resolve(listen.host(), listen.port()).await) {
            Some(address) => break address,
            None => runtime::sleep(OwnName::RETRY_INTERVAL).await,
        }
    };
    let bound = runtime::bind_retrying(address, &[]).await;
    bound.map_err(|source| StartError::ListenForNodes { address, source })
}

/// Returns the endpoint of the admin port. A wildcard address is replaced with `host`.
pub(super) fn admin_endpoint(address: SocketAddr, host: &str) -> Endpoint {
    Endpoint {
        listener: "ADMIN".to_owned(),
        host: match address.ip().to_canonical() {
            ip if ip.is_unspecified() => host.to_owned(),
            ip => ip.to_string(),
        },
        port: address.port(),
    }
}

impl Joined {
    /// Returns what each shard needs to reach other nodes.
    pub(super) fn dialer_parameters(&self) -> (Arc<ClusterSettings>, Identity) {
        (Arc::clone(&self.settings), self.dialer.identity())
    }

    /// Returns a future that resolves, with the reason, when the node can no longer take part in
    /// its cluster.
    pub(super) fn removed(&self) -> impl Future<Output = StartError> + use<> {
        let (controller, is_rejected) = (Rc::clone(&self.controller), Rc::clone(&self.is_rejected));
        async move {
            match race(controller.quorum().left(), is_rejected.wait_until(|&it| it)).await {
                Either::Left(exit_reason) => exit_reason.into(),
                Either::Right(_) => StartError::RegistrationLost,
            }
        }
    }

    /// Starts the controller's duties, registers the broker, and starts its heartbeats.
    pub(super) async fn register(
        &self,
        node: &Rc<Worker>,
        start: BrokerStart<'_>,
    ) -> Result<(), StartError> {
        let shard = &node.shard;
        self.check_role(shard.node())?;
        self.check_level(shard)?;
        shard
            .tasks
            .spawn(Queue::Latency, Rc::clone(&self.active).run());
        let timeout = shard.config.session_timeout;
        let is_older_copy =
            restored::supersede_later_run(&self.controller, start.data, self.generations, timeout)
                .await?;
        start.data.first().record_registration().await?;
        let mut message = RegisterBroker {
            stopped_runs: restored::stopped_runs(start.data).await,
            is_copy: is_older_copy || restored::has_copy(start.data).await,
            recent_logs: restored::recent_logs(&self.controller, start.data).await,
            ..self.registration(&shard.config, &start)
        };
        if is_older_copy {
            let image = self.controller.image();
            let outdated = restored::outdated_logs(&image, shard.node(), &message.recent_logs);
            report_lost(&mut message, outdated);
        }
        let mut given_up = start.data.first().lost_logs().await?;
        report_lost(&mut message, given_up.iter().map(|it| it.0.cast_signed()));
        let damaged = damaged_logs(node, &self.controller, start.data, &message.unsynced_logs);
        self.service.set_damaged_logs(damaged);
        // A damaged node that leads the quorum registers nobody until it has this evidence.
        let has_all = !is_older_copy && reports_no_loss(&message);
        if has_all && let Some(epoch) = self.epoch_with(&message.directories) {
            self.service.vouch_for(epoch);
        }
        let registered = self.broker.register(message.clone());
        with_progress_log(&self.controller, "the broker's registration", registered).await?;
        if !given_up.is_empty() {
            // For these, the controller has only learned that they are offline.
            given_up.retain(|it| message.offline_logs.contains(&it.0.cast_signed()));
            start.data.first().set_lost_logs(&given_up).await?;
        }
        start.data.set_registration_id(start.run_id);
        let recording = restored::record_sole_leaders(Rc::clone(shard), start.data);
        shard.tasks.spawn(Queue::Background, recording);
        let reregistration = RegisterBroker {
            recent_logs: Vec::new(),
            intact_logs: Vec::new(),
            lost_logs: Vec::new(),
            offline_logs: Vec::new(),
            unsynced_logs: Vec::new(),
            undone_epoch: -1,
            is_copy: false,
            ..message
        };
        let (broker, is_rejected) = (Rc::clone(&self.broker), Rc::clone(&self.is_rejected));
        shard.tasks.spawn(Queue::Latency, async move {
            broker.keep_alive(reregistration).await;
            is_rejected.set(true);
        });
        self.service.set_backend(Box::new(PeerHandler::of(node)));
        let local = &node.services.local_controller;
        set_once(&local.lifecycle, Rc::clone(&self.broker));
        let voters = wanted_voters(&self.controller.image(), &self.settings.voter_ids());
        let warnings = warn_about_settings(Rc::clone(shard), voters.contains(&shard.node()));
        shard.tasks.spawn(Queue::Background, warnings);
        if self.is_new {
            self.await_voters().await;
        }
        Ok(())
    }

    /// Refuses to turn a broker that has replicas into a dedicated controller, because clients could
    /// no longer reach them.
    fn check_role(&self, node: NodeId) -> Result<(), CallError> {
        let image = self.controller.image();
        let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
        if self.addresses.advertised.is_empty() && partitions.any(|it| it.replica(node).is_some()) {
            let reason = format!(
                "process.roles has no broker, but node {node} has replicas; start it with both \
                 roles and run `riverrun cluster drain {node}` first"
            );
            return Err(CallError::Refused { reason });
        }
        Ok(())
    }

    /// Refuses to add a dedicated controller unless the metadata level can rise to the one that keeps
    /// earlier releases out. The controller checks this too, but it may run such a release.
    fn check_level(&self, shard: &Shard) -> Result<(), CallError> {
        let (image, own, level) = (
            self.controller.image(),
            shard.node(),
            LEVEL_DEDICATED_CONTROLLERS,
        );
        if shard.config.is_broker()
            || !(1..level).contains(&image.level())
            || image
                .broker(own)
                .is_some_and(Broker::is_dedicated_controller)
        {
            return Ok(());
        }
        let error = match image.brokers_below(level).find(|it| it.0 != own) {
            Some((node, _)) => LevelError::NodeBehind { level, node },
            None if shard.config.auto_finalizes => return Ok(()),
            None => LevelError::Manual { level },
        };
        let reason = format!("process.roles has no broker: {error}");
        Err(CallError::Refused { reason })
    }

    /// Waits until all intended voters have been promoted. A new cluster starts with a single
    /// voter, and would not survive its loss.
    async fn await_voters(&self) {
        let listed = self.settings.voter_ids();
        let deadline = runtime::now().after(VOTERS_TIMEOUT);
        loop {
            let wanted = wanted_voters(&self.controller.image(), &listed);
            let status = self.controller.status();
            let has = |members: &[quorum::Replica], node: NodeId| {
                members.iter().any(|it| it.id.node() == node)
            };
            // Once the cluster has formed, a listed node that is not a member must have been
            // removed.
            let is_expected = |node| status.voters.len() == 1 || has(&status.observers, node);
            let missing: Vec<String> = wanted
                .iter()
                .filter(|&&node| !has(&status.voters, node) && is_expected(node))
                .map(ToString::to_string)
                .collect();
            if missing.is_empty() {
                return;
            }
            if runtime::now() >= deadline {
                let nodes = missing.join(", ");
                tracing::warn!(
                    nodes,
                    "some nodes in quorum.voters are not voters yet: the cluster depends on the current voters"
                );
                return;
            }
            runtime::sleep(VOTERS_POLL_INTERVAL).await;
        }
    }

    /// Returns the epoch of this node's previous registration, if that had the same directories.
    fn epoch_with(&self, directories: &[[u8; 16]]) -> Option<BrokerEpoch> {
        let image = self.controller.image();
        let before = image.broker(self.dialer.identity().node)?;
        let is_same = before.directories.iter().map(|it| &it.0).eq(directories);
        is_same.then_some(before.epoch)
    }

    fn registration(&self, config: &config::NodeConfig, start: &BrokerStart<'_>) -> RegisterBroker {
        let endpoint = |it: &Endpoint| calls::Endpoint {
            listener: it.listener.clone(),
            host: it.host.clone(),
            port: it.port,
        };
        let internal = calls::Endpoint {
            listener: if self.addresses.advertised.is_empty() {
                Broker::CONTROLLER_LISTENER.to_owned()
            } else {
                "CLUSTER".to_owned()
            },
            host: self.settings.advertised.host().to_owned(),
            port: self.settings.advertised.port(),
        };
        let admin = self.addresses.admin;
        let admin = admin.map(|address| endpoint(&admin_endpoint(address, &internal.host)));
        let directories = start.data.all().filter_map(|(_, opened)| opened.ok());
        let directories: Vec<[u8; 16]> = directories.map(|dir| dir.directory_id().0).collect();
        let intact_logs = if self.epoch_with(&directories).is_some() {
            Vec::new()
        } else {
            start.conditions.intact.clone()
        };
        // Without its former metadata, a node cannot tell which history its logs belong to.
        let undone_epoch = if self.is_new {
            start.conditions.highest_epoch
        } else {
            start.conditions.undone_epoch
        };
        RegisterBroker {
            run_generation: start.data.first().generation().cast_signed(),
            run_id: start.run_id,
            replaces: -1,
            rack: config.rack.clone(),
            endpoints: self.addresses.advertised.iter().map(endpoint).collect(),
            // Other nodes connect to the first endpoint.
            internal_endpoints: iter::once(internal).chain(admin).collect(),
            directories,
            intact_logs,
            lost_logs: start.conditions.lost.clone(),
            offline_logs: start.conditions.offline.clone(),
            unsynced_logs: start.conditions.unsynced.clone(),
            stopped_runs: Vec::new(),
            is_copy: false,
            recent_logs: Vec::new(),
            newest_log: start.newest_log.map_or(-1, |log| log.0.cast_signed()),
            undone_epoch: undone_epoch.map_or(-1, LeaderEpoch::get),
            level_max: i16::try_from(LEVEL_NEWEST).expect("levels are small"),
            defaults: (config.defaults_to_store().into_iter())
                .map(|(key, value)| calls::FileDefault { key, value })
                .collect(),
            voters: config.quorum_voters.iter().map(|it| it.node.0).collect(),
        }
    }
}

fn reports_no_loss(message: &RegisterBroker) -> bool {
    message.lost_logs.is_empty()
        && message.offline_logs.is_empty()
        && message.unsynced_logs.is_empty()
}

fn report_lost(message: &mut RegisterBroker, logs: impl IntoIterator<Item = i64>) {
    let lost: BTreeSet<i64> = message.lost_logs.drain(..).chain(logs).collect();
    message.unsynced_logs.retain(|log| !lost.contains(log));
    message.lost_logs.extend(lost);
}
