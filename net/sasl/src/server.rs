//! The server's side of an exchange.

use std::time::Duration;

use types::TimestampMs;

use crate::jwks::{KeySet, SigningKey};
use crate::mechanism::Mechanism;
use crate::reason::Reason;
use crate::scram::{self, ClientFinal, ClientFirst, Credential, Hash, ServerFirst};
use crate::{jwt, oauth, plain};

/// The maximum size of a client's first SCRAM message, which is kept until the exchange ends.
const CLIENT_FIRST_SIZE_MAX: usize = 4_096;

/// Everything that a server checks a message against.
pub struct Verifier<'a> {
    pub passwords: &'a plain::Users,
    /// Looks up a user's SCRAM credential.
    pub credentials: &'a dyn Fn(&str, Hash) -> Option<Credential>,
    /// The key from which the salts of unknown users follow. It must be the same on every node and
    /// after a restart, and unknown to clients.
    pub salt_key: &'a [u8],
    /// Without these, every token is rejected.
    pub tokens: Option<(&'a jwt::Rules, &'a KeySet)>,
    pub now: TimestampMs,
    /// Fresh random bytes.
    pub entropy: [u8; 32],
}

/// The result of one message from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this challenge and wait for another message. It reveals nothing about the outcome.
    Challenge(Vec<u8>),
    /// Send the final message, which may be empty.
    Accepted(Identity, Vec<u8>),
    Rejected(Rejection),
}

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub user: String,
    /// The time until the credential expires, if it does.
    pub lifetime: Option<Duration>,
    pub basis: Basis,
}

/// The credential on which a login rests. The login ends when that is withdrawn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Basis {
    /// Nothing that can change while the server runs, such as a user of PLAIN.
    Fixed,
    Scram(Hash, Box<Credential>),
    Token(SigningKey),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The name that the client claimed, if it is known. It must be escaped before it is logged.
    pub user: Option<String>,
    pub reason: Reason,
}

/// One authentication attempt.
pub struct ServerExchange {
    mechanism: Mechanism,
    challenged: Option<Box<Challenged>>,
}

/// A SCRAM exchange that is waiting for the client's proof.
struct Challenged {
    user: String,
    header: String,
    is_own_id: bool,
    client_nonce_size: usize,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The first messages of both sides.
    transcript: String,
}

impl ServerExchange {
    pub fn new(mechanism: Mechanism) -> Self {
        Self {
            mechanism,
            challenged: None,
        }
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Returns the challenge that a mechanism sends before it reports a failure, if it has one.
    /// The client acknowledges it with one more message.
    pub fn failure_challenge(&self) -> Option<&'static [u8]> {
        (self.mechanism == Mechanism::OAuthBearer).then_some(oauth::INVALID_TOKEN.as_bytes())
    }

    /// Returns the text that the client gets for any rejection. It is the same as Kafka's, which
    /// applications and their operators search for.
    pub fn failure_message(&self) -> String {
        match self.mechanism {
            Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
            Mechanism::Scram(_) => format!(
                "Authentication failed during authentication due to invalid credentials with SASL \
                 mechanism {}",
                self.mechanism
            ),
            Mechanism::OAuthBearer => oauth::INVALID_TOKEN.to_owned(),
        }
    }

    /// Handles a message from the client. After a rejection, the exchange starts over.
    pub fn step(&mut self, message: &[u8], verifier: &Verifier<'_>) -> Step {
        let step = match (self.mechanism, self.challenged.take()) {
            (Mechanism::Plain, _) => verify_password(message, verifier),
            (Mechanism::OAuthBearer, _) => verify_token(message, verifier),
            (Mechanism::Scram(hash), None) => self.challenge(hash, message, verifier),
            (Mechanism::Scram(hash), Some(it)) => Ok(it.verify(hash, message, verifier)),
        };
        step.unwrap_or_else(|reason| Step::Rejected(Rejection { user: None, reason }))
    }

