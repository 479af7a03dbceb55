//! Tells the operator if a partition loses records that a follower has removed to fetch them again.
//!
//! The follower writes a note before it removes them. The node deletes the note once the records are
//! safe. If an unclean election has dropped them, it reports a fault until the operator deletes it.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, race};
use storage::{DataDirs, Layout, RefetchNote};
use types::Offset;

use super::old_logs::{epoch_end, is_undone, topic_label};
use crate::shard::Shard;

/// The longest and the shortest pause between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// What has become of the records of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// They were copied, or their topic was deleted.
    Safe,
    /// The leader has them.
    Copying,
    /// The partition has no leader, or has had an unclean election whose result is not known here.
    AtRisk,
    /// Like `AtRisk`, but for good, because the node has no replica any more.
    Moved,
    /// The partition lacks some, from this offset on if it is known.
    Dropped(Option<Offset>),
}

/// Watches the notes of earlier runs. Call this on one shard before the node is ready.
pub(crate) async fn watch_refetch_notes(shard: &Rc<Shard>, data: &DataDirs) {
    let online = data.all().flat_map(|it| it.1);
    let used = online.filter(|it| it.has_removed_files());
    for directory in used {
        if !watch_listed(shard, directory.layout()).await {
            let layout = directory.layout().clone();
            let owner = Rc::clone(shard);
            shard.tasks.spawn(Queue::Background, async move {
                while !watch_listed(&owner, &layout).await {
                    runtime::sleep(CHECK_INTERVAL).await;
                }
            });
        }
    }
}

/// Returns whether `removed/` could be listed. If not, [`super::old_logs`] reports the error.
async fn watch_listed(shard: &Rc<Shard>, layout: &Layout) -> bool {
    let Ok(notes) = RefetchNote::list(layout).await else {
        return false;
    };
    for note in notes {
        watch_note(shard, note);
    }
    true
}

/// Maintains the fault for a note, unless a task already does.
pub(crate) fn watch_note(shard: &Rc<Shard>, note: RefetchNote) {
    if shard.health().refetches().contains_key(&note) {
        return;
    }
    // `cluster health` must not succeed before the first check.
    let unchecked =
        (!shard.is_ready()).then(|| format!("{} has not been checked yet", note.path().display()));
    shard.health().refetches().insert(note.clone(), unchecked);
    shard
        .tasks
        .spawn(Queue::Background, watch(Rc::clone(shard), note));
}

async fn watch(shard: Rc<Shard>, note: RefetchNote) {
    shard.ready().await;
    let path = note.path();
    let mut verdict = Verdict::Copying;
    let mut is_stored = false;
    loop {
        let changed = shard.metadata_changed();
        // The follower goes on without the file if the disk is full.
        is_stored = is_stored
            || runtime::exists(&path).await.unwrap_or(false)
            || Box::pin(note.write()).await.is_ok();
        let previous = verdict;
        verdict = Box::pin(judge(&shard, &note, previous)).await;
        let fault = describe(&shard, &note, verdict);
        if verdict != previous
            && let Some(reason) = &fault
        {
            tracing::warn!("{reason}");
        }
        shard.health().refetches().insert(note.clone(), fault);
        let is_gone = match verdict {
            Verdict::Safe => note.remove().await.is_ok(),
            Verdict::Copying => false,
            Verdict::AtRisk | Verdict::Moved | Verdict::Dropped(_) => {
                is_stored && runtime::exists(&path).await.is_ok_and(|it| !it)
            }
        };
        if is_gone {
            shard.health().refetches().remove(&note);
            return;
        }
        runtime::sleep(CHECK_PAUSE).await;
        race(changed, runtime::sleep(CHECK_INTERVAL)).await;
    }
}

async fn judge(shard: &Shard, note: &RefetchNote, previous: Verdict) -> Verdict {
    let id = note.log.partition;
    let entry = shard.image().partition(id).cloned();
    let Some(entry) = entry else {
        return if is_undone(shard, note.log.incarnation) {
            Verdict::Dropped(None)
        } else {
            Verdict::Safe
        };
    };
    if matches!(previous, Verdict::Dropped(_)) {
        return previous;
    }
    if entry.leader.is_none() || entry.leader_epoch < note.leader_epoch {
        return Verdict::AtRisk;
    }
    let is_in_sync = entry.isr().any(|it| it == shard.node());
    if entry.unclean_epoch <= Some(note.leader_epoch) {
        return if is_in_sync || entry.replica(shard.node()).is_none() {
            Verdict::Safe
        } else {
            Verdict::Copying
        };
    }
    if entry.replica(shard.node()).is_none() {
        return Verdict::Moved;
    }
    if !is_in_sync {
        return Verdict::AtRisk;
    }
    match epoch_end(shard, id, note.record_epoch).await {
        None => Verdict::AtRisk,
        Some(new) if new.epoch != note.record_epoch => Verdict::Dropped(None),
        Some(new) if new.end < note.end => Verdict::Dropped(Some(new.end)),
        Some(_) => Verdict::Safe,
    }
}

fn describe(shard: &Shard, note: &RefetchNote, verdict: Verdict) -> Option<String> {
    let state = match verdict {
        Verdict::Safe | Verdict::Copying => return None,
        Verdict::AtRisk => "has yet to get back records".to_owned(),
        Verdict::Moved => "has left this node, and may lack records".to_owned(),
        Verdict::Dropped(None) => "may lack acknowledged records".to_owned(),
        Verdict::Dropped(Some(from)) => format!("may lack acknowledged records from offset {from}"),
    };
    Some(format!(
        "{} partition {} {state} up to offset {}, which this replica has removed to copy them again: \
         if they are lost, look for a backup before you delete {}",
        topic_label(shard, note.log.partition),
        note.log.partition.partition,
        note.end.get() - 1,
        note.pattern().display(),
    ))
}
