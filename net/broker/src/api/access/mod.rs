//! Authorization: who sent a request, what the ACLs allow them, and the audit log.
//!
//! A handler gets a topic, a group, a transactional ID or the cluster as an [`Allowed`], which only
//! [`Access`] can make. The check therefore comes before the lookup, and a forbidden name gets the
//! same response whether it exists or not.

pub(crate) mod audit;
mod caller;
mod check;
pub(crate) mod on;
pub(crate) mod op;

pub(crate) use caller::Caller;
pub(crate) use check::{Access, Allowed, PendingChange, refusal_text};
pub(crate) use op::Op;
