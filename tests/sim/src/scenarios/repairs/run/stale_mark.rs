//! A follower that is elected in the middle of its copy must give up its tombstone mark.
//!
//! This step may follow a loss of records, so it judges only a key that it has written itself.

use std::collections::BTreeSet;
use std::time::Duration;

use types::NodeId;

use super::{COMPACTION_TIME_MS, Run};
use crate::checkers::{Checked, fail};
use crate::harness::caller::Route;
use crate::harness::driver::Driver;
use crate::rng::Rng;
use crate::scenarios::repairs::disks::{self, Harm};
use crate::scenarios::repairs::ledger::Content;
use crate::scenarios::repairs::{client, producer};

/// The time within which a follower starts over and copies what its leader can read.
const COPY_TIME_MAX: Duration = Duration::from_secs(10);

/// The mark ends up this far beyond the elected log, which is more than the step writes afterwards.
const MARK_DISTANCE: usize = 20;

impl Run {
    /// Deletes a key while a follower is cut off. Returns whether the leader had a stale mark.
    pub(super) fn delete_below_stale_mark(&mut self) -> Checked<bool> {
        self.cluster.trace("a follower is elected during its copy");
        let is_stale = self.elect_during_copy()?;
        self.heal()?;
        let value = self.put(b'M')?;
        for &node in &self.replicas {
            let mark = self.replica(node).map(|it| it.log().tombstones_removed());
            if mark.is_some_and(|it| it.get() > value) {
                let what = format!("node {node} has the new value {value} below its mark");
                return fail("recovery", what);
            }
        }
        let leader = self.leader().unwrap_or(self.replicas[1]);
        let follower = self.replicas[usize::from(leader == self.replicas[0])];
        let voter = self.cluster.ids()[self.replicas.len()];
        for other in [leader, voter] {
            self.disconnect(follower, other);
        }
        let tombstone = self.delete_and_compact(b'M', 1)?;
        for other in [leader, voter] {
            self.reconnect(follower, other);
        }
        self.heal()?;
        self.wait(2 * COMPACTION_TIME_MS, 2 * COMPACTION_TIME_MS)?;
        let mut caller = self.caller();
        let route = Route::Node(follower);
        let mut dropped = BTreeSet::new();
        let log = self.finish(
            "a consumer",
            client::read(&mut caller, &route, &mut dropped),
        )??;
        if log.contains_key(&value) && !log.contains_key(&tombstone) {
            let what = format!("node {follower} serves {value} without its tombstone {tombstone}");
            return fail("acknowledged", what);
        }
        Ok(is_stale)
    }

    /// Stalls the second replica's copy at a damaged batch. Returns whether it was elected there.
    fn elect_during_copy(&mut self) -> Checked<bool> {
        let replicas = self.replicas.clone();
        let (leader, follower) = (replicas[0], replicas[1]);
        self.stop(&replicas[1..])?;
        // With these neighbors, the damage includes no gap.
        self.put(b'J')?;
        let target = self.put(b'K')?;
        self.put(b'L')?;
        self.delete_and_compact(b'N', MARK_DISTANCE)?;
        self.stop(&[leader])?;
        self.toggle_bit(leader, target);
        self.start(&[leader, follower])?;
        let has_stalled = || {
            self.replica(follower).is_some_and(|it| {
                it.log().positions().durable.get() == target
                    && it.log().tombstones_removed().get() > target
            })
        };
        let is_stale = self
            .simulation()
            .run_until(COPY_TIME_MAX, has_stalled)
            .is_ok();
        self.stop(&[leader])?;
        self.toggle_bit(leader, target);
        if is_stale {
            self.ledger.abandon(target);
            let caller = self.caller();
            self.finish("an unclean election", client::elect(caller, &[follower]))?;
        }
        Ok(is_stale)
    }

    /// Flips the same bit of a record each time.
    fn toggle_bit(&self, node: NodeId, offset: i64) {
        let host = self.cluster.host(node);
        disks::harm(host, offset, Harm::FlippedBit, &mut Rng::new(1));
    }

    /// Writes `count` tombstones, and causes enough passes to remove them. Returns the first offset.
    fn delete_and_compact(&mut self, key: u8, count: usize) -> Checked<i64> {
        let tombstone = Content {
            key: Some(key),
            value: None,
        };
        let records = vec![tombstone; count];
        let mut caller = self.caller();
        let first = self.finish("a write", producer::put(&mut caller, None, &records))?;
        for _ in 0..3 {
            self.put(b'O')?;
            self.wait(COMPACTION_TIME_MS, COMPACTION_TIME_MS)?;
        }
        Ok(first)
    }
}
