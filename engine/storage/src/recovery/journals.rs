//! Finds the end of every journal in a data directory.
//!
//! A shard's last chunks may exist only as copies in the journals of other shards. So this step covers
//! all journals and changes nothing, and only then are they replayed, each on its own.

use std::collections::BTreeMap;

use types::ShardId;

use super::chain::{self, Chain, ReadFrame};
use super::files::{find_files, list_journals};
use super::reclaim::with_all_reserves;
use super::{Shutdown, ends};
use crate::disk::{Layout, confirm_damage};
use crate::error::Error;
use crate::format::Run;
use crate::journal::{ChunkCopy, Head, read_copies};
use crate::mutants::{self, Mutant};

/// The number of journals that are read concurrently.
const CONCURRENCY: usize = 8;

/// A journal that is ready for [`replay_journals`](crate::replay_journals) on any shard. It holds the
/// content of its newest file in memory.
#[derive(Clone, Debug)]
pub struct FoundJournal {
    pub(super) shard: ShardId,
    /// `None` if the last run has not started this journal.
    pub(super) chain: Option<Chain>,
    /// Whether the spool must have all that was written to it, because the page cache has outlasted the run.
    pub(super) is_spool_whole: bool,
}

impl FoundJournal {
    /// Returns the shard that wrote the journal.
    pub fn shard(&self) -> ShardId {
        self.shard
    }
}

/// The copies of one shard's chunks, by counter.
type Copies = BTreeMap<u64, ChunkCopy>;

/// Reads all journals. `clean_generation` is the generation in the clean shutdown marker.
pub(crate) async fn read_journals(
    layout: &Layout,
    clean_generation: Option<u32>,
    has_lost_power: bool,
) -> Result<Vec<FoundJournal>, Error> {
    let shards = list_journals(layout).await?;
    let read = async || {
        Box::pin(confirm_damage(async || {
            read_all(layout, &shards, clean_generation).await
        }))
        .await
    };
    let mut journals = with_all_reserves(layout.path(), &shards, read).await?;
    for journal in &mut journals {
        journal.is_spool_whole &= !has_lost_power;
    }
    Ok(journals)
}

async fn read_all(
    layout: &Layout,
    shards: &[ShardId],
    clean_generation: Option<u32>,
) -> Result<Vec<FoundJournal>, Error> {
    let ends = ends::read(layout).await?;
    let run = ends.as_ref().map(|it| it.sequence.run);
    // Starts that have failed since that run do not count. Its marker has a higher generation than
    // its journals if it has skipped some after a restore.
    let last = match (run, clean_generation) {
        (Some(run), Some(clean)) if clean >= run.generation => Shutdown::Clean,
        _ => Shutdown::Unclean,
    };
    let mut journals = Vec::new();
    let mut copies: BTreeMap<ShardId, Copies> = BTreeMap::new();
    for some in shards.chunks(CONCURRENCY) {
        let reads = some.iter().map(|&shard| read_one(layout, shard, run, last));
        for read in runtime::join_all(reads.collect()).await {
            let (journal, held) = read?;
            journals.push(journal);
            for copy in held {
                let of_owner = copies.entry(copy.header.owner).or_default();
                // Of two copies of a chunk, the later one may know of more acknowledgements.
                let known = of_owner.get(&copy.header.counter);
                if known.is_none_or(|it| it.header.acknowledged < copy.header.acknowledged) {
                    of_owner.insert(copy.header.counter, copy);
                }
            }
        }
    }
    for journal in &mut journals {
        if let Some(copies) = copies.remove(&journal.shard)
            && !mutants::is_on(Mutant::CopiesNotReplayed)
        {
            extend(layout, journal, copies)?;
        }
    }
    if let Some((&owner, _)) = copies.first_key_value() {
        return Err(missing(layout, owner));
    }
    for (shard, counter) in synced_counters(ends.as_ref(), &journals) {
        let journal = journals.iter().find(|it| it.shard == shard);
        let chain = journal.and_then(|it| it.chain.as_ref());
        check_synced(layout, shard, chain, counter)?;
    }
    for chain in journals.iter().filter_map(|it| it.chain.as_ref()) {
        chain.warn_if_torn();
    }
    Ok(journals)
}

