//! The PLAIN mechanism (RFC 4616).

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq as _;
use types::CollectMap;

use crate::jaas;
use crate::reason::Reason;

/// The users who may authenticate with PLAIN.
///
/// It keeps digests, so the time of a comparison does not depend on the length of a password.
#[derive(Clone, Default)]
pub struct Users(BTreeMap<String, Digest>);

impl Users {
    /// Collects the `user_NAME="password"` options of a JAAS entry.
    pub fn of(entry: &jaas::Entry) -> Self {
        let users = entry.options.iter().filter_map(|(option, password)| {
            let name = option.strip_prefix("user_")?;
            Some((name.to_owned(), digest_of(password.expose())))
        });
        Self(users.collect_map())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks a password. An empty name or password is never accepted.
    pub fn verify(&self, user: &str, password: &str) -> Result<(), Reason> {
        let given = digest_of(password);
        let known = self.0.get(user).filter(|_| !user.is_empty());
        let is_equal = given.as_ref().ct_eq(known.unwrap_or(&given).as_ref());
        match known {
            None => Err(Reason::UnknownUser),
            Some(_) if is_equal.into() && !password.is_empty() => Ok(()),
            Some(_) => Err(Reason::WrongPassword),
        }
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn digest_of(password: &str) -> Digest {
    digest(&SHA256, password.as_bytes())
}

/// The client's only message.
pub(crate) struct Message<'a> {
    pub(crate) authorization_id: &'a str,
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
}

impl<'a> Message<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let mut fields = str::from_utf8(message).ok()?.split('\0');
        let message = Self {
            authorization_id: fields.next()?,
            user: fields.next()?,
            password: fields.next()?,
        };
        fields.next().is_none().then_some(message)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let fields = [self.authorization_id, self.user, self.password];
        fields.join("\0").into_bytes()
    }
}
