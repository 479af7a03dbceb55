//! Starts the shipped clients of a run, and audits their claims.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::admin::{self, NewTopic};
use runtime::{Queue, TaskGroup};
use types::ErrorCode;
use wire::messages::fetch;

use super::consumer::Reader;
use super::producer::Session;
use super::state::{BATCH_SIZE_MAX, Caller, PARTITIONS, State, TOPIC};
use crate::checkers::claims::{CLAIMS, Logs};
use crate::checkers::{Checked, fail};
use crate::harness::caller::{NAMES_VERSION_MAX, Route};
use crate::harness::clients::consumer::decode_records;
use crate::harness::cluster::Cluster;
use crate::harness::link::pause;
use crate::history::{Seen, StreamId};
use crate::rng::{Rng, mix};

/// One in this many runs of a scenario has the shipped clients.
const PERIOD: u64 = 4;

/// The number of sessions that run at the same time.
const LANES: u32 = 3;

/// The shipped clients of a run.
pub(crate) struct Shipped {
    state: Rc<State>,
    rng: Rng,
}

impl Shipped {
    /// Returns the clients for the seeds that leave this remainder by [`PERIOD`]. They have random
    /// numbers of their own, so the other choices of a run do not depend on them.
    pub(crate) fn draw(cluster: &Cluster, seed: u64, remainder: u64) -> Option<Self> {
        (seed % PERIOD == remainder).then(|| Self {
            state: Rc::new(State {
                context: Rc::clone(&cluster.context),
                addresses: cluster.addresses(),
                claims: RefCell::default(),
                sessions: Cell::new(0),
                is_written: Cell::new(false),
            }),
            rng: Rng::new(mix(!seed)),
        })
    }

    /// Starts a host that runs the clients until the run finishes.
    pub(crate) fn start(&self, cluster: &Cluster) {
        let mut caller = Caller::new(&self.state, self.rng.clone());
        self.state.context.begin();
        cluster.spawn(async move {
            Box::pin(create_topic(&mut caller)).await;
            let reader = Reader::new(Caller::new(&caller.state, caller.rng.fork()));
            let reading = runtime::spawn(Queue::Latency, Box::pin(reader.run()));
            let lanes = TaskGroup::new();
            for lane in 0..LANES {
                let caller = Caller::new(&caller.state, caller.rng.fork());
                lanes.spawn(Queue::Latency, run_sessions(caller, lane));
            }
            lanes.join_all().await;
            caller.state.is_written.set(true);
            reading.await;
            caller.state.context.end();
        });
    }

    /// Reads the logs and checks the claims. The clients must have finished on healthy nodes.
    pub(crate) async fn audit(&self) -> Checked {
        let mut caller = Caller::new(&self.state, self.rng.clone());
        let mut logs = Logs::new();
        for partition in PARTITIONS {
            logs.insert(partition, Box::pin(read_log(&mut caller, partition)).await?);
        }
        self.state.claims.borrow().check(&logs)
    }
}

/// Runs one session after another until the run finishes.
async fn run_sessions(mut caller: Caller, lane: u32) {
    loop {
        let number = caller.state.sessions.get();
        caller.state.sessions.set(number + 1);
        Box::pin(Session::new(&mut caller, StreamId(number)).run(lane == 0)).await;
        if caller.state.context.is_finishing() {
            return;
        }
        // The pauses grow, so that a long run costs little more than a short one.
        pause(&mut caller.rng, 0, u64::from(number).pow(2).min(2_000)).await;
    }
}

async fn create_topic(caller: &mut Caller) {
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: i32::try_from(PARTITIONS.len()).ok(),
        replication: None,
        configs: BTreeMap::from([("max.message.bytes".to_owned(), BATCH_SIZE_MAX.to_string())]),
    };
    let request = admin::create_topics(&[topic], Duration::from_secs(1));
    let exists = |code| code == 0 || code == ErrorCode::TopicAlreadyExists.code();
    while !(caller.call_any(&request).await).is_some_and(|it| exists(it.topics[0].error_code)) {
        caller.back_off().await;
    }
}

/// Returns all records of a partition except its markers, without the shipped consumer's help.
async fn read_log(caller: &mut Caller, partition: i32) -> Checked<Vec<Seen>> {
    let mut log: Vec<Seen> = Vec::new();
    loop {
        let from = log.last().map_or(0, |it| it.offset + 1);
        let request = fetch::Request {
            max_bytes: i32::MAX,
            topics: vec![fetch::Topic {
                topic: TOPIC.to_owned(),
                partitions: vec![fetch::Partition {
                    partition,
                    fetch_offset: from,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let succeeds = |it: &fetch::Response| {
            (it.responses.first()).is_some_and(|it| it.partitions[0].error_code == 0)
        };
        let route = Route::Leader(TOPIC, partition);
        let response = caller
            .call_route(route, (&request, NAMES_VERSION_MAX), succeeds)
            .await;
        if let Some(response) = response {
            let result = &response.responses[0].partitions[0];
            if from >= result.high_watermark {
                log.retain(|it| it.record.is_some());
                return Ok(log);
            }
            log.extend(decode_records(result).or_else(|what| fail(CLAIMS, what))?);
        }
        caller.back_off().await;
    }
}
