//! A seeded simulation of producers, coordinators and partition leaders on an unreliable network.
//!
//! Coordinators and leaders fail over and lose their uncommitted records, and a replaced
//! coordinator may keep running. Messages are lost, delayed and repeated. No committed record is
//! ever lost, but leaders forget producers, and partitions stay offline for long.

mod campaign;
mod client;
mod coordinators;
mod invariants;
mod network;
mod partition;
mod world;
