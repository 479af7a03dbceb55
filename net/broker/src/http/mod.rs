//! The admin port, which serves metrics, health and readiness checks, and the console. Each
//! connection carries one request.

mod console;
mod incidents;
mod kafka_metrics;
mod listener;
mod metrics;
#[cfg(test)]
mod metrics_doc;
mod pages;
mod protocol;

pub use console::{ConsoleQuery, ConsoleRequest, RecordSearch, Reply};
pub(crate) use listener::{Admin, CONNECTIONS_MAX};
pub(crate) use pages::Pages;
pub use pages::unknown_logs_notice;
