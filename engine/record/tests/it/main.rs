//! Tests of the crate's public API.

mod draft;
mod golden;
mod properties;
#[cfg(test)]
mod retaining;
mod stamping;
mod validation;
