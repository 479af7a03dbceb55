//! Cluster runs with one fault that is partial and lasts, which check progress during the fault.
//!
//! The clients of the other runs are told the current leader. These find it as real clients do, so
//! a node that misleads them or keeps them waiting shows up as a pause.

mod client;
mod plan;
mod progress;
mod run;

pub(super) use run::run;
