//! Starts the share groups of a run, and audits their work.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Queue, TaskGroup};
use wire::messages::{fetch, list_offsets};

use super::admin::Admin;
use super::copies::{Copies, collect};
use super::dead_letters::{DeadLetters, PARTITION_COUNT};
use super::feeder;
use super::group::Group;
use super::records::{Entry, decode};
use super::worker::Worker;
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::cluster::Cluster;
use crate::harness::link::pause;
use crate::rng::Rng;
use crate::scenarios::transactions::caller::{Caller, Shared, Target};
use crate::scenarios::transactions::reader;
use crate::scenarios::transactions::topics::{COMPACTED, COMPACTED_JOBS, JOB_TOPICS, Partition};

/// The number of the first share group, which no other group has.
const GROUP_FIRST: u32 = 100;

/// The time in which one worker must be able to finish all records in a healthy cluster.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct Queues {
    shared: Rc<Shared>,
    fed: Rc<feeder::Fed>,
    groups: Vec<Rc<Group>>,
    rng: Rng,
}

impl Queues {
    pub(super) fn draw(shared: &Rc<Shared>, mut rng: Rng) -> Self {
        let (fed, numbers) = (Rc::default(), GROUP_FIRST..GROUP_FIRST + 2);
        let groups = numbers.map(|it| Rc::new(Group::draw(it, shared, &fed, &mut rng)));
        Self {
            shared: Rc::clone(shared),
            groups: groups.collect(),
            fed,
            rng,
        }
    }

    /// Returns the number of records that were sent to [`SOLE_JOBS`].
    pub(super) fn sole_job_count(&self) -> usize {
        self.fed.sole_count.get()
    }

    /// Returns the number of rejected records whose dead letters go to a topic with `durability=os`,
    /// or `None` if no group has such a topic.
    pub(super) fn unsynced_reject_count(&self) -> Option<usize> {
        let groups = self.groups.iter();
        let groups = groups.filter(|it| {
            it.choices
                .dead_letters
                .is_some_and(DeadLetters::is_unsynced)
        });
        groups
            .map(|it| it.rejected.borrow().len())
            .reduce(|a, b| a + b)
    }

    /// Starts a host that runs the clients until the run finishes. The topics must exist.
    pub(super) fn start(&self, cluster: &Cluster) {
        self.shared.context.begin();
        let queues = self.clone();
        cluster.spawn(async move {
            Box::pin(queues.run()).await;
            queues.shared.context.end();
        });
    }

    async fn run(&self) {
        let (clients, mut rng) = (TaskGroup::new(), self.rng.clone());
        let is_read = |it: &&str| {
            self.groups
                .iter()
                .any(|all| all.choices.topics.contains(it))
        };
        for topic in JOB_TOPICS.into_iter().filter(is_read) {
            let caller = Caller::draw(&self.shared, rng.fork());
            let feeder = feeder::run(caller, topic, Rc::clone(&self.fed));
            clients.spawn(Queue::Latency, Box::pin(feeder));
        }
        for group in &self.groups {
            let mut admin = Admin::new(group, Caller::draw(&self.shared, rng.fork()));
            Box::pin(admin.create()).await;
            clients.spawn(Queue::Latency, Box::pin(admin.run()));
            if let Some(letters) = group.choices.dead_letters {
                let caller = Caller::draw(&self.shared, rng.fork());
                clients.spawn(Queue::Latency, Box::pin(letters.disturb(caller)));
            }
            for _ in 0..group.choices.workers {
                let worker = Worker::new(group, rng.fork());
                clients.spawn(Queue::Latency, Box::pin(worker.run()));
            }
        }
        let newcomers = super::newcomers::run(Caller::draw(&self.shared, rng.fork()));
        clients.spawn(Queue::Latency, Box::pin(newcomers));
        clients.join_all().await;
    }

