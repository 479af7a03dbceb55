//! Fixed sequences of the steps of a repair run, which stay the same when the draws change.

use wire::messages::delete_records::ONLY_LOST_RECORDS;

use super::*;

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

fn set_rewrite_fault(run: &Run, node: NodeId, error: Option<DiskError>) {
    let fault = error.map(|it| lasting(Operation::Open, ".compacted", it));
    run.cluster.host(node).set_disk(DiskPlan {
        faults: Vec::from_iter(fault),
        ..DiskPlan::default()
    });
}

#[test]
fn a_replica_that_has_missed_tombstones_keeps_its_log_until_the_leader_is_recovered() -> Checked {
    let shape = Shape {
        compaction: Compaction::RemovesTombstones,
        has_transactions: false,
    };
    let mut run = Run::shaped(1, 2, shape, Rng::new(1));
    run.begin()?;
    let shared = run.ledger.end();
    run.stop(&[SECOND])?;
    while run.replica(FIRST).unwrap().log().tombstones_removed().get() <= shared {
        run.write()?;
        assert!(run.ledger.end() < 500, "no tombstone is removed");
    }
    run.stop(&[FIRST])?;
    run.start(&[FIRST])?;
    run.verify(&[FIRST])?;
    run.wait(500, 500)?;
    run.harm(FIRST, 0, Harm::BadSector);
    run.start(&[SECOND])?;
    run.wait(2_000, 2_000)?;
    let lost = run.recover()?;
    assert!(lost.iter().all(|&it| it >= shared), "{lost:?}");
    Ok(())
}
