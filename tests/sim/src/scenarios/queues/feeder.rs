//! Writes plain batches of many records. It never repeats one, so each record has one offset.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use record::{BatchBuilder, Compression, NewRecord};
use types::Monotonic;
use wire::messages::produce;

use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::link::pause;
use crate::scenarios::transactions::caller::{Caller, Target};
use crate::scenarios::transactions::topics::{self, Partition, SOLE_JOBS};

const KEYS: [u8; 12] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11];

#[derive(Debug, Default)]
pub(super) struct Fed {
    /// The records by their number.
    pub(super) records: RefCell<Vec<Written>>,
    /// The number of those that are for [`SOLE_JOBS`].
    pub(super) sole_count: Cell<usize>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) partition: Partition,
    /// Its offset, and the time of its acknowledgement.
    pub(super) acknowledged: Option<(i64, Monotonic)>,
}

/// Writes to one topic until the run finishes.
pub(super) async fn run(mut caller: Caller, topic: &'static str, fed: Rc<Fed>) {
    let all: Vec<Partition> = topics::partitions(topic).collect();
    let pause_max_ms = caller.rng.pick(&[150, 500, 2_000]);
    while !caller.is_finishing() {
        let partition = caller.rng.pick(&all);
        if Box::pin(write(&mut caller, partition, &fed))
            .await
            .is_none()
        {
            caller.forget(Target::Leader(partition));
        }
        pause(&mut caller.rng, 0, pause_max_ms).await;
    }
}

async fn write(caller: &mut Caller, partition: Partition, fed: &Fed) -> Option<()> {
    let rng = &mut caller.rng;
    // The large records fill a leader's buffer, and push others out of its memory.
    let sizes = [
        (1, 1),
        (1, 1),
        (2, 10),
        (5, 1),
        (12, 1),
        (60, 1),
        (5, 1_500),
    ];
    let (count, words) = rng.pick(&sizes);
    let compression = rng.pick(&[Compression::None, Compression::None, Compression::Lz4]);
    let (mut builder, first) = (BatchBuilder::new(compression), fed.records.borrow().len());
    if partition.0 == SOLE_JOBS {
        fed.sole_count.update(|it| it + count);
    }
    for number in first..first + count {
        fed.records.borrow_mut().push(Written {
            partition,
            acknowledged: None,
        });
        let record = NewRecord {
            timestamp: runtime::wall_clock(),
            key: Some(&[rng.pick(&KEYS)]),
            value: Some(&number.to_be_bytes().repeat(words)),
            headers: &[],
        };
        builder.push(&record).expect("the records fit in a batch");
    }
    let request = produce::Request {
        transactional_id: None,
        acks: -1,
        timeout_ms: 1_000,
        topic_data: vec![produce::TopicData {
            name: partition.0.to_owned(),
            partition_data: vec![produce::PartitionData {
                index: partition.1,
                records: Some(builder.build().expect("the batch has records")),
            }],
            ..Default::default()
        }],
    };
    let response = caller.call_once(Target::Leader(partition), &request, NAMES_VERSION_MAX);
    let topics = response.await.ok()?.responses.into_iter();
    let mut results = topics.flat_map(|it| it.partition_responses);
    let base_offset = results.find(|it| it.error_code == 0)?.base_offset;
    for (written, offset) in fed.records.borrow_mut()[first..first + count]
        .iter_mut()
        .zip(base_offset..)
    {
        written.acknowledged = Some((offset, runtime::now()));
    }
    caller.trace(format_args!(
        "{count} jobs are at {base_offset} of {partition:?}"
    ));
    Some(())
}
