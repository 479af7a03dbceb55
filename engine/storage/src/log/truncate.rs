//! Truncation: cutting the end off a log, for a follower whose leader has another history.
//!
//! The commit point is the sync of a journal entry. Before it nothing is lost; after it a crash
//! finds the entry and does the rest again.
//!
//! Truncations are counted. A sync or a snapshot that was begun before the last one says nothing of the log
//! any more. Epochs cannot tell: the leader's history may have older ones than what was cut off.

use std::io;

use types::size::block_ceil;
use types::{LeaderEpoch, Offset, ProducerId};

use super::handle::Log;
use crate::cut::cut_file;
use crate::epochs::Epochs;
use crate::error::{Error, Offline, ReadError};
use crate::frame::Entry;
use crate::health;
use crate::index::IndexTail;
use crate::layout::{any_segment_of, index_name, segment_name};
use crate::load::load;
use crate::log_core::{LogState, Place};
use crate::names::{remove_if_there, unless_missing};
use crate::producers::ProducerState;
use crate::segment::{self, ScanError, open_at, place_of};
use crate::tail::{TailBatch, TailSize};

/// Where a log is cut.
#[derive(Debug)]
struct Cut {
    place: Place,
    end: Offset,
    truncations: u32,
    /// Those that stay.
    epochs: Epochs,
    /// The last segment's index up to the cut, to be written anew.
    index: IndexTail,
    /// The state at the new end of the producers that lose batches.
    producers: Vec<(ProducerId, ProducerState)>,
}

impl Log {
    /// Removes every batch that reaches beyond `to`, or beyond the log's start if that is higher.
    ///
    /// The latest leader epoch is that of what stays; an epoch that started at the new end stays too. The
    /// high watermark is lowered if it lies behind the end. Durable when it returns. Nothing happens if the
    /// log ends at or below `to`. The future should run to its end: a log whose truncation is dropped
    /// half-way is offline until a restart.
    ///
    /// *Errors*: [`Error::Offline`], [`Error::Read`].
    pub async fn truncate(&self, to: Offset) -> Result<(), Error> {
        load(&self.shared, &self.core).await?;
        let reshaping = self.core.reshaping.acquire(1).await;
        let mut hold = self.hold().await?;
        let (start, end) = {
            let state = self.core.state.borrow();
            (state.start, state.end)
        };
        let to = to.max(start);
        if to >= end {
            return Ok(());
        }
        // Drained: no round and no waiting batch has anything behind the cut.
        self.durable_to(end).await?;
        let note = |error: &ReadError| health::note_read(&self.shared, &self.core, error);
        let cut = self.cut_at(to).await.inspect_err(note)?;
        let (epoch, epoch_start) = cut.epochs.latest();
        let entry = Entry::Truncate {
            segment: cut.place.segment,
            position: cut.place.position,
            next: cut.end,
            epoch,
            epoch_start,
            truncations: cut.truncations,
        };
        hold.commit();
        self.place(entry).await?;
        self.carry_out(cut).await?;
        hold.finish();
        drop(reshaping);
        Ok(())
    }

    /// Returns the offset at which the damage begins that a [`ReadError::Corrupt`] names; `None` if it is gone.
    ///
    /// The log can be cut there, though not within the damage.
    ///
    /// *Errors*: [`ReadError`].
    pub async fn start_of_damage(
        &self,
        segment: Offset,
        position: u64,
    ) -> Result<Option<Offset>, ReadError> {
        self.load().await?;
        if !segment::is_on_disk(&self.core.state.borrow(), segment) {
            return Ok(None);
        }
        let open = open_at(&self.shared, &self.core, segment).await?;
        let entry = open.index.floor_by_position(position).await?;
        let mut scanner = open.walk((entry.offset, entry.position), entry.epoch);
        while open.index.segment == segment && scanner.position() <= position {
            match scanner.next().await {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(ScanError::Io(error)) => return Err(error.into()),
                Err(ScanError::Damaged { .. }) => return Ok(Some(scanner.next_offset())),
            }
        }
        Ok(None)
    }

