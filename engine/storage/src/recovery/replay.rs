//! Replaying journals into segments, so that logs can be opened.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use runtime::{Queue, Semaphore, TaskGroup};
use types::{Incarnation, ShardId};

use super::Shutdown;
use super::chain::{self, Chain, ReadFrame};
use super::ends::{self, Ends as WrittenEnds};
use super::files::find_files;
use super::redo::{Check, Redo};
use super::start_room::with_reserves;
use crate::error::Error;
use crate::frame::Entry;
use crate::known_logs::KnownLogs;
use crate::layout::Layout;
use crate::log_end::LogEnd;

/// How many logs are redone at a time.
const CONCURRENCY: u64 = 16;

/// Of the batches that went straight to their segments so many bytes are read at a start, the newest:
/// those that a disk which forgets what it synced would lose. More would make a start take as long as
/// they are large.
const CHECKED_SIZE_MAX: u64 = 128 * 1024 * 1024;

/// Who says where a log ends: a run writes all ends down before its journals begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Witness {
    Ends,
    Journal,
}

/// What replay found: where every log ends. `Send`; the results of several shards are merged.
#[derive(Clone, Debug, Default)]
pub struct Replayed {
    /// With who says so: of two, the later one is right.
    ends: BTreeMap<Incarnation, (Witness, LogEnd)>,
    /// Logs without their files.
    lost: BTreeSet<Incarnation>,
    redone: usize,
}

impl Replayed {
    /// Takes in what another shard found.
    pub fn merge(&mut self, other: Self) {
        self.redone += other.redone;
        self.lost.extend(other.lost);
        for (incarnation, found) in other.ends {
            self.note(incarnation, found);
        }
    }

    /// Takes in what the last run wrote down of the logs that are known.
    fn note_written(&mut self, written: &WrittenEnds, known: &KnownLogs) {
        let ends = written
            .ends
            .iter()
            .filter(|end| known.find(end.incarnation).is_some());
        for end in ends {
            self.note(end.incarnation, (Witness::Ends, *end));
        }
    }

    /// Returns where a log ends; `None` if no journal knows it: it is empty.
    pub fn end_of(&self, incarnation: Incarnation) -> Option<LogEnd> {
        self.ends.get(&incarnation).map(|&(_, end)| end)
    }

    /// Returns whether a log has lost its directory. It keeps its end, and its records count as damaged.
    pub fn is_lost(&self, incarnation: Incarnation) -> bool {
        self.lost.contains(&incarnation)
    }

    /// Compares the logs that have files, by their journals, with those that have a directory.
    pub(crate) fn look_for_lost(&mut self, found: &BTreeSet<Incarnation>) {
        let ends = self.ends.values().map(|(_, end)| end);
        let with_files = ends.filter(|end| end.has_files());
        let lost = with_files.map(|end| end.incarnation);
        self.lost.extend(lost.filter(|log| !found.contains(log)));
    }

    /// Returns the newest log that any journal knows, deleted ones aside.
    pub fn newest(&self) -> Option<Incarnation> {
        self.ends.last_key_value().map(|(&newest, _)| newest)
    }

