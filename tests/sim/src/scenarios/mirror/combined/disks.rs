//! The episode in which an outage of the store fills the disks.

use std::rc::Rc;
use std::time::Duration;

use mirror::Side;
use runtime::sim::DiskPlan;
use types::size::block_ceil;
use types::{ByteCount, NodeId};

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
const LEADERS_MAX: usize = 4;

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
        self.write_large(side, 16)?;
        for &node in &nodes {
            let host = cluster.host(node);
            let used: u64 = host.files().iter().map(|it| block_ceil(it.1)).sum();
            host.set_disk(DiskPlan {
                capacity: ByteCount(used),
                ..DiskPlan::default()
            });
        }
        self.write_large(side, WRITES_MAX)?;
        let full: Vec<_> = nodes.iter().map(|&it| self.is_full(side, it)).collect();
        self.trace(&format!("the disks of {nodes:?} are full: {full:?}"));
        self.check_leader_stays(side)?;
        self.buckets[&side].outage.take();
        self.await_space(side, first)?;
        for node in nodes {
            cluster.host(node).set_disk(DiskPlan::default());
        }
        self.state.source.is_open.set(true);
        self.set(side, MIN_ISR, None)
    }

    /// Writes large records until one does not reach a cluster.
    fn write_large(&mut self, side: Side, count: usize) -> Checked {
        let key = watched();
        let mut writer = Writer::new(self.caller(Side::Source), Kind::Plain, None);
        writer.notes.is_large = true;
        for _ in 0..count {
            self.wait(60, 60)?;
            let written = self.finish("a large write", writer.write(&key, None))?;
            if written.is_none()
                || !self.until(Duration::from_secs(1), |_| {
                    self.has_committed(side, &key, writer.notes.outputs[&key])
                })?
            {
                break;
            }
        }
        Ok(())
    }

    fn check_leader_stays(&self, side: Side) -> Checked {
        let mut leaders = Vec::new();
        let rotates = self.until(Duration::from_secs(3), |run| {
            leaders.extend(run.state.site(side).leadership(&watched()));
            leaders.dedup();
            leaders.len() > LEADERS_MAX
        })?;
        if rotates {
            return fail(
                RECOVERY,
                format!("full replicas rotate their leader: {leaders:?}"),
            );
        }
        Ok(())
    }

    /// Other files may keep a disk full, but then it must have deleted the segment with `offset`.
    fn await_space(&self, side: Side, offset: i64) -> Checked {
        for node in self.state.site(side).replicas(&watched()) {
            let failure =
                format!("the store is back, but the full node {node} keeps offset {offset}");
            self.require(RECOVERY, &failure, || {
                let start = self
                    .replica(side, &watched(), node)
                    .map(|it| it.log().positions().start.get());
                start > Some(offset) || !self.is_full(side, node)
            })?;
        }
        Ok(())
    }

    /// Returns whether any store refuses writes, or lacks a part of its reserve whatever it reports. The
    /// files alone cannot tell, because a full store keeps as much of its reserve as a replay needs.
    pub(super) fn is_full(&self, side: Side, node: NodeId) -> bool {
        let broker = self.cluster(side).node(node);
        let whole = broker.config().disk_reserve.0;
        let lacks_reserve = broker.host.files().iter().any(|(path, size)| {
            *size < whole && path.ends_with("reserve") && !path.ends_with("metadata/reserve")
        });
        let shards = broker.shards().unwrap_or_default();
        let mut partitions = shards.iter().flat_map(|it| it.partitions());
        lacks_reserve || partitions.any(|it| it.log().is_disk_full())
    }
}
