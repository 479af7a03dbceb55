//! The broker's side of mirroring, with replicas.

mod cluster;
