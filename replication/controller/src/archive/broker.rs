//! The stored form of a broker. Metadata level 1 uses version 1, and later levels use version 2.

use rkyv::{Archive, Deserialize, Serialize};
use types::{NodeId, TimestampMs};

use crate::archive::EndpointV1;
use crate::image::{Broker, BrokerEpoch, DirectoryId, Endpoint, Run};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct BrokerV1 {
    pub(crate) node: i32,
    pub(crate) epoch: i64,
    pub(crate) registered_at_ms: i64,
    pub(crate) rack: Option<String>,
    pub(crate) endpoints: Vec<EndpointV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct BrokerV2 {
    pub(crate) epoch: i64,
    pub(crate) registered_at_ms: i64,
    pub(crate) generation: u32,
    pub(crate) run: [u8; 16],
    pub(crate) rack: Option<String>,
    pub(crate) endpoints: Vec<EndpointV1>,
    pub(crate) internal_endpoints: Vec<EndpointV1>,
    pub(crate) directories: Vec<[u8; 16]>,
    pub(crate) level_max: u16,
    pub(crate) is_fenced: bool,
    pub(crate) is_shutting_down: bool,
}

impl BrokerV1 {
    /// Keeps only the fields that exist at metadata level 1.
    pub(crate) fn new(node: NodeId, broker: &Broker) -> Self {
        Self {
            node: node.0,
            epoch: broker.epoch.0,
            registered_at_ms: broker.registered_at.0,
            rack: broker.rack.clone(),
            endpoints: broker.endpoints.iter().map(EndpointV1::from).collect(),
        }
    }
}

impl From<BrokerV1> for Broker {
    fn from(stored: BrokerV1) -> Self {
        Self {
            epoch: BrokerEpoch(stored.epoch),
            registered_at: TimestampMs(stored.registered_at_ms),
            run: Run::default(),
            rack: stored.rack,
            endpoints: stored.endpoints.into_iter().map(Endpoint::from).collect(),
            internal_endpoints: Vec::new(),
            directories: Vec::new(),
            level_max: 1,
            is_fenced: false,
            is_shutting_down: false,
        }
    }
}

impl From<&Broker> for BrokerV2 {
    fn from(broker: &Broker) -> Self {
        let stored = |endpoints: &[Endpoint]| endpoints.iter().map(EndpointV1::from).collect();
        Self {
            epoch: broker.epoch.0,
            registered_at_ms: broker.registered_at.0,
            generation: broker.run.generation,
            run: broker.run.id,
            rack: broker.rack.clone(),
            endpoints: stored(&broker.endpoints),
            internal_endpoints: stored(&broker.internal_endpoints),
            directories: broker.directories.iter().map(|id| id.0).collect(),
            level_max: broker.level_max,
            is_fenced: broker.is_fenced,
            is_shutting_down: broker.is_shutting_down,
        }
    }
}

impl From<BrokerV2> for Broker {
    fn from(stored: BrokerV2) -> Self {
        let read = |endpoints: Vec<EndpointV1>| endpoints.into_iter().map(Endpoint::from).collect();
        Self {
            epoch: BrokerEpoch(stored.epoch),
            registered_at: TimestampMs(stored.registered_at_ms),
            run: Run {
                generation: stored.generation,
                id: stored.run,
            },
            rack: stored.rack,
            endpoints: read(stored.endpoints),
            internal_endpoints: read(stored.internal_endpoints),
            directories: stored.directories.into_iter().map(DirectoryId).collect(),
            level_max: stored.level_max,
            is_fenced: stored.is_fenced,
            is_shutting_down: stored.is_shutting_down,
        }
    }
}
