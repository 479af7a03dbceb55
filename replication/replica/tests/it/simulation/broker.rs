//! A simulated broker. It takes the role given by the metadata, and drives the state machine with
//! its log, journal and clock.

use std::time::Duration;

use replica::{EpochStart, FetchTimeouts, Follower, Leader, LogMarks};

use crate::simulation::cluster_mutants::{ClusterMutant, is_on};
use crate::simulation::disk::{Entry, to_index};
use crate::simulation::messages::{Event, Message, Metadata, NODES_MAX, node_id};
use crate::simulation::process::Role;
use crate::simulation::world::{CONTROLLER, World};

const RESPONSE_TIMEOUT: Duration = Duration::from_millis(150);
const LIMITS: replica::LagLimits = crate::support::limits(Duration::from_millis(2_500));
const HEARTBEAT_MS: u64 = 100;

impl World {
    pub(crate) fn marks(&self, node: usize) -> LogMarks {
        let process = &self.nodes[node].process;
        process.log.marks(if self.is_os() {
            process.log.end()
        } else {
            process.synced_end
        })
    }

    /// Writes an entry to the log without syncing it.
    pub(crate) fn write(&mut self, node: usize, entry: Entry) {
        let it = &mut self.nodes[node];
        it.process.log.apply(entry);
        it.disk.unsynced.push(entry);
    }

    /// Applies committed metadata unless it is stale.
    pub(crate) fn apply_metadata(&mut self, node: usize, mut metadata: Metadata) {
        let is_obeyed = is_on(ClusterMutant::OldMetadataObeyed);
        let process = &mut self.nodes[node].process;
        let is_registered = process.broker_epoch.is_some() || is_obeyed;
        let known = process.metadata.map_or(0, |known| known.version);
        if !is_registered || metadata.version <= known {
            return;
        }
        if is_on(ClusterMutant::MinimumFromFile) {
            metadata.min_isr = self.nodes[node].process.min_in_file;
        }
        self.nodes[node].process.metadata = Some(metadata);
        self.update_role(node);
        self.drive(node);
    }

    /// Switches to the role given by the metadata, unless a step is in progress.
    pub(crate) fn update_role(&mut self, node: usize) {
        let (now, marks) = (self.now(), self.marks(node));
        let (count, durability) = (self.count, self.durability());
        let process = &mut self.nodes[node].process;
        let Some(metadata) = process.metadata.filter(|_| process.step.is_none()) else {
            return;
        };
        let high_watermark = process.high_watermark();
        let role = std::mem::take(&mut process.role);
        let leads = metadata.leader == Some(node);
        let mut begins = None;
        process.role = metadata.with_partition(count, durability, |partition| match role {
            Role::Leader(mut leader) if leader.epoch() == partition.leader_epoch => {
                leader.update_metadata(partition, now);
                Role::Leader(leader)
            }
            Role::Follower(mut follower) if !leads => {
                follower.update_metadata(partition, now);
                Role::Follower(follower)
            }
            _ if leads => {
                let me = node_id(node);
                let leader = Leader::new(me, partition, marks, high_watermark, LIMITS, now);
                let leader = leader.unwrap_or_else(|error| panic!("changed: {error}"));
                begins = Some(leader.epoch_start());
                Role::Leader(leader)
            }
            _ => {
                let timeouts = FetchTimeouts {
                    response: RESPONSE_TIMEOUT,
                    initial_backoff: Duration::from_millis(50),
                };
                let follower = Follower::new(partition, marks, high_watermark, timeouts, now);
                Role::Follower(follower)
            }
        });
        if !process.is_leader() || begins.is_some() {
            process.produces.clear();
            (process.parked, process.sent_marks) = ([None; NODES_MAX], [None; NODES_MAX]);
        }
        if let Some(begun) = begins {
            self.begin_epoch(node, begun);
        }
    }

    fn begin_epoch(&mut self, node: usize, begun: EpochStart) {
        self.write(node, Entry::Epoch(begun.epoch, to_index(begun.start)));
        self.nodes[node].process.matched_epoch = begun.epoch;
        self.check_new_leader(node, begun.epoch);
        self.update_log(node);
    }

