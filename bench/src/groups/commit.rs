//! `groups commit` commits offsets at a fixed rate from members of stable groups.
//!
//! Commits are assigned round-robin to threads, and within a thread to its groups. A thread sends
//! the commits that are due and sleeps until the next due time or response. A connection can have
//! several commits in flight, so a slow response does not delay later commits.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use types::Monotonic;
use wire::api::ApiKey;
use wire::messages::offset_commit;

use crate::args;
use crate::clock;
use crate::connection::{Connection, EncodedRequest};
use crate::error::Error;
use crate::latency::Percentiles;
use crate::pacer::{Schedule, Slip, Slips, Stride, Timing};
use crate::report::{Environment, Since};
use crate::run::{sample_at, with_topic};
use crate::tally::{Tally, Volume, Window};
use crate::threads;
use crate::topic::Topic;
use crate::units::{self, as_f64};
use crate::usage::{Usage, Work};

use super::coordinator;
use super::group::SESSION_TIMEOUT;
use super::join;
use super::worker::{self, ConnectedGroup, Worker};
use crate::poller::Poller;

/// The time to wait for a response after the last commit has been sent.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Serialize)]
struct Report {
    work: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    options: Value,
    environment: Environment,
    /// The time from the end of the warm-up to the last response.
    seconds: f64,
    commits: u64,
    commits_per_second: f64,
    latency_since: Since,
    latency: Percentiles,
    slip: Slip,
    /// Resource usage, where each commit counts as one request.
    #[serde(flatten)]
    usage: Usage,
}

pub(crate) fn run(options: &args::Commit) -> Result<(), Error> {
    let args::Run {
        target,
        topic,
        length,
    } = &options.run;
    if length.warm_up() + length.measured() + RESPONSE_TIMEOUT >= SESSION_TIMEOUT {
        return Err(Error::Usage(
            "the run must be shorter than nine minutes, because members send no heartbeats",
        ));
    }
    let report = with_topic(target, topic, "commit", |topic| {
        let broker = &target.broker;
        let names = coordinator::names("commit", options.groups.get());
        coordinator::wait_until_ready(&mut Connection::open(broker)?, &names)?;
        let workers = Worker::connect_all(broker, &names, 1)?;
        let (workers, _) = join::join(workers, target)?;
        let (workers, report) = measure(options, topic, workers)?;
        worker::leave_all(workers)?;
        coordinator::delete(&mut Connection::open(broker)?, &names)?;
        Ok(report)
    })?;
    target.print(&report)
}

fn measure(
    options: &args::Commit,
    topic: &Topic,
    workers: Vec<Worker>,
) -> Result<(Vec<Worker>, Report), Error> {
    let step = units::count(workers.len());
    let strides = (0..).map(|first| Stride { first, step });
    let (start, length) = (clock::now(), &options.run.length);
    let window = Window::new(start, length.warm_up(), length.measured());
    let schedule = Schedule {
        start,
        rate_per_second: options.rate,
    };
    let timing = Timing {
        schedule,
        measured_from: window.start,
        count: schedule.count_within(window.end.since(start)),
    };
    let commit = |(mut worker, stride): (Worker, Stride)| {
        let mut tally = Tally::new(&window);
        let slips = CommitLoop::new(&mut worker, topic)?.run(stride, &timing, &mut tally)?;
        Ok((worker, tally, slips))
    };
    let probe = options.run.target.probe();
    let (outcomes, first) = threads::run(workers.into_iter().zip(strides), commit, || {
        sample_at(probe, window.start)
    })?;
    let last = probe.sample()?;
    let (mut workers, mut tallies, mut slips) = (Vec::new(), Vec::new(), Slips::new());
    for (worker, tally, thread_slips) in outcomes {
        workers.push(worker);
        tallies.push(tally);
        slips.merge(&thread_slips);
    }
    let (tally, elapsed) = Tally::sum(&window, &tallies);
    let work = Work {
        requests: tally.requests,
        bytes: 0, // Commits carry no records.
    };
    let seconds = elapsed.as_secs_f64();
    let report = Report {
        work: "groups-commit",
        label: options.run.target.label.clone(),
        options: serde_json::to_value(options)?,
        environment: Environment::here(),
        seconds,
        commits: tally.requests,
        commits_per_second: as_f64(tally.requests) / seconds.max(f64::MIN_POSITIVE),
        latency_since: Since::Due,
        latency: tally.latencies.percentiles(),
        slip: slips.slip(),
        usage: Usage::between(&first, &last, work),
    };
    Ok((workers, report))
}

/// The state of one committing thread.
struct CommitLoop<'a> {
    poller: &'a Poller,
    committers: Vec<Committer<'a>>,
}

/// A group member that commits offsets.
struct Committer<'a> {
    connection: &'a mut Connection,
    version: i16,
    request: offset_commit::Request,
    /// The due time and correlation ID of each commit in flight, oldest first.
    in_flight: VecDeque<(Monotonic, i32)>,
}

/// An encoded commit that is waiting for its due time.
struct PendingCommit {
    due: Monotonic,
    correlation_id: i32,
    committer: usize,
    request: EncodedRequest,
}

