//! Fixed sequences of the steps of a repair run, which stay the same when the draws change.

use wire::messages::delete_records::ONLY_LOST_RECORDS;

use super::*;
use crate::scenarios::repairs::ledger::Content;

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

fn two_replicas() -> Checked<Run> {
    let mut run = Run::new(1, 2, Rng::new(1));
    run.begin()?;
    Ok(run)
}

#[test]
fn a_consumer_notices_neither_a_slow_repair_nor_a_disk_that_fails_every_read() -> Checked {
    for fault in [
        lasting(Operation::Write, "/logs/", DiskError::Delay(SLOW_WRITE)),
        lasting(Operation::Read, "/", DiskError::Io),
    ] {
        let mut run = two_replicas()?;
        run.write_out()?;
        let leader = run.leader().unwrap();
        assert_eq!(run.harm(leader, 2, Harm::FlippedBit), [2]);
        run.cluster.host(leader).set_disk(DiskPlan {
            faults: vec![fault],
            ..DiskPlan::default()
        });
        assert!(run.consume(LEADER)?.is_empty());
        assert_ne!(run.leader(), Some(leader));
    }
    Ok(())
}

/// Deletes all segments of the first replica while the second one is away. Returns the offsets that
/// only the first one had.
fn lose_segments(run: &mut Run, history: History) -> Checked<BTreeSet<i64>> {
    let shared = run.ledger.offsets();
    run.diverge(history, &[FIRST], &[SECOND])?;
    run.stop(&[FIRST])?;
    for offset in run.ledger.offsets() {
        run.harm(FIRST, offset, Harm::DeletedSegment);
    }
    run.start(&[FIRST, SECOND])?;
    assert!(!run.verify(&[FIRST])?);
    run.wait(2_000, 2_000)?;
    Ok(&run.ledger.offsets() - &shared)
}

#[test]
fn a_recovery_keeps_what_a_lagging_replica_has_and_nothing_of_an_abandoned_history() -> Checked {
    for history in [History::Lagging, History::Abandoned] {
        let mut run = two_replicas()?;
        let lost = lose_segments(&mut run, history)?;
        assert_eq!(run.recover()?, lost, "{history:?}");
    }
    Ok(())
}

#[test]
fn a_recovery_keeps_the_middle_of_a_range_whose_ends_no_replica_has() -> Checked {
    let mut run = two_replicas()?;
    run.write_out()?;
    for (node, offset) in [(FIRST, 0), (FIRST, 1), (FIRST, 2), (SECOND, 0), (SECOND, 2)] {
        run.harm(node, offset, Harm::FlippedBit);
    }
    run.verify(&[FIRST, SECOND])?;
    assert_eq!(run.recover()?, BTreeSet::from([0, 2]));
    Ok(())
}

#[test]
fn a_recovery_waits_for_a_replica_whose_disk_cannot_tell_what_it_has() -> Checked {
    let mut run = two_replicas()?;
    run.write_out()?;
    run.cluster.host(SECOND).set_disk(DiskPlan {
        faults: vec![lasting(Operation::Read, "/", DiskError::Io)],
        ..DiskPlan::default()
    });
    run.harm(FIRST, 2, Harm::FlippedBit);
    run.verify(&[FIRST])?;
    let recovery = client::recover(run.caller(), &[FIRST]);
    run.finish_within(Duration::from_secs(2), "the recovery", recovery)
        .unwrap_err();
    run.cluster.host(SECOND).set_disk(DiskPlan::default());
    assert!(run.recover()?.is_empty());
    Ok(())
}

/// Flips the same bit of a record each time.
fn toggle(run: &Run, node: NodeId, offset: i64) {
    let host = run.cluster.host(node);
    let affected = disks::harm(host, offset, Harm::FlippedBit, &mut Rng::new(1));
    assert_eq!(affected, [offset]);
}

/// Damages offset 2 on all replicas. Returns the ID of the first one's list.
fn damaged_everywhere(count: i32) -> Checked<(Run, i64)> {
    let mut run = Run::new(1, count, Rng::new(1));
    run.begin()?;
    run.write_out()?;
    let replicas = run.replicas.clone();
    for &node in &replicas {
        toggle(&run, node, 2);
    }
    assert!(!run.verify(&replicas)?);
    let id = list(&mut run)?;
    Ok((run, id))
}

