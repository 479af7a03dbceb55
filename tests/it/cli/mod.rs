//! Tests of the client commands: `topic`, `produce`, `consume`, `config`, `cluster`, `group` and
//! `quota`.

mod bench;
mod clusters;
mod configs;
mod following;
mod groups;
mod life;
mod quotas;
mod reading;
mod records;
mod topics;
