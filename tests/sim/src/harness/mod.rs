//! The parts that all simulations of whole nodes share.

pub(crate) mod broker;
pub(crate) mod bucket;
pub(crate) mod census;
pub(crate) mod clients;
pub(crate) mod context;
pub(crate) mod damage;
pub(crate) mod link;
pub(crate) mod parked;
pub(crate) mod tuning;
