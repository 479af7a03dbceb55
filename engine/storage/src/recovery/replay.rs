//! Replays journals into the segments, so that logs can be opened.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use runtime::{Queue, Semaphore, TaskGroup};
use types::{CollectMap, Incarnation, ShardId};

use super::chain::{Chain, ReadFrame};
use super::ends;
use super::files::{self, list_journals, read_spool};
use super::journals::{FoundJournal, read_older};
use super::kept;
use super::known_logs::KnownLogs;
use super::reclaim::with_all_reserves;
use super::redo::{Check, Redo};
use crate::disk::{Layout, confirm_damage};
use crate::error::Error;
use crate::format::{Entry, LogEnd, Run};
use crate::journal::Head;
use crate::spool::{Record, SPOOL_NAME};
use crate::state::SegmentPosition;

/// The number of logs that are redone concurrently.
const CONCURRENCY: u64 = 16;

/// The number of directly written bytes that are verified at startup. These are the newest ones,
/// which a disk that ignores syncs would lose. Verifying all of them would make startup time
/// proportional to their size. The journals of a directory divide this amount.
const CHECKED_SIZE_MAX: u64 = 128 * 1024 * 1024;

/// The source of a log's end. The journal wins, because it is written later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EndSource {
    EndsFile,
    Journal,
}

/// The result of a replay: the end of every log. It is `Send`, so that the results of several
/// shards can be merged.
#[derive(Clone, Debug, Default)]
pub struct Replayed {
    /// The end of each log, with its source.
    ends: BTreeMap<Incarnation, (EndSource, LogEnd)>,
    /// The logs whose files are missing.
    lost: BTreeSet<Incarnation>,
    /// The unreadable blocks in segments.
    pub(crate) unreadable: Vec<(Incarnation, SegmentPosition)>,
}

impl Replayed {
    /// Merges in another shard's result.
    pub fn merge(&mut self, other: Self) {
        self.lost.extend(other.lost);
        self.unreadable.extend(other.unreadable);
        for (incarnation, found) in other.ends {
            self.record(incarnation, found);
        }
    }

    /// Adds the ends from the `ends` file, except for those of deleted logs.
    fn record_ends_file(&mut self, written: &Head, known: &KnownLogs) {
        let ends = written
            .ends
            .iter()
            .filter(|end| known.find(end.incarnation).is_some());
        for end in ends {
            self.record(end.incarnation, (EndSource::EndsFile, *end));
        }
    }

    /// Returns the end of a log, or `None` if it is in no journal and therefore empty.
    pub fn end_of(&self, incarnation: Incarnation) -> Option<LogEnd> {
        self.ends.get(&incarnation).map(|&(_, end)| end)
    }

    /// Returns whether a log's directory is missing. Such a log keeps its end, and its records
    /// count as damaged.
    pub fn is_lost(&self, incarnation: Incarnation) -> bool {
        self.lost.contains(&incarnation)
    }

    /// Marks the logs that should have files, but are not among the directories in `found`, as
    /// lost.
    pub(crate) fn find_lost(&mut self, found: &BTreeSet<Incarnation>) {
        let ends = self.ends.values().map(|(_, end)| end);
        let with_files = ends.filter(|end| end.has_files());
        let lost = with_files.map(|end| end.incarnation);
        self.lost.extend(lost.filter(|log| !found.contains(log)));
    }

