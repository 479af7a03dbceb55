//! State that only the leader tracks: pending reads, in-flight snapshots and the last contact with
//! each member.

use std::collections::BTreeMap;

use crate::output::{Output, ReadId};
use crate::timing::READ_PATIENCE;

/// The maximum number of pending reads.
const READS_MAX: usize = 1_024;

struct Read {
    deadline: u64,
    /// The index that must be applied first. It is set once a quorum has confirmed the leadership.
    index: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Reads {
    next: u64,
    waiting: BTreeMap<ReadId, Read>,
}

impl Reads {
    /// Registers a read. Returns `None` if too many are pending.
    pub(crate) fn begin(&mut self, now: u64) -> Option<ReadId> {
        if self.waiting.len() >= READS_MAX {
            return None;
        }
        self.next += 1;
        let read = Read {
            deadline: now + READ_PATIENCE,
            index: None,
        };
        self.waiting.insert(ReadId(self.next), read);
        Some(ReadId(self.next))
    }

    pub(crate) fn confirm(&mut self, context: &[u8], index: u64) {
        let id = context.try_into().map(u64::from_le_bytes).map(ReadId);
        if let Some(read) = id.ok().and_then(|id| self.waiting.get_mut(&id)) {
            read.index = Some(index);
        }
    }

    /// Completes the reads that `applied` satisfies and those that have timed out.
    pub(crate) fn finish(&mut self, applied: u64, now: u64, outputs: &mut Vec<Output>) {
        self.waiting.retain(|&id, read| {
            let is_confirmed = read.index.is_some_and(|index| index <= applied);
            let is_done = is_confirmed || read.deadline <= now;
            if is_done {
                outputs.push(Output::Read { id, is_confirmed });
            }
            !is_done
        });
    }

    /// Fails all pending reads, because the member is no longer the leader.
    pub(crate) fn fail(&mut self, outputs: &mut Vec<Output>) {
        let is_confirmed = false;
        let failed = std::mem::take(&mut self.waiting).into_keys();
        outputs.extend(failed.map(|id| Output::Read { id, is_confirmed }));
    }
}
