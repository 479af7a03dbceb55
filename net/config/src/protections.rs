//! The protections of a node, and whether one that is missing was turned off or only left out. A
//! line that was left out must never open a node.

use std::fmt;

use controller::Image;
use tls::ClientAuth;
use types::NodeId;

use super::address::PLAINTEXT;
use super::error::NodeConfigError;
use super::node::NodeConfig;
use super::security::{ListenerSecurity, Protocol};

pub(super) const AUTHORIZER: &str = "authorizer.class.name";

/// The switches that refuse something if they are false.
pub(super) const SWITCHES: [&str; 2] = ["auto.create.topics.enable", "delete.topic.enable"];

/// Stands among the protections of a node whose authorizer is explicitly empty.
const ACLS_OFF: &str = "ACLs turned off";

const CERTIFICATES_ON: &str = "client certificates on ";

/// Something that keeps clients out. Its text is what data directories and the metadata record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    Authorizer,
    /// A listener with TLS or SASL.
    SecuredListener,
    /// The listener of this name requires client certificates.
    ClientCertificates(String),
    NoDeletion,
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authorizer => f.write_str("an authorizer"),
            Self::SecuredListener => f.write_str("TLS or SASL"),
            Self::ClientCertificates(listener) => write!(f, "{CERTIFICATES_ON}{listener}"),
            Self::NoDeletion => f.write_str("delete.topic.enable=false"),
        }
    }
}

impl Protection {
    /// Parses the text of [`NodeConfig::protections`], and skips what a later release may add.
    fn list(text: &str) -> impl Iterator<Item = Self> {
        text.split(',').map(str::trim).filter_map(|item| {
            let listener = item.strip_prefix(CERTIFICATES_ON).map(str::to_owned);
            let mut others =
                [Self::Authorizer, Self::SecuredListener, Self::NoDeletion].into_iter();
            (listener.map(Self::ClientCertificates))
                .or_else(|| others.find(|it| it.to_string() == item))
        })
    }

    /// Explains why a node does not start without this protection, which `holder` has or had.
    fn refusal(&self, holder: &str) -> String {
        let waiver = match self {
            Self::Authorizer => "set authorizer.class.name=\"\"",
            Self::SecuredListener => "write PLAINTEXT:// before the address in listen",
            Self::ClientCertificates(_) => "set listener.name.NAME.ssl.client.auth=none",
            Self::NoDeletion => "set delete.topic.enable=true",
        };
        format!(
            "{holder} {self}, which this node's configuration lacks: add the settings, or {waiver} to run without"
        )
    }
}

/// Returns a running node that would stop serving at the cluster's first ACL. A node of release 0.8.0
/// reports nothing, and goes on.
pub fn node_without_authorizer(image: &Image) -> Option<NodeId> {
    let has_decided = |node| {
        let reported = image.reported_protections(node);
        reported.contains(ACLS_OFF)
            || Protection::list(reported).any(|it| it == Protection::Authorizer)
    };
    let running = image.brokers().filter(|(_, it)| !it.is_fenced);
    running
        .map(|(node, _)| node)
        .find(|&node| image.has_reported(node) && !has_decided(node))
}

impl NodeConfig {
    /// Returns whether this node would ignore its cluster's ACLs without having been told to.
    pub fn overlooks_acls(&self, image: &Image) -> bool {
        !image.acls().is_empty() && self.omits(&Protection::Authorizer)
    }

    /// Returns the protections of this node, separated by commas.
    pub fn protections(&self) -> String {
        let general = [
            (Protection::Authorizer, self.has_authorizer()),
            (Protection::SecuredListener, self.has_secured_listener()),
            (Protection::NoDeletion, !self.deletes_topics),
        ];
        let general = general
            .into_iter()
            .filter_map(|(it, has)| has.then_some(it));
        let listeners = self.listeners_with_certificates();
        let listeners = listeners.map(|it| Protection::ClientCertificates(it.name.clone()));
        let mut all: Vec<String> = general.chain(listeners).map(|it| it.to_string()).collect();
        let is_off = !self.has_authorizer() && !self.omits(&Protection::Authorizer);
        all.extend(is_off.then(|| ACLS_OFF.to_owned()));
        all.join(",")
    }

    /// Fails if the configuration leaves out one of the [`Self::protections`] of its last run.
    pub fn check_last_run(&self, protections: &str) -> Result<(), String> {
        let lost = Protection::list(protections).find(|it| self.omits(it));
        lost.map_or(Ok(()), |it| Err(it.refusal("this node last ran with")))
    }

    /// Fails if the configuration leaves out a protection that the cluster expects of this node.
    ///
    /// A member is held only to its own last run, because a protection is turned on node by node. A
    /// new node is held to all others, except for deletions, which [`Self::may_delete_topics`] covers.
    pub fn check_cluster(&self, image: &Image) -> Result<(), String> {
        if image.broker(self.node_id).is_some() {
            return self.check_last_run(image.reported_protections(self.node_id));
        }
        for (node, _) in image.brokers() {
            let mut theirs = Protection::list(image.reported_protections(node));
            if let Some(lost) = theirs.find(|it| *it != Protection::NoDeletion && self.omits(it)) {
                return Err(lost.refusal(&format!("node {node} of the cluster has")));
            }
        }
        Ok(())
    }

    /// Returns `delete.topic.enable`. If that is not set, any other node can disable deletions.
    pub fn may_delete_topics(&self, image: &Image) -> bool {
        let disables = |node| {
            Protection::list(image.reported_protections(node))
                .any(|it| it == Protection::NoDeletion)
        };
        if self.omits(&Protection::NoDeletion) {
            !image.brokers().any(|(node, _)| disables(node))
        } else {
            self.deletes_topics
        }
    }

    /// Returns whether a listener is plaintext only because nothing names its protocol.
    fn has_implied_plaintext(&self) -> bool {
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

    fn has_secured_listener(&self) -> bool {
        let mut listeners = self.security.listeners().iter();
        listeners.any(|it| it.protocol != Protocol::Plaintext)
    }

    fn listeners_with_certificates(&self) -> impl Iterator<Item = &ListenerSecurity> {
        let listeners = self.security.listeners().iter();
        listeners.filter(|it| self.security.client_auth(it) == ClientAuth::Required)
    }

    /// Returns whether the node lacks a protection, and no setting says that it should.
    pub(super) fn omits(&self, protection: &Protection) -> bool {
        match protection {
            Protection::Authorizer => self.given(AUTHORIZER).is_none(),
            Protection::SecuredListener => self.has_implied_plaintext(),
            Protection::ClientCertificates(name) => {
                // A listener may have been renamed together with its protocol.
                let is_renamed = !self.security.listeners().iter().any(|it| it.name == *name)
                    && self.listeners_with_certificates().next().is_none();
                let mut undecided = self.security.undecided_listeners();
                self.is_broker() && undecided.any(|it| is_renamed || it.name == *name)
            }
            Protection::NoDeletion => self.given("delete.topic.enable").is_none(),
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
                .has_secured_listener()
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
            Some((key, _)) if self.omits(&Protection::Authorizer) => {
                Err(NodeConfigError::NoAuthorizer { key })
            }
            _ => Ok(()),
        }
    }
}
