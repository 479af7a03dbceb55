//! The parts that all simulations of whole nodes share.
//!
//! ```text
//!   scenario ── Faults ──► Fault ── Cluster::draw ──► Injection ── Cluster::inject ──► Injected
//!      │        (weights,                             (node, time,                        │
//!      │         exclusions)                           details)      Cluster::heal ◄──────┘
//!      ├── Driver: lets time pass, and inspects the scenario's ledger meanwhile
//!      └── clients on their own hosts ── Caller ── Link ──► the nodes of a Cluster
//! ```
//!
//! To add a fault, add a line to [`fault`], and its effect to [`injection`]. Every scenario then
//! draws it, unless it excludes the fault with a reason.

pub(crate) mod broker;
pub(crate) mod bucket;
pub(crate) mod caller;
mod census;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod context;
pub(crate) mod damage;
pub(crate) mod decay;
mod distance;
pub(crate) mod driver;
pub(crate) mod fault;
pub(crate) mod injection;
pub(crate) mod link;
mod losses;
mod parked;
pub(crate) mod selection;
pub(crate) mod settings;
pub(crate) mod shipped;
pub(crate) mod start_damage;
pub(crate) mod tuning;
pub(crate) mod writer;
