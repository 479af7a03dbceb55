//! Cluster runs with one fault that is partial and lasts, which check progress during the fault.
//!
//! The clients of the other runs are told the current leader. These find it as real clients do, so
//! a node that misleads them or keeps them waiting shows up as a pause.
//!
//! One cluster seed in eight injects a single fault for 16 s. Clients must pause for at most 5 s,
//! clients of other partitions must notice nothing, and the other nodes must name the cause if it
//! is a hung or slow disk or directory, a hung shard, a blocked port, a cut in one or both
//! directions, or a crash. A cut that spares the controller has no named cause and may take 10 s.
//! If all disks are slow or saturated, or only the controller fails, no leader may move and no
//! client may be sent elsewhere.

mod client;
pub(super) mod plan;
mod progress;
mod run;

pub(crate) use run::run;
