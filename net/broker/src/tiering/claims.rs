//! The work that is done once per node, on shard 0. Every node checks that the store has the
//! cluster's claim. The controller's node also renews it, and deletes the tiers that are retired.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use controller::{Reply, Request};
use object_store::Listing;
use runtime::{Queue, race};
use storage::SpaceLevel;
use tier::{CLAIMS, Claim, ClaimName, Fate, Key, TIERS, TierName};
use types::{Monotonic, ShardId};

use crate::controller::{ControllerClient, LocalController};
use crate::mutants::{Mutant, is_on};
use crate::remote::{ClaimStatus, RemoteError};
use crate::shard::{Shard, log_event};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest pause while the node has not found the claim, and so tiers nothing.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The number of unknown tiers that are reported in one run.
const REPORTED_MAX: usize = 1_000;

/// The number of renewals without another change of the metadata, after which a full disk pauses
/// them. By then, earlier claims are deleted, and a node that has registered has seen a new one.
const IDLE_RENEWALS_MAX: u64 = 32;

struct Claims {
    shard: Rc<Shard>,
    controller: Rc<ControllerClient>,
    local: Rc<LocalController>,
}

/// The state that a node keeps between two checks of the claim.
struct Ages {
    /// The claim from before this node's start, which a copy of the store has too.
    inherited: Claim,
    /// The time since which the controller could have renewed that claim.
    seen: Option<Monotonic>,
    /// The time since which the checks have been failing.
    failing: Option<Monotonic>,
    /// The time since which the checks have not found the current claim.
    missed: Option<Monotonic>,
    /// The time of this node's latest renewal.
    renewed: Option<Monotonic>,
    /// The number of this node's renewals since any other change of the metadata.
    idle_renewals: u64,
}

/// Starts the tasks, if this is shard 0 of a node with tiered storage.
pub(crate) fn start_claims(
    shard: &Rc<Shard>,
    controller: &Rc<ControllerClient>,
    local: &Rc<LocalController>,
) {
    if shard.id() != ShardId(0) || !shard.config.remote.is_enabled {
        return;
    }
    let claims = Claims {
        shard: Rc::clone(shard),
        controller: Rc::clone(controller),
        local: Rc::clone(local),
    };
    shard.tasks.spawn(Queue::Throughput, async move {
        claims.shard.ready().await;
        race(Box::pin(claims.check_all()), Box::pin(claims.retire_all())).await;
    });
}

impl Claims {
    fn is_controller(&self) -> bool {
        self.local.driver().is_some_and(|it| it.leads())
    }

    /// Returns the image's claim, unless the cluster has never used the store.
    fn claim(&self) -> Option<Claim> {
        let image = self.shard.image();
        Some(image.claim()).filter(|it| it.is_committed || image.has_tiers())
    }

    async fn check_all(&self) {
        let interval = self.shard.config.remote.task_interval;
        let mut ages = Ages {
            inherited: self.shard.image().claim(),
            seen: None,
            failing: None,
            missed: None,
            renewed: None,
            idle_renewals: 0,
        };
        loop {
            let changed = self.shard.metadata_changed();
            let Some(claim) = self.claim() else {
                changed.await;
                continue;
            };
            // The store logs its failures. The result of the last check stays valid meanwhile.
            let began = runtime::now();
            let has_failed = self.check(claim, &mut ages).await.is_err();
            ages.failing = has_failed.then(|| ages.failing.unwrap_or(began));
            self.publish(self.shard.remote.claim.get(), &ages).await;
            let status = self.shard.remote.claim.get();
            if status == ClaimStatus::Found {
                runtime::sleep(interval).await;
            } else {
                let has_tiers = self.shard.image().has_tiers();
                let is_urgent =
                    has_tiers && !matches!(status, ClaimStatus::Missing | ClaimStatus::Stale);
                let pause = if is_urgent { RETRY_AFTER } else { interval };
                let changed = self.changed_from(claim, has_tiers);
                let _elapsed = runtime::timeout(pause.min(interval), changed).await;
            }
        }
    }

