//! Damage on a leader that commits nothing until its followers have copied its compacted log again.

use super::{COMMIT_TIME_MS, Run};
use crate::checkers::{Checked, fail};
use crate::harness::caller::Route;
use crate::harness::decay::REPAIR;
use crate::harness::driver::Driver;
use crate::scenarios::repairs::disks::Harm;
use crate::scenarios::repairs::ledger::Content;
use crate::scenarios::repairs::{client, producer};

impl Run {
    /// The damaged segment ends above the high watermark. The followers have the record, so the
    /// partition must heal without a recovery.
    pub(super) fn damage_stalled_leader(&mut self) -> Checked {
        let replicas = self.replicas.clone();
        let (elected, away) = replicas.split_at(1);
        self.configure("segment.ms", "3600000")?;
        self.put(b'P')?;
        let target = self.put(b'Q')?;
        let shared = self.put(b'R')? + 1;
        self.stop(elected)?;
        self.put(b'S')?;
        self.stop(away)?;
        self.ledger.abandon(shared);
        if self.harm(elected[0], target, Harm::FlippedBit) != [target] {
            return fail(REPAIR, format!("no segment has {target} after a stop"));
        }
        self.start(elected)?;
        let caller = self.caller();
        self.finish("an unclean election", client::elect(caller, elected))?;
        self.configure("min.insync.replicas", "2")?;
        let usual = self.ledger.acks.replace(1);
        self.put(b'T')?;
        self.ledger.acks.set(usual);
        self.heal()?;
        self.await_intact()?;
        for node in replicas {
            if self.consume(Route::Node(node))?.contains(&target) {
                return fail(REPAIR, format!("node {node} has dropped {target}"));
            }
        }
        Ok(())
    }

    pub(super) fn configure(&mut self, name: &str, value: &str) -> Checked {
        let caller = self.caller();
        self.finish(
            "a change of a config",
            client::configure(caller, name, value),
        )?;
        self.wait(COMMIT_TIME_MS, COMMIT_TIME_MS)
    }

    /// Writes one value, and returns its offset.
    pub(super) fn put(&mut self, key: u8) -> Checked<i64> {
        let mut caller = self.caller();
        let content = Content {
            key: Some(key),
            value: Some(self.rng.next_u64()),
        };
        self.finish("a write", producer::put(&mut caller, None, &[content]))
    }
}
