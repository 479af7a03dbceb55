//! The clients that record their observations in the history.

pub(crate) mod admin;
pub(crate) mod audit;
pub(crate) mod committer;
pub(crate) mod consumer;
pub(crate) mod group;
pub(crate) mod member;
pub(crate) mod offsets;
pub(crate) mod operator;
pub(crate) mod producer;
pub(crate) mod stream;
pub(crate) mod tenant;
pub(crate) mod topic;
