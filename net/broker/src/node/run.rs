//! Starts and stops a node.
//!
//! ```text
//! shard 0                                         every shard
//!   lock the first data directory
//!   listen (ApiVersions is served from here on)
//!   read the metadata log
//!   lock the other data directories
//!   ├─ replay ─────────────────────────────────►  replay journals into segments
//!   ├─ open ───────────────────────────────────►  open logs
//!   register the broker
//!   ├─ serve ──────────────────────────────────►  serve partitions
//!   ready
//!   ...a signal (on a second one, the command line exits the process)
//!   stop listening
//!   ├─ stop ───────────────────────────────────►  respond, flush, close
//!   write the clean-shutdown marker
//! ```

use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use config::{ListenerAddress, NodeConfig};
use controller::Image;
use controller::image::{Endpoint, Partition, Run, Topic};
use controller::request::Registration;
use runtime::{Either, Listener, Queue, Signal, TaskGroup, Watch, race};
use server::{Acceptor, ConnectionBounds};
use storage::{DataDir, DataDirs, KnownLogs, LogId, MetadataLog, SavedAppendTimes};
use types::{BrokerEpoch, Incarnation, NodeId, PartitionIndex, ShardId, TopicPartition, VoterId};

use super::accept::accept_all;
use super::apply::Applier;
use super::join::{Addresses, BrokerStart, Joined, MESSAGES_MAX, admin_endpoint, join};
use super::peer_handler::PeerHandler;
use super::plan::{Milestone, Plan, StartError};
use super::services::{Services, set_once};
use super::supervisor::{Listening, run_ticks, supervise};
use super::timekeeper::{Timekeeper, resume_clock};
use super::votes::follow_voters;
use super::watchdog::run_watchdog;
use super::worker::Worker;
use super::{directories, endpoints, founding, mesh};
use crate::causes::with_causes;
use crate::controller::{
    ControllerDriver, LocalController, MessageQueue, QuorumDriver, initial_metadata,
    warn_about_defaults,
};
use crate::http::{Admin, Console, Pages, Sources};
use crate::mutants::{Mutant, is_on};
use crate::repair::{watch_old_logs, watch_refetch_notes};
use crate::replication::restored::{self, standalone_start};
use crate::replication::{Conditions, start_replication};
use crate::security::check_protections;
use crate::shard::{OpenParams, Placement, Shard, ShardMesh, ShardRequest, ShardResponse};

/// The time for which a node keeps responding after its controlled shutdown.
const REDIRECT_TIME: Duration = Duration::from_millis(100);

/// After a signal, a standalone node gets this long to finish starting and then stop cleanly. A
/// node in a cluster aborts its startup immediately, since other nodes may keep it waiting.
const STARTUP_GRACE: Duration = Duration::from_secs(3);

/// Runs one shard of a node from start to stop.
///
/// The future is boxed because the compiler generates the code of an `async fn`, and of all that it
/// awaits, in each crate that polls it. That would compile the broker once for every program.
pub fn run_shard(mesh: ShardMesh, plan: Arc<Plan>) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(async move {
        let shard = Rc::new(Shard::new(mesh, Arc::clone(&plan.config)));
        run(shard, Rc::default(), plan).await;
    })
}

/// Runs a new shard from start to stop. The simulator creates its shards and their controllers
/// itself, to check their state while they run.
pub fn run(
    shard: Rc<Shard>,
    local: Rc<LocalController>,
    plan: Arc<Plan>,
) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(run_worker(shard, local, plan))
}

async fn run_worker(shard: Rc<Shard>, local: Rc<LocalController>, plan: Arc<Plan>) {
    if plan.cluster.is_some() {
        // A shard that waits for a hung disk could not report it, and would itself count as hung.
        runtime::offload_disk_operations();
    }
    let node = Rc::new(Worker::new(Rc::clone(&shard), local));
    set_once(&shard.audit.backlog, Arc::clone(&plan.audit_backlog));
    set_once(&shard.loggers, Arc::clone(&plan.loggers));
    node.start_background();
    if plan.cluster.is_some() {
        node.services.start_detours(&shard);
    }
    let ticks = run_ticks(Rc::clone(&shard), Arc::clone(&plan));
    shard.tasks.spawn(Queue::Latency, ticks);
    let peers = runtime::spawn(Queue::Latency, mesh::serve(Rc::clone(&node)));
    if shard.id() == ShardId(0)
        && let Err(error) = Box::pin(run_node(&node, &plan)).await
    {
        *plan.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        // No clean-shutdown marker is written after a failure, so the result does not matter.
        let _stopped = stop_shards(&node).await;
    }
    peers.await;
    shard.tasks.cancel_all();
    shard.remote.tasks.cancel_all();
}

