//! SASL authentication and the cluster secret with several nodes.

mod admin_port;
mod audit;
mod nodes;
mod ways_in;
