//! Tests of the crate. They connect only to servers of their own on the loopback interface.

mod checksums;
mod credentials;
mod directory;
mod evidence;
mod s3;
mod server;
mod services;
mod store;
mod support;
