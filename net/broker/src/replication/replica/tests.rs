//! Tests of fetch responses, with a driver that only the test drives.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use config::{NodeConfig, Schema};
use controller::image::Run;
use controller::request::{Mode, NewTopic, Registration};
use controller::{Controller, Image, Request, Settings};
use replica::{Follower, LeaderMarks, Step};
use runtime::testing::on_sim;
use types::{ByteCount, LeaderEpoch, NodeId, Offset, TimestampMs, TopicId};
use wire::cluster::replication::{PartitionFetch, PartitionFetchResponse};

use super::parked::Stage;
use super::{FETCH_TIMEOUTS, Machine, ReplicaDriver};
use crate::partition::Partition;
use crate::partition::tests::open;
use crate::replication::buffers::Records;
use crate::replication::messages::{Mailbox, read_fetch};
use crate::replication::replicas::Replicas;

const FOLLOWER: NodeId = NodeId(2);

fn lead(partition: Partition) -> Rc<ReplicaDriver> {
    let schema = Box::new(Schema::new(Arc::new(NodeConfig::default())));
    let mut controller = Controller::new(Settings::default(), schema, Image::empty());
    let topic = NewTopic {
        id: partition.id().topic,
        name: "t".parse().unwrap(),
        partition_count: 1,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    for request in [
        Request::RegisterBroker(Registration::new(NodeId(1), Run::default())),
        Request::CreateTopics {
            topics: vec![topic],
            mode: Mode::Commit,
        },
    ] {
        for record in controller.decide(TimestampMs(0), &request).unwrap().records {
            controller.apply(&record).unwrap();
        }
    }
    let image = Rc::new(RefCell::new(controller.image().clone()));
    let host = Weak::<Replicas>::new();
    let lag_time_max = Duration::from_secs(30);
    let limits = replica::LagLimits {
        time: lag_time_max,
        latency: Duration::from_millis(250),
    };
    let driver = ReplicaDriver::new(NodeId(1), Rc::new(partition), image, limits, host);
    driver.is_loaded.set(true);
    driver.follow();
    driver
}

/// Parks a fetch at the end of the empty log, and returns whether it is due for a response.
fn park(driver: &Rc<ReplicaDriver>, mailbox: &Rc<Mailbox>) -> bool {
    let message = PartitionFetch {
        topic_id: TopicId([1; 16]),
        wants_records: true,
        ..PartitionFetch::default()
    };
    let fetch = read_fetch(&message).unwrap().fetch;
    driver.park(FOLLOWER, fetch, mailbox, runtime::now());
    if let Machine::Leader(leader) = &*driver.machine.borrow() {
        driver.wake_parked(leader);
    }
    driver.parked.borrow()[&FOLLOWER].stage == Stage::Ready
}

async fn respond(driver: &ReplicaDriver, mailbox: &Rc<Mailbox>) -> Option<PartitionFetchResponse> {
    let next = driver.next_read(FOLLOWER, mailbox, ByteCount::kib(1))?;
    let (message, _) = driver.read_response(FOLLOWER, mailbox, next).await?;
    driver.continue_stream(FOLLOWER, mailbox, &message);
    Some(message)
}

fn connect() -> Rc<Mailbox> {
    Rc::new(Mailbox::new(Some(ByteCount::mib(1)), Rc::default()))
}

#[test]
fn a_response_has_the_tombstone_mark_of_its_read() {
    on_sim("tombstone-mark", |path| async {
        let (_directory, _store, partition) = open(path).await;
        let driver = lead(partition);
        let connection = connect();
        park(&driver, &connection);
        // The state machine does not hear of this before the response.
        driver.log().set_tombstones_removed(Offset::ZERO.advance(1));
        while driver.log().tombstones_removed() == Offset::ZERO {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        let response = respond(&driver, &connection).await;
        assert_eq!(response.unwrap().tombstones_removed_to, 1);
    });
}

#[test]
fn an_idle_leader_repeats_its_offsets_on_a_new_connection() {
    on_sim("new-connection", |path| async {
        let (_directory, _store, partition) = open(path).await;
        let driver = lead(partition);
        let connection = connect();
        assert!(park(&driver, &connection));
        let response = respond(&driver, &connection).await;
        assert!(response.is_some());
        assert!(!park(&driver, &connection));
        assert!(park(&driver, &connect()));
        assert!(respond(&driver, &connection).await.is_none());
    });
}

#[test]
fn a_copy_that_begins_within_a_batch_keeps_the_tombstone_mark() {
    on_sim("mark-after-reset", |path| async {
        let (_directory, _store, partition) = open(path).await;
        let [start, end] = [1, 3].map(|it| Offset::ZERO.advance(it));
        let log = Rc::clone(partition.log());
        log.truncate_fully_and_start_at(start).await.unwrap();
        let (driver, now) = (lead(partition), runtime::now());
        let follower =
            driver.with_state(|it| Follower::new(it, driver.marks(), start, FETCH_TIMEOUTS, now));
        let mut follower = follower.unwrap();
        let fetch = follower.poll(now).unwrap();
        let marks = LeaderMarks {
            epoch_start: Offset::ZERO,
            high_watermark: end,
            log_start: start,
            tombstones_removed_to: end,
        };
        assert_eq!(follower.matched(&fetch, &marks, now), Some(Step::Append));
        driver.machine.replace(Machine::Follower(follower));
        let mut records = Records::default();
        records.bytes = record::empty_batch(Offset::ZERO, 3, LeaderEpoch::ZERO);
        driver.copy(records);
        while log.positions().durable < end {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(log.tombstones_removed(), end);
    });
}

/// Makes the driver a follower, and passes it the response of a leader that has removed nothing.
async fn copy_from_leader(driver: &Rc<ReplicaDriver>, batches: bytes::Bytes) {
    let now = runtime::now();
    let follower = driver
        .with_state(|it| Follower::new(it, driver.marks(), Offset::ZERO, FETCH_TIMEOUTS, now));
    let mut follower = follower.unwrap();
    let fetch = follower.poll(now).unwrap();
    let marks = LeaderMarks {
        epoch_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        log_start: Offset::ZERO,
        tombstones_removed_to: Offset::ZERO,
    };
    assert_eq!(follower.matched(&fetch, &marks, now), Some(Step::Append));
    driver.machine.replace(Machine::Follower(follower));
    let mut records = Records::default();
    records.bytes = batches;
    driver.copy(records);
    runtime::sleep(Duration::from_secs(1)).await;
}

#[test]
fn a_follower_that_ends_within_a_loss_batch_continues() {
    on_sim("within-loss", |path| async {
        let (_directory, _store, partition) = open(path).await;
        let driver = lead(partition);
        for count in [3, 8] {
            let batch = storage::loss_batch(Offset::ZERO, count, LeaderEpoch::ZERO);
            copy_from_leader(&driver, batch).await;
            assert_eq!(driver.log().positions().end, Offset::ZERO.advance(count));
        }
        let from = Offset::ZERO.advance(3);
        let limits = storage::ReadLimits {
            size_max: ByteCount::kib(4),
            until: from.advance(5),
            first_batch: storage::FirstBatch::Whole,
        };
        let mut found = Box::pin(driver.log().read(from, limits)).await.unwrap();
        let bytes = found.chunks.remove(0).read().await.unwrap();
        let wanted = storage::loss_batch(from, 5, LeaderEpoch::ZERO);
        assert_eq!(bytes[..], wanted[..]);
    });
}

#[test]
fn a_former_leaders_tombstone_mark_does_not_cover_the_records_of_another_leader() {
    on_sim("former-mark", |path| async {
        let (_directory, _store, partition) = open(path).await;
        let inherited = Offset::ZERO.advance(100);
        partition.set_role(crate::partition::Role::Follower);
        partition.log().set_tombstones_removed(inherited);
        runtime::sleep(Duration::from_secs(1)).await;
        let driver = lead(partition);
        assert_eq!(driver.log().tombstones_removed(), Offset::ZERO);
        for end in [0, 3].map(|it| Offset::ZERO.advance(it)) {
            driver.log().set_tombstones_removed(inherited);
            copy_from_leader(&driver, record::empty_batch(end, 3, LeaderEpoch::ZERO)).await;
            assert_eq!(driver.log().tombstones_removed(), end);
        }
    });
}
