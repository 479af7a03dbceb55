//! Routes the requests of the admin port, and builds the health and readiness pages.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use config::ConsoleAccess;
use controller::Image;
use controller::image::{Broker, Partition, Reassignment, ReplicaState};
use runtime::{Either, Queue, Semaphore, Watch, race};
use server::{Acceptor, Session};
use types::{NodeId, Principal};
use wire::api::ApiKey;
use wire::cluster::calls::{FoundMetrics, ReadMetrics};

use super::console::{
    CONSOLE_CLIENT_ID, ConsoleFile, ConsoleQuery, ConsoleRequest, admit_query, live_document,
    session_document, static_file,
};
use super::incidents::Incidents;
use super::kafka_metrics::render_as_kafka;
use super::login::{Peer, RecentLogins, Visitor, identify, is_login_required};
use super::metrics::{render, render_selected, selected_names};
use super::protocol::{HttpRequest, Response};
use super::relay::{Query, Written};
use crate::api::{Access, Caller, Meter, Usage, on, op};
use crate::controller::{LocalController, PeerBackend};
use crate::groups::{self, Coordinators, GroupLag, LagMonitor};
use crate::metrics::{ClusterReport, NodeReport, Reports, ShardReport};
use crate::security::Logins;
use crate::shard::{Cause, Shard, hung_shard_reason};
use crate::transactions::{TransactionReport, Transactions};

const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const UNAVAILABLE: &str = "503 Service Unavailable";
const FENCED: &str = "the controller has fenced this broker";

/// The maximum number of faulty partitions that a page lists. The rest are only counted.
const PARTITIONS_NAMED_MAX: usize = 100;

/// The interval at which a page that waits for the shards checks whether one of them is hung.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The result of routing a request.
pub(super) enum Page {
    /// The response is ready.
    Ready(Response),
    /// The query must be handed to a console thread, which runs it as a Kafka client.
    Console(ConsoleQuery, Visitor),
}

/// A request that may be served.
#[derive(Default)]
pub(super) struct Visit {
    /// `None` if the page is public and must be served without what needs a login.
    pub(super) visitor: Option<Visitor>,
}

/// The console's files, and what executes its queries.
pub(crate) struct Console {
    pub(crate) files: &'static [ConsoleFile],
    /// Hands a request to a thread that is not a shard.
    pub(crate) submit: Box<dyn Fn(ConsoleRequest)>,
    /// Executes that thread's Kafka requests on this node.
    pub(crate) backend: Box<dyn PeerBackend>,
}

/// The services that the pages report on.
pub(crate) struct Sources {
    pub(crate) controller: Rc<LocalController>,
    pub(crate) groups: Rc<Coordinators>,
    pub(crate) transactions: Rc<Transactions>,
    pub(crate) logins: Rc<Logins>,
    pub(crate) usage: Rc<Usage>,
}

/// The state needed to build the admin port's pages.
pub(crate) struct Pages {
    shard: Rc<Shard>,
    sources: Sources,
    acceptor: Rc<Acceptor>,
    console: Console,
    log_lines_lost: Arc<AtomicU64>,
    is_stopping: Rc<Watch<bool>>,
    lags: LagMonitor,
    incidents: Rc<Incidents>,
    logins: RecentLogins,
    /// Lets one page of metrics at a time be built for the charts of consoles.
    chart_builds: Semaphore,
}

impl Pages {
    pub(crate) fn new(
        shard: Rc<Shard>,
        sources: Sources,
        acceptor: Rc<Acceptor>,
        console: Console,
        log_lines_lost: Arc<AtomicU64>,
        is_stopping: Rc<Watch<bool>>,
    ) -> Self {
        Self {
            incidents: Incidents::watch(&shard),
            shard,
            sources,
            acceptor,
            console,
            log_lines_lost,
            is_stopping,
            lags: LagMonitor::default(),
            logins: RecentLogins::default(),
            chart_builds: Semaphore::new(1),
        }
    }

    pub(super) fn shard(&self) -> &Shard {
        &self.shard
    }

