//! SASL authentication: on the wire, in the command line, and on the admin port.

mod admin_port;
mod audit;
mod commands;
mod nodes;
mod protocol;
mod tokens;
