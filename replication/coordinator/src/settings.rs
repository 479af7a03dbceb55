//! The coordinator's settings. They use Kafka's names where Kafka has an equivalent.

use std::time::Duration;

use types::ByteCount;

use crate::assignor::Assignor;

/// The protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    /// A member computes the assignment.
    Classic,
    /// The coordinator computes the assignment (KIP-848).
    Consumer,
    /// Members share partitions, and acknowledge single records (KIP-932).
    Share,
}

impl GroupType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }
}

/// The timeouts and limits of one coordinator. They do not affect replay, so they may change across
/// restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `group.max.size`: the maximum number of members in a group.
    pub group_max_size: usize,
    /// `group.min.session.timeout.ms`.
    pub group_min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`.
    pub group_max_session_timeout: Duration,
    /// `group.initial.rebalance.delay.ms`: the time that an empty group waits for more members.
    pub group_initial_rebalance_delay: Duration,
    /// `offset.metadata.max.bytes`. As in Kafka, the unit is actually UTF-16 code units.
    pub offset_metadata_max_bytes: usize,
    /// The least time for which unused offsets are kept, unless the catalog has a setting for it.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// The maximum number of groups.
    pub groups_max: usize,
    /// The maximum number of offsets. An offset with long metadata counts as several.
    pub offsets_max: usize,
    /// The memory limit for the members of one group, including their IDs and protocol metadata.
    pub group_members_bytes_max: ByteCount,
    /// The memory limit for the members of all groups, which also includes their assignments.
    pub members_bytes_max: ByteCount,
    /// The maximum number of pending members in a group.
    pub group_pending_max: usize,
    /// The maximum number of requests queued behind a group's writes.
    pub group_waiting_max: usize,
    pub consumer: ConsumerSettings,
    pub share: ShareSettings,
}

/// The `group.share.*` settings that concern membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    pub timing: Timing,
    pub group_max_size: usize,
}

/// The `group.consumer.*` settings, for groups that use the consumer protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerSettings {
    pub timing: Timing,
    pub group_max_size: usize,
    /// The assignors that members may name. The first is the default.
    pub assignors: Vec<Assignor>,
    pub migration: MigrationPolicy,
    /// The work that the coordinator does on a target assignment before it leaves the rest to a
    /// job. A unit, such as a partition, takes up to about a microsecond.
    pub inline_work_max: usize,
}

/// The settings that each group's configs can override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// The minimum time between two runs of the assignor.
    pub assignment_interval: Duration,
}

/// The directions in which a group with members may change its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    pub(crate) fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(crate) fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl Default for Settings {
    fn default() -> Self {
        let timing = Timing {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            assignment_interval: Duration::ZERO,
        };
        Self {
            // Kafka has no limit by default. This one keeps a group record within one batch.
            group_max_size: 5_000,
            group_min_session_timeout: Duration::from_secs(6),
            group_max_session_timeout: Duration::from_mins(30),
            group_initial_rebalance_delay: Duration::from_secs(3),
            offset_metadata_max_bytes: 4_096,
            offsets_retention: Duration::from_hours(7 * 24),
            offsets_retention_check_interval: Duration::from_mins(10),
            groups_max: 10_000,
            offsets_max: 1_000_000,
            group_members_bytes_max: ByteCount::mib(4),
            members_bytes_max: ByteCount::mib(128),
            group_pending_max: 10_000,
            group_waiting_max: 20_000,
            consumer: ConsumerSettings {
                timing,
                group_max_size: 5_000,
                assignors: Assignor::ALL.to_vec(),
                migration: MigrationPolicy::Bidirectional,
                inline_work_max: 4_096,
            },
            share: ShareSettings {
                timing,
                group_max_size: 5_000,
            },
        }
    }
}
