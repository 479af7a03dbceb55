//! The history of a run as its clients observed it, which is the input of the checkers.
//!
//! Events are ordered by virtual time. Each observation carries the [`Mark`] at which its request
//! was sent, because a response only has to reflect what was acknowledged before then.

mod event;
mod group;
mod ids;
mod record;

pub(crate) use event::{Delivery, Durability, Event, Fault, Seen};
pub(crate) use group::{FoundOffset, GroupEvent};
pub(crate) use ids::{CommitNumber, Fingerprint, GroupNumber, LogName, Mark, RecordId, StreamId};
pub(crate) use record::History;
