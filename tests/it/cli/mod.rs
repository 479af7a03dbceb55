//! Tests of the client commands: `topic`, `produce`, `consume`, `config`, `cluster`, `group` and
//! `quota`.

mod acls;
mod clusters;
mod configs;
mod exit;
mod fixture;
mod groups;
mod habits;
mod mirror_checks;
mod mirror_faults;
mod mirrors;
mod quotas;
mod reading;
mod records;
mod schemas;
mod topics;
mod transactions;
