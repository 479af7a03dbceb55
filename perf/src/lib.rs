//! The statistics and output filters that `riverrun-perf` shares with `riverrun-bench`.

pub mod secrets;
pub mod statistics;
pub mod terminal;