    /// Returns how many logs had to be written to.
    pub fn redone(&self) -> usize {
        self.redone
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = LogEnd> {
        self.ends.values().map(|&(_, end)| end)
    }

    fn note(&mut self, incarnation: Incarnation, found: (Witness, LogEnd)) {
        let known = self.ends.entry(incarnation).or_insert(found);
        if known.0 < found.0 {
            *known = found;
        }
    }
}

/// Replays the journals of some shards of the last run into the segments, and syncs those.
///
/// Every journal must be replayed, by any shard, before a log is opened. Frames of logs that were
/// deleted, by `known`, are skipped. `last` is [`DataDir::last_shutdown`](crate::DataDir::last_shutdown).
///
/// *Errors*: [`Error::JournalDamaged`], [`Error::NewerFormat`], [`Error::Io`]. Nothing is lost by
/// trying again.
/// *Cost*: what was written since the last checkpoints is read into memory and written.
pub async fn replay_journals(
    layout: &Layout,
    journals: &[ShardId],
    known: &KnownLogs,
    last: Shutdown,
) -> Result<Replayed, Error> {
    let replay = async || replay(layout, journals, known, last).await;
    with_reserves(layout.path(), replay).await
}

async fn replay(
    layout: &Layout,
    journals: &[ShardId],
    known: &KnownLogs,
    last: Shutdown,
) -> Result<Replayed, Error> {
    let mut replayed = Replayed::default();
    let Some(written) = ends::read(layout).await? else {
        check_unused(layout, journals).await?;
        return Ok(replayed);
    };
    replayed.note_written(&written, known);
    for &shard in journals {
        let files = find_files(layout, shard).await?;
        let Some(chain) = chain::read_chain(shard, files, written.run, last).await? else {
            // Of an earlier run, perhaps half removed: all of it is in the segments.
            continue;
        };
        let Some((ends, redos)) = collect(&chain, known) else {
            // Frames and tables tell two stories.
            return Err(Error::JournalDamaged {
                shard,
                path: layout.journal(shard),
                position: 0,
            });
        };
        replayed.redone += redos.len();
        let lost = redo_all(layout, known, &ends, redos).await?;
        replayed.lost.extend(lost.into_iter().flatten());
        for (incarnation, end) in ends {
            replayed.note(incarnation, (Witness::Journal, end));
        }
    }
    Ok(replayed)
}

/// Without `ends` there was no run that came to a journal, or it is lost.
async fn check_unused(layout: &Layout, journals: &[ShardId]) -> Result<(), Error> {
    for &shard in journals {
        if !find_files(layout, shard).await?.is_empty() {
            return Err(ends::missing(layout));
        }
    }
    Ok(())
}

type Ends = BTreeMap<Incarnation, LogEnd>;
type Redos = BTreeMap<Incarnation, Redo>;

/// Sorts frames by log, and moves every log's end over its frames.
///
/// Logs that the newest head does not know were removed before it, unless a later frame is theirs.
fn collect(chain: &Chain, known: &KnownLogs) -> Option<(Ends, Redos)> {
    let is_wanted = |incarnation: &Incarnation| known.find(*incarnation).is_some();
    let table: Ends = by_incarnation(&chain.head.ends, is_wanted);
    let in_table = |incarnation: &Incarnation| table.contains_key(incarnation);
    let mut ends = by_incarnation(&chain.oldest_ends, in_table);
    let mut redos = Redos::new();
    let mut unchecked = direct_size(chain).saturating_sub(CHECKED_SIZE_MAX);
    let mut note = |ends: &mut Ends, read: &ReadFrame| {
        let check = if unchecked == 0 {
            Check::Now
        } else {
            Check::Later
        };
        unchecked = unchecked.saturating_sub(direct_size_of(read));
        let incarnation = read.frame.incarnation;
        let end = ends.entry(incarnation);
        let end = end.or_insert_with(|| LogEnd::empty(incarnation));
        redos.entry(incarnation).or_default().note(read, end, check);
        end.apply(&read.frame.entry);
    };
    for read in &chain.older {
        if in_table(&read.frame.incarnation) {
            note(&mut ends, read);
        }
    }
    for (incarnation, end) in &table {
        // A log without frames may have come after the oldest head.
        let walked = ends.entry(*incarnation).or_insert(*end);
        // It moves on without frames, too.
        walked.told_watermark = end.told_watermark;
        if walked != end {
            return None;
        }
    }
    for read in &chain.newest {
        if is_wanted(&read.frame.incarnation) {
            note(&mut ends, read);
        }
    }
    redos.retain(|_, redo| !redo.is_empty());
    Some((ends, redos))
}

/// Returns the bytes of all batches that went straight to their segments.
fn direct_size(chain: &Chain) -> u64 {
    let frames = chain.older.iter().chain(&chain.newest);
    frames.map(direct_size_of).sum()
}

fn direct_size_of(read: &ReadFrame) -> u64 {
    match read.frame.entry {
        Entry::Direct { extent, .. } => extent.size.into(),
        _ => 0,
    }
}

fn by_incarnation(ends: &[LogEnd], is_wanted: impl Fn(&Incarnation) -> bool) -> Ends {
    let wanted = ends.iter().filter(|end| is_wanted(&end.incarnation));
    wanted.map(|end| (end.incarnation, *end)).collect()
}

/// Redoes logs, several at a time; names those that had lost their directory.
async fn redo_all(
    layout: &Layout,
    known: &KnownLogs,
    ends: &Ends,
    redos: Redos,
) -> Result<Vec<Option<Incarnation>>, Error> {
    let slots = Semaphore::new(CONCURRENCY);
    let tasks = TaskGroup::new();
    let results = Rc::new(RefCell::new(Vec::with_capacity(redos.len())));
    for (incarnation, redo) in redos {
        let (Some(id), Some(&end)) = (known.find(incarnation), ends.get(&incarnation)) else {
            continue;
        };
        let permit = slots.acquire(1).await;
        let directory = layout.log(&id);
        let results = Rc::clone(&results);
        tasks.spawn(Queue::Throughput, async move {
            let redone = async {
                let is_lost = redo.is_lost(&directory, &end).await?;
                redo.carry_out(&directory, &end).await?;
                Ok(is_lost.then_some(incarnation))
            };
            let result = redone.await;
            results.borrow_mut().push(result);
            drop(permit);
        });
    }
    tasks.join_all().await;
    results.take().into_iter().collect()
}
