//! Tests that span several configuration modules.

mod compose;
mod kafka;
mod precedence;
mod protections;
mod reading;
mod remote;
mod secrets;
