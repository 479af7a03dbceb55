//! The command line with several nodes.

mod apply_pairs;
mod ephemeral;
mod mirror_checks;
mod mirror_faults;
mod mirrors;
mod startup;