    /// Decides whether a request is served, and for whom.
    pub(super) async fn admit(
        &self,
        request: &HttpRequest,
        peer: &Peer,
    ) -> Result<Visit, Response> {
        let (shard, path) = (&self.shard, request.path.as_str());
        let is_console =
            static_file(self.console.files, path).is_some() || path.starts_with("/api/");
        if is_console && let Some(refusal) = self.deny_console(request, peer.address.ip()) {
            return Err(refusal);
        }
        let is_metrics = matches!(path, "/metrics" | "/metrics/kafka");
        if is_metrics && shard.config.has_public_metrics {
            return Ok(Visit::default());
        }
        let visitor = identify(shard, &self.sources.logins, &self.logins, request, peer).await;
        if !is_console && !is_metrics {
            // Probes need no login, but only a user who may describe the cluster sees the details.
            let describes =
                |it: &Visitor| (it.caller).permits(&shard.image(), op::Describe, on::Cluster);
            let visitor = visitor.ok().filter(describes);
            return Ok(Visit { visitor });
        }
        let visitor = visitor?;
        if is_metrics || path == "/api/live" {
            let access = Access::of_visitor(shard, visitor.caller.clone(), ApiKey::DescribeCluster);
            if access.authorize(op::Describe, on::Cluster).is_err() {
                let text = "this page needs the permission Describe on the cluster\n";
                return Err(Response::text("403 Forbidden", text));
            }
        }
        let visitor = Some(visitor);
        Ok(Visit { visitor })
    }

    /// Builds the response to a request that [`Self::admit`] has accepted, or returns the console
    /// query that will produce it.
    pub(super) async fn page(&self, request: &HttpRequest, visit: Visit) -> Page {
        let path = request.path.as_str();
        if let Some(file) = static_file(self.console.files, path) {
            return Page::Ready(file);
        }
        if path == "/api/live" {
            let reports = self.reports().await;
            let mut document = live_document(&self.report().await, &reports, &self.shard);
            document["cluster"] = self
                .incidents
                .document(&self.shard, &self.sources.controller);
            return Page::Ready(Response::json("200 OK", &document));
        }
        if let Some(visitor) = visit.visitor.as_ref().filter(|_| path == "/api/session") {
            let document = session_document(&self.shard, &visitor.caller);
            return Page::Ready(Response::json("200 OK", &document));
        }
        let is_detailed = visit.visitor.is_some();
        if let Some((query, visitor)) = ConsoleQuery::parse(path, &request.query).zip(visit.visitor)
        {
            if self.acceptor.local_addrs().is_empty() {
                let text = "this node is a dedicated controller: use the console of a broker\n";
                return Page::Ready(Response::text(UNAVAILABLE, text));
            }
            return match admit_query(&self.shard, &visitor.caller, &query) {
                Ok(()) => Page::Console(query, visitor),
                Err(refusal) => Page::Ready(refusal),
            };
        }
        Page::Ready(self.monitoring_page(request, is_detailed).await)
    }

    /// Returns a 403 response if the client may not use the console.
    ///
    /// A local client must also use `localhost` or an IP address as the host. This prevents DNS
    /// rebinding, by which another site could read the console through a browser on this machine.
    fn deny_console(&self, request: &HttpRequest, peer: IpAddr) -> Option<Response> {
        let host = request.host.as_str();
        let is_local = peer.to_canonical().is_loopback()
            && (host.is_empty()
                || host.eq_ignore_ascii_case("localhost")
                || host.parse::<IpAddr>().is_ok());
        let is_allowed = match self.shard.config.admin_console {
            ConsoleAccess::Off => false,
            ConsoleAccess::Local => is_local,
            ConsoleAccess::All => true,
        };
        (!is_allowed).then(|| {
            let text =
                "access to the console is denied: see admin.console in the node's configuration\n";
            Response::text("403 Forbidden", text)
        })
    }

