//! `groups commit` commits offsets at a fixed rate from members of stable groups.
//!
//! Commits are assigned round-robin to threads, and within a thread to its groups. A thread sends
//! the commits that are due and sleeps until the next due time or response. A connection can have
//! several commits in flight, so a slow response does not delay later commits.

use std::collections::VecDeque;
use std::fmt;

use client::blocking::{Admin, Cluster};
use client::connection::Outgoing;
use serde::Serialize;
use types::Monotonic;
use wire::api::ApiKey;
use wire::messages::offset_commit;

use crate::args;
use crate::clock;
use crate::connection::{Connection, RESPONSE_TIMEOUT, client_options};
use crate::error::Error;
use crate::latency::Percentiles;
use crate::pacer::{Schedule, Slip, Slips};
use crate::report::{Header, Since};
use crate::run::{sampled, with_topic};
use crate::tally::{Counts, Volume, Window};
use crate::topic::Topic;
use crate::units::as_f64;
use crate::usage::{Usage, Work};
use crate::verification::Verification;

use super::coordinator::with_groups;
use super::group::SESSION_TIMEOUT;
use super::join;
use super::worker::{ConnectedGroup, Worker};

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    header: Header,
    /// The time from the end of the warm-up to the last response.
    seconds: f64,
    commits: u64,
    commits_per_second: f64,
    latency_since: Since,
    latency: Percentiles,
    slip: Slip,
    /// The last offset of each group and partition counts as one record.
    verification: Verification,
    /// Resource usage, where each commit counts as one request.
    #[serde(flatten)]
    usage: Usage,
}

/// Each group with the last offset that it has committed for all partitions.
type LastOffsets = Vec<(String, i64)>;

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
        with_groups(
            &target.broker,
            "commit",
            (options.groups.get(), 1),
            |workers| {
                join::join(workers, target)?;
                measure(options, topic, workers)
            },
        )
    })?;
    target.print(&report)
}

fn measure(options: &args::Commit, topic: &Topic, workers: &mut [Worker]) -> Result<Report, Error> {
    let (start, length) = (clock::now(), &options.run.length);
    let window = Window::new(start, length.warm_up(), length.measured());
    let schedule = Schedule {
        start,
        rate_per_second: options.rate,
    };
    let (count, threads) = (
        schedule.count_within(window.end.since(start)),
        workers.len(),
    );
    let commit = |(index, worker)| {
        commit(
            worker,
            topic,
            schedule.share(count, index, threads),
            &window,
        )
    };
    let probe = options.run.target.probe();
    let (outcomes, first, last) = sampled(probe, &window, workers.iter_mut().enumerate(), commit)?;
    let (mut per_thread, mut slips) = (Vec::new(), Slips::new());
    let mut offsets = LastOffsets::new();
    for (counts, thread_slips, thread_offsets) in outcomes {
        offsets.extend(thread_offsets);
        per_thread.push(counts);
        slips.merge(&thread_slips);
    }
    let (counts, elapsed) = Counts::sum(&window, &per_thread);
    let work = Work {
        requests: counts.requests,
        bytes: 0, // Commits carry no records.
        payload_bytes: 0,
    };
    let seconds = elapsed.as_secs_f64();
    Ok(Report {
        header: options.run.target.header("groups-commit", options)?,
        seconds,
        commits: counts.requests,
        commits_per_second: as_f64(counts.requests) / seconds.max(f64::MIN_POSITIVE),
        latency_since: Since::Due,
        latency: counts.latencies.percentiles(),
        slip: slips.slip(),
        verification: read_back(&options.run.target, topic, &offsets)?,
        usage: Usage::between(&first, &last, work),
    })
}

fn read_back(
    target: &args::Target,
    topic: &Topic,
    offsets: &LastOffsets,
) -> Result<Verification, Error> {
    let mut verification = Verification::default();
    if target.no_read_back {
        return Ok(verification);
    }
    let mut cluster = Cluster::connect(&[&target.broker], client_options())?;
    for (group, last) in offsets {
        let mut stored = Admin::new(&mut cluster).committed_offsets(group)?;
        for partition in 0..topic.partitions {
            let found = stored.remove(&(topic.name.clone(), partition)).transpose();
            let found = found.map_err(|it| client::Error::refused(group.as_str(), it))?;
            verification.checked += 1;
            verification.lost += u64::from(found.is_none_or(|it| it.offset.get() != *last));
        }
    }
    Ok(verification)
}

