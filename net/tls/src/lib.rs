//! TLS for the riverrun log broker and its clients, on top of rustls.
//!
//! [`Settings`] holds Kafka's `ssl.*` properties. [`ServerTls`] and [`ClientTls`] load the stores
//! that they name, and start sessions. Versions 1.2 and 1.3 are supported, without resumption or
//! early data. [`NodeKey`] encrypts connections between nodes, which need no certificates, and
//! [`Authority`] issues certificates for development and tests.

mod authority;
mod certificate;
mod cipher;
mod client;
mod cost;
mod der;
mod entries;
mod error;
mod http;
mod java_pattern;
mod jks;
mod mapping;
mod name;
mod node;
mod pem;
mod pkcs12;
mod pss;
mod server;
mod settings;
mod stores;
#[cfg(test)]
mod tests;
mod verifier;

pub use authority::{Authority, Issued};
pub use certificate::{Certificate, format_time, now};
pub use client::{ClientStream, ClientTls};
pub use error::{Error, explain};
pub use http::{HttpClient, explain_http, file_of_url, http_agent, is_http_url};
pub use mapping::MappingRules;
pub use node::NodeKey;
pub use rustls;
pub use server::{ClientAuth, ServerTls};
pub use settings::{KEYS, Settings, provider};
pub use stores::{StoreContents, read_file};
