//! Starts with a damaged journal, metadata log or last segment.

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::sim::Crash;
use types::NodeId;

use super::{Run, TOPIC};
use crate::checkers::Checked;
use crate::harness::damage;
use crate::harness::driver::Driver;
use crate::harness::settings::{Directories, draw_config};
use crate::harness::start_damage::REFUSAL;

impl Run {
    /// Returns three voters with two records on these replicas.
    fn with_records(seed: u64, replicas: &[i32]) -> Checked<Self> {
        let run = Self::with_seed(seed, 3, &[1, 2, 3])?;
        run.create(TOPIC, replicas)?;
        run.write(replicas[0], 0);
        run.write(replicas[0], 1);
        Ok(run)
    }

    fn spoil_journal(&self, node: i32) {
        self.cluster.crash(NodeId(node), Crash::Process);
        self.cluster.spoil_newest_chunk(NodeId(node));
    }

    fn spoil_metadata(&self, node: i32) {
        self.cluster.crash(NodeId(node), Crash::Process);
        self.cluster.spoil_metadata_head(NodeId(node));
    }

    /// Returns the only damaged file of a node.
    fn damaged_file(&self, node: i32) -> PathBuf {
        let mut files = self.cluster.host(NodeId(node)).damaged_files();
        assert_eq!(files.len(), 1, "{files:?}");
        files.remove(0).0
    }

    fn assert_rebuilt(&self, node: i32) -> Checked {
        self.heal()?;
        assert_eq!(self.replica(node).unwrap().log().positions().end.get(), 2);
        assert!(self.damaged_file(node).starts_with("/data/removed"));
        assert!(!self.has_file(node, "/data/lost-logs"));
        Ok(())
    }

    fn assert_refuses(&self, node: i32, reason: &str) {
        let error = self
            .cluster
            .node(NodeId(node))
            .wait_ready()
            .unwrap_err()
            .to_string();
        assert!(error.contains(REFUSAL) && error.contains(reason), "{error}");
        assert!(!self.damaged_file(node).starts_with("/data/removed"));
    }

    fn has_file(&self, node: i32, path: &str) -> bool {
        let files = self.cluster.host(NodeId(node)).files();
        files.iter().any(|it| it.0 == Path::new(path))
    }
}

#[test]
fn two_of_three_nodes_rebuild_their_journals_after_a_blackout() -> Checked {
    // The seed decides whether a damaged node leads the quorum.
    for seed in 0..4 {
        let run = Run::with_records(seed, &[1, 2, 3])?;
        run.cluster.crash_all(Crash::Power);
        run.spoil_journal(1);
        run.spoil_journal(2);
        run.cluster.start_all();
        run.assert_rebuilt(1)?;
        run.assert_rebuilt(2)?;
    }
    Ok(())
}

#[test]
fn replicas_that_are_all_damaged_do_not_rely_on_each_other() -> Checked {
    let run = Run::with_records(1, &[1, 2, 3])?;
    (1..=3).for_each(|it| run.spoil_journal(it));
    run.cluster.start_all();
    (1..=3).for_each(|it| run.assert_refuses(it, "no running node confirms"));
    Ok(())
}

#[test]
fn a_replica_with_known_damage_is_no_evidence() -> Checked {
    let run = Run::with_records(1, &[1, 2])?;
    run.restart_with(2, 1)?;
    run.spoil_journal(1);
    let segments = damage::segments(run.cluster.host(NodeId(2)), "logs");
    run.cluster.spoil(NodeId(2), &segments[0].path, 0);
    run.expect("no failover", |it| it.leader(2) == Some(NodeId(2)))?;
    run.call(2, &super::fetch_request());
    run.cluster.start_all();
    run.assert_refuses(1, "no running node confirms");
    Ok(())
}

#[test]
fn a_replica_that_starts_without_a_segment_is_no_evidence() -> Checked {
    let run = Run::with_records(1, &[1, 2])?;
    run.restart_with(2, 1)?;
    run.cluster.crash_all(Crash::Process);
    run.spoil_journal(1);
    let segments = damage::segments(run.cluster.host(NodeId(2)), "logs");
    run.empty(2, &segments[0].path);
    run.cluster.start_all();
    run.assert_refuses(1, "all records of t partition 0");
    Ok(())
}

#[test]
fn the_only_replica_is_not_rebuilt() -> Checked {
    let run = Run::with_records(1, &[1])?;
    run.spoil_journal(1);
    run.cluster.start_all();
    run.assert_refuses(
        1,
        "no other replica is known to have all records of t partition 0",
    );
    Ok(())
}

#[test]
fn a_rebuild_continues_after_a_crash() -> Checked {
    for operations in (0..48).step_by(3) {
        let run = Run::with_records(operations, &[1, 2])?;
        run.spoil_journal(1);
        run.cluster.start_all();
        let host = run.cluster.host(NodeId(1));
        let has_begun = || run.has_file(1, "/data/lost-logs");
        run.simulation()
            .run_until(Run::PATIENCE, has_begun)
            .unwrap();
        let last = host.disk_operations() + operations;
        run.simulation()
            .run_until(Run::PATIENCE, || host.disk_operations() >= last)
            .unwrap();
        let crash = if operations % 2 == 0 {
            Crash::Power
        } else {
            Crash::Process
        };
        run.cluster.crash(NodeId(1), crash);
        run.cluster.start_all();
        run.assert_rebuilt(1)?;
    }
    Ok(())
}