    async fn changed_from(&self, claim: Claim, has_tiers: bool) {
        while self.claim() == Some(claim) && self.shard.image().has_tiers() == has_tiers {
            self.shard.metadata_changed().await;
        }
    }

    async fn check(&self, claim: Claim, ages: &mut Ages) -> Result<(), RemoteError> {
        let remote = &self.shard.remote;
        let (prefix, mut listed) = (remote.name(CLAIMS), Vec::new());
        let mut pages = remote.list(&prefix, Listing::Keys);
        while let Some(names) = pages.next_page(ClaimName::parse).await? {
            listed.extend(names);
        }
        let (next, has_tiers) = {
            let image = self.shard.image();
            let next = claim.next(&listed, image.revision(), || image.may_move_claim());
            (next, image.has_tiers())
        };
        // The claim may have been replaced twice during a slow listing, or while this node was cut off.
        let contact = self.shard.health().contact();
        let is_current = !contact.is_doubtful(self.shard.config.session_timeout);
        let is_final = has_tiers && is_current && self.claim() == Some(claim);
        let (now, interval) = (runtime::now(), self.shard.config.remote.task_interval);
        let is_inherited = claim == ages.inherited && !is_on(Mutant::InheritedClaimTrusted);
        ages.seen = is_final.then(|| ages.seen.unwrap_or(now));
        let is_listed = claim.is_among(&listed);
        let is_missed = !is_listed && is_final && (claim.is_committed || next.is_none());
        ages.missed = is_missed.then(|| ages.missed.unwrap_or(now));
        // A node that was paused takes a moment to notice that its metadata is old.
        let is_confirmed = |since| now.since(since) >= RETRY_AFTER;
        let status = if is_listed {
            match (is_inherited, self.is_overdue(ages.seen)) {
                (false, _) => ClaimStatus::Found,
                (true, false) => ClaimStatus::Inherited,
                (true, true) => ClaimStatus::Stale,
            }
        } else if ages.missed.is_some_and(is_confirmed) {
            ClaimStatus::Missing
        } else {
            ClaimStatus::Unknown
        };
        self.publish(status, ages).await;
        let is_due = has_tiers && ages.renewed.is_none_or(|at| now.since(at) >= interval);
        let Some(number) = next.filter(|_| is_due && self.is_controller()) else {
            return Ok(());
        };
        // A claim's number is the revision before its own record.
        if number != claim.name.number + 1 {
            ages.idle_renewals = 0;
        }
        if ages.idle_renewals >= IDLE_RENEWALS_MAX && self.lacks_space().await {
            return Ok(());
        }
        let nonce = u32::from_le_bytes(runtime::random_bytes());
        let (previous, name) = (claim, ClaimName { number, nonce });
        remote
            .put(&format!("{prefix}{name}"), Vec::new(), None)
            .await?;
        let request = Request::ChangeClaim { previous, name };
        let deadline = runtime::now().after(COMMIT_TIMEOUT);
        if let Ok(Reply::ChangeClaim(true)) = self.controller.execute(request, deadline).await {
            ages.renewed = Some(runtime::now());
            ages.idle_renewals += 1;
            for older in listed.iter().filter(|it| it.number < claim.name.number) {
                remote.delete(&format!("{prefix}{older}")).await?;
            }
        }
        Ok(())
    }

    /// Returns whether renewals may use up a metadata log's reserve, which deletions need.
    async fn lacks_space(&self) -> bool {
        let config = &self.shard.config;
        // Only a write shows a store that its disk is full, and this node may have no partition.
        let space = runtime::disk_space(&config.data_dirs[0]).await;
        let health = self.shard.health();
        space.is_ok_and(|it| SpaceLevel::of(it, config.disk_reserve) == SpaceLevel::Full)
            || health.is_full(0)
            || !health.full_nodes().is_empty()
    }

    /// Returns whether two renewals were due since a time.
    fn is_overdue(&self, since: Option<Monotonic>) -> bool {
        let interval = self.shard.config.remote.task_interval;
        let limit = interval.saturating_mul(2).saturating_add(COMMIT_TIMEOUT);
        since.is_some_and(|it| runtime::now().since(it) > limit)
    }

