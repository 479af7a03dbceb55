//! The admin port, which serves metrics, health and readiness checks, and the console. Each
//! connection carries one request.

mod console;
mod incidents;
mod kafka_metrics;
mod listener;
mod login;
mod metrics;
#[cfg(test)]
mod metrics_doc;
mod pages;
mod permission;
mod protocol;
mod relay;

pub use console::{CONSOLE_CLIENT_ID, ConsoleFile, ConsoleQuery, ConsoleRequest, RecordSearch};
pub(crate) use listener::{Admin, CONNECTIONS_MAX};
pub use pages::unknown_logs_notice;
pub(crate) use pages::{Console, Pages, Sources};
pub use permission::Permission;
pub use relay::{MetricsError, Relay, Reply};
