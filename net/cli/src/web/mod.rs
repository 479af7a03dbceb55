//! Serves the web console's queries. They run as a Kafka client on dedicated threads, so a slow
//! broker delays only the console.

mod groups;
mod nodes;
mod records;
mod search;
mod topics;
mod workers;

pub(crate) use workers::{execute_query, start};