    /// Returns the newest incarnation in any journal, excluding deleted logs.
    pub fn newest(&self) -> Option<Incarnation> {
        self.ends.last_key_value().map(|(&newest, _)| newest)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = LogEnd> {
        self.ends.values().map(|&(_, end)| end)
    }

    fn record(&mut self, incarnation: Incarnation, found: (EndSource, LogEnd)) {
        let known = self.ends.entry(incarnation).or_insert(found);
        if known.0 < found.0 {
            *known = found;
        }
    }
}

/// Replays some of the last run's journals into the segments, and syncs them.
///
/// Every journal must be replayed, on any shard, before a log is opened. Frames of logs that are
/// deleted according to `known` are skipped. All data written since the last checkpoints is read
/// into memory.
///
/// Fails if a journal is damaged or has a newer format, or on an I/O error. Retrying is safe.
pub async fn replay_journals(
    layout: &Layout,
    journals: &[FoundJournal],
    known: &KnownLogs,
) -> Result<Replayed, Error> {
    // An attempt that fails may have created a lost directory or avoided an unreadable block,
    // so the next one would not find that damage again.
    let damage = Rc::default();
    let replay = async || replay(layout, journals, known, &damage).await;
    let shards: Vec<ShardId> = journals.iter().map(FoundJournal::shard).collect();
    let mut replayed = with_all_reserves(layout.path(), &shards, replay).await?;
    replayed.merge(damage.take());
    Ok(replayed)
}

async fn replay(
    layout: &Layout,
    journals: &[FoundJournal],
    known: &KnownLogs,
    damage: &Rc<RefCell<Replayed>>,
) -> Result<Replayed, Error> {
    let mut replayed = Replayed::default();
    let Some(written) = Box::pin(confirm_damage(async || ends::read(layout).await)).await? else {
        if journals.iter().any(|it| it.chain.is_some()) {
            return Err(ends::missing(layout));
        }
        return Ok(replayed);
    };
    replayed.record_ends_file(&written, known);
    let count = types::ByteCount::from(list_journals(layout).await?.len()).0;
    let checked_size = CHECKED_SIZE_MAX / count.max(1);
    for journal in journals {
        let shard = journal.shard;
        let read = async || {
            let mut found = journal.chain.clone();
            if let Some(chain) = &mut found {
                read_older(layout, shard, chain).await?;
                kept::prepend(layout, shard, known, chain).await?;
            }
            Ok::<_, Error>(found)
        };
        let Some(chain) = Box::pin(confirm_damage(read)).await? else {
            // The journal is from an earlier run and may be partly removed. All its data is in the
            // segments.
            continue;
        };
        let read = async || spooled(layout, journal, chain.last.run).await;
        let spooled = Box::pin(confirm_damage(read)).await?;
        let Some((mut ends, redos)) = collect(&chain, &spooled, known, checked_size) else {
            // The frames contradict the end table.
            return Err(Error::JournalDamaged {
                shard,
                path: layout.journal(shard),
                position: 0,
            });
        };
        redo_all(layout, known, &mut ends, redos, damage).await?;
        for (incarnation, end) in ends {
            replayed.record(incarnation, (EndSource::Journal, end));
        }
    }
    Ok(replayed)
}

/// Returns the records in a journal's spool, and makes them durable. If a later replay did not find one that this
/// replay has applied, the segments would be ahead of the journal.
async fn spooled(layout: &Layout, journal: &FoundJournal, run: Run) -> Result<Vec<Record>, Error> {
    let shard = journal.shard;
    let path = layout.journal(shard).join(SPOOL_NAME);
    let (records, unreadable) = read_spool(layout, shard, run).await?;
    if let Some(position) = unreadable.filter(|_| journal.is_spool_whole) {
        return Err(Error::JournalDamaged {
            shard,
            path,
            position,
        });
    }
    if !records.is_empty() {
        let spool = files::open(0, path).await?;
        let synced = spool.file.sync_data().await;
        synced.map_err(Error::io("sync", &spool.path))?;
    }
    Ok(records)
}

type Ends = BTreeMap<Incarnation, LogEnd>;
type Redos = BTreeMap<Incarnation, Redo>;

/// Groups the frames by log, and applies them to each log's end.
///
/// A log that is not in the newest head was removed before it, unless it has a later frame.
fn collect(
    chain: &Chain,
    spooled: &[Record],
    known: &KnownLogs,
    checked_size: u64,
) -> Option<(Ends, Redos)> {
    let is_wanted = |incarnation: &Incarnation| known.find(*incarnation).is_some();
    let table: Ends = by_incarnation(&chain.head.ends, is_wanted);
    let in_table = |incarnation: &Incarnation| table.contains_key(incarnation);
    let mut ends = by_incarnation(&chain.oldest_ends, in_table);
    let mut redos = Redos::new();
    let mut unchecked = direct_size(chain).saturating_sub(checked_size);
    let mut add_frame = |ends: &mut Ends, read: &ReadFrame| {
        let check = if unchecked == 0 {
            Check::Now
        } else {
            Check::Later
        };
        unchecked = unchecked.saturating_sub(direct_size_of(read));
        let incarnation = read.frame.incarnation;
        let end = ends.entry(incarnation);
        let end = end.or_insert_with(|| LogEnd::empty(incarnation));
        redos
            .entry(incarnation)
            .or_default()
            .record(read, end, check);
        end.apply(&read.frame.entry);
    };
    for read in &chain.older {
        if in_table(&read.frame.incarnation) {
            add_frame(&mut ends, read);
        }
    }
    for (incarnation, end) in &table {
        // A log without frames may have been created after the oldest head.
        let walked = ends.entry(*incarnation).or_insert(*end);
        // The high watermark also advances without frames.
        walked.replicated_watermark = end.replicated_watermark;
        if walked != end {
            return None;
        }
    }
    for read in &chain.newest {
        if is_wanted(&read.frame.incarnation) {
            add_frame(&mut ends, read);
        }
    }
    for record in spooled {
        let end = ends.get(&record.incarnation);
        if let Some((frame, payload)) = end.and_then(|it| record.continuing(it)) {
            add_frame(&mut ends, &ReadFrame { frame, payload });
        }
    }
    redos.retain(|_, redo| !redo.is_empty());
    Some((ends, redos))
}

/// Returns the total size of the directly written batches.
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
    wanted.map(|end| (end.incarnation, *end)).collect_map()
}

/// Redoes several logs concurrently, and adds the damage that it finds to `damage`.
async fn redo_all(
    layout: &Layout,
    known: &KnownLogs,
    ends: &mut Ends,
    redos: Redos,
    damage: &Rc<RefCell<Replayed>>,
) -> Result<(), Error> {
    let slots = Semaphore::new(CONCURRENCY);
    let tasks = TaskGroup::new();
    let results = Rc::new(RefCell::new(Vec::with_capacity(redos.len())));
    for (incarnation, redo) in redos {
        let (Some(id), Some(mut end)) = (known.find(incarnation), ends.get(&incarnation).copied())
        else {
            continue;
        };
        let permit = slots.acquire(1).await;
        let directory = layout.log(&id);
        let (results, damage) = (Rc::clone(&results), Rc::clone(damage));
        tasks.spawn(Queue::Throughput, async move {
            let mut blocks = Vec::new();
            let redone = async {
                if redo.is_lost(&directory, &end).await? {
                    damage.borrow_mut().lost.insert(incarnation);
                }
                redo.apply(&directory, &mut end, &mut blocks).await
            };
            let result = redone.await;
            let blocks = blocks.into_iter().map(|at| (incarnation, at));
            damage.borrow_mut().unreadable.extend(blocks);
            results.borrow_mut().push(result.map(|()| end));
            drop(permit);
        });
    }
    tasks.join_all().await;
    for result in results.take() {
        let end = result?;
        ends.insert(end.incarnation, end);
    }
    Ok(())
}
