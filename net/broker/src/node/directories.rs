//! Replays the journals of all data directories at startup. Runs on shard 0.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use runtime::{PeerGone, Queue};
use storage::{DataDir, DataDirs, KnownLogs, Replayed, SavedScrubs};

use super::evidence::MissingEvidence;
use super::plan::StartError;
use super::rebuild::Peers;
use crate::causes::with_causes;
use crate::shard::{Directories, Directory, Pending, Shard};

type PendingReplay = Pending<Result<Replayed, storage::Error>>;

/// The replay of each online directory, in configuration order.
type Results = Vec<(PathBuf, Result<Replayed, storage::Error>)>;

/// Replays all journals in parallel, each on one shard, and persists the recovered log ends.
///
/// Fails if the first directory fails or a shard has stopped. Any other directory that fails is
/// taken offline.
pub(super) async fn replay(
    shard: &Shard,
    data: &mut DataDirs,
    known: &Arc<KnownLogs>,
    peers: Option<&Peers>,
) -> Result<Directories, StartError> {
    let mut started = Vec::new();
    for (path, opened) in data.all() {
        if let Ok(dir) = opened {
            started.push((path.to_path_buf(), start_replays(shard, dir, known).await));
        }
    }
    let mut results = Results::new();
    for (path, replies) in started {
        let replayed = match replies {
            Ok(replies) => merge(replies).await?,
            Err(error) => Err(error),
        };
        results.push((path, replayed));
    }
    if let Some(peers) = peers {
        Box::pin(rebuild_damaged(data, peers, &mut results)).await?;
    } else if results[0].1.is_err()
        && let Err(error) = results.remove(0).1
    {
        return Err(StartError::of_standalone(error));
    }
    let mut found = BTreeMap::new();
    for (path, replayed) in results {
        if let Some(replayed) = data.persist_ends(&path, replayed, known).await? {
            found.insert(path, Arc::new(replayed));
        }
    }
    let mut scrubs = BTreeMap::new();
    for (path, opened) in data.all() {
        let Ok(dir) = opened else {
            continue;
        };
        storage::tidy_findings(dir.layout(), &found[path]).await;
        if shard.config.scrubber_enabled {
            scrubs.insert(path, Arc::new(SavedScrubs::read(dir.layout()).await));
        }
    }
    let list = data.all().map(|(path, opened)| Directory {
        path: path.to_path_buf(),
        has_lost_power: opened.is_ok_and(DataDir::has_lost_power),
        scrubs: scrubs.remove(path).unwrap_or_default(),
        found: match opened {
            Ok(dir) => {
                let replayed = found
                    .remove(path)
                    .expect("every online directory was replayed");
                Ok((dir.layout().clone(), replayed))
            }
            Err(error) => Err(with_causes(error)),
        },
    });
    Ok(Directories {
        list: list.collect(),
        is_complete: data.is_complete(),
        cache_shares: Arc::default(),
        append_times: Arc::default(),
    })
}

/// Empties the directories with a damaged journal, if other nodes have all their logs. Otherwise
/// their results stay errors.
async fn rebuild_damaged(
    data: &DataDirs,
    peers: &Peers,
    results: &mut Results,
) -> Result<(), StartError> {
    let errors = results.iter().filter_map(|it| it.1.as_ref().err());
    let Some(damage) = errors.clone().find(|it| it.is_damage()) else {
        return Ok(());
    };
    tracing::error!(%damage, "asking the other nodes whether they have all records of this data directory");
    // The damage hides which logs were in the journal, so each that is nowhere else counts.
    let is_lost = |log| {
        results
            .iter()
            .flat_map(|it| &it.1)
            .all(|it| it.end_of(log).is_none())
    };
    let verdict = if data.is_complete() && errors.clone().all(storage::Error::is_damage) {
        peers.confirm_logs(is_lost).await
    } else {
        Err(MissingEvidence::DirectoryOffline)
    };
    let mut lost = match verdict {
        Ok(lost) => lost,
        Err(missing) => {
            if results[0].1.as_ref().is_err_and(storage::Error::is_damage)
                && let Err(damage) = results.remove(0).1
            {
                return Err(StartError::not_rebuilt(damage, missing));
            }
            tracing::error!(reason = %missing, "the data directory may have the only copy, so it is not rebuilt");
            return Ok(());
        }
    };
    tracing::warn!(
        partitions = lost.len(),
        "rebuilding from the other replicas"
    );
    lost.extend(data.first().lost_logs().await?);
    data.first().set_lost_logs(&lost).await?;
    for (dir, (_, result)) in data.all().flat_map(|it| it.1).zip(results) {
        if result.is_err() {
            *result = dir.set_logs_aside().await.map(|()| Replayed::default());
        }
    }
    Ok(())
}

/// Starts replaying the journals of one directory, distributed round-robin over the shards.
async fn start_replays(
    shard: &Shard,
    dir: &DataDir,
    known: &Arc<KnownLogs>,
) -> Result<Vec<PendingReplay>, storage::Error> {
    dir.finish_setting_aside().await?;
    let mut all = dir.read_journals().await?;
    let mut replies = Vec::new();
    for peer in shard.router.all() {
        let assigned = all.extract_if(.., |it| it.shard().0 % shard.router.shards() == peer.0);
        let journals: Vec<_> = assigned.collect();
        if journals.is_empty() {
            continue;
        }
        let layout = dir.layout().clone();
        let known = Arc::clone(known);
        let replay =
            move |_| async move { storage::replay_journals(&layout, &journals, &known).await };
        replies.push(shard.run_on(peer, Queue::Latency, replay).await);
    }
    Ok(replies)
}

async fn merge(replies: Vec<PendingReplay>) -> Result<Result<Replayed, storage::Error>, PeerGone> {
    let mut merged = Ok(Replayed::default());
    for reply in replies {
        let part = reply.await?;
        merged = merged.and_then(|mut merged| {
            merged.merge(part?);
            Ok(merged)
        });
    }
    Ok(merged)
}
