//! The other replicas of a log. They are in-memory lists that take turns with the log as the
//! leader.
//!
//! ```text
//!   epoch 3   list 0 leads:       | 0  1  1  3  3        list 1 has copied 0 1 1
//!   epoch 5   the log leads:      | 0  1  1  5  5  5     list 0 has copied none of epoch 5
//!   epoch 6   list 0 leads again: | 0  1  1  3  3  6     the log truncates and copies epoch 3
//! ```
//!
//! A batch is committed once all in-sync replicas have it, and any replica with all committed
//! batches may lead. A leader compacts committed batches, which creates offset gaps. It also
//! advances its log start offset, which forces a lagging log to truncate fully.

use bytes::{Bytes, BytesMut};
use types::{LeaderEpoch, Offset};

use super::model::Stored;
use crate::rng::Rng;

/// The number of replicas besides the log under test.
const LISTS: usize = 2;

/// A batch held by a list.
#[derive(Clone, Debug)]
pub(super) struct ListBatch {
    pub(super) stored: Stored,
    pub(super) bytes: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    /// The log under test.
    Log,
    List(usize),
}

/// A leader's response to a fetch.
#[derive(Clone, Debug)]
pub(super) enum FetchResponse {
    /// The leader's log start offset, which is beyond the follower's log end offset.
    OutOfRange(Offset),
    /// The leader's highest epoch that does not exceed the follower's last epoch, and the end
    /// offset of that epoch.
    Diverging(LeaderEpoch, Offset),
    /// The batches after the follower's log end offset.
    Batches(Vec<ListBatch>),
}

#[derive(Debug)]
struct List {
    start: Offset,
    end: Offset,
    /// The batches between `start` and `end` that compaction has left.
    batches: Vec<ListBatch>,
}

/// The replication state of one log.
#[derive(Debug)]
pub(super) struct Replicas {
    lists: [List; LISTS],
    pub(super) leader: Leader,
    pub(super) epoch: LeaderEpoch,
    /// The start offset of the current epoch.
    pub(super) epoch_start: Offset,
    /// The high watermark.
    pub(super) committed: Offset,
    /// The offset up to which each list matches the leader. `None` until the list has fetched in
    /// this epoch.
    matched: [Option<Offset>; LISTS],
    /// The offset up to which the log under test durably matches the leader.
    log_matched: Option<Offset>,
    /// Whether the log is in the ISR, so that it limits the high watermark and may be elected.
    pub(super) is_in_sync: bool,
    /// A list that is offline during this epoch, and so keeps its diverging batches.
    offline: Option<usize>,
}

impl List {
    fn fetch(&self, end: Offset, last: Option<LeaderEpoch>, count: usize) -> FetchResponse {
        if end < self.start {
            return FetchResponse::OutOfRange(self.start);
        }
        if let Some(last) = last {
            let above = self
                .batches
                .partition_point(|it| it.stored.epoch <= last.get());
            let epoch_end = self
                .batches
                .get(above)
                .map_or(self.end, |it| it.stored.first);
            let known = above.checked_sub(1).and_then(|at| self.batches.get(at));
            let known = known
                .and_then(|it| LeaderEpoch::new(it.stored.epoch))
                .unwrap_or(last);
            if known != last || epoch_end < end {
                return FetchResponse::Diverging(known, epoch_end);
            }
        }
        let after = self.batches.iter().filter(|it| it.stored.end > end);
        FetchResponse::Batches(after.take(count).cloned().collect())
    }

    fn last_epoch(&self) -> Option<LeaderEpoch> {
        let last = self.batches.last()?;
        LeaderEpoch::new(last.stored.epoch)
    }

    /// Returns the end offset of the highest epoch that does not exceed `epoch`.
    fn end_of(&self, epoch: LeaderEpoch) -> Offset {
        let above = self.batches.iter().find(|it| it.stored.epoch > epoch.get());
        above.map_or(self.end, |it| it.stored.first)
    }

    fn truncate(&mut self, to: Offset) {
        self.batches.retain(|it| it.stored.end <= to);
        self.end = self.end.min(to);
    }

    fn push(&mut self, batch: ListBatch) {
        self.end = batch.stored.end;
        self.batches.push(batch);
    }

    /// Applies a fetch response. Fails if the response is impossible for a correct leader.
    fn apply(&mut self, response: FetchResponse, committed: Offset) -> Result<(), String> {
        match response {
            FetchResponse::OutOfRange(start) => {
                return Err(format!("lacks committed records below {start}"));
            }
            FetchResponse::Diverging(epoch, end) => {
                let to = self.end_of(epoch).min(end);
                if to < committed || to >= self.end {
                    let end = self.end;
                    return Err(format!(
                        "must truncate to {to}, but ends at {end} with {committed} committed"
                    ));
                }
                self.truncate(to);
            }
            FetchResponse::Batches(batches) => batches.into_iter().for_each(|it| self.push(it)),
        }
        Ok(())
    }

    /// Removes random committed batches, but keeps the first batch of each epoch and the very last
    /// batch.
    fn compact(&mut self, committed: Offset, rng: &mut Rng) {
        let mut epoch = -1;
        let last = self.batches.last().map(|it| it.stored.first);
        self.batches.retain(|it| {
            let is_first = std::mem::replace(&mut epoch, it.stored.epoch) != it.stored.epoch;
            let stays = is_first || last == Some(it.stored.first) || it.stored.end > committed;
            stays || rng.percent(60)
        });
    }

