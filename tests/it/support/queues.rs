//! The requests of the members of a share group (KIP-932).

use std::net::SocketAddr;

use types::{ErrorCode, TopicId};
use wire::Call;
use wire::messages as m;
use wire::messages::share_acknowledge::{AcknowledgementBatch, Partition, Topic};

use super::requests::{metadata, msg, produce_request};
use super::{Caller, Scratch, such_that, tiered, wait_for};

pub(crate) const TOPIC: &str = "jobs";
pub(crate) const GROUP: &str = "workers";
pub(crate) const ONE_COORDINATOR: &str = "offsets.topic.num.partitions=1";

/// The offset and the delivery count of each acquired record.
pub(crate) type Records = Vec<(i64, i16)>;

/// Sends a request to one node after another, until `accept` returns something for its response.
pub(crate) fn ask<C: Call<Response: std::fmt::Debug>, T>(
    addresses: &[SocketAddr],
    request: &C,
    version: i16,
    accept: impl Fn(C::Response) -> Option<T>,
) -> T {
    let mut addresses = addresses.iter().cycle();
    wait_for(&format!("a node to accept {}", C::KEY), || {
        let address = *addresses.next().unwrap();
        let response =
            Caller::try_new(address, "test").and_then(|mut it| it.try_call(request, version));
        let seen = format!("{response:?} from {address}");
        response.and_then(&accept).ok_or(seen)
    })
}

pub(crate) fn produce(addresses: &[SocketAddr], count: usize) {
    produce_to(addresses, 0, b"job", count);
}

