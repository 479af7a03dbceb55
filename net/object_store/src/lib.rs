//! Object stores for tiered storage: S3 and a directory.
//!
//! A store can put a whole object, get a range, list in pages and delete one key. Every S3 service
//! offers these, whereas conditional writes and bulk deletion differ between them.
//!
//! Each shard has a [`Store`], which limits, paces and counts its requests. Its [`Backend`] runs a
//! blocking client on low-priority threads, or is the simulator's. Keys are relative to the prefix
//! in the store's URL.

mod client;
mod directory;
mod error;
mod metrics;
pub mod mutants;
mod probe;
mod request;
mod s3;
mod settings;
mod store;
#[cfg(test)]
mod tests;

pub use error::{Cause, Error};
pub use metrics::{Counters, Metrics};
pub use probe::probe;
pub use request::{Backend, Listing, Operation, Page, Range, Request, Response};
pub use s3::interpret_simulated;
pub use settings::{InvalidSettings, S3Settings, Settings, is_secret_address};
pub use store::Store;
