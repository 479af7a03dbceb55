//! SASL authentication: on the wire, in the command line, and on the admin port.

mod admin_port;
mod commands;
mod fixture;
mod protocol;
mod tokens;