/// Runs the steps that happen once per node. Called on shard 0.
async fn run_node(node: &Rc<Worker>, plan: &Arc<Plan>) -> Result<(), StartError> {
    let shard = &node.shard;
    let first = Box::pin(open_first(node, plan)).await?;
    let endpoints = endpoints::open(shard, &node.services).await?;
    let (listeners, acceptor) = listen(shard, plan).await?;
    let acceptor = Rc::new(acceptor);
    set_once(&node.services.acceptor, Rc::clone(&acceptor));
    let stop_requested = Rc::new(Watch::new(false));
    let admin = listen_admin(node, plan, &acceptor, &stop_requested).await?;
    let mut listening = Listening {
        cluster: None,
        clients: acceptor.local_addrs().to_vec(),
        admin: admin.as_ref().map(Admin::local_addr),
        admin_tls: node.services.certificates().admin(),
    };
    announce_listening(plan, &listening);
    let connections = Rc::new(TaskGroup::new());
    let accepting = accept_all(node, &acceptor, listeners, &endpoints, &connections);

    let signals = handle_signals(Arc::clone(plan), Rc::clone(&stop_requested));
    let signals = runtime::spawn(Queue::Latency, signals);

    let aborted = async {
        stop_requested.wait_until(|&requested| requested).await;
        if plan.cluster.is_none() {
            runtime::sleep(STARTUP_GRACE).await;
        }
    };
    let open = open(node, plan, &mut listening, first);
    let ((data, timekeeper), removed) = match Box::pin(race(open, aborted)).await {
        Either::Left(opened) => opened?,
        Either::Right(()) => {
            drop(accepting);
            stop_shards(node).await;
            return Ok(());
        }
    };
    let supervisor = supervise(shard, plan, listening).map_err(StartError::Supervisor)?;
    // It runs until the shard's tasks end, because a shutdown may wait for a hung shard.
    shard.tasks.spawn(Queue::Background, async move {
        let _supervisor = supervisor;
        std::future::pending::<()>().await;
    });
    (plan.announce)(Milestone::Ready);
    start_watchdog(&node.shard, plan, &stop_requested);

    // A removed node must stop, or it would lead partitions based on metadata that never changes
    // again.
    if let Either::Right(error) =
        race(stop_requested.wait_until(|&requested| requested), removed).await
    {
        if !matches!(error, StartError::QuorumRecovered) {
            return Err(error);
        }
        // Skip the controlled shutdown: the node restarts immediately, and the other nodes cannot
        // take over.
        drop(accepting);
        data.close_clean(&stop_shards(node).await).await?;
        if !stop_requested.get() {
            *plan.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        }
        return Ok(());
    }
    if let Some(broker) = node.services.local_controller.lifecycle() {
        hand_over(node).await;
        broker.controlled_shutdown().await;
        // Responses during this time redirect producers to the new leaders.
        runtime::sleep(REDIRECT_TIME).await;
    }
    // A client that reconnects must be refused, or it would wait in the backlog until the exit.
    drop(accepting);
    if let Some(driver) = node.services.local_controller.driver.get() {
        driver.quorum().check_log_briefly().await;
    }
    timekeeper.stop().await;
    let is_clean = stop_shards(node).await;
    data.close_clean(&is_clean).await?;
    drop(signals);
    Ok(())
}

/// Locks the first data directory, unless the node must not start with it.
async fn open_first(node: &Rc<Worker>, plan: &Plan) -> Result<DataDir, StartError> {
    let (path, others) = plan.config.first_data_dir();
    Box::pin(founding::check_lone_node(&plan.config)).await?;
    // Opening the directory changes the times of its files.
    resume_clock(node, storage::last_clock(path).await).await;
    Ok(DataDirs::open_first(path, others, node.shard.node()).await?)
}

