//! The worker threads that execute console queries.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use broker::causes::with_causes;
use broker::http::{CONSOLE_CLIENT_ID, ConsoleQuery, ConsoleRequest, Permission};
use bytes::Bytes;
use client::admin::{ConfigResource, ConfigSource};
use client::blocking::{Admin, Cluster, ClusterOptions, Relay};
use config::is_kafka_alias;
use runtime::CpuMeter;
use serde_json::{Value, json};
use types::NodeId;

use super::queue::{Queue, THREADS, Ticket};
use super::{groups, nodes, records, search, security, topics, transactions};
use crate::clients::{By, Listing, PAGE_ROWS_MAX};
use crate::cluster::{describe_within, health, quorum};
use crate::config::source;
use crate::connect::{reachable, refusal_code};
use crate::failure::Failure;
use crate::permissions::Permissions;

/// The timeout for each step of a query.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The queue, which is `None` once the node stops, and the signal that it has changed.
struct Shared {
    queue: Mutex<Option<Queue<ConsoleRequest>>>,
    changed: Condvar,
}

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut Queue<ConsoleRequest>) -> T) -> Option<T> {
        let result = self.lock().as_mut().map(change);
        self.changed.notify_all();
        result
    }

    /// Waits for a query that may run. Returns `None` once the node stops.
    fn next(&self) -> Option<(Ticket, ConsoleRequest)> {
        let mut queue = self.lock();
        loop {
            if let Some(next) = queue.as_mut()?.start() {
                return Some(next);
            }
            queue = (self.changed.wait(queue)).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Queue<ConsoleRequest>>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The node's end of the queue. Dropping it stops the workers.
struct Submitter(Arc<Shared>);

impl Submitter {
    fn submit(&self, request: ConsoleRequest) {
        let ticket = Ticket {
            user: request.payer.user().clone(),
            reads_records: matches!(
                request.query,
                ConsoleQuery::Records { .. } | ConsoleQuery::Search(_)
            ),
        };
        if let Some(refused) = self.0.change(|it| it.push(ticket, request)).flatten() {
            refused.reply.fail("too many concurrent queries");
        }
    }
}

impl Drop for Submitter {
    fn drop(&mut self) {
        *self.0.lock() = None;
        self.0.changed.notify_all();
    }
}

/// Spawns the workers and returns a function that submits a request to them.
pub(crate) fn start() -> std::io::Result<impl Fn(ConsoleRequest) + Send + Sync> {
    let submitter = Submitter(Arc::new(Shared {
        queue: Mutex::new(Some(Queue::new())),
        changed: Condvar::new(),
    }));
    for _ in 0..THREADS {
        let shared = Arc::clone(&submitter.0);
        let builder = thread::Builder::new().name("console".to_owned());
        builder.spawn(move || serve_requests(&shared))?;
    }
    Ok(move |request| submitter.submit(request))
}

fn serve_requests(shared: &Shared) -> Option<()> {
    loop {
        let (ticket, request) = shared.next()?;
        let meter = Arc::new(CpuMeter::start(request.payer.clone()));
        let result = connect_and_execute(&request, &meter);
        // The browser may be slow to read the response.
        let ticket = shared.change(|it| it.end_reading(ticket))?;
        match result {
            Ok(document) => request.reply.send(&document),
            Err(error) if is_forbidden(&error) => request.reply.forbid(&with_causes(&*error)),
            Err(error) => request.reply.fail(&with_causes(&*error)),
        }
        shared.change(|it| it.finish(&ticket))?;
    }
}

/// Returns whether the ACLs have refused a query.
fn is_forbidden(error: &Failure) -> bool {
    let code = error.downcast_ref().and_then(refusal_code);
    code.is_some_and(|code| code.name().ends_with("_AUTHORIZATION_FAILED"))
}

/// Lets the client send its requests as the console's user.
#[derive(Debug)]
struct UserRelay(broker::http::Relay, Arc<CpuMeter>);

impl Relay for UserRelay {
    fn call(&self, node: Option<NodeId>, frame: Bytes) -> std::io::Result<Bytes> {
        // The node checks the quota before each request.
        self.1.lap();
        self.0.call(node, frame)
    }
}

/// Connects to a broker and executes a query.
fn connect_and_execute(request: &ConsoleRequest, meter: &Arc<CpuMeter>) -> Result<Value, Failure> {
    let relay = || Arc::new(UserRelay(request.relay.clone(), Arc::clone(meter))) as Arc<dyn Relay>;
    let options = ClusterOptions {
        client_id: CONSOLE_CLIENT_ID.to_owned(),
        relay: request.is_relayed.then(relay),
        connect_timeout: TIMEOUT,
        request_timeout: TIMEOUT,
        topic_timeout: TIMEOUT,
        coordinator_timeout: TIMEOUT,
        failover_timeout: TIMEOUT,
        ..ClusterOptions::default()
    };
    let broker = reachable(request.broker).to_string();
    let cluster = Cluster::connect(&[&broker], options)?;
    let permissions = if request.is_partial {
        Permissions::of(&request.relay)
    } else {
        Permissions::ALL
    };
    execute(cluster, &request.query, Some(&request.relay), permissions)
}

/// Executes a query for a command.
pub(crate) fn execute_query(cluster: Cluster, query: &ConsoleQuery) -> Result<Value, Failure> {
    execute(cluster, query, None, Permissions::ALL)
}

/// Executes a query. `relay` stands for the console's user, and is `None` for a command.
fn execute(
    mut cluster: Cluster,
    query: &ConsoleQuery,
    relay: Option<&broker::http::Relay>,
    permissions: Permissions<'_>,
) -> Result<Value, Failure> {
    match query {
        ConsoleQuery::Cluster => describe_cluster(&mut cluster, permissions),
        ConsoleQuery::Configs => non_default_configs(&mut cluster),
        ConsoleQuery::Topics => topics::list(&mut cluster, permissions),
        ConsoleQuery::Topic { name } => topics::describe(&mut cluster, name, permissions),
        ConsoleQuery::Records {
            topic,
            partition,
            from,
            count,
        } => records::read(cluster, topic, *partition, from.as_deref(), *count),
        ConsoleQuery::Search(search) => search::step(cluster, search),
        ConsoleQuery::Nodes => {
            nodes::counters(&mut cluster, relay.ok_or("only a node can read these")?)
        }
        ConsoleQuery::Clients { by } => {
            let by = <By as clap::ValueEnum>::from_str(by.as_deref().unwrap_or("client"), false)?;
            Ok(Listing::ask(&mut cluster, by)?.report(PAGE_ROWS_MAX).json)
        }
        ConsoleQuery::Groups => groups::list(&mut cluster, permissions),
        ConsoleQuery::Group { name } => groups::describe(cluster, name, permissions, relay),
        ConsoleQuery::Transactions => transactions::list(&mut cluster),
        ConsoleQuery::Acls => security::acls(&mut cluster, permissions),
        ConsoleQuery::Users => security::users(&mut cluster),
    }
}

/// Describes the nodes, the quorum and the result of the health check.
fn describe_cluster(cluster: &mut Cluster, permissions: Permissions<'_>) -> Result<Value, Failure> {
    let mut document = describe_within(cluster, permissions)?.json;
    document["health"] = health::Health::within(cluster, permissions)?.report().json;
    // DescribeQuorum can fail while the broker still serves clients.
    let quorum = (permissions.has(&Permission::DescribeCluster)).then(|| quorum::describe(cluster));
    document["quorum"] = quorum
        .and_then(Result::ok)
        .map_or(json!(null), |it| it.json);
    permissions.note(&mut document, "details", &Permission::DescribeCluster);
    permissions.note(
        &mut document,
        "drained",
        &Permission::DescribeClusterConfigs,
    );
    Ok(document)
}

/// Lists each broker's configs that differ from their defaults.
fn non_default_configs(cluster: &mut Cluster) -> Result<Value, Failure> {
    cluster.refresh(Some(&[]), false)?;
    let brokers: Vec<_> = cluster.metadata().brokers.keys().copied().collect();
    let mut rows = Vec::new();
    for &node in &brokers {
        let configs = Admin::new(cluster).configs(&ConfigResource::Broker(node))?;
        for config in configs {
            let is_default =
                config.source == ConfigSource::Default || config.value == config.default;
            if !is_default && !is_kafka_alias(&config.name) {
                rows.push(json!({
                    "broker": node.0,
                    "key": config.name,
                    "value": config.value,
                    "default": config.default,
                    "source": source(config.source),
                }));
            }
        }
    }
    Ok(json!({ "brokers": brokers.len(), "configs": rows }))
}
