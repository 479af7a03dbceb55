//! Generates a script from a seed.
//!
//! A script is a random walk over a few topics, groups and users. The choice of request, its
//! version and its invalid fields are random. A [`model`] of each group determines when the
//! responses to parked requests are due. Start at [`script`].

mod administration;
mod configs;
mod consumers;
mod fetches;
mod groups;
mod membership;
mod model;
mod offsets;
mod records;
mod routing;
mod security;
mod shares;
mod state;
mod topics;
mod transactions;
mod walk;

pub(crate) use walk::{Theme, script};