fn list(run: &mut Run) -> Checked<i64> {
    let mut caller = run.caller();
    let list = run.finish("a list", client::list(&mut caller, FIRST))?;
    assert!(list.lost.iter().any(|it| it.first_offset == 2), "{list:?}");
    Ok(list.list_id)
}

fn accept(run: &mut Run, id: i64) -> Checked<bool> {
    let mut caller = run.caller();
    run.finish("an acceptance", client::accept(&mut caller, FIRST, id))
}

#[test]
fn a_command_cannot_accept_a_loss_that_it_has_not_been_shown() -> Checked {
    let (mut run, shown) = damaged_everywhere(1)?;
    toggle(&run, FIRST, 0);
    let larger = list(&mut run)?;
    assert!(!accept(&mut run, shown)?);
    assert!(!accept(&mut run, ONLY_LOST_RECORDS)?);
    run.wait(1_000, 1_000)?;
    toggle(&run, FIRST, 0);
    assert!(accept(&mut run, larger)?);
    run.await_intact()?;
    assert_eq!(run.consume(LEADER)?, [2]);
    Ok(())
}

#[test]
fn a_listed_record_is_not_dropped_while_a_replica_is_silent() -> Checked {
    // The replica fails before the attempt, or between its rehearsal and its rewrite.
    for delay_ms in [0, 500] {
        let (mut run, id) = damaged_everywhere(2)?;
        let slow = DiskError::Delay(Duration::from_secs(1));
        set_rewrite_fault(&run, FIRST, Some(slow));
        assert!(accept(&mut run, id)?);
        run.wait(delay_ms, delay_ms)?;
        run.cluster.crash(SECOND, Crash::Process);
        toggle(&run, SECOND, 2);
        set_rewrite_fault(&run, FIRST, None);
        run.wait(12_000, 12_000)?;
        run.heal()?;
        run.await_intact()?;
        assert!(run.consume(Route::Node(FIRST))?.is_empty(), "{delay_ms}");
    }
    Ok(())
}

#[test]
fn an_empty_batch_is_not_copied_while_a_replica_that_may_have_the_record_is_down() -> Checked {
    let (mut run, id) = damaged_everywhere(3)?;
    for node in [SECOND, THIRD] {
        set_rewrite_fault(&run, node, Some(DiskError::Full));
    }
    assert!(accept(&mut run, id)?);
    run.expect("the loss is not accepted", |run| {
        (run.replica(FIRST)).is_some_and(|it| it.log().fault().is_none())
    })?;
    run.stop(&[THIRD])?;
    toggle(&run, THIRD, 2);
    for node in [SECOND, THIRD] {
        set_rewrite_fault(&run, node, None);
    }
    run.wait(3_000, 3_000)?;
    run.heal()?;
    run.await_intact()?;
    assert_eq!(run.consume(Route::Node(FIRST))?, [2]);
    assert!(run.consume(Route::Node(SECOND))?.is_empty());
    Ok(())
}

/// Starts a compacted run. Returns the offset of a value that no random write replaces.
fn compacted(count: i32, compaction: Compaction) -> Checked<(Run, i64)> {
    let shape = Shape {
        compaction,
        has_transactions: false,
    };
    let mut run = Run::shaped(1, count, shape, Rng::new(1));
    run.begin()?;
    // With these neighbors, damage to the value includes no gap.
    run.put(b'w')?;
    let offset = run.put(b'x')?;
    run.put(b'y')?;
    run.write()?;
    Ok((run, offset))
}

fn await_compaction(run: &mut Run) -> Checked {
    run.wait(2 * COMPACTION_TIME_MS, 2 * COMPACTION_TIME_MS)
}

/// Leaves some replicas down until the others have removed later tombstones. Returns their log end.
fn miss_tombstones(run: &mut Run, present: &[NodeId], away: &[NodeId]) -> Checked<i64> {
    let shared = run.ledger.end();
    run.stop(away)?;
    for &node in present {
        while run.replica(node).unwrap().log().tombstones_removed().get() <= shared {
            run.write()?;
            assert!(run.ledger.end() < 500, "no tombstone is removed");
        }
    }
    Ok(shared)
}

fn has_backup(run: &Run, node: NodeId) -> bool {
    run.cluster.host(node).files().into_iter().any(|(path, _)| {
        path.starts_with("/data/removed") && path.ends_with("00000000000000000000.log")
    })
}

