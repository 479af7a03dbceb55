//! SCRAM credentials as the metadata stores them (RFC 5802). They verify a password, but do not
//! reveal it.

use std::fmt;
use std::ops::RangeInclusive;

/// The maximum number of users with credentials. It also limits the changes in one request.
pub const USERS_MAX: usize = 10_000;

/// The iteration counts that Kafka accepts.
pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// The maximum length of a user name and of a salt, in bytes.
const LENGTH_MAX: usize = 1_024;

/// The hash function of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn from_wire(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.wire() == code)
    }

    /// Returns the protocol code, which is also the stored form.
    pub fn wire(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the length of the stored key and of the server key, in bytes.
    pub fn key_length(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

/// What the server knows about one password. The keys allow offline guessing, so they are never
/// printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Sets or deletes one credential of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialChange {
    pub user: String,
    pub mechanism: ScramMechanism,
    /// `None` deletes the credential.
    pub credential: Option<ScramCredential>,
}

/// The reason why a credential cannot be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialRefusal {
    #[error("the user name must have from 1 to {LENGTH_MAX} bytes")]
    User,
    #[error("the salt must have at most {LENGTH_MAX} bytes")]
    Salt,
    #[error("the number of iterations must be from {} to {}", ITERATIONS.start(), ITERATIONS.end())]
    Iterations,
    #[error("a key does not have the length of the mechanism's hash")]
    Key,
}

impl CredentialChange {
    /// Checks that the change can be stored.
    pub fn check(&self) -> Result<(), CredentialRefusal> {
        if !(1..=LENGTH_MAX).contains(&self.user.len()) {
            return Err(CredentialRefusal::User);
        }
        let Some(credential) = &self.credential else {
            return Ok(());
        };
        if credential.salt.len() > LENGTH_MAX {
            return Err(CredentialRefusal::Salt);
        }
        if !ITERATIONS.contains(&credential.iterations) {
            return Err(CredentialRefusal::Iterations);
        }
        let length = self.mechanism.key_length();
        if credential.stored_key.len() != length || credential.server_key.len() != length {
            return Err(CredentialRefusal::Key);
        }
        Ok(())
    }
}
