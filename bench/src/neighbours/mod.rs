//! `neighbours` measures how much other work on a broker delays a small producer, the probe.
//!
//! Start at `suite`. A neighbour is a function in `records`, `clients` or `operations`, which
//! prepares its work and then passes it to `probe::beside`.

mod clients;
mod operations;
mod probe;
mod records;
mod result;
mod site;
mod suite;
mod turns;

pub(crate) use suite::run;
