//! The episode in which an outage of the store fills the disks.

use std::rc::Rc;
use std::time::Duration;

use mirror::Side;
use runtime::sim::DiskPlan;
use types::ByteCount;
use types::size::block_ceil;

use super::operator::LOCAL_RETENTION;
use super::run::{Combined, RECOVERY, watched};
use crate::checkers::{Checked, fail};
use crate::harness::bucket::Outage;
use crate::harness::driver::Driver;
use crate::scenarios::mirror::writer::{Kind, Writer};

pub(super) const MIN_ISR: &str = "min.insync.replicas";

/// The most large records that are written to fill a disk.
const WRITES_MAX: usize = 40;

/// A node learns late that another is full, so a few elections may not help.
const ELECTIONS_MAX: i32 = 3;

impl Combined {
    pub(super) fn fill_disks(&mut self, side: Side) -> Checked {
        let cluster = Rc::clone(self.cluster(side));
        let nodes = self.state.site(side).replicas(&watched());
        self.set(side, LOCAL_RETENTION, None)?;
        self.set(side, MIN_ISR, Some(&nodes.len().to_string()))?;
        // A transaction that cannot get its marker would rightly hold back the uploads.
        self.close(Side::Source)?;
        self.probe(side, RECOVERY)?;
        let hangs = self.rng.percent(50);
        self.buckets[&side]
            .outage
            .set(Some(Outage { node: None, hangs }));
        let first = self.write(&watched())?;
        self.write_large(side, 8)?;
        for &node in &nodes {
            let host = cluster.host(node);
            let used: u64 = host.files().iter().map(|it| block_ceil(it.1)).sum();
            host.set_disk(DiskPlan {
                capacity: ByteCount(used),
                ..DiskPlan::default()
            });
        }
        let is_full = !self.write_large(side, WRITES_MAX)?;
        self.trace(&format!("the disks of {nodes:?} are full: {is_full}"));
        self.check_leader_stays(side)?;
        self.buckets[&side].outage.take();
        self.await_space(side, first)?;
        for node in nodes {
            cluster.host(node).set_disk(DiskPlan::default());
        }
        self.state.source.is_open.set(true);
        self.set(side, MIN_ISR, None)
    }

    /// Writes large records until one does not reach a cluster. Returns whether all have.
    fn write_large(&mut self, side: Side, count: usize) -> Checked<bool> {
        let key = watched();
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Plain, None);
        writer.is_large = true;
        for _ in 0..count {
            self.wait(60, 60)?;
            let written = self.finish("a large write", writer.write(&key, None))?;
            if written.is_none()
                || !self.until(Duration::from_secs(3), |_| {
                    self.has_committed(side, &key, writer.outputs[&key])
                })?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn check_leader_stays(&mut self, side: Side) -> Checked {
        let before = self.state.site(side).leadership(&watched());
        self.wait(3_000, 3_000)?;
        let after = self.state.site(side).leadership(&watched());
        if before
            .zip(after)
            .is_some_and(|(old, new)| new.1 - old.1 > ELECTIONS_MAX)
        {
            return fail(
                RECOVERY,
                format!("full replicas rotate their leader and epoch from {before:?} to {after:?}"),
            );
        }
        Ok(())
    }

    /// Other files may keep a disk full, but then it must have deleted the segment with `offset`.
    fn await_space(&mut self, side: Side, offset: i64) -> Checked {
        for _ in 0..20 {
            let is_freed = self.until(Duration::from_secs(1), |_| {
                self.local_starts(side).iter().all(|&it| it > offset)
            })?;
            if is_freed || self.write_large(side, 1)? {
                return Ok(());
            }
        }
        fail(
            RECOVERY,
            format!(
                "the store is back, but full replicas keep offset {offset}: they start at {:?}, and the tier ends at {}",
                self.local_starts(side),
                self.tiered_end(side)
            ),
        )
    }
}
