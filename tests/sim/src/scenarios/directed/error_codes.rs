//! Random leader changes and moves on disks that work. Only a timeout may blame such a disk.
//!
//! The other random runs cannot check this. Their disks do fail, so their clients accept every
//! retriable error.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use types::{ErrorCode, Monotonic, NodeId, ProducerId};
use wire::messages::{
    delete_records, describe_producers, elect_leaders, list_offsets, offset_for_leader_epoch,
    produce,
};

use super::{
    Run, TOPIC, abort_request, builder_of, fetch_request, move_to, plain_produce, produce_to,
    produce_with,
};
use crate::checkers::{Checked, check};
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::context::{ClientContext, error_name};
use crate::harness::driver::Driver;
use crate::harness::fault::{Class, Fault};
use crate::harness::injection::Injection;
use crate::harness::link::{Link, LinkError, pause};
use crate::harness::selection::{Exclusion, Faults};
use crate::rng::Rng;

const FAULTS: Faults<()> = Faults {
    weights: &[(Fault::Stop, 40), (Fault::Kill, 20), (Fault::Pause, 20)],
    exclusions: &[Exclusion {
        faults: may_explain_storage_error,
        when: None,
        reason: "The fault can rightly cause a storage error.",
    }],
};

fn may_explain_storage_error(fault: Fault) -> bool {
    !matches!(fault.class(), Class::Exit | Class::Network | Class::Clock)
        && !matches!(fault, Fault::Pause | Fault::HungShard)
}

/// The results that a leader change, a move or a missing follower explains.
const EXPLAINED: &[ErrorCode] = &[
    ErrorCode::None,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::OffsetNotAvailable,
    ErrorCode::RequestTimedOut,
];

/// The shortest time after which a request gives up on a read, which is that of an abort.
const READ_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The longest that a read goes on after its request has timed out.
const ABANDONED_TIME_MAX: Duration = Duration::from_secs(2);

struct Node {
    address: SocketAddr,
    /// The period in which a read that has timed out may still be running. Other reads of its log
    /// fail at once during that time.
    abandoned: Cell<Option<(Monotonic, Monotonic)>>,
}

/// The result of one probe.
#[derive(Clone, Copy, Debug)]
struct Answer {
    probe: Probe,
    code: i16,
    sent: Monotonic,
    received: Monotonic,
}

