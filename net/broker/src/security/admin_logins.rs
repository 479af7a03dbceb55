//! Logins on the admin port. It has no rules of its own, and accepts a credential only if some
//! Kafka listener would accept it from the same client.

use std::net::IpAddr;
use std::time::Duration;

use config::SaslConfig;
use sasl::jwks::KeySet;
use sasl::scram::Hash;
use sasl::{Attempt, Basis, Mechanism, Reason, jwt};

use super::logins::Logins;
use crate::shard::Shard;

/// One client of the admin port, and the listeners that it could use. It lives on shard 0.
pub(crate) struct AdminLogin<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) logins: &'a Logins,
    /// Whether the admin port has verified a certificate of the client.
    pub(crate) has_certificate: bool,
}

impl AdminLogin<'_> {
    /// Returns false if every listener that authenticates needs both a certificate and SASL.
    pub(crate) fn accepts_certificate_alone(&self) -> bool {
        let mut sasl = self.logins.listeners().peekable();
        let security = &self.shard.config.security;
        sasl.peek().is_none()
            || sasl.any(|(_, it)| !it.needs_certificate)
            || security.certificate_listeners().next().is_some()
    }

    /// Checks a password in the clear with every enabled mechanism. It does the same work for a
    /// right password as for a wrong one.
    pub(crate) async fn check_password(&self, user: &str, password: &str) -> Result<Basis, Reason> {
        let hashes = Hash::ALL.into_iter().filter(|&it| self.has_scram(it));
        let scram = (self.logins).check_scram(self.shard, hashes.collect(), user, password);
        let mut result = scram.await;
        for (_, config) in self.listeners() {
            let plain = config.passwords.verify(user, password);
            if plain.is_ok() || result == Err(Reason::UnknownUser) {
                result = plain.map(|()| Basis::Fixed);
            }
        }
        result
    }

    /// Checks a token against the rules of every listener that accepts tokens.
    pub(crate) async fn check_token(&self, token: &str) -> Result<jwt::Claims, Reason> {
        let mut failure = Reason::UnknownKey;
        for (listener, config) in self.listeners() {
            let Some(tokens) = &config.tokens else {
                continue;
            };
            let (rules, token) = (tokens.rules.clone(), token.to_owned());
            let validate = move |keys: &KeySet| rules.validate(&token, keys, runtime::wall_clock());
            let is_unknown = |it: &Result<jwt::Claims, _>| *it == Err(Reason::UnknownKey);
            match self.logins.with_keys(listener, validate, is_unknown).await {
                Some(Ok(claims)) => return Ok(claims),
                Some(Err(reason)) => failure = reason,
                None => failure = Reason::NoKeySet,
            }
        }
        Err(failure)
    }

    /// Counts an attempt under the strictest limit of any listener, and returns the time for which
    /// its result must be held back. Returns `None` if the client must get no result.
    pub(crate) fn count(
        &self,
        address: IpAddr,
        user: Option<&str>,
        is_failure: bool,
    ) -> Option<Duration> {
        let policies = || self.logins.listeners().map(|(_, it)| &it.policy);
        let general = SaslConfig::failures_max(&self.shard.config.security.node());
        let limit = policies().filter_map(|it| it.failures_max).min();
        let attempt = Attempt::new(address, user, is_failure);
        let wait = self
            .logins
            .count(attempt, limit.into_iter().chain(general).min())?;
        let delay = policies().map(|it| it.failure_delay).max();
        Some(wait + delay.filter(|_| is_failure).unwrap_or_default())
    }

    fn listeners(&self) -> impl Iterator<Item = (usize, &SaslConfig)> {
        let all = self.logins.listeners();
        all.filter(|(_, it)| self.has_certificate || !it.needs_certificate)
    }

    fn has_scram(&self, hash: Hash) -> bool {
        let (config, mechanism) = (&self.shard.config, Mechanism::Scram(hash));
        if !config.is_broker() && self.logins.listeners().next().is_none() {
            // A dedicated controller has no listener to follow.
            let enabled = config.security.node().list("sasl.enabled.mechanisms");
            return (enabled.iter()).any(|it| it.eq_ignore_ascii_case(mechanism.name()));
        }
        (self.listeners()).any(|(_, it)| it.policy.mechanisms.contains_key(&mechanism))
    }
}
