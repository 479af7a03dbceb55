//! The rules, one file per family of requests. Each takes a [`Context`] and changes nothing.
//!
//! | file | requests |
//! |---|---|
//! | `topics` | create, delete |
//! | `partitions` | add partitions |
//! | `placement` | brokers that a client chose for partitions, and room for replicas |
//! | `configs` | replace, edit |
//! | `quotas` | change |
//! | `producer_ids` | take a block |
//! | `brokers` | register, fence, unfence, shut down, unregister |
//! | `in_sync` | in-sync sets that leaders propose |
//! | `elections` | preferred and unclean leaders |
//! | `reassignments` | move partitions, empty a broker |
//! | `features` | raise the metadata level |
//!
//! What they share:
//!
//! | file | |
//! |---|---|
//! | `draft` | the image as it will be, and the records so far |
//! | `changes` | the partitions that a decision changes |
//! | `settle` | the next state of one partition: who is in sync, eligible, leader |
//! | `placer` | brokers that the controller chooses |

pub(crate) mod brokers;
mod changes;
pub(crate) mod configs;
mod draft;
pub(crate) mod elections;
pub(crate) mod features;
pub(crate) mod in_sync;
pub(crate) mod partitions;
mod placement;
mod placer;
pub(crate) mod producer_ids;
pub(crate) mod quotas;
pub(crate) mod reassignments;
mod settle;
pub(crate) mod topics;
#[cfg(test)]
mod work_tests;

pub(crate) use draft::Context;
