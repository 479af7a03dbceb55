//! Tests of connections through their sockets, on the simulator and on the real kernel.
//!
//! `support.rs` describes the fake service that all of them use.

#[cfg(test)]
mod bounds;
#[cfg(test)]
mod ending;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod moving;
#[cfg(test)]
mod muting;
#[cfg(test)]
mod order;
#[cfg(test)]
mod phases;
#[cfg(test)]
mod slow_senders;
#[cfg(test)]
mod support;
