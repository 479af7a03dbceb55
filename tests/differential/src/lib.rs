//! A differential test that sends the same requests to Kafka and riverrun and compares the
//! responses field by field.
//!
//! ```text
//! seed ─► generator ─► script ─┬─► left broker  ─► outcomes ─► normalize ─┐
//!                              └─► right broker ─► outcomes ─► normalize ─┴─► compare
//! ```
//!
//! A script is plain data. Its requests are trees that can refer to earlier responses, and each
//! states when its response is due. Normalization removes the differences listed in `allowed`. Any
//! other difference is printed with the request, both responses and a command that reproduces it.
//!
//! Kafka's behavior is assumed to be correct. Comparing Kafka with Kafka must show no differences,
//! which checks the test itself. `.ci/differential` starts both brokers and runs the test.

mod acls;
mod allowed;
mod arguments;
mod barrier;
mod broker;
mod cases;
mod codec;
mod command;
mod compare;
mod connection;
mod coverage;
mod generator;
mod messages;
mod normalize;
mod script;
mod transactional;
mod tree;

pub use command::run;