    fn challenge(
        &mut self,
        hash: Hash,
        message: &[u8],
        verifier: &Verifier<'_>,
    ) -> Result<Step, Reason> {
        if message.len() > CLIENT_FIRST_SIZE_MAX {
            return Err(Reason::Malformed);
        }
        let first = ClientFirst::parse(message)?;
        let (credential, _) = verifier.credential(&first.user, hash);
        let nonce = [first.nonce, &scram::random_text(&verifier.entropy)].concat();
        let challenge = ServerFirst {
            nonce: &nonce,
            salt: credential.salt,
            iterations: credential.iterations,
        };
        let challenge = challenge.encode();
        self.challenged = Some(Box::new(Challenged {
            header: first.header.text.to_owned(),
            is_own_id: is_own(&first.header.authorization_id, &first.user),
            client_nonce_size: first.nonce.len(),
            nonce,
            transcript: format!("{},{challenge}", first.bare),
            user: first.user,
        }));
        Ok(Step::Challenge(challenge.into_bytes()))
    }
}

impl Challenged {
    fn verify(&self, hash: Hash, message: &[u8], verifier: &Verifier<'_>) -> Step {
        verdict(&self.user, self.check(hash, message, verifier))
    }

    /// Returns the credential that has matched, and the server's final message.
    fn check(
        &self,
        hash: Hash,
        message: &[u8],
        verifier: &Verifier<'_>,
    ) -> Result<(Basis, Vec<u8>), Reason> {
        let last = ClientFinal::parse(message).ok_or(Reason::Malformed)?;
        // Older versions of librdkafka put their own nonce in front a second time.
        let repeated = last
            .nonce
            .strip_prefix(&self.nonce[..self.client_nonce_size]);
        if last.nonce != self.nonce && repeated != Some(&self.nonce) {
            return Err(Reason::WrongNonce);
        }
        // Kafka does not check this field, so some clients always send the simplest header.
        if last.header != self.header.as_bytes() && last.header != scram::GS2_HEADER.as_bytes() {
            return Err(Reason::ChannelBinding);
        }
        // Looking the user up again means that a credential deleted meanwhile is not accepted.
        let (credential, is_known) = verifier.credential(&self.user, hash);
        let transcript = format!("{},{}", self.transcript, last.without_proof);
        match (is_known, credential.accepts(hash, &transcript, &last.proof)) {
            (false, _) => Err(Reason::UnknownUser),
            (true, false) => Err(Reason::WrongPassword),
            (true, true) if !self.is_own_id => Err(Reason::OtherUser),
            (true, true) => {
                let last = credential.server_final(hash, &transcript).into_bytes();
                Ok((Basis::Scram(hash, Box::new(credential)), last))
            }
        }
    }
}

impl Verifier<'_> {
    /// Returns a user's credential or an invented one, and whether it is real. Both cases take the
    /// same work.
    fn credential(&self, user: &str, hash: Hash) -> (Credential, bool) {
        let invented = Credential::invented(hash, self.salt_key, user);
        (self.credentials)(user, hash).map_or((invented, false), |real| (real, true))
    }
}

fn verify_password(message: &[u8], verifier: &Verifier<'_>) -> Result<Step, Reason> {
    let message = plain::Message::parse(message).ok_or(Reason::Malformed)?;
    let result = match verifier.passwords.verify(message.user, message.password) {
        Ok(()) if !is_own(message.authorization_id, message.user) => Err(Reason::OtherUser),
        result => result.map(|()| (Basis::Fixed, Vec::new())),
    };
    Ok(verdict(message.user, result))
}

fn verify_token(message: &[u8], verifier: &Verifier<'_>) -> Result<Step, Reason> {
    let message = oauth::Message::parse(message)?;
    let (rules, keys) = verifier.tokens.ok_or(Reason::UnknownKey)?;
    let claims = rules.validate(message.token, keys, verifier.now)?;
    if !is_own(&message.authorization_id, &claims.subject) {
        return Ok(verdict(&claims.subject, Err(Reason::OtherUser)));
    }
    let identity = Identity {
        user: claims.subject,
        lifetime: Some(claims.lifetime),
        basis: Basis::Token(claims.key),
    };
    Ok(Step::Accepted(identity, Vec::new()))
}

fn is_own(authorization_id: &str, user: &str) -> bool {
    authorization_id.is_empty() || authorization_id == user
}

fn verdict(user: &str, result: Result<(Basis, Vec<u8>), Reason>) -> Step {
    let user = user.to_owned();
    match result {
        Ok((basis, last)) => {
            let lifetime = None;
            Step::Accepted(
                Identity {
                    user,
                    lifetime,
                    basis,
                },
                last,
            )
        }
        Err(reason) => {
            let user = Some(user);
            Step::Rejected(Rejection { user, reason })
        }
    }
}
