//! What `riverrun-perf` shares with `riverrun-bench`: statistics, and the guards of all output.

pub mod secrets;
pub mod statistics;
pub mod terminal;
