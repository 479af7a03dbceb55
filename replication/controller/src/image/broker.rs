//! Broker registrations and their fencing state.

use types::{BrokerEpoch, TimestampMs};

/// The address of one of a broker's listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener name, such as `PLAINTEXT`.
    pub listener: String,
    /// A host name or IP address.
    pub host: String,
    pub port: u16,
}

/// The unique ID of a data directory. A replaced disk gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DirectoryId(pub [u8; 16]);

/// Identifies one start of a broker's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The number of times that the broker has started on its first data directory.
    pub generation: u32,
    /// A random ID that distinguishes processes started on copies of the same disk.
    pub id: [u8; 16],
}

/// The latest registration of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub epoch: BrokerEpoch,
    pub registered_at: TimestampMs,
    /// The process that made this registration.
    pub run: Run,
    pub rack: Option<String>,
    /// The endpoints for clients. If empty, the broker advertises the address that the client
    /// connected to.
    pub endpoints: Vec<Endpoint>,
    /// The endpoints for other nodes.
    pub internal_endpoints: Vec<Endpoint>,
    /// The data directories in configured order. Empty if the broker did not report them.
    pub directories: Vec<DirectoryId>,
    /// The highest metadata level that the broker supports.
    pub level_max: u16,
    /// Whether the broker's lease has expired or it is not ready yet. A fenced broker leads no
    /// partition and is in no ISR.
    pub is_fenced: bool,
    /// Whether the broker has begun a controlled shutdown. Only a new registration clears this.
    pub is_shutting_down: bool,
}

impl Broker {
    /// The name of the first internal endpoint of a node that is a controller but not a broker.
    pub const CONTROLLER_LISTENER: &str = "CONTROLLER";

    /// Returns whether the node only takes part in the quorum. It registers like a broker, so that
    /// its address and liveness are known, but it has no clients and no replicas.
    pub fn is_dedicated_controller(&self) -> bool {
        let first = self.internal_endpoints.first();
        first.is_some_and(|it| it.listener == Self::CONTROLLER_LISTENER)
    }

    /// Resets the fields that metadata level 1 cannot store.
    pub(crate) fn at_level_1(self) -> Self {
        Self {
            run: Run::default(),
            internal_endpoints: Vec::new(),
            directories: Vec::new(),
            level_max: 1,
            is_fenced: false,
            is_shutting_down: false,
            ..self
        }
    }

    /// Returns whether the broker may lead partitions and be in an ISR.
    pub fn is_active(&self) -> bool {
        !self.is_fenced && !self.is_shutting_down
    }
}
