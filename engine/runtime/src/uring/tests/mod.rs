//! Regression tests for this backend's workarounds of glommio and kernel behaviour. With
//! `RIVERRUN_IO_BACKEND=threads`, they run without io_uring.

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
