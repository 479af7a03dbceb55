//! What a member knows about its own process and data directory.

/// The counters by which other members can tell that a data directory is an older copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Generations {
    /// The number of starts on this directory, including the current one.
    pub current: u32,
    /// The latest earlier start that may have registered with the controller.
    pub registered: u32,
}

impl Generations {
    pub(crate) fn to_bits(self) -> u64 {
        u64::from(self.current) << 32 | u64::from(self.registered)
    }

    /// Returns `None` for zero, which earlier releases and members that have caught up send.
    pub(crate) fn from_bits(bits: u64) -> Option<Self> {
        let (current, registered) = (bits >> 32, bits & u64::from(u32::MAX));
        (bits != 0).then_some(Self {
            current: current.try_into().ok()?,
            registered: registered.try_into().ok()?,
        })
    }
}

/// The parameters of one start of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// A random number from which the IDs of this member's terms are derived.
    pub seed: u64,
    pub generations: Generations,
}
