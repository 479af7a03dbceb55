//! The clients that record their observations in the history, for the checkers. They follow one address,
//! which is that of the only node or of the current leader.

pub(crate) mod admin;
pub(crate) mod audit;
pub(crate) mod committer;
pub(crate) mod consumer;
mod fetch_session;
pub(crate) mod group;
pub(crate) mod member;
pub(crate) mod offsets;
pub(crate) mod operator;
pub(crate) mod producer;
pub(crate) mod stream;
pub(crate) mod tenant;
pub(crate) mod topic;