pub(crate) fn produce_to(addresses: &[SocketAddr], partition: i32, value: &[u8], count: usize) {
    let mut request = produce_request(TOPIC, value);
    request.acks = -1;
    request.topic_data[0].partition_data[0].index = partition;
    for _ in 0..count {
        ask(addresses, &request, 9, |it| {
            (it.responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    }
}

/// Creates a group with start offset 0 in the first `count` partitions.
pub(crate) fn create_group(addresses: &[SocketAddr], group: &str, count: i32) {
    let find = msg!(find_coordinator::Request {
        key: group.to_owned()
    });
    ask(addresses, &find, 2, |it| (it.error_code == 0).then_some(()));
    let start = |partition_index| msg!(alter_share_group_offsets::Partition { partition_index });
    let reset = m::alter_share_group_offsets::Request {
        group_id: group.to_owned(),
        topics: vec![m::alter_share_group_offsets::Topic {
            topic_name: TOPIC.to_owned(),
            partitions: (0..count).map(start).collect(),
            ..Default::default()
        }],
    };
    ask(addresses, &reset, 0, |it| {
        (it.responses.first()?.partitions[0].error_code == 0).then_some(())
    });
}

/// Joins the group, and waits until the member has `count` partitions.
pub(crate) fn join(addresses: &[SocketAddr], topics: &[&str], count: usize) {
    let join = msg!(share_group_heartbeat::Request {
        group_id: GROUP.to_owned(),
        member_id: "a".to_owned(),
        subscribed_topic_names: Some(topics.iter().map(|&it| it.to_owned()).collect()),
    });
    ask(addresses, &join, 1, |it| {
        let topics = it.assignment?.topic_partitions;
        (topics.iter().flat_map(|it| &it.partitions).count() == count).then_some(())
    });
}

/// Waits for the group's start offset and lag.
pub(crate) fn await_offsets(addresses: &[SocketAddr], want: (i64, i64)) {
    let groups = vec![m::describe_share_group_offsets::Group {
        group_id: GROUP.to_owned(),
        topics: None,
    }];
    let request = m::describe_share_group_offsets::Request { groups };
    ask(addresses, &request, 1, |it| {
        let partition = &it.groups[0].topics.first()?.partitions[0];
        ((partition.start_offset, partition.lag) == want).then_some(())
    });
}

/// Waits until `count` partitions of a topic have the start offset 0.
pub(crate) fn await_starts(addresses: &[SocketAddr], topic: &str, count: usize) {
    let groups = vec![m::describe_share_group_offsets::Group {
        group_id: GROUP.to_owned(),
        topics: None,
    }];
    let request = m::describe_share_group_offsets::Request { groups };
    ask(addresses, &request, 1, |it| {
        let partitions = it.groups[0]
            .topics
            .iter()
            .find(|it| it.topic_name == topic)?
            .partitions
            .iter();
        (partitions.filter(|it| it.start_offset == 0).count() == count).then_some(())
    });
}

/// A share session for partition 0.
pub(crate) struct Worker {
    pub(crate) caller: Caller,
    pub(crate) member: &'static str,
    pub(crate) topic: TopicId,
    pub(crate) epoch: i32,
    /// The limits of its fetches, and further partitions for them.
    pub(crate) template: m::share_fetch::Request,
}

impl Worker {
    /// Connects to the partition's leader.
    pub(crate) fn new(addresses: &[SocketAddr], member: &'static str) -> Self {
        let (topic, caller) = ask(addresses, &metadata(TOPIC, false), 12, |it| {
            let leader = it.topics[0].partitions.first()?.leader_id;
            let address = addresses[usize::try_from(leader - 1).ok()?];
            Some((it.topics[0].topic_id, Caller::try_new(address, "worker")?))
        });
        Self {
            caller,
            member,
            topic,
            epoch: -1,
            template: msg!(share_fetch::Request {
                max_wait_ms: i32::MAX,
                share_acquire_mode: m::share_fetch::RECORD_LIMIT,
            }),
        }
    }

    pub(crate) fn topics(&self, acks: &[(i64, i8)]) -> Vec<Topic> {
        let batch = |&(offset, kind): &(i64, i8)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        };
        let partitions = vec![Partition {
            partition_index: 0,
            acknowledgement_batches: acks.iter().map(batch).collect(),
        }];
        vec![Topic {
            topic_id: self.topic,
            partitions,
        }]
    }

    pub(crate) fn add_partition(&mut self, topic_id: TopicId, partition_index: i32) {
        let partitions = vec![msg!(share_fetch::Partition { partition_index })];
        self.template.topics.push(Topic {
            topic_id,
            partitions,
        });
    }

    /// Sends a fetch that by default waits for longer than a test may take.
    pub(crate) fn send_fetch(&mut self, max_records: i32) {
        self.epoch += 1;
        let request = m::share_fetch::Request {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.member.to_owned()),
            share_session_epoch: self.epoch,
            max_records,
            topics: [self.topics(&[]), self.template.topics.clone()].concat(),
            ..self.template.clone()
        };
        self.caller.send(&request, 2);
    }

    /// Returns the records of partition 0.
    pub(crate) fn receive_fetch(&mut self) -> Result<Records, i16> {
        let response = self.caller.receive::<m::share_fetch::Request>(2);
        assert_eq!(response.error_code, 0);
        let own = (response.responses.iter()).filter(|it| it.topic_id == self.topic);
        let mut partitions = own.flat_map(|it| &it.partitions);
        let Some(partition) = partitions.find(|it| it.partition_index == 0) else {
            return Ok(Records::new());
        };
        let ranges = partition.acquired_records.iter();
        let records = ranges.flat_map(|it| {
            (it.first_offset..=it.last_offset).map(|offset| (offset, it.delivery_count))
        });
        match partition.error_code {
            0 => Ok(records.collect()),
            code => Err(code),
        }
    }

    /// Fetches until the worker has `count` records. A new leader may refuse the first attempts.
    pub(crate) fn take(&mut self, count: usize) -> Records {
        let mut records = Records::new();
        wait_for(&format!("{count} records"), || {
            self.send_fetch((count - records.len()).try_into().unwrap());
            records.extend(self.receive_fetch().unwrap_or_default());
            such_that(records.clone(), |it| it.len() >= count)
        })
    }

    /// Returns the error of the request, or else that of the partition.
    pub(crate) fn acknowledge(&mut self, acks: &[(i64, i8)]) -> ErrorCode {
        self.epoch += 1;
        let request = msg!(share_acknowledge::Request {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.member.to_owned()),
            share_session_epoch: self.epoch,
            topics: self.topics(acks),
        });
        let response = self.caller.call(&request, 2);
        let topic = response.responses.first();
        let code = topic.map_or(response.error_code, |it| it.partitions[0].error_code);
        ErrorCode::from_wire(code).unwrap()
    }
}

pub(crate) fn tier_settings(store: &Scratch) -> Vec<String> {
    let url = format!("remote.storage.url=file://{}/store", store.path().display());
    let all = [
        "remote.log.storage.system.enable=true",
        &url,
        tiered::TASK_INTERVAL,
        "transaction.state.log.num.partitions=1",
        ONE_COORDINATOR,
    ];
    all.map(str::to_owned).into()
}

/// Makes every access to the store fail.
pub(crate) fn interrupt(store: &Scratch) {
    let path = store.path().join("store");
    std::fs::rename(&path, path.with_extension("away")).unwrap();
    std::fs::write(path, b"").unwrap();
}
