//! The client's side of an exchange.

use std::fmt;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use subtle::ConstantTimeEq as _;
use types::Secret;

use crate::mechanism::Mechanism;
use crate::scram::{self, Credential, Hash, ServerFirst};
use crate::{oauth, plain};

/// The iteration counts that a server may ask for. Fewer would make the proof cheap to attack, and
/// more would let the server stall the client.
const ITERATIONS: RangeInclusive<u32> = *scram::ITERATIONS.start()..=1_000_000;

/// What a client authenticates with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Plain {
        user: String,
        password: Secret,
    },
    Scram {
        hash: Hash,
        user: String,
        password: Secret,
    },
    Bearer {
        token: Secret,
        extensions: Vec<(String, String)>,
    },
}

impl Credentials {
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain { .. } => Mechanism::Plain,
            Self::Scram { hash, .. } => Mechanism::Scram(*hash),
            Self::Bearer { .. } => Mechanism::OAuthBearer,
        }
    }
}

/// The reason that a client rejects a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error("the broker's challenge is malformed")]
    Malformed,
    #[error("the broker's nonce does not extend the client's")]
    WrongNonce,
    #[error("the broker asks for {0} iterations, which is outside the accepted range")]
    Iterations(u32),
    #[error("the broker could not prove that it has the user's credential")]
    WrongSignature,
    #[error("the broker did not accept the token")]
    InvalidToken,
}

/// One authentication attempt.
pub struct ClientExchange(State);

enum State {
    SentPassword,
    SentToken,
    SentScramFirst {
        hash: Hash,
        password: Secret,
        nonce: String,
        bare: String,
    },
    SentProof {
        server_final: String,
    },
    Ended,
}

impl ClientExchange {
    /// Starts an exchange with fresh random bytes, and returns its first message.
    pub fn start(credentials: &Credentials, entropy: [u8; 32]) -> (Self, Vec<u8>) {
        let (state, message) = match credentials {
            Credentials::Plain { user, password } => {
                let message = plain::Message {
                    authorization_id: "",
                    user,
                    password: password.expose(),
                };
                (State::SentPassword, message.encode())
            }
            Credentials::Bearer { token, extensions } => {
                (State::SentToken, oauth::encode(token, extensions))
            }
            Credentials::Scram {
                hash,
                user,
                password,
            } => {
                let nonce = scram::random_text(&entropy);
                let bare = format!("n={},r={nonce}", scram::escape(user));
                let message = [scram::GS2_HEADER, &bare].concat().into_bytes();
                let state = State::SentScramFirst {
                    hash: *hash,
                    password: password.clone(),
                    nonce,
                    bare,
                };
                (state, message)
            }
        };
        (Self(state), message)
    }

    /// Handles a message from the server. Returns the next message to send, or `None` if the
    /// exchange has succeeded. With SCRAM, the first call takes milliseconds.
    pub fn respond(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, ClientError> {
        match std::mem::replace(&mut self.0, State::Ended) {
            State::SentPassword | State::SentToken if challenge.is_empty() => Ok(None),
            State::SentToken => Err(ClientError::InvalidToken),
            State::SentPassword | State::Ended => Err(ClientError::Malformed),
            State::SentScramFirst {
                hash,
                password,
                nonce,
                bare,
            } => {
                let text = str::from_utf8(challenge).map_err(|_| ClientError::Malformed)?;
                let first = ServerFirst::parse(text).ok_or(ClientError::Malformed)?;
                if first.nonce.strip_prefix(&nonce).is_none_or(str::is_empty) {
                    return Err(ClientError::WrongNonce);
                }
                if !ITERATIONS.contains(&first.iterations) {
                    return Err(ClientError::Iterations(first.iterations));
                }
                let transcript = format!("{bare},{text}");
                Ok(Some(self.prove(hash, &password, &first, &transcript)))
            }
            State::SentProof { server_final } => {
                // Extensions may follow the signature.
                let signature = challenge.split(|&it| it == b',').next().unwrap_or_default();
                if signature.ct_eq(server_final.as_bytes()).into() {
                    Ok(None)
                } else {
                    Err(ClientError::WrongSignature)
                }
            }
        }
    }

    fn prove(
        &mut self,
        hash: Hash,
        password: &Secret,
        first: &ServerFirst<'_>,
        transcript: &str,
    ) -> Vec<u8> {
        let header = BASE64_STANDARD.encode(scram::GS2_HEADER);
        let without_proof = format!("c={header},r={}", first.nonce);
        let transcript = format!("{transcript},{without_proof}");
        let salted = scram::salted_password(hash, password.expose(), &first.salt, first.iterations);
        let credential = Credential::of_salted_password(hash, &salted, &[], first.iterations);
        self.0 = State::SentProof {
            server_final: credential.server_final(hash, &transcript),
        };
        let proof = BASE64_STANDARD.encode(scram::proof(hash, &salted, &transcript));
        format!("{without_proof},p={proof}").into_bytes()
    }
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientExchange")
    }
}
