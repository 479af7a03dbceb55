//! Starts with emptied metadata beside old logs, and what a deleted topic leaves in the journals.

use std::path::{Path, PathBuf};
use std::time::Duration;

use broker::mutants::Mutant;
use runtime::sim::{Crash, DiskImage};
use types::NodeId;

use super::{Run, TOPIC};
use crate::checkers::{Checked, fail};
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::harness::start_damage::chunks;

const FIRST: NodeId = NodeId(1);

/// A standalone node, an only voter, and three voters.
const SETUPS: [(i32, &[i32]); 3] = [(1, &[]), (1, &[1]), (3, &[1, 2, 3])];

impl Run {
    /// Returns crashed nodes, of which the first has the only replica of two records.
    fn crashed_with_records(count: i32, voters: &[i32]) -> Checked<Self> {
        let run = Self::new(count, voters)?;
        run.create(TOPIC, &[1])?;
        run.write(1, 0);
        run.write(1, 1);
        run.cluster.crash_all(Crash::Process);
        Ok(run)
    }

    fn expect_refusal(&self, node: NodeId, reason: &str) -> Checked {
        self.cluster.start_all();
        match self.cluster.node(node).wait_ready() {
            Err(error) if error.to_string().contains(reason) => {}
            other => return fail("empty start", format!("node {node} starts with {other:?}")),
        }
        self.cluster.crash_all(Crash::Process);
        Ok(())
    }

    fn empty_all_metadata(&self) {
        for node in self.cluster.ids() {
            self.cluster.empty_metadata(node);
        }
    }

    fn contents(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let host = self.cluster.host(FIRST);
        let files = host.files().into_iter();
        files
            .map(|it| (it.0.clone(), host.content(&it.0)))
            .collect()
    }
}

fn lose_and_put_back((count, voters): (i32, &[i32])) -> Checked {
    let run = Run::crashed_with_records(count, voters)?;
    let hosts = || run.cluster.nodes().map(|(_, it)| &it.host);
    let intact: Vec<_> = hosts().map(runtime::sim::NodeHandle::copy_disk).collect();
    run.empty_all_metadata();
    let before = run.contents();
    for _ in 0..2 {
        run.expect_refusal(FIRST, "has no metadata")?;
    }
    assert!(count > 1 || run.contents() == before, "a file has changed");
    for (host, intact) in hosts().zip(&intact) {
        let mut disk = host.copy_disk();
        disk.replace_directory(Path::new("/data/metadata"), intact);
        host.restore_disk(&disk);
    }
    run.cluster.start_all();
    run.heal()?;
    assert_eq!(run.replica(1).unwrap().log().positions().end.get(), 2);
    Ok(())
}

#[test]
fn no_cluster_is_founded_beside_old_logs() -> Checked {
    SETUPS.into_iter().try_for_each(lose_and_put_back)
}

#[test]
fn the_mutant_that_founds_a_cluster_beside_old_logs_is_caught() {
    broker::mutants::choose(Some(Mutant::FoundsBesideOldLogs));
    let results = SETUPS.map(lose_and_put_back);
    broker::mutants::choose(None);
    assert!(results.iter().all(Result::is_err), "{results:?}");
}

#[test]
fn a_recovery_without_metadata_starts_over_and_keeps_the_logs() -> Checked {
    for (count, voters) in SETUPS {
        let run = Run::crashed_with_records(count, voters)?;
        run.empty_all_metadata();
        run.cluster.recover_quorum(FIRST).unwrap();
        run.cluster.start_all();
        run.heal()?;
        assert!(run.replica(1).is_none());
        assert!(!damage::segments(run.cluster.host(FIRST), "unknown").is_empty());
        run.create(TOPIC, &[1])?;
    }
    Ok(())
}

#[test]
fn old_logs_do_not_join_the_cluster_of_an_empty_disk() -> Checked {
    let run = Run::new(2, &[1])?;
    run.create(TOPIC, &[2])?;
    run.write(2, 0);
    run.cluster.crash_all(Crash::Process);
    run.cluster.host(FIRST).restore_disk(&DiskImage::default());
    run.cluster.empty_metadata(NodeId(2));
    run.expect_refusal(NodeId(2), "but the voters are in cluster")
}

#[test]
fn a_first_start_may_crash_at_any_time() -> Checked {
    for (count, voters) in SETUPS {
        let run = Run::new(count, voters)?;
        for operations in (0..120_u64).step_by(7) {
            run.cluster.crash_all(Crash::Process);
            for (_, broker) in run.cluster.nodes() {
                broker.host.restore_disk(&DiskImage::default());
            }
            let host = run.cluster.host(FIRST);
            let last = host.disk_operations() + operations;
            run.cluster.start_all();
            let is_due = || host.disk_operations() >= last;
            let _is_ready = run.simulation().run_until(Duration::from_secs(1), is_due);
            let is_even = operations.is_multiple_of(2);
            (run.cluster).crash_all(if is_even {
                Crash::Power
            } else {
                Crash::Process
            });
            run.cluster.start_all();
            run.heal()?;
        }
    }
    Ok(())
}

#[test]
fn a_quiet_node_erases_its_journals() -> Checked {
    let run = Run::new(1, &[])?;
    run.create(TOPIC, &[1])?;
    run.write(1, 0);
    let host = run.cluster.host(FIRST);
    let written = chunks(host);
    assert!(!written.is_empty());
    run.simulation().run_for(Duration::from_secs(80));
    assert!(chunks(host).iter().all(|it| !written.contains(it)));
    run.cluster.crash_all(Crash::Power);
    run.cluster.start_all();
    run.heal()?;
    assert_eq!(run.replica(1).unwrap().log().positions().end.get(), 1);
    Ok(())
}