    fn delete_below(&mut self, start: Offset) {
        self.batches.retain(|it| it.stored.first >= start);
        self.start = start;
    }
}

impl Replicas {
    pub(super) fn new() -> Self {
        let empty = || List {
            start: Offset::ZERO,
            end: Offset::ZERO,
            batches: Vec::new(),
        };
        Self {
            lists: [empty(), empty()],
            leader: Leader::List(0),
            epoch: LeaderEpoch::ZERO,
            epoch_start: Offset::ZERO,
            committed: Offset::ZERO,
            matched: [None; LISTS],
            log_matched: None,
            is_in_sync: true,
            offline: None,
        }
    }

    /// Elects a random leader, possibly the same one, in a new epoch.
    pub(super) fn elect(&mut self, log_end: Offset, rng: &mut Rng) {
        let may_lead = self.is_in_sync && log_end >= self.committed;
        self.leader = match rng.index(LISTS + 1) {
            list if list < LISTS => Leader::List(list),
            _ if may_lead => Leader::Log,
            _ => Leader::List(0),
        };
        self.epoch = self.epoch.next();
        self.epoch_start = match self.leader {
            Leader::Log => log_end,
            Leader::List(list) => self.lists[list].end,
        };
        self.matched = [None; LISTS];
        self.log_matched = None;
        self.offline = rng.percent(70).then(|| rng.index(LISTS));
    }

    /// Serves a fetch from the log under test. The response is empty if that log is the leader.
    pub(super) fn fetch(
        &self,
        end: Offset,
        last: Option<LeaderEpoch>,
        count: usize,
    ) -> FetchResponse {
        let Leader::List(leader) = self.leader else {
            return FetchResponse::Batches(Vec::new());
        };
        self.lists[leader].fetch(end, last, count)
    }

    /// If a list is the leader, appends batches to it and occasionally applies compaction or
    /// retention.
    pub(super) fn lead(&mut self, batches: &[Bytes], rng: &mut Rng) {
        let Leader::List(leader) = self.leader else {
            return;
        };
        let list = &mut self.lists[leader];
        for bytes in batches {
            let mut bytes = BytesMut::from(&bytes[..]);
            record::stamp(&mut bytes, list.end, self.epoch);
            list.push(list_batch(&bytes.freeze()));
        }
        if rng.percent(10) {
            list.compact(self.committed, rng);
        }
        let committed = list
            .batches
            .iter()
            .filter(|it| it.stored.end <= self.committed);
        let committed = committed.count();
        if rng.percent(5) && committed > 0 {
            let start = list.batches[rng.index(committed)].stored.first;
            list.delete_below(start);
        }
        self.matched[leader] = Some(list.end);
    }

    /// If a list is the leader, lets the other lists fetch from it once.
    pub(super) fn follow(&mut self, rng: &mut Rng) -> Result<(), String> {
        let Leader::List(leader) = self.leader else {
            return Ok(());
        };
        for list in self.followers() {
            let count = rng.index(6);
            let response = self.lists[leader].fetch(self.end(list), self.last_epoch(list), count);
            self.apply(list, response)?;
        }
        Ok(())
    }

    pub(super) fn end(&self, list: usize) -> Offset {
        self.lists[list].end
    }

    pub(super) fn last_epoch(&self, list: usize) -> Option<LeaderEpoch> {
        self.lists[list].last_epoch()
    }

    /// Returns the lists that fetch from the leader.
    pub(super) fn followers(&self) -> impl Iterator<Item = usize> + use<> {
        let (leader, offline) = (self.leader, self.offline);
        (0..LISTS).filter(move |&list| leader != Leader::List(list) && offline != Some(list))
    }

    /// Applies the leader's response to a list.
    pub(super) fn apply(&mut self, list: usize, response: FetchResponse) -> Result<(), String> {
        let matches = matches!(response, FetchResponse::Batches(_));
        self.lists[list].apply(response, self.committed)?;
        self.matched[list] = matches.then_some(self.lists[list].end);
        Ok(())
    }

    /// Records the offset up to which the log durably matches the leader, and adds it to the ISR if
    /// it has caught up.
    pub(super) fn record_log_progress(&mut self, durable: Offset) {
        self.log_matched = Some(durable);
        if durable >= self.committed && durable >= self.epoch_start {
            self.is_in_sync = true;
        }
    }

    /// Advances the high watermark to the lowest matched offset in the ISR.
    pub(super) fn commit(&mut self) -> Offset {
        let lists = self.matched.iter().copied();
        let log = self.is_in_sync.then_some(self.log_matched);
        let least = lists.chain(log).min().flatten();
        self.committed = self.committed.max(least.unwrap_or(Offset::ZERO));
        self.committed
    }
}

/// Wraps a batch whose base offset and leader epoch are already set.
pub(super) fn list_batch(bytes: &Bytes) -> ListBatch {
    let batch = record::Batch::parse(bytes).expect("the batch was built or validated earlier");
    let batch = record::check_stored(batch).expect("the batch was built or validated earlier");
    ListBatch {
        stored: Stored::read(&batch),
        bytes: bytes.clone(),
    }
}
