//! The faults that the harness can inject into any cluster.

/// Defines [`Fault`] together with the list of its variants, so that none can be left out.
macro_rules! faults {
    ($($name:ident: $class:ident, $description:literal;)*) => {
        /// A kind of fault. An `Injection` has the details.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Fault {
            $(#[doc = $description] $name,)*
        }

        impl Fault {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),*];

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            pub(crate) fn class(self) -> Class {
                match self {
                    $(Self::$name => Class::$class,)*
                }
            }

            #[cfg(test)]
            pub(crate) fn description(self) -> &'static str {
                match self {
                    $(Self::$name => $description,)*
                }
            }
        }
    };
}

faults! {
    Kill: Exit, "The process is killed.";
    PowerFailure: Exit, "The node loses power.";
    Blackout: Exit, "All nodes lose power.";
    Stop: Exit, "The node shuts down cleanly.";
    InterruptedStop: Exit, "The power fails during a shutdown.";
    WrongClock: Exit, "The node is killed, and its next run has a clock that is wrong by weeks.";
    Pause: Stall, "The process freezes.";
    HungShard: Stall, "One shard freezes.";
    HungDisk: Stall, "No disk operation completes.";
    SlowSyncs: Stall, "Every sync takes up to 3 s.";
    HungReads: Stall, "No read completes, while writes do.";
    SlowReads: Stall, "Every read takes up to 3 s.";
    FewDescriptors: Stall, "File descriptors run out.";
    SlowDisk: Disk, "Disk operations take milliseconds.";
    CappedDisk: Disk, "The disk has little bandwidth.";
    FullDisk: Disk, "The disk runs out of space.";
    DiskError: Disk, "One write or sync fails.";
    FailingDisk: Disk, "One kind of operation keeps failing.";
    Reset: Network, "The node's connections are reset.";
    FlakyNetwork: Network, "Random connections are reset.";
    Partition: Network, "Links to other nodes are cut.";
    SlowLinks: Network, "Links to other nodes add up to 300 ms.";
    SmallPackets: Network, "Links to other nodes drop large packets.";
    BlockedPort: Network, "Other nodes cannot connect.";
    ClockJump: Clock, "The wall clock jumps.";
    BadIndexes: Decay, "Indexes and snapshots of a running node go bad.";
    BadHeads: Decay, "One copy of each journal head and of `meta` goes bad.";
    FlippedBits: Decay, "Bits flip in its batches.";
    BadSectors: Decay, "Its batches fail with `EIO` until they are rewritten.";
    BadMetadata: Decay, "Its metadata log goes bad, and it restarts later.";
    ReplacedDisk: Damage, "The node returns with an empty disk.";
    DamagedSegment: Damage, "It returns with a corrupt segment.";
    DamagedStart: Damage, "It returns with a damaged journal or metadata log, and may crash while it rebuilds.";
    DeletedFiles: Damage, "It returns without a segment or a log.";
}

/// What a fault does to its node. Scenarios decide by class where they can, so that they handle a
/// new fault without a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// The process ends, and the node is down until the fault ends.
    Exit,
    /// A part of the node stands still, so it may neither start nor shut down.
    Stall,
    /// The disk is slow or returns errors, but keeps what it has synced.
    Disk,
    Network,
    Clock,
    /// Stored bytes change or become unreadable while the node runs.
    Decay,
    /// The node loses synced data, which only another node can replace.
    Damage,
}

impl Fault {
    /// Returns whether the fault needs a second node.
    pub(crate) fn needs_peer(self) -> bool {
        self.is_of_links() || self == Self::BlockedPort || self.is_damage()
    }

    /// Returns whether the fault applies to the links of its injection.
    pub(crate) fn is_of_links(self) -> bool {
        matches!(self, Self::Partition | Self::SlowLinks | Self::SmallPackets)
    }

    /// Returns whether the fault destroys data that only another node can replace.
    pub(crate) fn is_damage(self) -> bool {
        matches!(self.class(), Class::Damage | Class::Decay)
            && !matches!(self, Self::BadIndexes | Self::BadHeads)
    }

    pub(crate) fn delays_reads(self) -> bool {
        matches!(self, Self::HungReads | Self::SlowReads)
    }

    /// Returns whether the fault hits all nodes, whichever one it was drawn for.
    pub(crate) fn is_cluster_wide(self) -> bool {
        matches!(self, Self::Blackout | Self::FlakyNetwork)
    }

    /// Returns whether unsynced data may be lost.
    pub(crate) fn cuts_power(self) -> bool {
        matches!(
            self,
            Self::PowerFailure | Self::Blackout | Self::InterruptedStop
        )
    }

    /// Returns whether disk operations fail.
    pub(crate) fn fails_disk(self) -> bool {
        matches!(self, Self::FullDisk | Self::DiskError | Self::FailingDisk)
    }

    /// Returns the longest time for which the fault lasts, unless a scenario chooses another.
    pub(crate) fn time_max_ms(self) -> u64 {
        match self {
            Self::Reset | Self::Blackout => 0,
            Self::Stop | Self::InterruptedStop => 500,
            Self::Kill | Self::PowerFailure | Self::WrongClock => 1_500,
            Self::Pause | Self::FewDescriptors => 2_000,
            Self::Partition => 3_000,
            // The other nodes take seconds to notice these.
            Self::HungShard | Self::HungDisk | Self::SlowSyncs | Self::BlockedPort => 5_000,
            Self::HungReads | Self::SlowReads | Self::SlowLinks | Self::SmallPackets => 8_000,
            _ if self.is_damage() => 500,
            _ => 1_000,
        }
    }
}
