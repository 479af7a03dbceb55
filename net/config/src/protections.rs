//! The protections of a node, and whether one that is missing was turned off or only left out. A
//! line that was left out must never open a node.

use controller::Image;
use tls::ClientAuth;

use super::address::PLAINTEXT;
use super::error::NodeConfigError;
use super::node::NodeConfig;
use super::security::{ListenerSecurity, Protocol};

pub(super) const AUTHORIZER: &str = "authorizer.class.name";

/// The switches that refuse something if they are false.
pub(super) const SWITCHES: [&str; 2] = ["auto.create.topics.enable", "delete.topic.enable"];

/// Something that keeps clients out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    Authorizer,
    /// A listener with TLS or SASL.
    SecuredListener,
    /// A listener that requires client certificates.
    ClientCertificates,
}

impl Protection {
    pub const ALL: [Self; 3] = [
        Self::Authorizer,
        Self::SecuredListener,
        Self::ClientCertificates,
    ];

    /// Returns the name under which a data directory records the protection.
    pub fn name(self) -> &'static str {
        match self {
            Self::Authorizer => "an authorizer",
            Self::SecuredListener => "TLS or SASL",
            Self::ClientCertificates => "client certificates",
        }
    }

    /// Says how to turn the protection off.
    pub fn waiver(self) -> &'static str {
        match self {
            Self::Authorizer => "set authorizer.class.name=\"\"",
            Self::SecuredListener => "write PLAINTEXT:// before the address in listen",
            Self::ClientCertificates => "set listener.name.NAME.ssl.client.auth=none",
        }
    }
}

impl NodeConfig {
    /// Returns whether this node would ignore its cluster's ACLs without having been told to.
    pub fn overlooks_acls(&self, image: &Image) -> bool {
        !image.acls().is_empty() && self.omits(Protection::Authorizer)
    }

    /// Returns whether a listener is plaintext only because nothing names its protocol.
    pub fn has_implied_plaintext(&self) -> bool {
        let is_implied = |it: &ListenerSecurity| {
            // Kafka's stock map has an entry for PLAINTEXT, which therefore decides nothing.
            let is_chosen = if it.name == PLAINTEXT {
                self.names_listeners
            } else {
                self.security.is_mapped(&it.name)
            };
            it.protocol == Protocol::Plaintext && !is_chosen
        };
        self.is_broker() && self.security.listeners().iter().any(is_implied)
    }

    pub fn has(&self, protection: Protection) -> bool {
        let security = &self.security;
        let mut listeners = security.listeners().iter();
        match protection {
            Protection::Authorizer => self.has_authorizer(),
            Protection::SecuredListener => listeners.any(|it| it.protocol != Protocol::Plaintext),
            Protection::ClientCertificates => {
                listeners.any(|it| security.client_auth(it) == ClientAuth::Required)
            }
        }
    }

    /// Returns whether the node lacks a protection, and no setting says that it should.
    pub fn omits(&self, protection: Protection) -> bool {
        !self.has(protection)
            && match protection {
                Protection::Authorizer => self.given(AUTHORIZER).is_none(),
                Protection::SecuredListener => self.has_implied_plaintext(),
                Protection::ClientCertificates => {
                    self.security.undecided_listeners().next().is_some()
                }
            }
    }

    /// Fails if a setting relies on a protection that was left out. `promised` is a key that has no
    /// purpose without TLS or SASL.
    pub(super) fn check_omissions(
        &self,
        promised: Option<&'static str>,
    ) -> Result<(), NodeConfigError> {
        // A listener with another name and no protocol has been refused already.
        if self.has_implied_plaintext() {
            let neighbour = self
                .has(Protection::SecuredListener)
                .then_some("a listener with TLS or SASL");
            if let Some(key) = promised.or(neighbour) {
                return Err(NodeConfigError::Unnamed { key });
            }
        }
        let restrictions = [
            (
                "super.users",
                self.super_users
                    .as_ref()
                    .is_some_and(|it| !it.trim().is_empty()),
            ),
            ("allow.everyone.if.no.acl.found", !self.allows_without_acls),
        ];
        let mut restrictions = restrictions.into_iter();
        match restrictions.find(|&(key, restricts)| restricts && self.given(key).is_some()) {
            Some((key, _)) if self.omits(Protection::Authorizer) => {
                Err(NodeConfigError::NoAuthorizer { key })
            }
            _ => Ok(()),
        }
    }
}
