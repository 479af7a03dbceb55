//! Regression tests for this backend's workarounds of glommio and kernel behaviour. They choose
//! between io_uring and threads as a node does, except those that test one of the two.

mod descriptors;
mod fallback;
mod files;
mod mesh;
mod pump;
mod scheduling;
mod send_file;
mod shards;
mod sockets;
pub(super) mod support;