#[test]
fn a_replica_that_starts_over_backs_up_its_log_if_only_the_leader_is_in_sync() -> Checked {
    for (count, present) in [(2, &[FIRST][..]), (3, &[FIRST, THIRD][..])] {
        let (mut run, _) = compacted(count, Compaction::RemovesTombstones)?;
        miss_tombstones(&mut run, present, &[SECOND])?;
        run.heal()?;
        assert_eq!(has_backup(&run, SECOND), count == 2);
        assert!(run.consume(Route::Node(SECOND))?.is_empty());
    }
    Ok(())
}

#[test]
fn a_replica_keeps_its_log_while_read_errors_prevent_its_backup() -> Checked {
    let (mut run, _) = compacted(2, Compaction::RemovesTombstones)?;
    miss_tombstones(&mut run, &[FIRST], &[SECOND])?;
    run.stop(&[FIRST])?;
    run.start(&[SECOND])?;
    run.wait(500, 500)?;
    run.cluster.host(SECOND).set_disk(DiskPlan {
        faults: vec![lasting(Operation::Read, "/", DiskError::Io)],
        ..DiskPlan::default()
    });
    run.start(&[FIRST])?;
    run.wait(2_000, 2_000)?;
    run.cluster.host(SECOND).set_disk(DiskPlan::default());
    run.heal()?;
    assert!(has_backup(&run, SECOND));
    Ok(())
}

#[test]
fn a_replica_checks_its_leader_again_after_a_long_backup() -> Checked {
    let (mut run, _) = compacted(2, Compaction::RemovesTombstones)?;
    let name = run.replica(SECOND).unwrap().log().id().directory_name();
    miss_tombstones(&mut run, &[FIRST], &[SECOND])?;
    let delay = DiskError::Delay(Duration::from_secs(70));
    run.cluster.host(SECOND).set_disk(DiskPlan {
        faults: vec![DiskFault {
            path_contains: format!("/removed/{name}"),
            ..DiskFault::once(Operation::Write, 0, delay)
        }],
        ..DiskPlan::default()
    });
    run.start(&[SECOND])?;
    run.wait(65_000, 65_000)?;
    assert!(!has_backup(&run, SECOND));
    let end = run.replica(SECOND).unwrap().log().positions().end;
    run.cluster.host(FIRST).set_disk(DiskPlan {
        faults: vec![lasting(Operation::Read, "/", DiskError::Io)],
        ..DiskPlan::default()
    });
    run.wait(15_000, 15_000)?;
    assert!(has_backup(&run, SECOND));
    assert_eq!(run.replica(SECOND).unwrap().log().positions().end, end);
    run.cluster.host(FIRST).set_disk(DiskPlan::default());
    run.cluster.crash(FIRST, Crash::Process);
    run.heal()?;
    assert!(run.consume(Route::Node(SECOND))?.is_empty());
    Ok(())
}

#[test]
fn a_replica_keeps_its_log_while_its_metadata_is_outdated() -> Checked {
    let (mut run, _) = compacted(2, Compaction::RemovesTombstones)?;
    let restore = |run: &Run, other| {
        let [one, other] = [SECOND, other].map(|it| run.cluster.host(it));
        run.simulation().restore_link(one, other);
        run.simulation().restore_link(other, one);
    };
    // The third node is the controller.
    for other in [FIRST, THIRD] {
        let [one, other] = [SECOND, other].map(|it| run.cluster.host(it));
        run.simulation().cut_link(one, other);
        run.simulation().cut_link(other, one);
    }
    miss_tombstones(&mut run, &[FIRST], &[])?;
    restore(&run, FIRST);
    run.wait(10_000, 10_000)?;
    restore(&run, THIRD);
    run.heal()?;
    assert!(has_backup(&run, SECOND));
    Ok(())
}

#[test]
fn a_key_stays_deleted_under_a_leader_that_was_elected_during_its_copy() -> Checked {
    let (mut run, _) = compacted(2, Compaction::RemovesTombstones)?;
    assert!(run.delete_below_stale_mark()?);
    Ok(())
}

#[test]
fn a_replica_backs_up_its_log_if_the_isr_may_have_shrunk_unnoticed() -> Checked {
    let (mut run, _) = compacted(3, Compaction::RemovesTombstones)?;
    miss_tombstones(&mut run, &[FIRST, THIRD], &[SECOND])?;
    let leader = run.leader().unwrap();
    run.disconnect(SECOND, leader);
    run.start(&[SECOND])?;
    run.wait(1_000, 1_000)?;
    // The fourth node is the controller.
    run.disconnect(SECOND, NodeId(4));
    run.stop(&[if leader == FIRST { THIRD } else { FIRST }])?;
    run.wait(1_000, 1_000)?;
    run.reconnect(SECOND, leader);
    run.expect("no backup is made", |run| has_backup(run, SECOND))
}

