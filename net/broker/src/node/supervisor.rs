//! Detects a hung shard from outside the shards, and gets the node out of the way.
//!
//! Every shard counts ticks. When one stops, the node asks to be fenced and drops its clients,
//! whose connections and requests may be on that shard. If it does not recover, the process exits.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{NewCipher, Ports, Supervisor};
use server::Encryption;
use types::ShardId;

use super::plan::{Milestone, Plan};
use crate::mutants::{Mutant, is_on};
use crate::rpc::hung_refusal;
use crate::shard::{NodeHealth, Shard, hung_shard_reason};

/// The interval between ticks, and between checks of them.
const INTERVAL: Duration = Duration::from_millis(250);

/// The interval on a standalone node without an admin port, which only ever exits.
const RELAXED_INTERVAL: Duration = Duration::from_secs(2);

/// A shard is hung after the session timeout, but not before this time or this many checks.
const HANG_LIMIT_MIN: Duration = Duration::from_secs(2);
const CHECKS_MIN: u32 = 4;

/// The least time per partition. A shard applies a change to all of them without yielding,
/// and fencing its node would cause another such change.
const TIME_PER_PARTITION: Duration = Duration::from_micros(100);

/// The time for which a shard may stay hung before the process exits.
const EXIT_AFTER: Duration = Duration::from_secs(25);

fn interval(plan: &Plan) -> Duration {
    if plan.cluster.is_some() || plan.admin.is_some() {
        INTERVAL
    } else {
        RELAXED_INTERVAL
    }
}

/// Counts the shard's ticks until its task is cancelled.
pub(super) async fn run_ticks(shard: Rc<Shard>, plan: Arc<Plan>) {
    struct Running(Arc<NodeHealth>, ShardId);
    impl Drop for Running {
        fn drop(&mut self) {
            self.0.end_ticks(self.1);
        }
    }
    shard.ready().await;
    let running = Running(Arc::clone(&shard.health()), shard.id());
    loop {
        let partition_count = shard.image().partition_count();
        running.0.tick(shard.id(), partition_count);
        runtime::sleep(interval(&plan)).await;
    }
}

/// The bound addresses of a node, with the ports that the system chose.
#[derive(Clone, Debug)]
pub(super) struct Listening {
    /// In the order of the configured listeners.
    pub(super) clients: Vec<SocketAddr>,
    /// The address for other nodes, once this one has joined a cluster.
    pub(super) cluster: Option<SocketAddr>,
    pub(super) admin: Option<SocketAddr>,
    pub(super) admin_tls: Option<Arc<dyn Encryption>>,
}

/// Supervises the shards until the result is dropped.
pub(super) fn supervise(
    shard: &Shard,
    plan: &Arc<Plan>,
    listening: Listening,
) -> std::io::Result<Supervisor> {
    let mut supervision = Supervision {
        plan: Arc::clone(plan),
        health: Arc::clone(&shard.health()),
        listening,
        ticks: vec![(0, 0); shard.router.shards().into()],
    };
    runtime::supervise(interval(plan), move |ports| supervision.check(ports))
}

struct Supervision {
    plan: Arc<Plan>,
    health: Arc<NodeHealth>,
    listening: Listening,
    /// The last tick count of each shard, and the number of checks since it changed. Counting
    /// checks instead of time ignores pauses of the whole process.
    ticks: Vec<(u64, u32)>,
}

impl Supervision {
    fn check(&mut self, ports: &dyn Ports) {
        for (count, (known, missed)) in self.health.ticks().zip(&mut self.ticks) {
            let is_silent = count.is_some_and(|it| std::mem::replace(known, it) == it);
            *missed = if is_silent { *missed + 1 } else { 0 };
        }
        let (interval, limit) = (interval(&self.plan), self.limit());
        let silences = (0..).map(ShardId).zip(&self.ticks);
        let mut silences = silences.map(|(shard, &(_, missed))| (shard, interval * missed));
        let hung = silences.find(|&(_, silence)| silence >= limit);
        let before = self.health.hung_shard();
        self.health.set_hung_shard(hung.map(|it| it.0));
        let Some((shard, silence)) = hung else {
            if let Some(shard) = before {
                tracing::info!(%shard, "the hung shard runs again");
            }
            return;
        };
        self.drop_clients(ports);
        if shard == ShardId(0) {
            self.respond_for_first_shard(before != Some(shard), ports);
        }
        if before.is_none() {
            let seconds = EXIT_AFTER.as_secs();
            tracing::error!(%shard, "a shard is hung: the node exits unless it runs within {seconds} s");
        }
        if silence >= limit + EXIT_AFTER {
            (self.plan.announce)(Milestone::Hung { shard });
        }
    }

    fn limit(&self) -> Duration {
        let limit = self.plan.config.session_timeout.max(HANG_LIMIT_MIN);
        let partitions = u32::try_from(self.health.partition_count()).unwrap_or(u32::MAX);
        (limit.max(interval(&self.plan) * CHECKS_MIN)).max(TIME_PER_PARTITION * partitions)
    }

    fn drop_clients(&self, ports: &dyn Ports) {
        // The clients of a standalone node have nowhere else to go.
        if self.plan.cluster.is_some() && !is_on(Mutant::HungShardKeepsClients) {
            for &listener in &self.listening.clients {
                ports.refuse(listener, &[], None);
                ports.disconnect(listener);
            }
        }
    }

    /// Reports the hang on the admin port and to other nodes, both of which shard 0 serves.
    fn respond_for_first_shard(&self, is_new: bool, ports: &dyn Ports) {
        if let Some(admin) = self.listening.admin {
            let tls = self.listening.admin_tls.as_ref();
            let cipher = tls.map(|tls| || tls.cipher());
            let cipher = cipher.as_ref().map(|it| -> NewCipher<'_> { it });
            ports.refuse(admin, unavailable(ShardId(0)).as_bytes(), cipher);
        }
        if let Some(cluster) = self.listening.cluster {
            if is_new {
                // The controller learns the cause when it connects again.
                ports.disconnect(cluster);
            }
            let node = self.plan.config.node_id;
            let refusal = peer::refusal_frame(node, hung_refusal(node));
            ports.refuse(cluster, &refusal, None);
        }
    }
}

fn unavailable(shard: ShardId) -> String {
    let body = hung_shard_reason(shard) + "\n";
    format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain; charset=utf-8\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}
