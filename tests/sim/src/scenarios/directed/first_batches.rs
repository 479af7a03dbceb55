//! A new producer whose first batch goes to the old leader, and its second to the new one.

use std::time::Duration;

use broker::mutants::{self, Mutant};
use types::{ErrorCode, NodeId, ProducerId};

use super::{Run, TOPIC, builder_of, produce_with};
use crate::checkers::Checked;
use crate::harness::driver::Driver as _;

const REFUSED: Option<ErrorCode> = Some(ErrorCode::NotEnoughReplicas);
const OUT_OF_ORDER: Option<ErrorCode> = Some(ErrorCode::OutOfOrderSequenceNumber);
const STORED: Option<ErrorCode> = Some(ErrorCode::None);

/// Returns a cluster in which node 2 has just replaced the leader.
fn after_election() -> Checked<Run> {
    let run = Run::new(3, &[1, 2, 3])?;
    run.create(TOPIC, &[1, 2, 3])?;
    run.write(1, 0);
    run.stop(1)?;
    run.expect("no failover", |it| it.leader(2) == Some(NodeId(2)))?;
    run.write(2, 1);
    Ok(run)
}

fn send(run: &Run, producer: i64, sequence: i32) -> Option<ErrorCode> {
    let request = produce_with(&[TOPIC], builder_of(ProducerId(producer), sequence));
    let response = run.call(2, &request);
    ErrorCode::from_wire(response.responses[0].partition_responses[0].error_code)
}

#[test]
fn a_first_batch_is_not_overtaken_at_a_new_leader() -> Checked {
    let run = after_election()?;
    assert_eq!(
        [1, 0, 1].map(|it| send(&run, 8, it)),
        [REFUSED, STORED, STORED]
    );
    mutants::switch(Mutant::NewLeaderAcceptsAnySequence, true);
    let overtaken = [1, 0].map(|it| send(&run, 9, it));
    mutants::switch(Mutant::NewLeaderAcceptsAnySequence, false);
    assert_eq!(overtaken, [STORED, OUT_OF_ORDER]);
    Ok(())
}

#[test]
fn other_producers_continue_at_a_new_leader() -> Checked {
    let run = after_election()?;
    assert_eq!([2, 5].map(|it| send(&run, 7, it)), [STORED, OUT_OF_ORDER]);
    // The log has forgotten these two.
    assert_eq!([40, 40].map(|it| send(&run, 8, it)), [REFUSED, STORED]);
    run.simulation().run_for(Duration::from_mins(1));
    assert_eq!(send(&run, 9, 40), STORED);
    Ok(())
}