#[test]
fn the_backups_of_a_replica_return_the_records_that_it_has_removed() -> Checked {
    for cause in backups::Cause::ALL {
        let (mut run, _) = compacted(2, Compaction::RemovesTombstones)?;
        assert!(run.audit_backup(cause)?, "{cause:?}");
    }
    Ok(())
}

#[test]
fn a_replica_that_has_missed_tombstones_keeps_the_last_copy_of_unnoticed_damage() -> Checked {
    for (count, harm) in [(2, Harm::BadSector), (3, Harm::FlippedBit)] {
        let (mut run, offset) = compacted(count, Compaction::RemovesTombstones)?;
        let replicas = run.replicas.clone();
        let (present, away) = replicas.split_at(replicas.len() - 1);
        let shared = miss_tombstones(&mut run, present, away)?;
        run.stop(present)?;
        run.start(present)?;
        await_compaction(&mut run)?;
        for &node in present {
            assert!(run.harm(node, offset, harm).contains(&offset));
        }
        run.start(away)?;
        run.wait(2_000, 2_000)?;
        run.verify(&replicas)?;
        let lost = run.recover()?;
        assert!(lost.iter().all(|&it| it >= shared), "{lost:?}");
    }
    Ok(())
}

/// Leaves the second replica down, after it has removed a value in favor of an abandoned record.
fn replaced_by_abandoned() -> Checked<(Run, i64)> {
    let (mut run, offset) = compacted(2, Compaction::KeepsTombstones)?;
    let shared = run.ledger.end();
    run.stop(&[FIRST])?;
    run.put(b'x')?;
    await_compaction(&mut run)?;
    run.stop(&[SECOND])?;
    assert!(!disks::offsets(run.cluster.host(SECOND)).contains(&offset));
    assert_eq!(run.ledger.abandon(shared), BTreeSet::from([offset]));
    run.start(&[FIRST])?;
    let caller = run.caller();
    run.finish("an unclean election", client::elect(caller, &[FIRST]))?;
    await_compaction(&mut run)?;
    Ok((run, offset))
}

#[test]
fn a_replica_gets_back_a_value_that_an_abandoned_record_has_replaced() -> Checked {
    let (mut run, _) = replaced_by_abandoned()?;
    run.heal()?;
    assert!(has_backup(&run, SECOND));
    assert!(run.consume(Route::Node(SECOND))?.is_empty());
    Ok(())
}

#[test]
fn a_replica_keeps_its_log_while_the_reads_of_its_leader_fail() -> Checked {
    let (mut run, _) = replaced_by_abandoned()?;
    let before = disks::offsets(run.cluster.host(SECOND));
    run.cluster.host(FIRST).set_disk(DiskPlan {
        faults: vec![lasting(Operation::Read, "/", DiskError::Io)],
        ..DiskPlan::default()
    });
    run.start(&[SECOND])?;
    run.wait(2_000, 2_000)?;
    assert_eq!(disks::offsets(run.cluster.host(SECOND)), before);
    run.cluster.host(FIRST).set_disk(DiskPlan::default());
    run.cluster.crash(FIRST, Crash::Process);
    run.heal()?;
    assert!(run.consume(Route::Node(SECOND))?.is_empty());
    Ok(())
}

#[test]
fn the_gap_of_an_abandoned_history_does_not_replace_a_damaged_value() -> Checked {
    let (mut run, offset) = replaced_by_abandoned()?;
    run.destroy(FIRST, offset, Harm::FlippedBit);
    run.destroy(FIRST, offset + 1, Harm::FlippedBit);
    run.start(&[SECOND])?;
    run.wait(2_000, 2_000)?;
    assert!(!run.verify(&[FIRST])?);
    assert!(run.recover()?.contains(&offset));
    assert_eq!(run.consume(Route::Node(SECOND))?, [offset]);
    Ok(())
}

