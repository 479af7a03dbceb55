//! The log lines about deletions, rejections and rebalances. Clients can cause any number of them,
//! so each goes through [`log_event`].

use std::cell::RefCell;
use std::hash::Hash;

use runtime::{LogLimiter, LogLimits, LoggedClient, Suppressed};

const REQUEST_LIMITS: LogLimits = LogLimits {
    subject: 5,
    client: 30,
    source: 100,
    total: 500,
};

/// A line may be the only trace of deleted data, and one cleanup can delete many things.
const DELETION_LIMITS: LogLimits = LogLimits {
    subject: 5,
    client: 500,
    source: 500,
    total: 2_000,
};

/// One shard's limits on those lines.
pub(crate) struct EventLog {
    pub(crate) deletions: Limiter,
    /// For rejections and rebalances, which clients repeat.
    pub(crate) requests: Limiter,
}

pub(crate) struct Limiter(RefCell<LogLimiter>);

impl Limiter {
    pub(crate) fn admit(
        &self,
        message: &'static str,
        client: Option<&LoggedClient>,
        subject: impl Hash,
    ) -> bool {
        let (mut limiter, now) = (self.0.borrow_mut(), runtime::now());
        report(limiter.expire(now));
        limiter.admit(now, message, client, subject)
    }
}

impl EventLog {
    pub(crate) fn new() -> Self {
        let limiter = |limits| Limiter(RefCell::new(LogLimiter::new(limits)));
        Self {
            deletions: limiter(DELETION_LIMITS),
            requests: limiter(REQUEST_LIMITS),
        }
    }

    /// Logs what was suppressed, and renews the limits, once their minute is over.
    pub(crate) fn expire(&self) {
        for Limiter(limiter) in [&self.deletions, &self.requests] {
            report(limiter.borrow_mut().expire(runtime::now()));
        }
    }

    /// Logs what was suppressed so far, because the node stops.
    pub(crate) fn finish(&self) {
        for Limiter(limiter) in [&self.deletions, &self.requests] {
            report(limiter.borrow_mut().finish());
        }
    }
}

fn report(all: Vec<Suppressed>) {
    for suppressed in all {
        let client = suppressed.client.as_ref();
        tracing::info!(
            count = suppressed.count,
            line = suppressed.kind,
            client_id = client.map(|it| it.id.as_str()),
            user = client.and_then(LoggedClient::user_name),
            address = client.map(|it| tracing::field::display(it.address)),
            "further lines were suppressed"
        );
    }
}

/// Logs a line at a level, if a [`Limiter`] admits it for this client and subject. The client's
/// fields follow those in the braces, which are evaluated only if the line is logged.
macro_rules! log_event {
    ($level:ident, $limiter:expr, $client:expr, $subject:expr, $message:literal, { $($field:tt)+ }) => {{
        let client: Option<&runtime::LoggedClient> = $client;
        if $limiter.admit($message, client, $subject) {
            tracing::$level!(
                $($field)+,
                client_id = client.map(|it| it.id.as_str()),
                user = client.and_then(runtime::LoggedClient::user_name),
                address = client.map(|it| tracing::field::display(it.address)),
                $message
            );
        }
    }};
}

pub(crate) use log_event;
