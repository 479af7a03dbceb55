//! Regression tests for this backend's workarounds of glommio and kernel behaviour.

mod descriptors;
mod files;
mod mesh;
mod pump;
mod send_file;
mod shards;
mod sockets;
mod support;
