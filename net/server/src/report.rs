//! Logs connections that ended with an error.
//!
//! Errors caused by the client are logged as warnings. They are rate-limited per cause, so that a
//! port scanner cannot flood the log. The next warning reports how many were suppressed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use runtime::InvalidLength;
use types::Monotonic;

use crate::error::Error;
use crate::session::Session;

/// The maximum number of warnings per cause in each [`WINDOW`].
const WARNINGS_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_mins(1);

/// The number of causes up to which each reason for a failed handshake has its own limit.
const CAUSES_MAX: usize = 32;

/// The connection warnings of one shard.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// Keyed by [`Error::label`], which has only a few values, and by the reason of a failed
    /// handshake. One misconfigured client thus does not hide another.
    causes: RefCell<BTreeMap<(&'static str, String), Warnings>>,
}

/// The rate limiter for one cause.
#[derive(Clone, Copy, Debug, Default)]
struct Warnings {
    /// The start of the current window, or `None` before the first warning.
    since: Option<Monotonic>,
    logged: u32,
    suppressed: u64,
}

impl Warnings {
    /// Returns the number of warnings suppressed since the last logged one, or `None` if this one
    /// must be suppressed too.
    fn admit(&mut self, now: Monotonic) -> Option<u64> {
        if self.since.is_none_or(|since| now.since(since) >= WINDOW) {
            self.since = Some(now);
            self.logged = 0;
        }
        if self.logged == WARNINGS_MAX {
            self.suppressed += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

impl Reports {
    /// Logs the error that ended a connection.
    pub(crate) fn note(&self, session: &Session, error: &Error) {
        let client = session.peer();
        if !error.is_client_error() {
            let cause = std::error::Error::source(error);
            tracing::debug!(%client, %error, ?cause, "connection ended");
            return;
        }
        let admitted = {
            let mut causes = self.causes.borrow_mut();
            let now = runtime::now();
            let mut key = (error.label(), String::new());
            if let Error::Tls(reason) = error {
                let is_recent = |it: &Warnings| it.since.is_some_and(|it| now.since(it) < WINDOW);
                if causes.len() >= CAUSES_MAX {
                    causes.retain(|(_, reason), it| reason.is_empty() || is_recent(it));
                }
                key.1.clone_from(reason);
                if causes.len() >= CAUSES_MAX && !causes.contains_key(&key) {
                    key.1.clear();
                }
            }
            causes.entry(key).or_default().admit(now)
        };
        let Some(suppressed) = admitted else {
            return;
        };
        if matches!(error, Error::TlsAbandoned) {
            return tracing::info!(%client, left_out = (suppressed > 0).then_some(suppressed), "{error}");
        }
        let (client_id, software) = (session.client_id(), session.software());
        let endpoint = session.endpoint();
        let names_listener = endpoint.is_secured() || matches!(error, Error::Proxy(_));
        tracing::warn!(
            %client,
            listener = names_listener.then_some(endpoint.name.as_str()),
            client_id = client_id.as_str(),
            software = software.map(|it| format!("{} {}", it.name, it.version)),
            request = error.request().map(tracing::field::display),
            reason = %Reason(error),
            left_out = (suppressed > 0).then_some(suppressed),
            "a client's connection was closed"
        );
    }
}

/// Formats an error with a hint at its likely cause.
struct Reason<'a>(&'a Error);

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)?;
        match self.0 {
            Error::FrameLength(InvalidLength { length, .. }) => f.write_str(hint(*length)),
            _ => Ok(()),
        }
    }
}

/// Recognizes other protocols whose first bytes were parsed as a frame length.
fn hint(length: i32) -> &'static str {
    match &length.to_be_bytes() {
        // A TLS handshake record, followed by the major version.
        [0x16, 0x03, ..] => ": the client uses TLS, but this listener does not",
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"OPTI" => ": the client uses HTTP",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use types::ByteCount;

    use super::*;

    fn second(count: u64) -> Monotonic {
        Monotonic::from_start(Duration::from_secs(count))
    }

    #[test]
    fn warnings_are_rate_limited_and_suppressed_ones_are_counted() {
        let mut warnings = Warnings::default();
        let logged = (0..1000).filter(|_| warnings.admit(second(5)).is_some());
        assert_eq!(logged.count(), 10);
        assert_eq!(warnings.admit(second(64)), None);
        assert_eq!(warnings.admit(second(65)), Some(991));
        assert_eq!(warnings.admit(second(65)), Some(0));
    }

    #[test]
    fn http_and_tls_are_recognized_from_the_frame_length() {
        let reason = |bytes: [u8; 4]| {
            let invalid = InvalidLength {
                length: i32::from_be_bytes(bytes),
                size_max: ByteCount::mib(100),
            };
            Reason(&Error::FrameLength(invalid)).to_string()
        };
        assert!(reason(*b"GET ").ends_with("HTTP"));
        assert!(reason([0x16, 3, 1, 2]).contains("TLS"));
        let negative = reason([0xff; 4]);
        assert!(negative.starts_with("a frame of -1 bytes") && negative.ends_with("100 MiB"));
    }
}