/// Returns the highest counter of each journal that `ends` or a head knows to be synced (rule 7).
fn synced_counters(ends: Option<&Head>, journals: &[FoundJournal]) -> BTreeMap<ShardId, u64> {
    let chains = journals.iter().filter_map(|it| it.chain.as_ref());
    let mut highest: BTreeMap<ShardId, u64> = BTreeMap::new();
    for head in chains.map(|it| &it.head).chain(ends) {
        for (shard, &counter) in (0..).map(ShardId).zip(&head.synced) {
            let known = highest.entry(shard).or_default();
            *known = counter.max(*known);
        }
    }
    highest.retain(|_, counter| *counter > 0);
    highest
}

/// Fails if a journal does not reach a counter that was synced in it.
fn check_synced(
    layout: &Layout,
    shard: ShardId,
    chain: Option<&Chain>,
    counter: u64,
) -> Result<(), Error> {
    if let Some(chain) = chain {
        if chain.last.counter < counter && !mutants::is_on(Mutant::SyncedWriteTakenForTorn) {
            return Err(chain.damaged(shard, chain.end));
        }
        return Ok(());
    }
    if mutants::is_on(Mutant::MissingJournalIgnored) {
        return Ok(());
    }
    Err(missing(layout, shard))
}

/// Returns the error for a journal that lacks a head that the last run had synced.
fn missing(layout: &Layout, shard: ShardId) -> Error {
    tracing::warn!(path = %layout.journal(shard).display(), "a journal file that the last run has written is missing or has lost its head");
    Error::JournalDamaged {
        shard,
        path: layout.journal(shard),
        position: 0,
    }
}

/// Returns a journal, and the copies that it holds.
async fn read_one(
    layout: &Layout,
    shard: ShardId,
    run: Option<Run>,
    last: Shutdown,
) -> Result<(FoundJournal, Vec<ChunkCopy>), Error> {
    let files = find_files(layout, shard).await?;
    let mut chain = match run {
        Some(run) => chain::read_newest(shard, files, run, last).await?,
        None if files.is_empty() => None,
        None => return Err(ends::missing(layout)),
    };
    let mut held = Vec::new();
    if let Some(chain) = &mut chain {
        // The later checks would name the sealed file, which is intact.
        if chain.lacks_next_file(shard) {
            return Err(missing(layout, shard));
        }
        // The first chunk after a head repeats the copies that are still needed (rule 6).
        if chain.last == chain.head.sequence && !mutants::is_on(Mutant::CopiesBeforeHeadIgnored) {
            read_older(layout, shard, chain).await?;
        }
        for read in chain.older.iter().chain(&chain.newest) {
            let copies = read_copies(chain.last.run, &read.frame, &read.payload);
            held.extend(copies.ok_or_else(|| chain.damaged(shard, 0))?);
            runtime::yield_if_due().await;
        }
    }
    let journal = FoundJournal {
        shard,
        chain,
        is_spool_whole: last == Shutdown::Unclean,
    };
    Ok((journal, held))
}

/// Reads the rest of a chain, unless it is complete.
pub(super) async fn read_older(
    layout: &Layout,
    shard: ShardId,
    chain: &mut Chain,
) -> Result<(), Error> {
    if chain.is_complete {
        return Ok(());
    }
    chain::read_older(shard, find_files(layout, shard).await?, chain).await
}

/// Appends the copies that follow a journal without a gap. Fails if a later one shows that the missing
/// chunk was acknowledged.
fn extend(layout: &Layout, journal: &mut FoundJournal, mut copies: Copies) -> Result<(), Error> {
    let shard = journal.shard;
    let Some(chain) = &mut journal.chain else {
        return Err(missing(layout, shard));
    };
    while let Some(copy) = copies.remove(&chain.last.next().counter) {
        let frames = copy.frames.into_iter();
        (chain.newest).extend(frames.map(|(frame, payload)| ReadFrame { frame, payload }));
        chain.last = chain.last.next();
    }
    if copies
        .values()
        .any(|it| it.header.acknowledged > chain.last.counter)
    {
        let chunk = chain.last.next();
        tracing::warn!(%shard, %chunk, "an acknowledged chunk is in no journal; the damage may be at the end of any journal in its data directory");
        return Err(chain.damaged(shard, chain.end));
    }
    Ok(())
}