    /// Finishes all records, and checks that none was skipped. The transactions must have been
    /// audited, which reveals their outcomes.
    pub(super) async fn audit(&self) {
        let mut rng = self.rng.clone();
        let mut caller = Caller::draw(&self.shared, rng.fork());
        for group in &self.groups {
            let mut admin = Admin::new(group, Caller::draw(&self.shared, rng.fork()));
            let mut worker = Worker::new(group, rng.fork());
            let deadline = runtime::now().after(DRAIN_TIME_MAX);
            loop {
                if let Some(letters) = group.choices.dead_letters {
                    Box::pin(letters.repair(&mut caller)).await;
                }
                let lagging = Box::pin(admin.describe()).await;
                if lagging.is_empty() {
                    break;
                } else if runtime::now() > deadline {
                    return group.violation(&caller, &format!("{lagging:?} keep their lag"));
                }
                for partition in lagging {
                    Box::pin(worker.drain(partition)).await;
                }
                pause(&mut rng, 50, 200).await;
            }
            let copies = match Box::pin(read_copies(&mut caller, group)).await {
                Ok(copies) => copies,
                Err(what) => return group.violation(&caller, &what),
            };
            let is_copied = |&&(partition, offset): &&(Partition, i64)| {
                let all = (partition, offset, None)..=(partition, offset, Some(usize::MAX));
                copies.range(all).next().is_some()
            };
            if let Some(place) = group.promised.borrow().iter().find(|it| !is_copied(it)) {
                let what = format!("the Reject of {place:?} has succeeded without a dead letter");
                group.violation(&caller, &what);
            }
            for (&partition, jobs) in &group.jobs {
                let log = Box::pin(read_all(&mut caller, partition)).await;
                let due = log.map(|it| due_jobs(group, partition, it));
                let check = |job: (i64, usize)| {
                    let jobs = jobs.borrow();
                    jobs.check_finished(job)?;
                    let lacks_copy = group.choices.dead_letters.is_some_and(|it| {
                        !copies.contains(&(partition, job.0, it.copies_records.then_some(job.1)))
                    });
                    if lacks_copy {
                        jobs.check_accepted(job)
                    } else {
                        Ok(())
                    }
                };
                if let Err(what) = due.and_then(|it| it.into_iter().try_for_each(check)) {
                    group.violation(&caller, &format!("in {partition:?}, {what}"));
                }
            }
        }
    }
}

/// Returns the records of a log that a group has to deliver, whichever replicas have led.
fn due_jobs(group: &Group, partition: Partition, log: BTreeMap<i64, Entry>) -> Vec<(i64, usize)> {
    let ledger = group.shared.ledger.borrow();
    // Another replica may have compacted more, and then also lacks the aborted records.
    let is_compacted = matches!(partition.0, COMPACTED | COMPACTED_JOBS);
    let includes_aborted = !group.choices.is_read_committed && !is_compacted;
    let mut due = BTreeMap::new();
    for (offset, entry) in log {
        if let Entry::Record { number, key } = entry
            && (JOB_TOPICS.contains(&partition.0) || includes_aborted || ledger.is_visible(number))
        {
            let slot = if is_compacted { key.into() } else { offset };
            due.insert(slot, (offset, number));
        }
    }
    due.into_values().collect()
}

/// Reads and checks a group's dead-letter topic, if it has one.
async fn read_copies(caller: &mut Caller, group: &Group) -> Result<Copies, String> {
    let mut copies = Copies::new();
    if let Some(letters) = group.choices.dead_letters {
        while caller.describe_topic(letters.topic).await.is_none() {
            Box::pin(letters.repair(caller)).await;
            pause(&mut caller.rng, 5, 50).await;
        }
        for index in 0..PARTITION_COUNT {
            let take = |bytes: &[u8]| collect(group, index, bytes, &mut copies);
            Box::pin(read(caller, (letters.topic, index), take)).await?;
        }
    }
    Ok(copies)
}

async fn read_all(
    caller: &mut Caller,
    partition: Partition,
) -> Result<BTreeMap<i64, Entry>, String> {
    let mut log = BTreeMap::new();
    let take = |bytes: &[u8]| {
        log.append(&mut decode(bytes)?);
        Ok(log.last_key_value().map(|it| it.0 + 1))
    };
    read(caller, partition, take).await?;
    Ok(log)
}

/// Reads a partition from its leader, with `read_uncommitted`. `take` returns the offset after the
/// batches that it gets.
async fn read(
    caller: &mut Caller,
    partition: Partition,
    mut take: impl FnMut(&[u8]) -> Result<Option<i64>, String>,
) -> Result<(), String> {
    let mut next = 0;
    loop {
        let request = fetch::Request {
            isolation_level: 0,
            ..reader::request(&[(partition, next)], 1 << 20)
        };
        let response = caller.call_once(Target::Leader(partition), &request, NAMES_VERSION_MAX);
        let topics = response.await.map_or_default(|it| it.responses);
        let mut results = topics.into_iter().flat_map(|it| it.partitions);
        let Some(found) = results.find(|it| it.error_code == 0) else {
            caller.forget(Target::Leader(partition));
            pause(&mut caller.rng, 5, 50).await;
            let log_start = reader::list_offset(caller, partition, list_offsets::EARLIEST).await;
            next = next.max(log_start.unwrap_or(0));
            continue;
        };
        next = next.max(take(&found.records.unwrap_or_default())?.unwrap_or(0));
        if next >= found.high_watermark {
            return Ok(());
        }
    }
}