    /// Hands a query to the console's worker threads, and waits for its response.
    pub(super) async fn serve_console(
        &self,
        query: ConsoleQuery,
        is_partial: bool,
        caller: &Caller,
    ) -> Option<(Response, Written)> {
        let config = &self.shard.config;
        let first = config.security.listeners().first();
        let is_relayed = is_login_required(config)
            || first
                .is_some_and(|it| it.protocol.has_tls() || !config.proxies(&it.name).is_empty());
        let broker = self.acceptor.local_addrs()[0];
        let session = Session::new((caller.address, 0).into(), broker, runtime::now());
        let session = Rc::new(session.forwarded(caller.principal.clone(), CONSOLE_CLIENT_ID));
        // The query's requests have their own meters. This one is for the time of its thread.
        let meter = Meter::of(
            &self.shard,
            &session,
            &self.sources.usage,
            ApiKey::ApiVersions,
        );
        let (running, relay, reply) = Query::new(caller);
        (self.console.submit)(ConsoleRequest {
            query,
            is_partial,
            broker,
            payer: meter.payer(&session),
            relay,
            is_relayed,
            reply,
        });
        (running.run(&self.shard, &*self.console.backend, caller, &meter)).await
    }

    /// Returns some of this node's metrics to the user of a console, if `/metrics` would.
    pub(crate) async fn read_metrics(&self, call: ReadMetrics) -> FoundMetrics {
        let (shard, config) = (&self.shard, &self.shard.config);
        let caller = Caller::of_forwarded(config, &call.request);
        // The console of a node that needs no login must not be a way around this node's.
        let is_known = !is_login_required(config)
            || (shard.is_ready() && caller.principal != Principal::ANONYMOUS);
        // A refusal is not audited, because an open page asks every few seconds.
        let is_known = is_known
            && !config.overlooks_acls(&shard.image())
            && config.check_expected(&shard.image()).is_ok();
        let is_allowed = config.has_public_metrics
            || (is_known && caller.permits(&shard.image(), op::Describe, on::Cluster));
        if !is_allowed {
            return FoundMetrics::default();
        }
        let _permit = self.chart_builds.acquire(1).await;
        let page = self.selected_metrics(call.names).await.into();
        FoundMetrics { is_allowed, page }
    }

    async fn monitoring_page(&self, request: &HttpRequest, is_detailed: bool) -> Response {
        match request.path.as_str() {
            "/metrics" => Response {
                status: "200 OK",
                content_type: METRICS,
                body: match selected_names(&request.query) {
                    Some(names) => self.selected_metrics(names).await.into(),
                    None => self.metrics().await.into(),
                },
            },
            "/metrics/kafka" => Response {
                status: "200 OK",
                content_type: METRICS,
                body: self.kafka_metrics().await.into(),
            },
            "/healthz" => self.health(is_detailed).await,
            "/livez" => self.liveness(),
            "/readyz" => self.readiness(is_detailed).await,
            _ => Response::text(
                "404 Not Found",
                "available pages: /, /metrics, /metrics/kafka, /healthz, /livez, /readyz\n",
            ),
        }
    }

    /// Collects something from all shards, or returns the default if one of them is hung. Pages
    /// matter most at that time.
    async fn unless_hung<T: Default>(&self, collect: impl Future<Output = T>) -> T {
        let hung = async {
            while self.shard.health().hung_shard().is_none() {
                runtime::sleep(HANG_CHECK_INTERVAL).await;
            }
        };
        match race(hung, Box::pin(collect)).await {
            Either::Left(()) => T::default(),
            Either::Right(collected) => collected,
        }
    }

    async fn reports(&self) -> Reports {
        Reports(self.unless_hung(self.shard.reports()).await)
    }

    async fn lags(&self, reports: &[ShardReport]) -> Vec<GroupLag> {
        let (groups, broker) = (&self.sources.groups, self.sources.controller.lifecycle());
        let lags = (self.lags).measure(&self.shard, groups, broker.as_deref(), reports);
        self.unless_hung(lags).await
    }

    async fn metrics(&self) -> String {
        // Each of these waits for the slowest shard, so they run at the same time.
        let groups = Rc::clone(&self.sources.groups);
        let groups = runtime::spawn(
            Queue::Background,
            async move { groups::report(&groups).await },
        );
        let transactions = Rc::clone(&self.sources.transactions);
        let transactions = runtime::spawn(Queue::Background, async move {
            TransactionReport::collect(&transactions).await
        });
        let reports = self.reports().await;
        let lags = self.lags(&reports).await;
        let node = self.report().await;
        let groups = self.unless_hung(groups).await;
        let transactions = self.unless_hung(transactions).await;
        render(
            &node,
            &reports,
            &lags,
            &groups,
            &transactions,
            self.acceptor.metrics(),
        )
        .await
    }

