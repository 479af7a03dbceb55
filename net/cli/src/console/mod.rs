//! The web console: its pages, and the backend that executes their queries. The queries run as a
//! Kafka client on dedicated threads, so a slow broker delays only the console. The broker's admin
//! port routes and authorizes the requests.

mod files;
mod groups;
mod nodes;
mod outcomes;
mod queue;
mod records;
mod search;
mod security;
mod share_losses;
mod topics;
mod transactions;
mod workers;

pub(crate) use files::FILES;
pub(crate) use workers::{execute_query, start};