fn announce_listening(plan: &Plan, listening: &Listening) {
    for (listener, address) in plan.config.listen.iter().zip(&listening.clients).skip(1) {
        tracing::info!(listener = listener.name, %address, "listening");
    }
    (plan.announce)(Milestone::Listening {
        // A dedicated controller has no listener for clients.
        address: (listening.clients.first().copied()).unwrap_or_else(|| ([0; 4], 0).into()),
        admin: listening.admin,
    });
}

/// A future that resolves, with the reason, when the node can no longer take part in its cluster.
type Removed = Pin<Box<dyn Future<Output = StartError>>>;

/// Runs all startup steps between listening and serving.
async fn open(
    node: &Rc<Worker>,
    plan: &Plan,
    listening: &mut Listening,
    mut first: DataDir,
) -> Result<((DataDirs, Rc<Timekeeper>), Removed), StartError> {
    let member = open_member(node, plan, listening, &mut first).await?;
    let mut removed: Removed = match &member {
        Member::Standalone { .. } => Box::pin(std::future::pending()),
        Member::Clustered(joined) => Box::pin(joined.removed()),
    };
    let opening = Box::pin(open_logs(node, plan, first, member));
    match race(opening, &mut removed).await {
        Either::Left(opened) => Ok((opened?, removed)),
        Either::Right(error) => Err(error),
    }
}

/// Starts the shard watchdog, if it is enabled. It stops announcing during shutdown, because each
/// announcement would rearm the service manager's timer.
fn start_watchdog(shard: &Shard, plan: &Arc<Plan>, stop_requested: &Rc<Watch<bool>>) {
    let Some(interval) = plan.heartbeat else {
        return;
    };
    let (mesh, plan) = (shard.mesh.clone(), Arc::clone(plan));
    let stop_requested = Rc::clone(stop_requested);
    shard.tasks.spawn(Queue::Latency, async move {
        let beat = || (plan.announce)(Milestone::Alive);
        run_watchdog(&mesh, interval, || stop_requested.get(), beat).await;
    });
}

/// Handles stop signals, including during startup. The second may exit the process immediately,
/// because killing a node is always safe.
async fn handle_signals(plan: Arc<Plan>, stop_requested: Rc<Watch<bool>>) {
    next_stop_signal().await;
    (plan.announce)(Milestone::Stopping);
    stop_requested.set(true);
    next_stop_signal().await;
    (plan.announce)(Milestone::ForcedStop);
}

async fn next_stop_signal() {
    while runtime::next_signal().await == Signal::HangUp {
        tracing::info!("SIGHUP is ignored: the configuration is only read at startup");
    }
}

async fn listen(shard: &Shard, plan: &Plan) -> Result<(Vec<Listener>, Acceptor), StartError> {
    let mut listeners = Vec::with_capacity(plan.listen.len());
    for &address in &plan.listen {
        let listener = runtime::bind_retrying(address, &plan.listen).await;
        listeners.push(listener.map_err(|source| StartError::Listen { address, source })?);
    }
    let bounds = ConnectionBounds {
        total_max: plan.config.connections_max,
        per_address_max: plan
            .config
            .connections_per_address_max
            .unwrap_or(usize::MAX),
    };
    let acceptor = Acceptor::new(&listeners, bounds, shard.router.shards());
    Ok((listeners, acceptor))
}