#[test]
fn after_compaction_a_loss_neither_erases_damaged_bytes_nor_beats_an_intact_copy() -> Checked {
    for does_damage_pass in [false, true] {
        let (mut run, offset) = compacted(3, Compaction::KeepsTombstones)?;
        run.write_out()?;
        await_compaction(&mut run)?;
        for node in [FIRST, SECOND, THIRD] {
            toggle(&run, node, offset);
            set_rewrite_fault(&run, node, (node != FIRST).then_some(DiskError::Full));
        }
        run.verify(&[FIRST, SECOND, THIRD])?;
        let caller = run.caller();
        run.finish("the recovery", client::recover(caller, &[FIRST]))?;
        await_compaction(&mut run)?;
        if does_damage_pass {
            toggle(&run, THIRD, offset);
            run.verify(&[THIRD])?;
        }
        for node in [SECOND, THIRD] {
            set_rewrite_fault(&run, node, None);
        }
        run.await_intact()?;
        for node in [FIRST, SECOND, THIRD] {
            let is_lost = node == FIRST || !does_damage_pass;
            let missing = run.consume(Route::Node(node))?;
            assert_eq!(missing, Vec::from_iter(is_lost.then_some(offset)));
            assert_eq!(disks::keeps_damage(run.cluster.host(node)), is_lost);
        }
    }
    Ok(())
}

#[test]
fn a_coordinator_loads_once_the_only_replica_of_its_log_is_recovered() -> Checked {
    let shape = Shape {
        compaction: Compaction::Off,
        has_transactions: true,
    };
    for seed in [0, 3] {
        let mut run = Run::shaped(seed, 1, shape, Rng::new(seed));
        assert_eq!(run.coordinators(), [SECOND]);
        run.begin()?;
        run.damage_transaction_log()?;
        run.write()?;
        assert!(run.consume(LEADER)?.is_empty());
    }
    Ok(())
}

#[test]
fn a_recovery_lists_the_remnant_of_a_batch_and_prefers_a_whole_copy() -> Checked {
    for count in [2, 3] {
        let (mut run, _) = compacted(count, Compaction::KeepsTombstones)?;
        let replicas = run.replicas.clone();
        let records = b"pqr".map(|key| Content {
            key: Some(key),
            value: Some(1),
        });
        let mut caller = run.caller();
        let first = run.finish("a write", producer::put(&mut caller, None, &records))?;
        run.write()?;
        run.stop(&replicas[2..])?;
        let shared = run.put(b's')? + 1;
        run.stop(&[FIRST])?;
        run.put(b'q')?;
        await_compaction(&mut run)?;
        run.stop(&[SECOND])?;
        run.ledger.abandon(shared);
        run.start(&[FIRST])?;
        let caller = run.caller();
        run.finish("an unclean election", client::elect(caller, &[FIRST]))?;
        await_compaction(&mut run)?;
        set_rewrite_fault(&run, FIRST, Some(DiskError::Full));
        toggle(&run, FIRST, first);
        run.start(&replicas[1..])?;
        run.verify(&replicas)?;
        let caller = run.caller();
        run.finish("the recovery", client::recover(caller, &[FIRST]))?;
        set_rewrite_fault(&run, FIRST, None);
        run.await_intact()?;
        let lost = Vec::from_iter((count == 2).then_some(first + 1));
        assert_eq!(
            run.ledger.listed.borrow().contains(&(first + 1)),
            count == 2
        );
        assert_eq!(run.consume(LEADER)?, lost);
    }
    Ok(())
}

#[test]
fn a_leader_repairs_a_segment_that_it_cannot_commit_before_its_followers_start_over() -> Checked {
    for count in [2, 3] {
        let (mut run, _) = compacted(count, Compaction::KeepsTombstones)?;
        run.damage_stalled_leader()?;
    }
    Ok(())
}

#[test]
fn a_replica_whose_compaction_has_removed_nothing_keeps_its_log() -> Checked {
    let mut run = two_replicas()?;
    run.configure("min.compaction.lag.ms", "3600000")?;
    run.configure("cleanup.policy", "compact")?;
    run.put(b'x')?;
    run.abandon_value(b'x')?;
    run.heal()?;
    assert!(!has_backup(&run, SECOND));
    assert!(run.consume(Route::Node(SECOND))?.is_empty());
    run.expect("a note outlives the copy", |run| {
        run.find_file(SECOND, refetch::NOTES).is_none()
    })
}

#[test]
fn the_loss_of_records_that_a_replica_was_copying_again_is_reported() -> Checked {
    for (awaits_discard, has_room_for_backup, restart_after_ms) in [
        (true, true, None),
        (true, false, Some(100)),
        (false, true, Some(100)),
    ] {
        let (mut run, _) = compacted(2, Compaction::KeepsTombstones)?;
        let failure = refetch::SecondFailure {
            awaits_discard,
            has_room_for_backup,
            restart_after_ms,
        };
        assert!(run.lose_leader_during_refetch(failure)?, "{failure:?}");
        assert_eq!(
            has_backup(&run, SECOND),
            awaits_discard && has_room_for_backup
        );
        run.delete_notes(SECOND)?;
    }
    Ok(())
}

