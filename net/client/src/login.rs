//! The sans-IO SASL authentication of one connection.
//!
//! It runs after version negotiation, and again before the session ends (KIP-368). No other request
//! may be sent while it is in progress.

use std::time::Duration;

use sasl::{ClientExchange, Credentials, Mechanism};
use types::ErrorCode;
use wire::api::ApiKey;
use wire::messages::{sasl_authenticate, sasl_handshake};

use crate::connection::{ClientResponse, Connection, Outgoing};
use crate::error::{BrokerError, Error};

/// The share of a session's lifetime after which the client authenticates again.
const RENEWAL_PERCENT: u64 = 85;

/// Brokers allow one re-authentication a second.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(1_050);

/// One authentication.
pub struct Login {
    mechanism: Mechanism,
    exchange: ClientExchange,
    /// The mechanism's first message, until the handshake has succeeded.
    first: Option<Vec<u8>>,
}

/// The next step after a response.
#[derive(Clone, Debug)]
pub enum LoginStep {
    Send(Outgoing),
    Done {
        /// If set, a request sent later than this must be preceded by a new [`Login`].
        renew_after: Option<Duration>,
    },
}

impl Login {
    /// Prepares an authentication with fresh random bytes.
    pub fn new(credentials: &Credentials, entropy: [u8; 32]) -> Self {
        let (exchange, first) = ClientExchange::start(credentials, entropy);
        Self {
            mechanism: credentials.mechanism(),
            exchange,
            first: Some(first),
        }
    }

    /// Encodes the handshake. Fails if the broker predates SaslAuthenticate.
    pub fn start(&mut self, connection: &mut Connection) -> Result<Outgoing, Error> {
        let key = ApiKey::SaslAuthenticate;
        let version = connection
            .versions()
            .and_then(|it| it.choose(key, i16::MAX));
        version.ok_or(Error::UnsupportedApi { key })?;
        let mechanism = self.mechanism.name().to_owned();
        connection.request(&sasl_handshake::Request { mechanism })
    }

    /// Handles the response to the latest request. Fails with [`Error::Authentication`] if either
    /// side rejects the other, after which the connection must be closed.
    pub fn advance(
        &mut self,
        connection: &mut Connection,
        response: &ClientResponse,
    ) -> Result<LoginStep, Error> {
        let message = if let Some(first) = self.first.take() {
            self.check_handshake(&response.decode::<sasl_handshake::Request>()?)?;
            first
        } else {
            let response = response.decode::<sasl_authenticate::Request>()?;
            BrokerError::check(response.error_code, response.error_message)
                .map_err(|refusal| self.failure(&refusal))?;
            let next = self.exchange.respond(&response.auth_bytes);
            let Some(next) = next.map_err(|error| self.failure(&error))? else {
                let renew_after = renew_after(response.session_lifetime_ms);
                return Ok(LoginStep::Done { renew_after });
            };
            next
        };
        let auth_bytes = message.into();
        let request = connection.request(&sasl_authenticate::Request { auth_bytes })?;
        Ok(LoginStep::Send(request))
    }

    fn check_handshake(&self, response: &sasl_handshake::Response) -> Result<(), Error> {
        let Some(refusal) = BrokerError::of(response.error_code, None) else {
            return Ok(());
        };
        Err(match refusal.known() {
            Some(ErrorCode::UnsupportedSaslMechanism) => {
                let offered = response.mechanisms.join(", ");
                let offered = offered.escape_debug();
                self.failure(&format_args!("the listener offers only {offered}"))
            }
            Some(ErrorCode::IllegalSaslState) => self.failure(&"the listener does not use SASL"),
            _ => self.failure(&refusal),
        })
    }

    fn failure(&self, reason: &dyn std::fmt::Display) -> Error {
        Error::Authentication {
            mechanism: self.mechanism,
            reason: reason.to_string(),
        }
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({})", self.mechanism)
    }
}

fn renew_after(lifetime_ms: i64) -> Option<Duration> {
    let lifetime_ms = u64::try_from(lifetime_ms).ok().filter(|&it| it > 0)?;
    let share = Duration::from_millis(lifetime_ms / 100 * RENEWAL_PERCENT);
    Some(share.max(RENEWAL_INTERVAL_MIN))
}