    async fn selected_metrics(&self, names: Vec<String>) -> String {
        let reports = self.reports().await;
        let node = self.report().await;
        render_selected(names, &node, &reports, self.acceptor.metrics()).await
    }

    /// Renders the metrics under the names that Kafka dashboards expect.
    async fn kafka_metrics(&self) -> String {
        let reports = self.reports().await;
        let lags = self.lags(&reports).await;
        render_as_kafka(&self.report().await, &reports, &lags).await
    }

    async fn report(&self) -> NodeReport {
        let shard = &self.shard;
        let mut disks = Vec::new();
        for path in &shard.config.data_dirs {
            if let Ok(space) = runtime::disk_space(path).await {
                disks.push((path.clone(), space));
            }
        }
        NodeReport {
            memory_budget: shard.config.memory_max,
            omitted_offsets: self.lags.omitted(),
            memory_bytes: runtime::resident_memory().map_or(0, |memory| memory.0),
            usage: runtime::offload(runtime::process_usage).await,
            log_lines_lost: self.log_lines_lost.load(Ordering::Relaxed),
            disks,
            cluster: self.cluster(),
            faults: shard.node_faults(),
        }
    }

    fn cluster(&self) -> ClusterReport {
        let shard = &self.shard;
        let image = shard.image();
        let brokers = || {
            image
                .brokers()
                .filter(|(_, it)| !it.is_dedicated_controller())
        };
        let brokers_down = brokers().filter(|(_, it)| it.is_fenced).count();
        let partitions = image.topics().flat_map(|topic| &topic.partitions);
        ClusterReport {
            is_active_controller: self
                .sources
                .controller
                .driver()
                .is_some_and(|it| it.leads()),
            brokers_up: brokers().count() - brokers_down,
            brokers_down,
            partitions_without_leader: partitions.filter(|it| it.leader.is_none()).count(),
        }
    }

    /// Builds `/livez`, which fails only if a restart would help. It waits for no disk and no other
    /// shard. If this shard is the hung one, the supervisor responds instead.
    fn liveness(&self) -> Response {
        match self.shard.health().hung_shard() {
            None => Response::text("200 OK", "alive\n"),
            Some(shard) => Response::text(UNAVAILABLE, hung_shard_reason(shard) + "\n"),
        }
    }

    /// Describes this node's own fault in one line. A missing controller may be no fault of this
    /// node, so it does not count.
    fn own_fault(&self) -> Option<String> {
        let mut faults = self.shard.node_faults().into_iter();
        let own = faults.find(|it| it.node_id == self.shard.node().0)?;
        (own.cause != Cause::NoController.name())
            .then(|| format!("{}: {}\n", own.cause, own.reason))
    }

    /// Builds `/healthz`, which fails if the node has a fault, a directory is offline or a
    /// partition is faulty. It is meant for alerts.
    async fn health(&self, is_detailed: bool) -> Response {
        let problems = problems(&self.reports().await);
        let problems = self.own_fault().unwrap_or_default() + &problems;
        match (problems.is_empty(), is_detailed) {
            (true, true) => Response::text("200 OK", format!("ok\n{}", self.unknown_logs().await)),
            (true, false) => Response::text("200 OK", "ok\n"),
            (false, true) => Response::text(UNAVAILABLE, problems),
            (false, false) => Response::text(UNAVAILABLE, "unhealthy; log in for details\n"),
        }
    }

    /// Lists the logs that were set aside because the metadata does not have their partitions. The
    /// node is healthy without them, but users may be missing their data.
    async fn unknown_logs(&self) -> String {
        let directories = self.shard.config.data_dirs.clone();
        let notices = move || {
            let notices = directories
                .iter()
                .filter_map(|path| unknown_logs_notice(path));
            notices.map(|notice| notice + "\n").collect()
        };
        runtime::offload(notices).await
    }

