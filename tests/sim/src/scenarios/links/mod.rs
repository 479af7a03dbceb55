//! Cluster runs with a lasting fault between nodes that all keep running, and runs with a throttle.
//!
//! The seeds take turns among five kinds:
//!
//! - One follower is slow, at any rate of writes. Writes must be fast again after 5 s, the ISRs must
//!   settle, and a reassignment must not trade a good replica for that one.
//! - Links are cut or drop large packets. Writes, transactions and fetches from followers must
//!   succeed again after 15 s, and the leaders must settle.
//! - A node gets throttled replicas from several leaders, and must receive 0.8 to 1.2 times its rate.
//! - Load saturates links or disks, batches are large, a leader pauses, or the only follower is slow.
//!   No ISR may change, unless one follower or the leader's own link is far slower than the others.
//! - The controller of distant or slow voters fails, and writes must resume within 15 s.
//!
//! No acknowledged record may be lost in any of them.

mod client;
mod faults;
mod run;
mod saturation;

pub(crate) use faults::run;
