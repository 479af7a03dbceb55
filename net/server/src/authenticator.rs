//! What the server needs from the broker to authenticate clients with SASL.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::time::Duration;

use sasl::{Mechanism, ServerExchange, Step};
use types::ByteCount;

use crate::session::Session;

/// Stands in for the name of a mechanism if a client logs in with a certificate.
pub const CERTIFICATE_LOGIN: &str = "certificate";

/// The future of an [`Authenticator`]. Logins are rare enough for it to be boxed.
pub type LoginFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The SASL settings of one listener.
#[derive(Clone, Debug)]
pub struct LoginPolicy {
    /// The enabled mechanisms, each with the longest session that it grants, if there is a limit.
    pub mechanisms: BTreeMap<Mechanism, Option<Duration>>,
    /// The maximum size of a frame during authentication.
    pub frame_max: ByteCount,
    /// The delay before a client learns of a failure.
    pub failure_delay: Duration,
    /// The number of failures in a minute after which an address is slowed down, if there is one.
    pub failures_max: Option<NonZeroU32>,
}

/// Checks credentials and keeps track of failures.
pub trait Authenticator {
    /// Returns the settings of the session's listener, or `None` if it has no SASL.
    fn policy(&self, session: &Session) -> Option<&LoginPolicy>;

    /// Passes a client's message to its exchange.
    fn step<'a>(
        &'a self,
        session: &'a Session,
        exchange: &'a mut ServerExchange,
        message: &'a [u8],
    ) -> LoginFuture<'a, Step>;

    /// Counts an attempt, as [`sasl::Attempts::count`] does.
    fn count<'a>(
        &'a self,
        session: &'a Session,
        user: Option<&'a str>,
        is_failure: bool,
    ) -> LoginFuture<'a, Option<Duration>>;

    /// Records that the session's principal has logged in, with a mechanism or a certificate.
    fn report_success(&self, session: &Session, mechanism: &str);

    /// Records a failure. The mechanism and the user come from the client and are not escaped.
    fn report(
        &self,
        session: &Session,
        mechanism: &str,
        user: Option<&str>,
        reason: &dyn fmt::Display,
    );
}
