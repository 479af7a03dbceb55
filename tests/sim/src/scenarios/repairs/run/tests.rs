//! Fixed sequences of the steps of a repair run, which stay the same when the draws change.

use super::*;

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);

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