    /// Builds `/readyz`, which succeeds if the node serves clients, even if only for some
    /// partitions, and a rolling restart can move on to the next node.
    async fn readiness(&self, is_detailed: bool) -> Response {
        let shard = &self.shard;
        let reports = self.reports().await;
        let hung_shard = shard.health().hung_shard();
        let is_ready = shard.is_ready() && reports.iter().all(|it| it.ready);
        let details = problems(if is_detailed { &reports[..] } else { &[] });
        if self.is_stopping.get() {
            Response::text(UNAVAILABLE, "stopping\n")
        } else if let Some(shard) = hung_shard {
            Response::text(UNAVAILABLE, hung_shard_reason(shard) + "\n")
        } else if !is_ready {
            Response::text(UNAVAILABLE, "starting\n")
        } else if !self.sources.logins.can_check_tokens() {
            Response::text(UNAVAILABLE, "no OAuth key to check tokens with\n")
        } else if let Some(obstacle) = self.obstacle_in_cluster() {
            Response::text(UNAVAILABLE, format!("{obstacle}\n{details}"))
        } else {
            Response::text("200 OK", format!("ready\n{details}"))
        }
    }

    fn obstacle_in_cluster(&self) -> Option<String> {
        let shard = &self.shard;
        let controller = self
            .sources
            .controller
            .driver()
            .filter(|_| shard.is_clustered())?;
        if shard.health().contact().is_withdrawn {
            return Some(FENCED.to_owned());
        }
        let (staleness, timeout) = (
            controller.quorum().staleness(),
            shard.config.session_timeout,
        );
        readiness_obstacle(&shard.image(), shard.node(), staleness, timeout)
    }
}

/// Lists each offline data directory, with the first reason that a shard reports, and each
/// partition that is wholly or partly unavailable.
fn problems(reports: &[ShardReport]) -> String {
    let mut reasons = BTreeMap::new();
    for store in reports.iter().flat_map(|report| &report.stores) {
        if let Some(reason) = &store.offline {
            reasons.entry(&store.directory).or_insert(reason);
        }
    }
    let line = |(directory, reason): (&PathBuf, &String)| {
        format!("offline: {}: {reason}\n", directory.display())
    };
    let mut text: String = reasons.into_iter().map(line).collect();
    let faults = reports.iter().flat_map(|report| &report.faults);
    let mut unnamed = 0;
    for (index, fault) in faults.enumerate() {
        if index < PARTITIONS_NAMED_MAX {
            writeln!(text, "{fault}").expect("writing to a String cannot fail");
        } else {
            unnamed += 1;
        }
    }
    if unnamed > 0 {
        writeln!(text, "and {unnamed} more partitions").expect("writing to a String cannot fail");
    }
    text
}

/// Returns the reason why a started node is not ready, or `None` if it is ready.
///
/// `staleness` is the time since the node was last caught up with the controller's committed
/// metadata.
fn readiness_obstacle(
    image: &Image,
    node: NodeId,
    staleness: Duration,
    session_timeout: Duration,
) -> Option<String> {
    if staleness > session_timeout {
        let seconds = staleness.as_secs();
        return Some(format!("no metadata from the controller for {seconds} s"));
    }
    if !image.broker(node).is_some_and(Broker::is_active) {
        return Some(FENCED.to_owned());
    }
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let lagging = partitions.filter(|it| is_lagging_on(it, node)).count();
    (lagging > 0).then(|| format!("replicas that are not in sync: {lagging}"))
}

/// Returns whether a partition has reduced redundancy because this node's replica is out of sync.
///
/// A partition without a leader does not count, because no replica can catch up. Nor does a replica
/// that a reassignment is adding, because the partition never relied on it.
fn is_lagging_on(partition: &Partition, node: NodeId) -> bool {
    let replica = partition.replica(node);
    partition.leader.is_some()
        && replica.is_some_and(|it| {
            it.state != ReplicaState::InSync && it.reassignment != Some(Reassignment::Adding)
        })
}

/// Returns a notice about the logs in a data directory whose partitions are missing from the
/// metadata, or `None` if there are none.
pub fn unknown_logs_notice(data_dir: &Path) -> Option<String> {
    let directory = data_dir.join(storage::UNKNOWN_LOGS);
    // If the directory is missing or unreadable, there is nothing to report.
    let count = std::fs::read_dir(&directory).ok()?.count();
    let path = directory.display();
    let hint = storage::UNKNOWN_LOGS_HINT;
    (count > 0).then(|| {
        format!("{count} logs of partitions missing from the metadata are in {path}: {hint}")
    })
}
