//! Saves the places of unrepaired damage, and checks them again after a restart.
//!
//! Otherwise such damage would be neither reported nor repaired until the next pass.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use types::{ByteCount, Incarnation};

use crate::disk::{Finding, Layout, fs};
use crate::log::Log;
use crate::recovery::{Replayed, list_journals};
use crate::store::ShardStore;

/// The limit for one store. Further damage is left to the next pass.
const FINDINGS_MAX: usize = 4096;

/// Each update visits all logs, and a failing disk reports many faults.
const UPDATE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The file in which each shard of release 0.6.0 listed its findings.
const EARLIER_FILE_NAME: &str = "damaged";
const EARLIER_FILE_SIZE_MAX: ByteCount = ByteCount::kib(256);

/// Takes over the findings of release 0.6.0, and removes those of deleted logs. Must be called
/// before the journals of former shards are removed.
pub async fn tidy_findings(layout: &Layout, replayed: &Replayed) {
    let root = layout.path();
    for shard in list_journals(layout).await.unwrap_or_default() {
        let path = layout.journal(shard).join(EARLIER_FILE_NAME);
        let Ok(bytes) = runtime::read_file(&path, EARLIER_FILE_SIZE_MAX).await else {
            continue;
        };
        let mut is_saved = true;
        for finding in String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(Finding::parse)
        {
            is_saved &= finding.save(root).await;
        }
        if is_saved {
            let _read_again = fs::remove_if_there(&path).await;
        }
    }
    for finding in Finding::list(root).await.unwrap_or_default() {
        if replayed.end_of(finding.log).is_none() {
            finding.remove(root).await;
        }
    }
}

/// Lists the logs of a data directory that have a saved place of damage.
pub async fn logs_with_findings(layout: &Layout) -> io::Result<BTreeSet<Incarnation>> {
    let findings = Finding::list(layout.path()).await?;
    Ok(findings.iter().map(|it| it.log).collect())
}

/// Checks the places that earlier runs have saved for a store's logs, and then saves those of this
/// run, until the store goes offline.
pub async fn keep_findings(store: ShardStore) {
    if store.offline().is_none() {
        runtime::race(store.shared().until_offline(), Box::pin(keep(&store))).await;
    }
}

async fn keep(store: &ShardStore) {
    let root = store.shared().layout.path();
    let mut saved = BTreeSet::new();
    for finding in Finding::list(root).await.unwrap_or_default() {
        // One that cannot be checked stays for the next start.
        if let Some(log) = store.log(finding.log)
            && Box::pin(check_again(&log, finding)).await
        {
            saved.insert(finding);
        }
    }
    loop {
        let changed = store.faults_changed();
        let current = current_findings(store);
        for &finding in &current {
            if !saved.contains(&finding) && finding.save(root).await {
                saved.insert(finding);
            }
        }
        for finding in saved.extract_if(.., |it| !current.contains(it)) {
            finding.remove(root).await;
        }
        runtime::sleep(UPDATE_INTERVAL_MIN).await;
        // A repair is not announced.
        if current.is_empty() {
            changed.await;
        }
    }
}

/// Makes damage the log's fault, if it is still there. Returns whether that is known.
async fn check_again(log: &Log, finding: Finding) -> bool {
    let Finding {
        segment, position, ..
    } = finding;
    if segment < log.core.state.borrow().offsets.first_segment() {
        return true;
    }
    let found = log.start_of_damage(segment, position).await;
    let Some(from) = found.unwrap_or(Some(segment)) else {
        return true;
    };
    log.verify(from).await.is_ok_and(|it| !it.has_io_error())
}

fn current_findings(store: &ShardStore) -> BTreeSet<Finding> {
    let mut findings = BTreeSet::new();
    for log in store.logs() {
        for damage in log
            .core
            .damage
            .borrow()
            .iter()
            .take(FINDINGS_MAX - findings.len())
        {
            findings.insert(Finding {
                log: log.id().incarnation,
                segment: damage.segment,
                position: damage.position,
            });
        }
    }
    findings
}
