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

const DOWNGRADE: &str =
    "set listener.downgrade.enable=true (in the Helm chart, allowWeakerSecurity)";

const CERTIFICATES_ON: &str = "client certificates on ";

/// Stands for a listener without mapping rules among the protections of a node that has some.
const NO_RULES_ON: &str = "no mapping rules on ";
const RULES_ON: &str = "principal mapping rules on ";

/// Something that keeps clients out. Its text is what data directories and the metadata record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    Authorizer,
    /// A listener with TLS or SASL.
    SecuredListener,
    /// A listener with TLS. It counts only if downgrades are disabled.
    Tls,
    /// A listener with SASL.
    Login,
    /// The listener of this name requires client certificates.
    ClientCertificates(String),
    /// The listener of this name has rules for the subjects of certificates, which can reject some.
    MappingRules(String),
    NoDeletion,
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authorizer => f.write_str("an authorizer"),
            Self::SecuredListener => f.write_str("TLS or SASL"),
            Self::Tls => f.write_str("TLS"),
            Self::Login => f.write_str("SASL logins"),
            Self::MappingRules(listener) => write!(f, "{RULES_ON}{listener}"),
            Self::ClientCertificates(listener) => write!(f, "{CERTIFICATES_ON}{listener}"),
            Self::NoDeletion => f.write_str("delete.topic.enable=false"),
        }
    }
}

impl Protection {
    /// Parses the text of [`NodeConfig::protections`], and skips what a later release may add.
    fn list(text: &str) -> impl Iterator<Item = Self> {
        text.split(',').map(str::trim).filter_map(|item| {
            let listener = |prefix| item.strip_prefix(prefix).map(str::to_owned);
            let others = [
                Self::Authorizer,
                Self::SecuredListener,
                Self::Tls,
                Self::Login,
                Self::NoDeletion,
            ];
            (listener(CERTIFICATES_ON).map(Self::ClientCertificates))
                .or_else(|| listener(RULES_ON).map(Self::MappingRules))
                .or_else(|| others.into_iter().find(|it| it.to_string() == item))
        })
    }

    /// Explains why a node does not start without this protection, which `holder` has or had.
    fn refusal(&self, config: &NodeConfig, holder: &str) -> String {
        let waiver = match self {
            Self::Authorizer => "set authorizer.class.name=\"\" in the file or with --set",
            Self::Login | Self::ClientCertificates(_) if !config.may_downgrade => DOWNGRADE,
            Self::Tls => DOWNGRADE,
            Self::SecuredListener => "write PLAINTEXT:// before the address in listen",
            Self::Login | Self::ClientCertificates(_) => {
                "set listener.name.NAME.ssl.client.auth=none"
            }
            Self::MappingRules(_) => "set ssl.principal.mapping.rules=DEFAULT",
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
            (Protection::Tls, self.security.has_tls_listener()),
            (Protection::Login, self.has_sasl_listener()),
            (Protection::NoDeletion, !self.deletes_topics),
        ];
        let general = general
            .into_iter()
            .filter_map(|(it, has)| has.then_some(it));
        let listeners = self.listeners_with_certificates();
        let listeners = listeners.map(|it| Protection::ClientCertificates(it.name.clone()));
        let mapped = self.security.mapping_rules();
        let mapped = mapped.filter(|it| it.1.is_some_and(|rules| rules.trim() != "DEFAULT"));
        let mapped = mapped.map(|it| Protection::MappingRules(it.0.to_owned()));
        let all = general.chain(listeners).chain(mapped);
        let mut all: Vec<String> = all.map(|it| it.to_string()).collect();
        if all.iter().any(|it| it.starts_with(RULES_ON)) {
            let without = self.security.mapping_rules();
            let without = without.filter(|it| it.1.is_none_or(|rules| rules.trim() == "DEFAULT"));
            all.extend(without.map(|it| format!("{NO_RULES_ON}{}", it.0)));
        }
        let is_off = !self.has_authorizer() && !self.omits(&Protection::Authorizer);
        all.extend(is_off.then(|| ACLS_OFF.to_owned()));
        all.join(",")
    }

    /// Fails if the configuration leaves out one of the [`Self::protections`] of its last run.
    pub fn check_last_run(&self, protections: &str) -> Result<(), String> {
        let lost = Protection::list(protections).find(|it| self.has_lost(it, protections));
        lost.map_or(
            Ok(()),
            |it| Err(it.refusal(self, "this node last ran with")),
        )
    }

