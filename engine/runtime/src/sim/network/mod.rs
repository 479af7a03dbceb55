//! The simulated TCP network, with latency, bounded windows, half-close and resets.
//!
//! `stream` implements the backend's operations. A connection is two `Pipe`s, one per direction.

mod pipe;
mod registry;
mod socket;
pub(crate) mod stream;

pub(crate) use registry::Network;
