//! `riverrun consume`: prints the records of topics.

mod args;
mod avro;
mod avro_json;
mod avro_schema;
mod bounds;
mod command;
mod format;
mod frame;
mod json;
mod keeper;
mod plan;
mod position;
mod printer;
mod protobuf;
mod protobuf_size;
mod registry;
mod share;
mod topics;

pub(crate) use args::Consume;
pub(crate) use command::run;
pub(crate) use position::Position;
