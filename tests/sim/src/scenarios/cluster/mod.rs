//! A cluster run.

mod clients;
mod run;

pub(crate) use run::run;
