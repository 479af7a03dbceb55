//! A stop in the middle of a follower's truncation.

use std::rc::Rc;
use std::time::Duration;

use broker::mutants::{self, Mutant};
use storage::Offline;
use types::NodeId;

use super::{Run, TOPIC, plain_produce};
use crate::checkers::Checked;
use crate::harness::driver::Driver as _;
use crate::harness::fault::Fault;
use crate::harness::injection::{Direction, Injection};

/// Lets a former leader reach its successor at some time during its shutdown, and returns whether
/// that has failed its log.
fn fails_after(delay: Duration) -> Checked<bool> {
    let run = Run::new(3, &[1, 2, 3])?;
    let (cluster, old) = (&run.cluster, NodeId(1));
    run.create(TOPIC, &[1, 2, 3])?;
    run.write(1, 0);
    let cut = cluster.inject(Injection {
        links: Direction::Both.links(old, &cluster.others(old)),
        ..cluster.draw(old, Fault::Partition)
    });
    let mut uncommitted = plain_produce();
    uncommitted.acks = 1;
    run.call(1, &uncommitted);
    run.expect("no failover", |it| it.leader(2) == Some(NodeId(2)))?;
    let log = Rc::clone(run.replica(1).unwrap().log());
    assert_eq!(log.positions().end.get(), 2);
    let _lasting = cluster.inject(Injection {
        sync_time: Duration::from_millis(200),
        ..cluster.draw(old, Fault::SlowSyncs)
    });
    cluster.node(old).request_stop();
    run.simulation().run_for(delay);
    cluster.heal(cut);
    cluster.node(old).wait_stopped()?;
    Ok(log.check_online() == Err(Offline::Failed))
}

#[test]
fn a_stop_during_a_truncation_does_not_fail_the_log() -> Checked {
    let delays = || {
        (30..70)
            .chain(0..30)
            .map(|it| Duration::from_millis(100 * it))
    };
    mutants::switch(Mutant::TruncationCancelled, true);
    let hit = delays().find(|&delay| fails_after(delay).unwrap());
    mutants::switch(Mutant::TruncationCancelled, false);
    let delay = hit.expect("no stop meets the truncation");
    assert!(!fails_after(delay)?, "{delay:?}");
    Ok(())
}
