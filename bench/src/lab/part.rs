//! `run --part` runs one share of a workload, at the same time as the other parts.
//!
//! Each part has its own topics, so one process sends, receives and checks each record.

use std::cell::RefCell;
use std::fmt;

use serde::Serialize;

use super::publisher::Publisher;
use super::testbed::{Plan, Testbed};
use crate::args::Outputs;
use crate::error::Error;
use crate::load::Barrier;
use crate::output::{PartData, RunResult, SavedSecond};
use crate::workload::Part;

#[derive(Debug, Serialize)]
struct PartResult {
    #[serde(flatten)]
    run: RunResult,
    part: PartData,
}

pub(super) fn run(whole: &Plan, part: Part, run_id: &str, outputs: &Outputs) -> Result<(), Error> {
    let mut publisher = Publisher::new(outputs, 1)?;
    let mut plan = whole.clone();
    plan.workload = part.of(&whole.workload)?;
    plan.options.topic_suffix = format!("-part-{}", part.number);
    let total = part.total(&whole.workload);
    let barrier = Barrier::open(&plan.connect()?.0, run_id, part, &whole.workload)?;
    let barrier = RefCell::new(barrier);
    let mut testbed = Testbed::create(&plan)?;
    perf::log!("riverrun-bench: part {part} is waiting for the others");
    // This wait may outlast the session of a group's member. The run waits again once it is ready.
    barrier.borrow_mut().wait()?;
    let mut seconds = Vec::new();
    testbed.barrier = Some(&barrier);
    let run = testbed.run(&plan.workload, None, &mut |second| {
        seconds.push(SavedSecond::of(second));
        Ok(())
    })?;
    let barrier = barrier.borrow();
    let part = PartData {
        number: part,
        run_id: run_id.to_owned(),
        checksum: barrier.checksum,
        start_delay_ms: barrier.delay.as_secs_f64() * 1000.0,
        workload: serde_json::to_value(total)?,
        seconds,
    };
    let result = PartResult { run, part };
    publisher.add(&result)?;
    publisher.finish(Ok(()))
}

impl fmt::Display for PartResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.run.fmt(f)
    }
}
