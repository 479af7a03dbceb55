//! Reads the times of a log's appends, and passes them from a leader to a follower.

use bytes::{BufMut, Bytes};
use types::{LeaderEpoch, Offset, TimestampMs};

use super::handle::Log;
use crate::mutants::append_times::{Mutant, is_on};
use crate::state::AppendTime;

impl Log {
    /// Returns the first offset from `start` on that may have been appended at `time` or later. This
    /// includes records that are only in the object store.
    pub fn first_appended_since(&self, start: Offset, time: TimestampMs) -> Option<Offset> {
        let now = runtime::stamp_time();
        let state = &mut *self.core.state.borrow_mut();
        // A log that has restarted at the end of its tier may have no leader to tell these times.
        (state.append_times).cover(state.offsets.end(), now);
        let first = state.append_times.first_since(start, time, now);
        first.filter(|_| !is_on(Mutant::AppendTimesIgnored))
    }

    /// Encodes the times for a follower: the end offset and both times of each range, as int64.
    pub fn append_times(&self) -> Bytes {
        let mut bytes = Vec::new();
        for range in self.core.state.borrow().append_times.ranges() {
            bytes.put_i64(range.end.get());
            bytes.put_i64(range.time.0);
            bytes.put_i64(range.noticed.0);
        }
        bytes.into()
    }

    /// Takes the [`Log::append_times`] of the leader of `epoch`, whose log continues this one.
    /// Malformed times are ignored, so that the copies count from their own append.
    pub fn adopt_append_times(&self, bytes: &[u8], epoch: LeaderEpoch) {
        let decode = |[end, time, noticed]: &[[u8; 8]; 3]| {
            Some(AppendTime {
                end: Offset::new(i64::from_be_bytes(*end))?,
                time: TimestampMs(i64::from_be_bytes(*time)),
                noticed: TimestampMs(i64::from_be_bytes(*noticed)),
            })
        };
        let entries = bytes.as_chunks::<8>().0.as_chunks::<3>().0;
        if let Some(ranges) = entries.iter().map(decode).collect()
            && bytes.len() == size_of_val(entries)
            && !is_on(Mutant::LeaderTimesIgnored)
        {
            (self.core.state.borrow_mut().append_times).adopt(ranges, epoch);
        }
    }
}
