//! Tests of the crate. They connect only to servers of their own on the loopback interface.

mod credentials;
mod directory;
mod s3;
mod store;
mod support;
