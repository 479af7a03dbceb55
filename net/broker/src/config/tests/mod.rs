//! Tests that need more than one file of the configuration.

mod kafka;
mod precedence;
mod reading;
