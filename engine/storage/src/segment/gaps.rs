//! Lists the closed segments from earlier runs, and detects missing ones.
//!
//! The journal records only the first and last segment of a log. However, each segment must start
//! where the previous one ends, and that end is known from its last index entry or its last batch.

use std::collections::BTreeMap;
use std::io;

use runtime::File;
use types::size::block_ceil;
use types::{LeaderEpoch, Offset};

use super::continuity::Continuity;
use super::missing::put_placeholder;
use super::open::open_or_report;
use super::placeholder::Marker;
use super::scan::{ScanError, Scanner};
use crate::disk::{any_segment_of, fs, index_name, is_compacted_name, segment_of};
use crate::format::LogEnd;
use crate::index::{Boundary, Entry, last_entry};
use crate::mutants::{self, Mutant};
use crate::shared::{Shared, health};
use crate::state::LogCore;

/// Lists the segments before the last one with their lengths, and creates a placeholder for each
/// missing range. Also removes files left over from operations that a crash interrupted.
pub(crate) async fn list_closed(
    shared: &Shared,
    core: &LogCore,
    end: &LogEnd,
) -> io::Result<BTreeMap<Offset, u64>> {
    if end.segment == Offset::ZERO && !end.has_gaps {
        return Ok(BTreeMap::new());
    }
    let directory = shared.layout.log(&core.id);
    let (mut bases, mut indexed) = (Vec::new(), Vec::new());
    for entry in fs::list_if_there(&directory).await? {
        let base = any_segment_of(&entry.name);
        // Replay would have renamed a compacted file if it had been committed.
        if is_compacted_name(&entry.name) || base.is_some_and(|base| base < end.first_segment) {
            fs::remove_if_there(&directory.join(&entry.name)).await?;
        } else if let Some(base) = base.filter(|&base| base < end.segment) {
            match segment_of(&entry.name) {
                Some(_) => bases.push(base),
                None => indexed.push(base),
            }
        }
    }
    bases.push(end.segment);
    let mut closed = BTreeMap::new();
    let fill = async |closed: &mut BTreeMap<Offset, u64>, first: Offset, next: Offset| {
        if first < next {
            let marker = Marker::alone(next);
            put_placeholder(shared, core, first, marker).await?;
            health::record_missing(shared, core, first, next);
            health::count_missing(shared, core, first, next);
            closed.insert(first, marker.length);
            for &orphan in indexed.iter().filter(|base| (first..next).contains(base)) {
                fs::remove_if_there(&directory.join(index_name(orphan))).await?;
            }
        }
        io::Result::Ok(())
    };
    let first = bases.first().copied().unwrap_or(end.segment);
    fill(&mut closed, end.first_segment, first).await?;
    for (&base, &next) in bases.iter().zip(bases.iter().skip(1)) {
        let file = open_or_report(shared, core, base).await?;
        let length = file.file.size().await?;
        closed.insert(base, length);
        if let Some(marker) = Marker::read(&file.file).await? {
            health::record_missing(shared, core, base, marker.next.min(next));
        }
        let last = last_entry(&directory, base).await;
        let found = match last
            .map(Entry::boundary)
            .filter(|&it| ends_file(it, next, length))
        {
            Some(last) => Some(last),
            None => end_of_batches(&file.file, (base, next, length), end)
                .await?
                .filter(|found| {
                    // In a log with gaps, a truncation or a repair can leave a segment that ends
                    // early.
                    let is_exact = !end.has_gaps
                        || (end.truncations == 0 && end.replicated_watermark.is_none());
                    is_exact
                        || indexed.contains(&found.offset)
                        || last.is_some_and(|it| it.position > length)
                }),
        };
        if let Some(found) = found.filter(|_| !mutants::is_on(Mutant::MissingSegmentSkipped)) {
            closed.insert(base, found.position.min(length));
            fill(&mut closed, found.offset, next).await?;
        }
    }
    Ok(closed)
}

/// Returns whether no batch follows a boundary in a file of `length` bytes. A segment keeps the
/// padding of its last block if that block was unreadable when the segment was closed.
fn ends_file(at: Boundary, next_segment: Offset, length: u64) -> bool {
    at.position == length || (at.offset == next_segment && block_ceil(at.position) == length)
}

/// Returns the end of a segment's last batch, or `None` if the scan hits damage.
async fn end_of_batches(
    file: &File,
    (base, next, length): (Offset, Offset, u64),
    end: &LogEnd,
) -> io::Result<Option<Boundary>> {
    let mut scanner = Scanner::new(file, 0, length, base, LeaderEpoch::ZERO)
        .with_continuity(Continuity::below(next, end.has_gaps));
    if let Some(marker) = Marker::read(file).await? {
        scanner.skip_to(marker.end());
    }
    loop {
        let at = Boundary::new(scanner.next_offset(), scanner.position());
        if ends_file(at, next, length) {
            return Ok(Some(at));
        }
        match scanner.next().await {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(Some(at)),
            Err(ScanError::Damaged { .. }) => return Ok(None),
            Err(ScanError::Io(error)) => return Err(error),
        }
    }
}