impl<'a> CommitLoop<'a> {
    /// Creates a committer for the single member of each of the worker's groups.
    fn new(worker: &'a mut Worker, topic: &Topic) -> Result<Self, Error> {
        let Worker { poller, groups, .. } = worker;
        let committers = groups.iter_mut().map(|group| Committer::new(group, topic));
        Ok(Self {
            poller,
            committers: committers.collect::<Result<_, _>>()?,
        })
    }

    fn run(mut self, stride: Stride, timing: &Timing, tally: &mut Tally) -> Result<Slips, Error> {
        let mut slips = Slips::new();
        let mut ready = Vec::new();
        let mut due_times = stride
            .due_times(timing)
            .zip((0..self.committers.len()).cycle());
        let mut next = self.next(&mut due_times)?;
        loop {
            let now = clock::now();
            if let Some(commit) = next.take_if(|commit| commit.due <= now) {
                if commit.due >= timing.measured_from {
                    slips.record(commit.due, now);
                }
                self.committer(commit.committer).send(commit)?;
                next = self.next(&mut due_times)?;
                continue;
            }
            let in_flight = self.committers.iter().map(|it| it.in_flight.len()).sum();
            if next.is_none() && in_flight == 0 {
                return Ok(slips);
            }
            let until = next
                .as_ref()
                .map_or_else(|| now.after(RESPONSE_TIMEOUT), |it| it.due);
            self.poller.wait(until, &mut ready)?;
            if next.is_none() && ready.is_empty() {
                return Err(Error::ResponseTimeout {
                    requests: in_flight,
                    seconds: RESPONSE_TIMEOUT.as_secs(),
                });
            }
            for index in ready.drain(..) {
                self.committer(index).receive(timing, tally)?;
            }
        }
    }

    /// Encodes the next commit ahead of its due time.
    fn next(
        &mut self,
        due_times: &mut impl Iterator<Item = ((Monotonic, i32), usize)>,
    ) -> Result<Option<PendingCommit>, Error> {
        let Some(((due, correlation_id), committer)) = due_times.next() else {
            return Ok(None);
        };
        Ok(Some(PendingCommit {
            due,
            correlation_id,
            committer,
            request: self.committer(committer).request()?,
        }))
    }

    fn committer(&mut self, index: usize) -> &mut Committer<'a> {
        let committer = self.committers.get_mut(index);
        committer.expect("each group has exactly one connection")
    }
}

impl<'a> Committer<'a> {
    fn new(group: &'a mut ConnectedGroup, topic: &Topic) -> Result<Self, Error> {
        let ConnectedGroup { group, connections } = group;
        let member = connections.first_mut().zip(group.membership(0));
        let (member, (member_id, generation)) = member.expect("a group has a member");
        let partition = |partition_index| offset_commit::Partition {
            partition_index,
            ..Default::default()
        };
        Ok(Self {
            version: member.connection.version(ApiKey::OffsetCommit)?,
            connection: &mut member.connection,
            request: offset_commit::Request {
                group_id: group.id().to_owned(),
                generation_id_or_member_epoch: generation,
                member_id: member_id.to_owned(),
                topics: vec![offset_commit::Topic {
                    name: topic.name.clone(),
                    topic_id: topic.id,
                    partitions: (0..topic.partitions).map(partition).collect(),
                }],
                ..Default::default()
            },
            in_flight: VecDeque::new(),
        })
    }

    /// Encodes a commit that advances every offset by one.
    fn request(&mut self) -> Result<EncodedRequest, Error> {
        let topics = &mut self.request.topics;
        for partition in topics.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.committed_offset += 1;
        }
        EncodedRequest::of(&self.request, self.version)
    }

    fn send(&mut self, mut commit: PendingCommit) -> Result<(), Error> {
        self.in_flight
            .push_back((commit.due, commit.correlation_id));
        let outgoing = &mut self.connection.outgoing;
        commit.request.send(outgoing, commit.correlation_id)
    }

    /// Reads all available responses.
    fn receive(&mut self, timing: &Timing, tally: &mut Tally) -> Result<(), Error> {
        let incoming = &mut self.connection.incoming;
        loop {
            let oldest = self.in_flight.pop_front();
            let (due, correlation_id) = oldest.ok_or(Error::Disconnected)?;
            incoming.receive::<offset_commit::Request, _>(
                self.version,
                correlation_id,
                |response| {
                    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                    for partition in partitions {
                        Error::check(ApiKey::OffsetCommit, partition.error_code)?;
                    }
                    Ok(())
                },
            )?;
            if due >= timing.measured_from {
                tally.count(Volume::default(), due, clock::now());
            }
            if !incoming.has_buffered_data() {
                return Ok(());
            }
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}: {} commits in {:.2} s, {:.0}/s",
            self.work, self.commits, self.seconds, self.commits_per_second
        )?;
        writeln!(f, "  latency    {} (since due)", self.latency)?;
        writeln!(f, "  slip       {}", self.slip)?;
        write!(f, "{}", self.usage)
    }
}