/// Starts the admin port, if one is configured.
async fn listen_admin(
    node: &Rc<Worker>,
    plan: &Arc<Plan>,
    acceptor: &Rc<Acceptor>,
    is_stopping: &Rc<Watch<bool>>,
) -> Result<Option<Admin>, StartError> {
    let Some(address) = plan.admin else {
        return Ok(None);
    };
    let (shard, shared) = (&node.shard, Arc::clone(plan));
    let console = Console {
        files: plan.console_files,
        submit: Box::new(move |request| (shared.serve_console)(request)),
        backend: Box::new(PeerHandler::for_console(
            node,
            acceptor.local_addrs().first().copied(),
        )),
    };
    let sources = Sources {
        controller: Rc::clone(&node.services.local_controller),
        groups: Rc::clone(&node.services.coordinators),
        transactions: Rc::clone(&node.services.transactions),
        logins: Rc::clone(&node.services.logins),
        usage: Rc::clone(&node.services.usage),
    };
    let pages = Pages::new(
        Rc::clone(shard),
        sources,
        Rc::clone(acceptor),
        console,
        Arc::clone(&plan.log_lines_lost),
        Rc::clone(is_stopping),
    );
    let pages = Rc::new(pages);
    set_once(&node.pages, Rc::downgrade(&pages));
    match Admin::listen(pages, address, node.services.certificates().admin()).await {
        Ok(admin) => Ok(Some(admin)),
        Err(source) => Err(StartError::Listen { address, source }),
    }
}

/// Joins the controller quorum, which may consist of only this node.
async fn open_member(
    node: &Rc<Worker>,
    plan: &Plan,
    listening: &mut Listening,
    first: &mut DataDir,
) -> Result<Member, StartError> {
    match &plan.cluster {
        Some(settings) => {
            let addresses = Addresses {
                advertised: advertised(&plan.config, &listening.clients)?,
                admin: listening.admin,
            };
            let joined = join(node, settings, addresses, first).await?;
            listening.cluster = Some(joined.address);
            follow_voters(node, &joined.peers).await;
            Ok(Member::Clustered(Box::new(joined)))
        }
        None => Ok(Member::Standalone {
            controller: open_controller(&node.shard, plan, first).await?,
            admin: listening.admin,
        }),
    }
}

/// Returns this broker's advertised addresses, one per listener.
fn advertised(config: &NodeConfig, listening: &[SocketAddr]) -> Result<Vec<Endpoint>, StartError> {
    let endpoint = |(listener, &address): (&ListenerAddress, &SocketAddr)| {
        let mut advertised = config.advertised.iter();
        if let Some(configured) = advertised.find(|it| it.name == listener.name) {
            return Ok(endpoint(configured));
        }
        let ip = address.ip().to_canonical();
        if ip.is_unspecified() {
            return Err(StartError::NotAdvertised { address });
        }
        Ok(Endpoint {
            listener: listener.name.clone(),
            host: ip.to_string(),
            port: address.port(),
        })
    };
    config.listen.iter().zip(listening).map(endpoint).collect()
}

/// This node's membership in the controller quorum.
enum Member {
    Standalone {
        controller: Rc<ControllerDriver>,
        /// The admin port's address, if it is enabled.
        admin: Option<SocketAddr>,
    },
    Clustered(Box<Joined>),
}

/// Replays the journals, opens every log, registers the broker, and starts serving.
async fn open_logs(
    node: &Rc<Worker>,
    plan: &Plan,
    first: DataDir,
    member: Member,
) -> Result<(DataDirs, Rc<Timekeeper>), StartError> {
    let shard = &node.shard;
    let (driver, peers) = match &member {
        Member::Standalone { controller, .. } => (controller, None),
        Member::Clustered(joined) => (&joined.controller, Some(&joined.peers)),
    };
    let driver = Rc::clone(driver);
    let mut data = DataDirs::open(first, plan.config.first_data_dir().1).await?;
    let image = driver.opening_image();
    check_tiering(&image, &plan.config)?;
    check_protections(&plan.config, &image).map_err(StartError::Security)?;
    let previous_epoch = image.broker(shard.node()).map(|it| it.epoch);
    let mut known = known_logs(&image, shard.node());
    let newest_log = data.scan_logs(&mut known).await?;
    let mut known = Arc::new(known);
    let mut directories = directories::replay(shard, &mut data, &known, peers).await?;
    let append_times = SavedAppendTimes::read(data.first().layout(), runtime::stamp_time());
    directories.append_times = Arc::new(append_times.await);
    let newest_log = newest_log.max(directories.newest_log());
    let conditions = Conditions::of(&image, (shard.node(), &shard.config), &directories);
    // A log without an end was already being deleted. One in two directories opens as offline.
    let can_open = |log| directories.end_of(log).is_some();
    let dropped = Arc::make_mut(&mut known).retain_dropped(can_open);
    let mut placement = Placement::new(shard.node(), shard.router.shards());
    let opening = OpenParams {
        placed: placement.restore(&image),
        dropped,
        directories,
        image,
        cluster_id: data.first().cluster_id().to_string(),
        directory_id: data.first().directory_id().0,
        cluster: match &member {
            Member::Standalone { .. } => None,
            Member::Clustered(joined) => Some(joined.dialer_parameters()),
        },
    };
    let open = |shard: Rc<Shard>, it: Rc<Services>| async move {
        Applier::new(&shard, &it).open(opening).await
    };
    for opened in node.services.sharded.run_on_all(Queue::Latency, open).await {
        opened.await??;
    }
    data.clean_up(shard.router.shards(), &known).await?;
    let timekeeper = Timekeeper::start(node, data.first().layout()).await;

    driver.start(&shard.tasks, placement);
    register(
        node,
        plan,
        &mut data,
        (member, previous_epoch),
        (conditions, newest_log),
    )
    .await?;
    restored::adopt(&driver, &data).await;
    data.clear_power_failure().await?;
    set_once(&node.services.local_controller.driver, driver);
    // Serve only after registration. Metadata without this broker would leave its clients with no
    // address.
    serve(node).await?;
    Ok((data, timekeeper))
}

