//! The admin port: metrics, health and readiness by HTTP, for machines, and a console for people. One request a
//! connection.

mod elsewhere;
mod files;
mod http;
mod lags;
mod live;
mod pages;
mod port;
mod question;
mod readiness;

pub use pages::Pages;
pub use port::Admin;
pub(crate) use port::CONNECTIONS_MAX;
pub use question::{Inquiry, Question, Reply};