    /// Passes the log's current offsets to the state machine.
    pub(crate) fn update_log(&mut self, node: usize) {
        let (now, marks) = (self.now(), self.marks(node));
        match &mut self.nodes[node].process.role {
            Role::None => {}
            Role::Leader(leader) => leader.update_log(marks, now),
            Role::Follower(follower) => follower.update_log(marks),
        }
    }

    pub(crate) fn wake(&mut self, node: usize) {
        let paused_until = self.nodes[node].paused_until;
        let process = &mut self.nodes[node].process;
        process.wake_at = u64::MAX;
        if paused_until > self.now_ms {
            return self.wake_no_later_than(node, paused_until);
        }
        if process.heartbeat_at <= self.now_ms {
            process.heartbeat_at = self.now_ms + HEARTBEAT_MS;
            match process.broker_epoch {
                None => self.register_node(node),
                Some(broker_epoch) => self.heartbeat(node, broker_epoch),
            }
        }
        self.drive(node);
    }

    fn heartbeat(&mut self, node: usize, broker_epoch: i64) {
        let log = self.marks(node).position();
        let metadata = self.nodes[node].process.metadata;
        let leader_epoch = metadata.map(|metadata| metadata.leader_epoch);
        let message = Message::Heartbeat {
            broker_epoch,
            leader_epoch,
            log,
        };
        self.send(node, CONTROLLER, message);
    }

    fn wake_no_later_than(&mut self, node: usize, at: u64) {
        let it = &mut self.nodes[node];
        if at < it.process.wake_at {
            it.process.wake_at = at;
            let (generation, delay) = (it.generation, at.saturating_sub(self.now_ms));
            self.after(delay, Event::Wake { node, generation });
        }
    }

    /// Polls the state machine after an event, and schedules the next wakeup.
    pub(crate) fn drive(&mut self, node: usize) {
        match self.nodes[node].process.role {
            Role::None => {}
            Role::Leader(_) => self.drive_leader(node),
            Role::Follower(_) => self.drive_follower(node),
        }
        self.check_visible(node);
        self.acknowledge(node);
        self.sync(node);
        let process = &self.nodes[node].process;
        let deadline = process.deadline(self.now()).map_or(u64::MAX, |at| {
            u64::try_from(at.since_start().as_micros().div_ceil(1_000)).unwrap()
        });
        let parked = process.parked.iter().flatten().map(|it| it.until).min();
        let next = deadline
            .min(process.heartbeat_at)
            .min(parked.unwrap_or(u64::MAX));
        self.wake_no_later_than(node, next);
    }

    /// Starts a journal sync if there are unsynced entries and no sync is in progress.
    fn sync(&mut self, node: usize) {
        let is_os = self.is_os();
        let it = &mut self.nodes[node];
        let high_watermark = to_index(it.process.high_watermark());
        let is_registered = it.process.broker_epoch.is_some();
        if it.process.is_syncing || it.process.step.is_some() {
            return;
        }
        // Keep the stored high watermark until the broker has registered, because it may be the
        // only evidence of a loss.
        if is_registered && it.process.log.high_watermark != high_watermark {
            self.write(node, Entry::HighWatermark(high_watermark));
        }
        let it = &mut self.nodes[node];
        if it.disk.unsynced.is_empty() {
            return;
        }
        it.process.is_syncing = true;
        let (generation, slow_ms) = (it.generation, it.slow_ms);
        let (count, end) = (it.disk.entry_count(), it.process.log.end());
        let truncations = it.process.truncations;
        let (min, max) = if is_os { (20, 50) } else { (1, 4) };
        let delay = self.rng.between(min, max) + slow_ms;
        let event = Event::Synced {
            node,
            generation,
            count,
            end,
            truncations,
        };
        self.after(delay, event);
    }

    /// Completes a sync. A paused process sees the completion when it resumes.
    pub(crate) fn on_synced(&mut self, event: Event) {
        let Event::Synced {
            node,
            count,
            end,
            truncations,
            ..
        } = event
        else {
            return;
        };
        let it = &mut self.nodes[node];
        it.disk.sync(count);
        if it.paused_until > self.now_ms {
            let delay = it.paused_until - self.now_ms;
            return self.after(delay, event);
        }
        it.process.is_syncing = false;
        if it.process.truncations == truncations {
            it.process.synced_end = it.process.synced_end.max(end);
        }
        self.update_log(node);
        self.drive(node);
    }
}