async fn serve(node: &Worker) -> Result<(), StartError> {
    let health = Arc::clone(&node.shard.health());
    let serve = |shard: Rc<Shard>, it: Rc<Services>| async move {
        shard.share_health(health);
        start_replication(&shard, &it.replicas);
        shard.set_ready();
    };
    for serving in node
        .services
        .sharded
        .run_on_all(Queue::Latency, serve)
        .await
    {
        serving.await?;
    }
    Ok(())
}

/// Fails if the node has replicas of a tiered topic, but no object store. Any other node starts with a
/// fault, because the quorum may need its vote.
fn check_tiering(image: &Image, config: &NodeConfig) -> Result<(), StartError> {
    if config.remote.is_enabled || !image.has_tiers() {
        return Ok(());
    }
    let is_local = |it: &Partition| it.replica(config.node_id).is_some();
    let is_tiered =
        |it: &&Topic| image.tier_id(it.id).is_some() && it.partitions.iter().any(is_local);
    if let Some(topic) = image.topics().find(is_tiered) {
        let topic = topic.name.as_str().to_owned();
        return Err(StartError::TieringDisabled { topic });
    }
    tracing::warn!(
        "the cluster has tiered topics, so this node needs remote.log.storage.system.enable and remote.storage.url"
    );
    Ok(())
}

/// Registers the broker, and reports the condition of its logs.
async fn register(
    node: &Rc<Worker>,
    plan: &Plan,
    data: &mut DataDirs,
    (member, previous_epoch): (Member, Option<BrokerEpoch>),
    (conditions, newest_log): (Conditions, Option<Incarnation>),
) -> Result<(), StartError> {
    let shard = &node.shard;
    let run = Run {
        generation: data.first().generation(),
        id: runtime::random_bytes(),
    };
    match member {
        Member::Standalone { controller, admin } => {
            let configured = plan.config.advertised.first();
            let host = configured.map_or("127.0.0.1", |it| it.address.host());
            let admin = admin.map(|address| admin_endpoint(address, host));
            let is_copy = restored::has_copy(data).await;
            let registration = controller::Request::RegisterBroker(Registration {
                is_copy,
                replaces: previous_epoch,
                rack: plan.config.rack.clone(),
                endpoints: plan.config.advertised.iter().map(endpoint).collect(),
                internal_endpoints: admin.into_iter().collect(),
                newest_log,
                defaults: plan.config.defaults_to_store(),
                standalone: standalone_start(shard, data, &conditions).await,
                ..Registration::new(shard.node(), run)
            });
            controller.execute(&registration).await?;
        }
        Member::Clustered(joined) => {
            let start = BrokerStart {
                run_id: run.id,
                data,
                conditions,
                newest_log,
            };
            joined.register(node, start).await?;
            Box::pin(watch_old_logs(shard, data)).await;
            Box::pin(watch_refetch_notes(shard, data)).await;
        }
    }
    warn_about_defaults(shard);
    Ok(())
}