#[test]
fn a_metadata_log_is_replaced_only_beside_a_majority_and_sole_replicas_stay() -> Checked {
    let run = Run::with_records(1, &[1])?;
    run.stop(3)?;
    run.spoil_metadata(1);
    run.cluster.start(NodeId(1));
    run.assert_refuses(1, "no majority of the voters");
    run.cluster.start_all();
    run.assert_rebuilt(1)
}

#[test]
fn a_voter_that_refuses_connections_may_still_hold_a_vote() -> Checked {
    let run = Run::new(5, &[1, 2, 3, 4, 5])?;
    run.stop(5)?;
    run.spoil_metadata(1);
    run.cluster.start(NodeId(1));
    run.assert_refuses(1, "voter 5 does not respond");
    run.cluster.start_all();
    run.heal()
}

#[test]
fn a_replica_without_syncs_is_evidence_unless_it_may_have_lost_power() -> Checked {
    // A second start does not know what the first, perhaps of an earlier release, has reported.
    let cases: [(&[Crash], bool); 4] = [
        (&[Crash::Process], true),
        (&[Crash::Power], false),
        (&[Crash::Power, Crash::Process], false),
        (&[Crash::Process, Crash::Process], false),
    ];
    for (crashes, is_evidence) in cases {
        let run = Run::new(3, &[1, 2, 3])?;
        for (node, broker) in run.cluster.nodes() {
            let mut settings = run.cluster.membership(node, &run.cluster.ids());
            settings.push("min.insync.replicas=2".to_owned());
            // The damaged node does not know that its peer omits syncs.
            if node != NodeId(1) {
                settings.push("durability=os".to_owned());
            }
            broker.configure(draw_config(
                Directories::One,
                &settings,
                &mut run.rng.clone(),
            ));
        }
        run.cluster.crash_all(Crash::Process);
        run.cluster.start_all();
        run.heal()?;
        run.create(TOPIC, &[1, 2])?;
        run.write(1, 0);
        run.write(1, 1);
        run.spoil_journal(1);
        for &crash in crashes {
            run.cluster.crash(NodeId(2), crash);
            run.cluster.start(NodeId(2));
            run.cluster.node(NodeId(2)).wait_ready()?;
        }
        run.cluster.start_all();
        if is_evidence {
            run.assert_rebuilt(1)?;
        } else {
            run.assert_refuses(1, "all records of t partition 0");
        }
    }
    Ok(())
}

#[test]
fn a_standalone_node_keeps_its_records_if_its_damaged_metadata_log_is_removed() -> Checked {
    let run = Run::new(1, &[])?;
    let host = run.cluster.host(NodeId(1));
    run.create(TOPIC, &[1])?;
    run.write(1, 0);
    run.write(1, 1);
    run.spoil_metadata(1);
    run.cluster.start_all();
    run.assert_refuses(1, "it is a standalone node");

    run.cluster.empty_metadata(NodeId(1));
    run.cluster.recover_quorum(NodeId(1)).unwrap();
    run.cluster.start_all();
    run.heal()?;
    let batches = |it: &damage::Segment| record::Batches::new(&host.content(&it.path)).count();
    assert_eq!(
        damage::segments(host, "unknown")
            .iter()
            .map(batches)
            .sum::<usize>(),
        2
    );
    Ok(())
}

#[test]
fn two_of_three_voters_do_not_replace_their_metadata_logs() -> Checked {
    let run = Run::with_records(1, &[1, 2, 3])?;
    (1..=2).for_each(|it| run.spoil_metadata(it));
    run.cluster.start_all();
    (1..=2).for_each(|it| run.assert_refuses(it, "no majority of the voters"));
    Ok(())
}

#[test]
fn after_a_quorum_recovery_a_replica_competes_only_with_the_segments_that_it_has() -> Checked {
    // Node 1 keeps two of its four records.
    for (copied, winner) in [(1, 1), (2, 2), (3, 2)] {
        let run = Run::new(3, &[3])?;
        run.create(TOPIC, &[1, 2])?;
        for sequence in 0..4 {
            if sequence == copied {
                run.stop(2)?;
            }
            // This gives each record a segment of its own.
            run.simulation().run_for(Duration::from_millis(400));
            run.write(1, sequence);
        }
        run.stop(1)?;
        run.stop(3)?;
        let segments = damage::segments(run.cluster.host(NodeId(1)), "logs");
        assert_eq!(segments.len(), 4);
        for segment in &segments[2..] {
            run.empty(1, &segment.path);
        }
        run.cluster.recover_quorum(NodeId(3)).unwrap();
        run.expect("no leader is elected", |it| {
            it.cluster.start_all();
            it.leader(3).is_some()
        })?;
        assert_eq!(run.leader(3), Some(NodeId(winner)), "{copied}");
        if winner == 2 {
            run.heal()?;
            run.expect("the gap stays", |it| {
                it.replica(1).unwrap().log().fault().is_none()
            })?;
            assert_eq!(
                run.replica(1).unwrap().log().positions().end.get(),
                i64::from(copied)
            );
        }
    }
    Ok(())
}