    /// Fails if the configuration leaves out a protection of the nodes that this one has joined. The
    /// node may have started before it could see them.
    pub fn check_expected(&self, image: &Image) -> Result<(), String> {
        let expected = image.expected_protections(self.node_id);
        let Some(expected) = expected.filter(|_| self.is_broker()) else {
            return Ok(());
        };
        let others = image.brokers().filter(|it| it.0 != self.node_id);
        let all = Vec::from_iter(others.map(|it| image.reported_protections(it.0))).join(",");
        self.check_against(expected, &all, "other nodes have")
    }

    /// Deletions are exempt, because [`Self::may_delete_topics`] covers them.
    fn check_against(&self, protections: &str, all: &str, holder: &str) -> Result<(), String> {
        let mut theirs = Protection::list(protections);
        let lost = theirs.find(|it| *it != Protection::NoDeletion && self.has_lost(it, all));
        lost.map_or(Ok(()), |it| Err(it.refusal(self, holder)))
    }

    /// Fails if the configuration leaves out a protection that the cluster expects of this node.
    ///
    /// A new node is held to all others. A member is not, because a protection is turned on node by
    /// node.
    pub fn check_cluster(&self, image: &Image) -> Result<(), String> {
        if image.broker(self.node_id).is_some() {
            self.check_last_run(image.reported_protections(self.node_id))?;
            return self.check_expected(image);
        }
        for (node, _) in image.brokers() {
            let holder = format!("node {node} of the cluster has");
            let theirs = image.reported_protections(node);
            self.check_against(theirs, theirs, &holder)?;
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

    fn has_listener(&self, name: &str) -> bool {
        self.security.listeners().iter().any(|it| it.name == name)
    }

    fn has_sasl_listener(&self) -> bool {
        (self.security.listeners().iter()).any(|it| it.protocol.has_sasl())
    }

    fn listeners_with_certificates(&self) -> impl Iterator<Item = &ListenerSecurity> {
        let listeners = self.security.listeners().iter();
        listeners.filter(|it| self.security.client_auth(it) == ClientAuth::Required)
    }

    /// Like [`Self::omits`], but follows mapping rules to a listener that may have been renamed. That is
    /// any listener which `all` protections of the holders do not show to be without rules.
    fn has_lost(&self, protection: &Protection, all: &str) -> bool {
        let has = |prefix, name| {
            all.split(',')
                .any(|it| it.strip_prefix(prefix) == Some(name))
        };
        let is_known = |name| has(NO_RULES_ON, name) && !has(RULES_ON, name);
        let is_gone = matches!(protection, Protection::MappingRules(it) if !self.has_listener(it));
        let mut listeners = self.security.mapping_rules();
        self.omits(protection)
            || is_gone && self.is_broker() && listeners.any(|it| it.1.is_none() && !is_known(it.0))
    }

    /// Returns whether the node lacks a protection, and no setting says that it should.
    pub(super) fn omits(&self, protection: &Protection) -> bool {
        match protection {
            Protection::Authorizer => self.given(AUTHORIZER).is_none(),
            Protection::SecuredListener => self.has_implied_plaintext(),
            Protection::Tls => {
                self.is_broker() && !self.may_downgrade && !self.security.has_tls_listener()
            }
            Protection::Login => {
                let admits_anyone = |it| self.security.client_auth(it) == ClientAuth::Requested;
                let is_waived = self.given("listener.downgrade.enable").is_some();
                let is_unintended = !self.may_downgrade
                    || self.security.undecided_listeners().next().is_some()
                    || !is_waived && self.security.listeners().iter().any(admits_anyone);
                self.is_broker() && !self.has_sasl_listener() && is_unintended
            }
            Protection::MappingRules(name) => {
                self.is_broker() && self.security.mapping_rules().any(|it| it == (name, None))
            }
            Protection::ClientCertificates(name) if !self.may_downgrade => {
                let is_gone = !self.has_listener(name);
                let is_kept = |it: &ListenerSecurity| it.name == *name || is_gone;
                let mut listeners = self.security.listeners().iter();
                let is_replaced = is_gone && listeners.all(|it| it.protocol.has_sasl());
                self.is_broker() && !self.listeners_with_certificates().any(is_kept) && !is_replaced
            }
            Protection::ClientCertificates(name) => {
                // A listener may have been renamed together with its protocol.
                let is_renamed =
                    !self.has_listener(name) && self.listeners_with_certificates().next().is_none();
                let mut undecided = self.security.undecided_listeners();
                self.is_broker()
                    && undecided.any(|it| it.name == *name || is_renamed && !it.protocol.has_sasl())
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