/// Sends a commit at each of `due_times`, from the worker's groups in turn.
fn commit(
    worker: &mut Worker,
    topic: &Topic,
    due_times: impl Iterator<Item = Monotonic>,
    window: &Window,
) -> Result<(Counts, Slips, LastOffsets), Error> {
    let committers = worker.groups.iter_mut().map(|it| Committer::new(it, topic));
    let mut committers: Vec<_> = committers.collect();
    let mut turns = due_times.zip((0..committers.len()).cycle());
    let (mut counts, mut slips) = (Counts::new(), Slips::new());
    let (mut next, mut ready) = (None, Vec::new());
    loop {
        // Each commit is encoded ahead of its due time.
        if next.is_none()
            && let Some((due, index)) = turns.next()
        {
            next = Some((due, index, committers[index].encode()?));
        }
        let now = clock::now();
        if let Some((due, index, request)) = next.take_if(|(due, ..)| *due <= now) {
            if due >= window.start {
                slips.record(due, now);
            }
            committers[index].in_flight.push_back(due);
            committers[index].connection.write(&request)?;
            continue;
        }
        let in_flight = committers.iter().map(|it| it.in_flight.len()).sum();
        if next.is_none() && in_flight == 0 {
            let requests = committers.into_iter().map(|it| it.request);
            let offsets =
                requests.map(|it| (it.group_id, it.topics[0].partitions[0].committed_offset));
            return Ok((counts, slips, offsets.filter(|it| it.1 > 0).collect()));
        }
        let until = next
            .as_ref()
            .map_or_else(|| now.after(RESPONSE_TIMEOUT), |(due, ..)| *due);
        worker.poller.wait(until, &mut ready)?;
        if next.is_none() && ready.is_empty() {
            return Err(Error::ResponseTimeout {
                requests: in_flight,
                seconds: RESPONSE_TIMEOUT.as_secs(),
            });
        }
        for &index in &ready {
            committers[index].receive(window, &mut counts)?;
        }
    }
}

/// The single member of a group. Unlike the client's, it can have several commits in flight.
struct Committer<'a> {
    connection: &'a mut Connection,
    request: offset_commit::Request,
    /// The due time of each commit in flight, oldest first.
    in_flight: VecDeque<Monotonic>,
}

impl<'a> Committer<'a> {
    fn new(group: &'a mut ConnectedGroup, topic: &Topic) -> Self {
        let ConnectedGroup { group, connections } = group;
        let member = group.members().next().expect("a group has a member");
        let (member_id, generation) = member.membership();
        let partition = |partition_index| offset_commit::Partition {
            partition_index,
            ..Default::default()
        };
        Self {
            connection: &mut connections[0],
            request: offset_commit::Request {
                group_id: group.id.clone(),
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
        }
    }

    /// Encodes a commit that advances every offset by one.
    fn encode(&mut self) -> Result<Outgoing, Error> {
        for partition in &mut self.request.topics[0].partitions {
            partition.committed_offset += 1;
        }
        Ok(self.connection.protocol.request(&self.request)?)
    }

    /// Reads all available responses.
    fn receive(&mut self, window: &Window, counts: &mut Counts) -> Result<(), Error> {
        loop {
            let due = self.in_flight.pop_front().ok_or(Error::Disconnected)?;
            let response = self
                .connection
                .receive(|it| Ok(it.decode::<offset_commit::Request>()?))?;
            for partition in response.topics.iter().flat_map(|it| &it.partitions) {
                Error::check(ApiKey::OffsetCommit, partition.error_code)?;
            }
            if due >= window.start {
                counts.count(window, Volume::default(), due, clock::now());
            }
            if !self.connection.has_buffered_data() {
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
            self.header.work, self.commits, self.seconds, self.commits_per_second
        )?;
        writeln!(f, "  latency    {} (since due)", self.latency)?;
        writeln!(f, "  slip       {}", self.slip)?;
        write!(f, "{}", self.usage)
    }
}
