//! A deterministic simulation of a coordinator. Members join, commit, pause, crash and restart.
//! Requests are delayed or duplicated, appends are slow or fail, and the coordinator crashes and
//! replays its log.
//!
//! The seed is enough to reproduce a failure. `invariants` lists the properties that are checked.
//! Mutants show that the checks can fail:
//! `cargo test -p riverrun-coordinator mutants -- --include-ignored`.

mod campaign;
mod invariants;
mod member;
mod run;
