//! The identity of a client, and the secrets that prove it.

use std::fmt;
use std::sync::Arc;

/// The user that a connection acts as. It is cheap to clone.
///
/// The name comes from a client, so it must be escaped before it is logged.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal(Option<Arc<str>>);

impl Principal {
    /// The principal of a client that has not authenticated.
    pub const ANONYMOUS: Self = Self(None);

    const ANONYMOUS_NAME: &str = "ANONYMOUS";

    /// Returns the principal `User:name`.
    pub fn user(name: &str) -> Self {
        Self((name != Self::ANONYMOUS_NAME).then(|| name.into()))
    }

    pub fn is_anonymous(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the name without the `User:` prefix.
    pub fn name(&self) -> &str {
        self.0.as_deref().unwrap_or(Self::ANONYMOUS_NAME)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name())
    }
}

/// A password, key or token. It cannot be printed by accident.
///
/// Equality is for comparing configurations. It does not take constant time, so it must not be used
/// to check a login.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_anonymous_principal_has_one_representation() {
        assert_eq!(Principal::user("ANONYMOUS"), Principal::ANONYMOUS);
        assert_eq!(Principal::ANONYMOUS.to_string(), "User:ANONYMOUS");
        assert_eq!(Principal::user("alice").to_string(), "User:alice");
    }

    #[test]
    fn a_secret_is_not_printed() {
        assert_eq!(format!("{:?}", Secret::new("hunter2")), "[hidden]");
    }
}
