//! The context that every request handler receives.

use std::ops::Deref;
use std::rc::Rc;

use server::{Refusal, Reply, Session};

use super::access::{Access, Caller};
use super::quota::Meter;
use crate::shard::Shard;

/// A handler's reply, or the reason to close the connection.
pub(crate) type HandlerResult = Result<Reply, Refusal>;

/// The shard, the connection, the permissions and the quotas of one request.
///
/// This is part of every connection's future, including idle ones, so it must stay small.
pub(crate) struct RequestContext<'a> {
    pub(crate) shard: &'a Rc<Shard>,
    pub(crate) session: &'a Rc<Session>,
    pub(crate) meter: Meter,
    pub(crate) access: Access,
}

impl RequestContext<'_> {
    /// Returns the client, for checks or requests on another shard or node.
    pub(crate) fn caller(&self) -> Caller {
        Caller::of_session(&self.shard.config, self.session)
    }
}

/// Lets a handler write `context.authorize(..)`.
impl Deref for RequestContext<'_> {
    type Target = Access;

    fn deref(&self) -> &Access {
        &self.access
    }
}
