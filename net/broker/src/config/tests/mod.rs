//! Tests that span several configuration modules.

mod kafka;
mod precedence;
mod reading;
