//! The statistics that `riverrun-perf` shares with `riverrun-bench`.

pub mod statistics;