    /// Finds the start of the batch that holds `to`; a log with a gap there ends at `to`.
    async fn cut_at(&self, to: Offset) -> Result<Cut, ReadError> {
        // Nothing moves from the tail to the segments meanwhile.
        let permit = self.core.io.acquire(1).await;
        self.core.check_online()?;
        // What only its segment has must not be cut off with what lies behind `written`.
        segment::take_over_direct(&self.shared, &self.core);
        let in_tail = {
            let state = self.core.state.borrow();
            (to >= state.written).then(|| place_in_tail(&state, to))
        };
        let (place, end) = match in_tail {
            Some(found) => found,
            None => place_of(&self.shared, &self.core, to).await?,
        };
        let index = self.index_below(place).await?;
        drop(permit);
        let producers = self.producers_at(end).await?;
        let state = self.core.state.borrow();
        let mut epochs = state.epochs.clone();
        epochs.truncate(end);
        Ok(Cut {
            place,
            end,
            truncations: state.truncations + 1,
            epochs,
            index,
            producers,
        })
    }

    /// Makes the index of a segment up to a place, with the largest timestamps of what stays.
    async fn index_below(&self, cut: Place) -> Result<IndexTail, ReadError> {
        let interval = self.core.state.borrow().config.index_interval.0;
        let mut entries = Vec::new();
        let mut index = IndexTail::default();
        let (mut position, mut next) = (0, cut.segment);
        let mut epoch = LeaderEpoch::ZERO;
        let is_on_disk = {
            let state = self.core.state.borrow();
            cut.position > 0 && segment::is_on_disk(&state, cut.segment)
        };
        if is_on_disk {
            let open = open_at(&self.shared, &self.core, cut.segment).await?;
            let known = &open.index;
            entries = known.entries_below(cut.position.min(known.end.1)).await?;
            if let Some(last) = entries.last() {
                index = IndexTail::behind(last);
                (position, next, epoch) = (last.position, last.offset, last.epoch);
            }
            let end = cut.position.min(known.end.1);
            let mut scanner = open.walk((next, position), epoch);
            while scanner.position() < end {
                match scanner.next().await {
                    Ok(Some(found)) => index.note(&found.indexed(), interval),
                    Ok(None) => break,
                    Err(ScanError::Io(error)) => return Err(error.into()),
                    Err(ScanError::Damaged { .. }) => {
                        // It stays, and cannot be repaired before the log follows its leader again.
                        self.core.state.borrow_mut().active.is_damaged = true;
                        break;
                    }
                }
            }
            next = scanner.next_offset();
        }
        let state = self.core.state.borrow();
        let stays = |batch: &&TailBatch| {
            batch.segment == cut.segment && batch.position < cut.position && batch.first >= next
        };
        for batch in state.tail.from(next).filter(stays) {
            index.note(&batch.indexed(), interval);
        }
        index.restore(entries);
        Ok(index)
    }

    /// Cuts memory and files, now that the journal says so.
    async fn carry_out(&self, cut: Cut) -> Result<(), Offline> {
        let permit = self.core.io.acquire(1).await;
        self.core.check_online()?;
        let (place, end) = (cut.place, cut.end);
        let segment = place.segment;
        let released = {
            let state = &mut *self.core.state.borrow_mut();
            let released = state.tail.cut_from(cut.end);
            cut_state(state, cut);
            released
        };
        self.shared.release_tail(released);
        self.shared.recount_producers(&self.core);
        health::note_rewritten(&self.shared, &self.core, segment..);
        self.shared
            .indexes
            .remove(self.core.id.incarnation, segment);
        let cut_files = async || unless_missing(self.cut_files(place).await);
        let (shared, core) = (&self.shared, &self.core);
        // An index of what is gone that is being written is written to its end, and no other is begun.
        drop(core.indexing.acquire(1).await);
        shared.find_room(core, "truncation", cut_files).await?;
        drop(permit);
        if place.position == 0 {
            // The segment before ends here, and no batch may come to say so: it gets its exact
            // length before the frames that tell it may go.
            segment::write_out(&self.shared, &self.core, end).await?;
        } else {
            // No snapshot of before is believed: without a new one the next start would read the whole log.
            self.shared.enlist_write_out(&self.core);
        }
        self.core.state.borrow_mut().change_due = false;
        let moved = self.core.state.borrow().progress();
        self.core.publish(moved);
        self.shared.note_room();
        Ok(())
    }

