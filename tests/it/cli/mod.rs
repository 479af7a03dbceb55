//! Tests of the client commands: `topic`, `produce`, `consume`, `config`, `cluster`, `group` and
//! `quota`.

mod acls;
mod apply;
mod blocked_output;
mod clusters;
mod configs;
mod exit;
mod groups;
mod habits;
mod lost_connections;
mod mirrors;
mod quotas;
mod reading;
mod records;
mod schemas;
mod startup;
mod topics;
mod transactions;
mod units;
