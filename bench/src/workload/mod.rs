//! Workloads, which describe the load of a run in files that can be shared.
//!
//! `model` is the workload itself, and `file` reads it from TOML. `open_messaging` and
//! `client_properties` translate the files of the OpenMessaging Benchmark and of Kafka's clients.

mod acks;
mod client_properties;
mod file;
mod lines;
mod model;
mod open_messaging;
mod part;
mod requirement;
mod sizes;
mod yaml;

pub(crate) use acks::Acks;
pub(crate) use client_properties::{apply_consumer, apply_producer};
pub(crate) use file::{built_in_names, load};
pub(crate) use lines::Lines;
pub(crate) use model::{Consumer, Rate, Role, Style, Workload};
pub(crate) use open_messaging::Driver;
pub(crate) use part::Part;
pub(crate) use requirement::{Assessment, Requirement};
pub(crate) use sizes::RecordSizes;