    /// Removes what lies behind the cut from the files, and syncs them.
    async fn cut_files(&self, cut: Place) -> io::Result<()> {
        let (shared, core) = (&self.shared, &self.core);
        let directory = shared.layout.log(&core.id);
        let is_on_disk = runtime::exists(&directory).await?;
        if !is_on_disk {
            return Ok(());
        }
        for entry in runtime::list_dir(&directory).await? {
            let Some(segment) = any_segment_of(&entry.name) else {
                continue;
            };
            if segment > cut.segment {
                remove_if_there(&directory.join(&entry.name)).await?;
                // Not before: who opened the old file until now would have the next one's place taken.
                shared.files.forget(core.id.incarnation, Some(segment));
                shared.indexes.remove(core.id.incarnation, segment);
            }
        }
        remove_if_there(&directory.join(index_name(cut.segment))).await?;
        let path = directory.join(segment_name(cut.segment));
        if runtime::exists(&path).await? {
            let written = core.state.borrow().written_at;
            let file = shared
                .files
                .open(&shared.layout, &core.id, cut.segment)
                .await?;
            // What the file has of the log; the rest of it is in the tail.
            let size = written.position.min(cut.position);
            cut_file(&file.file, size).await?;
            file.allocated.set(block_ceil(size));
        }
        runtime::sync_dir(&directory).await
    }
}

/// Returns where a log is cut that is to end at an offset that no segment has, and the end that it gets.
fn place_in_tail(state: &LogState, to: Offset) -> (Place, Offset) {
    match state.tail.from(to).next() {
        Some(batch) => {
            let (segment, position) = (batch.segment, batch.position);
            (Place { segment, position }, batch.first.min(to))
        }
        None => (state.active.place, to),
    }
}

fn cut_state(state: &mut LogState, cut: Cut) {
    let Cut {
        place,
        end,
        truncations,
        epochs,
        index,
        producers,
    } = cut;
    state.truncations = truncations;
    let lowest_cut = state.lowest_cut.map_or(end, |cut| cut.min(end));
    state.lowest_cut = Some(lowest_cut);
    state.active.place = place;
    state.active.began = None;
    if end < state.written {
        state.written = end;
        state.written_at = place;
        state.partial = None;
    }
    for mark in [
        &mut state.synced,
        &mut state.placed,
        &mut state.durable,
        &mut state.acknowledged,
        &mut state.end,
    ] {
        *mark = (*mark).min(end);
    }
    // The cut may go through the batch that the start lies in.
    state.start = state.start.min(end);
    state.durable_start = state.durable_start.min(end);
    state.told_watermark = state.told_watermark.map(|told| told.min(end));
    state.closed.retain(|&segment, _| segment < place.segment);
    state.unsynced.retain(|&segment| segment < place.segment);
    state
        .verified
        .retain(|&segment, _| segment <= place.segment);
    if let Some(ranges) = state.verified.get_mut(&place.segment) {
        ranges.cut(place.position);
    }
    state.indexes.retain(|&segment, _| segment < place.segment);
    state.indexes.insert(place.segment, index);
    state.cursors.clear();
    state.durable_epoch = epochs.latest().0;
    state.epochs = epochs;
    state.producers.truncate(end);
    for (id, producer) in producers {
        state.producers.restore(id, producer);
    }
    state.displaced.truncate(end);
    state.holes.truncate(end);
    let stays = |base: Offset| (base, 0) < (place.segment, place.position);
    state.missing.retain(|&base, _| stays(base));
    state.given_up.retain(|&base| stays(base));
    state.active.is_damaged |= state.missing.contains_key(&place.segment);
    state.snapshots.expire();
    for (_, file_end) in &mut state.journal_files {
        *file_end = (*file_end).min(end);
    }
    // The tail may have lost all it had behind a gap.
    let released = state.release_written(state.written);
    assert_eq!(released, TailSize::default());
}
