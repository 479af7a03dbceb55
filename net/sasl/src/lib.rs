//! Both sides of the SASL mechanisms PLAIN, SCRAM and OAUTHBEARER.
//!
//! The mechanisms have no I/O, clock or randomness. Callers pass in the time and random bytes, and
//! carry the messages between a [`ClientExchange`] and a [`ServerExchange`]. The crate also reads
//! the formats in which Kafka keeps credentials.
//!
//! Invariants:
//! 1. Secrets are compared in constant time.
//! 2. An unknown user gets the same messages as a known user with a wrong password.
//! 3. No error and no `Debug` output contains a password, key or token.

mod attempts;
mod client;
pub mod jaas;
pub mod jwks;
pub mod jwt;
mod mechanism;
pub mod oauth;
pub mod plain;
pub mod providers;
mod reason;
pub mod scram;
mod server;
#[cfg(test)]
mod tests;

pub use attempts::{Attempt, Attempts};
pub use client::{ClientError, ClientExchange, Credentials};
pub use mechanism::Mechanism;
pub use reason::Reason;
pub use server::{Basis, Identity, Rejection, ServerExchange, Step, Verifier};