    async fn publish(&self, status: ClaimStatus, ages: &Ages) {
        // A node without a fresh claim tries no upload, so nothing else would report its store.
        let status = match (status, self.is_overdue(ages.failing)) {
            (ClaimStatus::Unknown, true) => ClaimStatus::Unreachable,
            (ClaimStatus::Unreachable, false) => ClaimStatus::Unknown,
            (ClaimStatus::Inherited, true) => ClaimStatus::Stale,
            _ => status,
        };
        if self.shard.remote.claim.replace(status) == status {
            return;
        }
        if status == ClaimStatus::Missing {
            tracing::error!(
                "the object store lacks this cluster's claim, so this node uploads and deletes no tiered records: \
                 check remote.storage.url, or run `riverrun recover-quorum` if the cluster was started from backups"
            );
        }
        if status == ClaimStatus::Stale {
            tracing::error!(
                "the controller has not renewed the claim since this node started, so this node uploads nothing"
            );
        }
        for peer in self.shard.router.all() {
            let apply = move |shard: Rc<Shard>| {
                // Shard 0 may have a later result by now.
                if peer != ShardId(0) {
                    shard.remote.claim.set(status);
                }
                async move {
                    for partition in shard.partitions() {
                        partition.wake_tiering();
                        runtime::yield_if_due().await;
                    }
                }
            };
            // A hung shard must not hold up the others, so nothing waits for the result.
            drop(self.shard.run_on(peer, Queue::Throughput, apply).await);
        }
    }

    async fn retire_all(&self) {
        let mut reported = BTreeSet::new();
        loop {
            runtime::sleep(self.shard.config.remote.task_interval).await;
            if self.is_controller() && self.shard.remote.is_claimed() {
                // The store logs its failures.
                let _failed = self.retire(&mut reported).await;
            }
        }
    }

    /// Deletes the objects of deleted topics and of those that are no longer tiered.
    async fn retire(&self, reported: &mut BTreeSet<TierName>) -> Result<(), RemoteError> {
        let prefix = self.shard.remote.name(TIERS);
        let mut pages = self.shard.remote.list(&prefix, Listing::Prefixes);
        let parse = |name: &str| TierName::parse(name.strip_suffix('/')?);
        while let Some(names) = pages.next_page(parse).await? {
            for name in names {
                match self.fate(name) {
                    Fate::Retired => {
                        // An object that cannot be deleted must not keep those of other tiers.
                        let _failed = self.delete_all(&format!("{prefix}{name}/")).await;
                    }
                    Fate::Unknown if reported.len() < REPORTED_MAX && reported.insert(name) => {
                        tracing::warn!(prefix = %format!("{prefix}{name}/"), "the object store has a tier that the metadata does not know: its objects are kept");
                    }
                    Fate::InUse | Fate::Unknown => {}
                }
            }
        }
        Ok(())
    }

    fn fate(&self, name: TierName) -> Fate {
        let image = self.shard.image();
        match image.tier_fate(name) {
            Fate::Unknown
                if is_on(Mutant::AllocatedTierDeleted) && image.was_allocated(name.id) =>
            {
                Fate::Retired
            }
            fate => fate,
        }
    }

    async fn delete_all(&self, prefix: &str) -> Result<(), RemoteError> {
        let remote = &self.shard.remote;
        let mut pages = remote.list(prefix, Listing::Keys);
        let parse = |name: &str| Key::parse(name.split_once('/')?.1).map(|_| name.to_owned());
        while let Some(names) = pages.next_page(parse).await? {
            let (mut count, mut result) = (0, Ok(()));
            for name in names.iter().take_while(|_| remote.is_claimed()) {
                result = remote.delete(&format!("{prefix}{name}")).await;
                if result.is_err() {
                    break;
                }
                count += 1;
            }
            if count > 0 {
                log_event!(info, self.shard.events.deletions, None, prefix, "deleted objects from the object store", {
                    prefix,
                    count,
                    reason = "their topic was deleted, or is no longer tiered"
                });
            }
            result?;
        }
        Ok(())
    }
}