/// Returns a run whose second replica reports the loss of records that it was copying again.
fn lost_during_refetch() -> Checked<Run> {
    let (mut run, _) = compacted(2, Compaction::KeepsTombstones)?;
    let failure = refetch::SecondFailure {
        awaits_discard: true,
        has_room_for_backup: true,
        restart_after_ms: None,
    };
    assert!(run.lose_leader_during_refetch(failure)?);
    Ok(run)
}

#[test]
fn the_report_of_a_lost_copy_ends_with_its_topic() -> Checked {
    let mut run = lost_during_refetch()?;
    let request = ::client::admin::delete_topics(&[run.ledger.topic], Run::PATIENCE, i16::MAX);
    let mut caller = run.caller();
    run.finish("a deletion", caller.call_any(&request))?;
    run.expect_no_loss(SECOND)
}

#[test]
fn the_report_of_a_lost_copy_outlives_its_replica() -> Checked {
    let mut run = lost_during_refetch()?;
    run.reassign(&[FIRST])?;
    run.stop(&[SECOND])?;
    run.heal()?;
    run.expect_fault(SECOND, "has left this node, and may lack records")?;
    run.delete_notes(SECOND)
}

#[test]
fn a_note_of_a_log_that_the_metadata_has_never_had_is_reported() -> Checked {
    let mut run = two_replicas()?;
    run.stop(&[SECOND])?;
    let name = format!("{}{}-0-999999.19.3.5", refetch::NOTES, "ab".repeat(16));
    let write = async move {
        let path = std::path::Path::new(&name);
        runtime::create_dir_all(path.parent().unwrap()).await?;
        runtime::write_file_durably(path, b"note").await
    };
    run.cluster.run_tool(SECOND, Box::pin(write)).unwrap();
    run.heal()?;
    run.expect_fault(SECOND, "may lack acknowledged records up to offset 18")
}

#[test]
fn a_replica_starts_over_without_room_for_its_note() -> Checked {
    let (mut run, _) = compacted(2, Compaction::RemovesTombstones)?;
    miss_tombstones(&mut run, &[FIRST], &[SECOND])?;
    run.cluster.host(SECOND).set_disk(DiskPlan {
        faults: vec![lasting(Operation::Write, refetch::NOTES, DiskError::Full)],
        ..DiskPlan::default()
    });
    run.heal()?;
    assert!(has_backup(&run, SECOND));
    assert!(run.consume(Route::Node(SECOND))?.is_empty());
    run.expect_no_loss(SECOND)
}

#[test]
fn a_replica_backs_up_and_gives_up_a_value_that_the_elected_leader_lacks() -> Checked {
    let (mut run, offset) = compacted(3, Compaction::KeepsTombstones)?;
    await_compaction(&mut run)?;
    run.stop(&[THIRD])?;
    run.replicas.pop();
    run.put(b's')?;
    let last = run.put(b't')?;
    run.abandon_value(b'x')?;
    // The second replica is elected when it has neither value of that key.
    run.start_until_truncation(SECOND, last + 1)?;
    run.cluster.crash(FIRST, Crash::Process);
    run.ledger.abandon(last);
    let caller = run.caller();
    run.finish("an unclean election", client::elect(caller, &[SECOND]))?;
    // The third one returns to an ISR of two.
    run.start(&[FIRST])?;
    run.wait(2_000, 2_000)?;
    run.heal()?;
    for node in [FIRST, SECOND, THIRD] {
        let what = run.consume(Route::Node(node)).unwrap_err().what;
        assert!(what.ends_with(&format!("loss batch at {offset}")), "{what}");
    }
    assert!(has_backup(&run, FIRST) && has_backup(&run, THIRD));
    Ok(())
}

#[test]
fn a_follower_that_skips_the_check_is_caught_for_its_records_and_not_for_its_note() -> Checked {
    let mutant = crate::mutant::Mutant::Broker(broker::mutants::Mutant::LastCopyDiscarded);
    crate::mutant::with(&[mutant], || {
        let (mut run, _) = compacted(2, Compaction::KeepsTombstones)?;
        run.damage_stalled_leader().unwrap_err();
        lost_during_refetch().map(drop)
    })
}