impl Node {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            abandoned: Cell::new(None),
        }
    }

    fn explains(&self, answer: Answer) -> bool {
        let Answer {
            code,
            sent,
            received,
            ..
        } = answer;
        if code != ErrorCode::KafkaStorageError.code() {
            // A search by time always goes to the disk, so its success shows that the read is over.
            if code == 0 && matches!(answer.probe, Probe::ListOffsets(_)) {
                self.end_excuse(sent, received);
            }
            return EXPLAINED.iter().any(|it| it.code() == code);
        }
        if received.since(sent) >= READ_TIMEOUT_MIN {
            self.abandoned
                .set(Some((received, received.after(ABANDONED_TIME_MAX))));
        }
        self.abandoned.get().is_some_and(|(_, end)| sent <= end)
    }

    /// Notes that the node has had no abandoned read at some time between `from` and `to`.
    fn end_excuse(&self, from: Monotonic, to: Monotonic) {
        if let Some((start, end)) = self.abandoned.get().filter(|it| it.0 <= from) {
            self.abandoned.set(Some((start, end.min(to))));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Probe {
    /// Repeats the first batch, for which the leader needs the state of its producer.
    Retry,
    Produce,
    /// A new producer pipelines two batches and retries the first, which must not be overtaken.
    Pipeline,
    Fetch,
    ListOffsets(i64),
    OffsetForLeaderEpoch,
    DeleteRecords,
    DescribeProducers,
    Abort,
}

/// Each request with each of the error codes that it has received.
type Seen = Rc<RefCell<BTreeSet<(Probe, i16)>>>;

impl Probe {
    const ALL: [Self; 10] = [
        Self::Pipeline,
        Self::Retry,
        Self::Produce,
        Self::Fetch,
        Self::ListOffsets(0),
        Self::ListOffsets(list_offsets::MAX_TIMESTAMP),
        Self::OffsetForLeaderEpoch,
        Self::DeleteRecords,
        Self::DescribeProducers,
        Self::Abort,
    ];

    /// Returns the partition's error code. No request removes a record, so all of them stay valid.
    async fn call(self, link: &mut Link, context: &ClientContext) -> Result<i16, LinkError> {
        let name = TOPIC.to_owned();
        Ok(match self {
            Self::Produce => {
                let response = link.call(context, &plain_produce()).await?;
                response.responses[0].partition_responses[0].error_code
            }
            Self::Pipeline => pipeline(link, context).await?,
            Self::Retry => {
                let response = link.call(context, &produce_to(&[TOPIC], 0)).await?;
                response.responses[0].partition_responses[0].error_code
            }
            Self::Fetch => {
                let response = link.call(context, &fetch_request()).await?;
                response.responses[0].partitions[0].error_code
            }
            Self::ListOffsets(timestamp) => {
                let partitions = vec![list_offsets::Partition {
                    timestamp,
                    ..list_offsets::Partition::default()
                }];
                let mut request = list_offsets::Request::default();
                request
                    .topics
                    .push(list_offsets::Topic { name, partitions });
                request.replica_id = -1;
                link.call(context, &request).await?.topics[0].partitions[0].error_code
            }
            Self::OffsetForLeaderEpoch => {
                let mut request = offset_for_leader_epoch::Request::default();
                request.topics.push(offset_for_leader_epoch::Topic {
                    topic: name,
                    partitions: vec![offset_for_leader_epoch::Partition::default()],
                });
                link.call(context, &request).await?.topics[0].partitions[0].error_code
            }
            Self::DeleteRecords => {
                let partitions = vec![delete_records::Partition::default()];
                let request = delete_records::Request {
                    topics: vec![delete_records::Topic { name, partitions }],
                    timeout_ms: 5_000,
                };
                link.call(context, &request).await?.topics[0].partitions[0].error_code
            }
            Self::DescribeProducers => {
                let topics = vec![describe_producers::Topic {
                    name,
                    partition_indexes: vec![0],
                }];
                let request = describe_producers::Request { topics };
                link.call(context, &request).await?.topics[0].partitions[0].error_code
            }
            Self::Abort => {
                let response = link.call(context, &abort_request()).await?;
                response.markers[0].topics[0].partitions[0].error_code
            }
        })
    }

    /// Keeps sending the request to one node, whether or not that node leads the partition.
    async fn repeat(self, context: Rc<ClientContext>, node: Rc<Node>, seen: Seen, mut rng: Rng) {
        let to = node.address;
        loop {
            if let Ok(mut link) = Link::dial_at(&context, to, NAMES_VERSION_MAX).await {
                while let sent = runtime::now()
                    && let Ok(code) = self.call(&mut link, &context).await
                {
                    seen.borrow_mut().insert((self, code));
                    let received = runtime::now();
                    if !node.explains(Answer {
                        probe: self,
                        code,
                        sent,
                        received,
                    }) {
                        let waited = received.since(sent);
                        let name = error_name(code);
                        context.unexpected(format!(
                            "{self:?} got {name} from {to} after {waited:.3?}"
                        ));
                    }
                    pause(&mut rng, 1, 100).await;
                }
            }
            pause(&mut rng, 10, 100).await;
        }
    }
}

async fn pipeline(link: &mut Link, context: &ClientContext) -> Result<i16, LinkError> {
    let id = ProducerId(runtime::now().since_start().as_nanos().try_into().unwrap());
    // A stopping node does not forward a request with an unknown topic.
    let topics: &[&str] = if id.0 % 2 == 0 {
        &[TOPIC]
    } else {
        &[TOPIC, "unknown"]
    };
    // Behind a proxy, another producer's response can arrive between the two batches.
    let is_shared = id.0 % 4 >= 2;
    if is_shared {
        link.send(context, &plain_produce()).await?;
    }
    link.send(context, &produce_with(topics, builder_of(id, 0)))
        .await?;
    if is_shared {
        link.receive::<produce::Request>(context).await?;
    }
    // A client that has learned of a new leader does not wait for the old one's response.
    let mut redirected = match usize::try_from(id.0 / 4 % 6).map(|it| context.brokers.get(it)) {
        Ok(Some(&to)) => Some(Link::dial_at(context, to, NAMES_VERSION_MAX).await?),
        _ => None,
    };
    let later = produce_with(&[TOPIC], builder_of(id, 1));
    let next = redirected.as_mut().unwrap_or(&mut *link);
    next.send(context, &later).await?;
    let code =
        |response: produce::Response| response.responses[0].partition_responses[0].error_code;
    let first = code(link.receive::<produce::Request>(context).await?);
    let next = redirected.as_mut().unwrap_or(&mut *link);
    let second = code(next.receive::<produce::Request>(context).await?);
    let retry = produce_with(&[TOPIC], builder_of(id, 0));
    if first != 0 && second == 0 {
        // Only the leader reports a gap in the sequence numbers.
        for &to in &context.brokers {
            if let Ok(mut other) = Link::dial_at(context, to, NAMES_VERSION_MAX).await
                && let Ok(response) = other.call(context, &retry).await
                && code(response) == ErrorCode::OutOfOrderSequenceNumber.code()
            {
                return Ok(ErrorCode::OutOfOrderSequenceNumber.code());
            }
        }
    }
    Ok(code(link.call(context, &retry).await?))
}

/// Keeps moving the partition, or only reordering its replicas, and electing its preferred leader.
async fn change_leaders(context: Rc<ClientContext>, mut rng: Rng) {
    let replicas_min = rng.pick(&[1, 2, 3]);
    loop {
        pause(&mut rng, 1, 600).await;
        let mut replicas = vec![1, 2, 3];
        replicas.rotate_left(rng.index(3));
        replicas.truncate(rng.pick(&[replicas_min, 3]));
        let to = rng.pick(&context.brokers);
        if let Ok(mut link) = Link::dial_at(&context, to, NAMES_VERSION_MAX).await
            && link.call(&context, &move_to(&replicas)).await.is_ok()
        {
            let _may_fail = link
                .call(&context, &elect_leaders::Request::default())
                .await;
        }
    }
}

fn run(seed: u64, seen: &Seen, removals: &mut u32) -> Checked<Vec<String>> {
    let mut run = Run::with_seed(seed, 3, &[1, 2, 3])?;
    run.create(TOPIC, &[1, 2, 3])?;
    run.write(1, 0);
    let (cluster, mut rng) = (Rc::clone(&run.cluster), run.rng.fork());
    for (node, address) in (1..).zip(cluster.addresses()) {
        // The record and its producer are then only on the disk.
        run.restart_with(node, rng.pick(&[1, 2, 4]))?;
        // Reads must take long enough for a leader change to interrupt them.
        drop(cluster.inject(Injection {
            directory: "/data/logs",
            sync_time: Duration::from_millis(rng.pick(&[20, 150, 300])),
            ..cluster.draw(NodeId(node), Fault::SlowReads)
        }));
        let node = Rc::new(Node::new(address));
        for probe in Probe::ALL {
            let context = Rc::clone(&cluster.context);
            cluster.spawn(probe.repeat(context, Rc::clone(&node), Rc::clone(seen), rng.fork()));
        }
    }
    let incarnation = |run: &Run| run.replica(1).map(|it| it.log().id().incarnation);
    let first = incarnation(&run);
    cluster.spawn(change_leaders(Rc::clone(&cluster.context), rng.fork()));
    for _ in 0..6 {
        run.wait(1, 1_000)?;
        let fault = cluster.draw_fault(&FAULTS, &(), &mut rng);
        run.disturb(&cluster, cluster.draw(rng.pick(&cluster.ids()), fault))?;
    }
    *removals += u32::from(incarnation(&run) > first);
    let violations = check(&cluster.context.take_history());
    let violations = violations.iter().map(ToString::to_string);
    Ok(violations.chain(cluster.failures()).collect())
}

#[test]
fn a_timeout_excuses_storage_errors_only_while_its_read_may_be_running() {
    let node = Node::new(([10, 0, 0, 1], 9092).into());
    let at = |ms| Monotonic::from_start(Duration::from_millis(ms));
    let explains = |code: ErrorCode, sent_ms, received_ms| {
        node.explains(Answer {
            probe: Probe::ListOffsets(0),
            code: code.code(),
            sent: at(sent_ms),
            received: at(received_ms),
        })
    };
    let fault = ErrorCode::KafkaStorageError;
    assert!(!explains(fault, 0, 10));
    assert!(explains(fault, 0, 5_000));
    assert!(explains(fault, 6_000, 6_001));
    assert!(!explains(fault, 7_500, 7_501), "the read has had its time");
    assert!(explains(fault, 10_000, 15_000));
    assert!(explains(ErrorCode::None, 15_100, 15_200));
    assert!(explains(fault, 15_150, 15_300));
    assert!(
        !explains(fault, 15_300, 15_301),
        "a later read has succeeded"
    );
}

#[test]
fn random_leader_changes_on_working_disks_cause_only_errors_that_they_explain() {
    let (seen, mut failures, mut removals) = (Seen::default(), Vec::new(), 0);
    for seed in 0..runtime::testing::seeds(200) {
        let found = run(seed, &seen, &mut removals).unwrap_or_else(|it| vec![it.to_string()]);
        failures.extend(found.iter().map(|it| format!("seed {seed}: {it}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(removals > 0, "no replica has moved away and back");
    for probe in Probe::ALL {
        for code in [ErrorCode::None, ErrorCode::NotLeaderOrFollower] {
            let is_seen = seen.borrow().contains(&(probe, code.code()));
            assert!(is_seen, "{probe:?} has never got {code:?}");
        }
    }
}