fn endpoint(configured: &ListenerAddress) -> Endpoint {
    Endpoint {
        listener: configured.name.clone(),
        host: configured.address.host().to_owned(),
        port: configured.address.port(),
    }
}

/// Reads the metadata log and starts the single-node quorum of a standalone node.
async fn open_controller(
    shard: &Shard,
    plan: &Plan,
    data: &DataDir,
) -> Result<Rc<ControllerDriver>, StartError> {
    let metadata = initial_metadata(&plan.config);
    let id = VoterId::new(data.node(), data.directory_id().0);
    let log = MetadataLog::open(data.layout(), id).await;
    let log = log.map_err(StartError::of_standalone)?;
    // A single member exchanges no messages, so both queues stay empty.
    let [inbox, outbox] = [(); 2].map(|()| Rc::new(MessageQueue::new(MESSAGES_MAX)));
    let quorum = QuorumDriver::open((id, quorum::Generations::default()), log, metadata, outbox)?;
    if !quorum.is_self_sufficient() && !is_on(Mutant::LoneMemberWaits) {
        return Err(StartError::NotStandalone);
    }
    quorum.start(&shard.tasks, inbox);
    let controller = ControllerDriver::new(quorum, shard.mesh.clone());
    controller.catch_up().await?;
    // Only a member of a cluster registers its directories. Without them, all its logs would count
    // as lost.
    let image = controller.image();
    let before = image.broker(data.node());
    if before.is_some_and(|it| !it.directories.is_empty()) {
        return Err(StartError::NotStandalone);
    }
    drop(image);
    Ok(Rc::new(controller))
}

/// Lists the log of every partition that has a replica on `node`.
fn known_logs(image: &Image, node: NodeId) -> KnownLogs {
    let mut logs = Vec::with_capacity(image.partition_count());
    for topic in image.topics() {
        for (entry, index) in topic.partitions.iter().zip(0..) {
            let Some(replica) = entry.replica(node) else {
                continue;
            };
            let partition = PartitionIndex::new(index).expect("counted from zero");
            logs.push(LogId {
                partition: TopicPartition {
                    topic: topic.id,
                    partition,
                },
                incarnation: replica.incarnation,
            });
        }
    }
    let topics = image.topics().map(|it| it.id);
    KnownLogs::new(logs, image.unused_incarnations().collect())
        .with_tiered(topics.filter(|&it| image.tier_id(it).is_some()))
}

/// Prepares every shard for other nodes to take over its partitions.
async fn hand_over(node: &Worker) {
    let hand_over = |shard: Rc<Shard>, _| async move { shard.hand_over().await };
    for reply in node
        .services
        .sharded
        .run_on_all(Queue::Latency, hand_over)
        .await
    {
        // A shard that has stopped has nothing to hand over.
        let _gone = reply.await;
    }
}

/// Stops every shard and waits for them. Returns, for each data directory, whether it was flushed
/// completely. If not, the next start replays its journals.
async fn stop_shards(node: &Rc<Worker>) -> Vec<bool> {
    let shard = &node.shard;
    let mut is_clean = vec![true; shard.config.data_dirs.len()];
    let mut replies = Vec::new();
    for peer in shard.router.all() {
        replies.push((peer, shard.mesh.call(peer, ShardRequest::Stop).await));
    }
    for (peer, reply) in replies {
        let Ok(ShardResponse::Stopped(outcomes)) = reply.await else {
            tracing::error!(shard = %peer, "the shard ended unexpectedly");
            is_clean.fill(false);
            continue;
        };
        let directories = shard.config.data_dirs.iter().zip(&mut is_clean);
        for ((path, is_clean), outcome) in directories.zip(outcomes) {
            if let Err(error) = outcome {
                let directory = path.display();
                let reason = with_causes(&error);
                // A directory that was already offline has been logged before.
                if !shard.faults.has_offline(path) {
                    tracing::error!(shard = %peer, %directory, reason, "the store did not close cleanly");
                }
                *is_clean = false;
            }
        }
    }
    shard.faults.flush();
    is_clean
}
