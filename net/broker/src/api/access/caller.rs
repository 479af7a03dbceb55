//! The client behind a request, in a form that can go to another shard or node.

use std::net::{IpAddr, Ipv4Addr};

use bytes::Bytes;
use config::{NodeConfig, is_internal};
use controller::Image;
use controller::acl::{Operation, Ruling, Subject};
use controller::image::LEVEL_FEATURE;
use server::Session;
use types::Principal;
use wire::Message as _;
use wire::api::ApiKey;
use wire::cluster::calls::Forward;
use wire::messages::{create_topics, update_features};

use super::on::Resource;
use super::op::Op;
use crate::mutants::{self, Mutant};

/// A client's status according to the settings of the node that it is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// The client is a super user, or the node has no authorizer.
    Trusted,
    /// The ACLs decide.
    Checked { allows_without_acls: bool },
}

/// A client's principal and address, and whether it is trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    pub(crate) address: IpAddr,
    pub(super) trust: Trust,
}

impl Caller {
    /// The node itself. No client has its address.
    pub(crate) const NODE: Self = Self {
        principal: Principal::ANONYMOUS,
        address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        trust: Trust::Trusted,
    };

    /// The version in which every release sends its own CreateTopics. It is the last one whose
    /// response does not list the configs of each topic.
    pub(crate) const CREATE_TOPICS_VERSION: i16 = 4;

    /// The version in which every release sends its own UpdateFeatures.
    pub(crate) const UPDATE_FEATURES_VERSION: i16 = 1;

    /// Describes a client of this node.
    pub(crate) fn of(config: &NodeConfig, principal: Principal, address: IpAddr) -> Self {
        let trust = if !config.has_authorizer() || is_super_user(config, &principal) {
            Trust::Trusted
        } else {
            Trust::Checked {
                allows_without_acls: config.allows_without_acls,
            }
        };
        Self {
            principal,
            address: address.to_canonical(),
            trust,
        }
    }

    /// Describes the client of a connection to this node.
    pub(crate) fn of_session(config: &NodeConfig, session: &Session) -> Self {
        Self::of(config, session.principal().clone(), session.peer().ip())
    }

    /// Describes the client of a request that another node has forwarded.
    ///
    /// A node with an authorizer believes the sender about who the client is, but not about what it
    /// may do. Version 0 does not say who it is, so its clients are anonymous.
    pub(crate) fn of_forwarded(config: &NodeConfig, request: &Forward) -> Self {
        let address = request.address.parse().unwrap_or(Self::NODE.address);
        let principal = if request.is_trusted || request.is_checked {
            Principal::user(&request.principal)
        } else {
            Principal::ANONYMOUS
        };
        let mut caller = Self::of(config, principal, address);
        let is_node = request.is_trusted
            && (&caller.principal, address) == (&Self::NODE.principal, Self::NODE.address)
            && is_sent_by_nodes(config, request);
        if is_node || mutants::is_on(Mutant::ForwardedClientTrusted) {
            caller.trust = Trust::Trusted;
        } else if request.is_checked && !config.has_authorizer() {
            // Forwarding must not be a way around the sender's ACLs either.
            caller.trust = Trust::Checked {
                allows_without_acls: request.allows_without_acls,
            };
        }
        caller
    }

    /// Returns the text under which a config names this client.
    pub(crate) fn to_stored(&self) -> String {
        format!("User:{}@{}", self.principal.name(), self.address)
    }

    /// Describes the client that [`Self::to_stored`] has named, by this node's settings.
    pub(crate) fn of_stored(config: &NodeConfig, text: &str) -> Option<Self> {
        let (name, address) = text.strip_prefix("User:")?.rsplit_once('@')?;
        Some(Self::of(
            config,
            Principal::user(name),
            address.parse().ok()?,
        ))
    }

    /// Wraps a request of this client for another node.
    pub(crate) fn forward(
        &self,
        key: ApiKey,
        version: i16,
        client_id: &str,
        body: Bytes,
    ) -> Forward {
        Forward {
            api_key: key.wire(),
            api_version: version,
            client_id: client_id.to_owned(),
            body,
            principal: self.principal.name().to_owned(),
            address: self.address.to_string(),
            is_trusted: self.is_trusted(),
            is_checked: !self.is_trusted(),
            allows_without_acls: self.trust
                == Trust::Checked {
                    allows_without_acls: true,
                },
        }
    }

    /// Returns whether every request of this client is allowed.
    pub(crate) fn is_trusted(&self) -> bool {
        self.trust == Trust::Trusted
    }

    /// Returns whether an operation is allowed. A refusal is not audited.
    pub(crate) fn permits<O: Op>(&self, image: &Image, _: O, resource: impl Resource) -> bool {
        self.is_trusted() || self.accepts(self.ruling(image, O::OPERATION, resource))
    }

    pub(super) fn ruling<'a, R: Resource>(
        &self,
        image: &'a Image,
        operation: Operation,
        resource: R,
    ) -> Ruling<'a> {
        image
            .acls()
            .decide(self.subject(), operation, (R::TYPE, resource.name()))
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        Subject {
            user: self.principal.name(),
            address: self.address,
        }
    }

    /// Returns whether a ruling lets this client proceed.
    pub(super) fn accepts(&self, ruling: Ruling<'_>) -> bool {
        match (self.trust, ruling) {
            (Trust::Trusted, _) | (_, Ruling::Allowed(_)) => true,
            (
                Trust::Checked {
                    allows_without_acls,
                },
                Ruling::NoAcls,
            ) => allows_without_acls,
            (_, Ruling::Denied(_) | Ruling::NotAllowed) => false,
        }
    }
}

/// Returns whether nodes send such a request on their own behalf. An older release without an
/// authorizer forwards the requests of its anonymous clients as [`Caller::NODE`] too, so only what
/// a client can also cause indirectly is allowed.
fn is_sent_by_nodes(config: &NodeConfig, request: &Forward) -> bool {
    let (body, version) = (&request.body, request.api_version);
    let is_automatic = |topic: &create_topics::Topic| {
        let configs =
            (topic.configs.iter()).map(|it| (&*it.name, it.value.as_deref().unwrap_or("")));
        let is_for_dead_letters =
            configs.eq(config::dead_letters::NEW_TOPIC_CONFIGS.iter().copied());
        topic.assignments.is_empty()
            && (topic.configs.is_empty() || is_internal(&topic.name) || is_for_dead_letters)
    };
    let is_upgrade = |update: &update_features::Update| {
        update.feature == LEVEL_FEATURE && update.upgrade_type == update_features::UPGRADE
    };
    match (ApiKey::from_wire(request.api_key), &*request.client_id) {
        (Some(ApiKey::CreateTopics), "") if version == Caller::CREATE_TOPICS_VERSION => {
            let body = create_topics::Request::decode(body, version);
            body.is_ok_and(|it| it.topics.iter().all(is_automatic))
        }
        (Some(ApiKey::UpdateFeatures), "") if version == Caller::UPDATE_FEATURES_VERSION => {
            let body = update_features::Request::decode(body, version);
            config.auto_finalizes && body.is_ok_and(|it| it.feature_updates.iter().all(is_upgrade))
        }
        (Some(ApiKey::ListOffsets), "metrics") => true,
        _ => false,
    }
}

fn is_super_user(config: &NodeConfig, principal: &Principal) -> bool {
    let mut listed = config.super_users.iter().flat_map(|it| it.split(';'));
    listed.any(|it| it.trim().strip_prefix("User:") == Some(principal.name()))
}

#[cfg(test)]
mod tests {
    use wire::cluster::{decode, encode};

    use super::*;

    const ON: &str =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    fn caller(settings: &[&str], name: &str) -> Caller {
        let config = NodeConfig::parse("", settings).unwrap();
        Caller::of(&config, Principal::user(name), [10, 0, 0, 7].into())
    }

    /// Returns the caller as a node with an authorizer and no super users sees it.
    fn forwarded(caller: &Caller, version: i16) -> Option<Caller> {
        let body = create_topics::Request::default().encode(4).unwrap();
        let request = caller.forward(ApiKey::CreateTopics, 4, "", body.into_bytes());
        let bytes = encode(&request, version).ok()?.into_bytes();
        let (request, _) = decode(&bytes, version).unwrap();
        Some(Caller::of_forwarded(
            &NodeConfig::parse("", &[ON]).unwrap(),
            &request,
        ))
    }

    #[test]
    fn super_users_are_separated_by_semicolons_and_match_exactly() {
        let settings = [ON, "super.users=User:admin; User:CN=a,O=b;Group:ops;User:*"];
        let is_super = |name| caller(&settings, name).is_trusted();
        assert!(is_super("admin") && is_super("CN=a,O=b"));
        assert!(!is_super("Admin") && !is_super("ops") && !is_super("ANONYMOUS"));
    }

    #[test]
    fn a_super_user_without_a_type_is_an_error() {
        let error = NodeConfig::parse("", &[ON, "super.users=User:a; admin;"]).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("\"admin\" is not a principal"), "{error}");
    }

    #[test]
    fn a_node_with_an_authorizer_ignores_what_the_sender_allows() {
        let open = [ON, "allow.everyone.if.no.acl.found=true"];
        for settings in [&[][..], &[ON], &open, &[ON, "super.users=User:alice"]] {
            for name in ["alice", "ANONYMOUS"] {
                let arrived = forwarded(&caller(settings, name), 1);
                assert_eq!(arrived, Some(caller(&[ON], name)));
            }
        }
    }

    #[test]
    fn a_node_without_an_authorizer_applies_the_acls_if_the_sender_does() {
        let (sent, config) = (caller(&[ON], "alice"), NodeConfig::default());
        let request = sent.forward(ApiKey::CreateTopics, 7, "", Bytes::new());
        assert_eq!(Caller::of_forwarded(&config, &request), sent);
    }

    #[test]
    fn a_node_is_trusted_only_with_the_requests_that_nodes_send() {
        assert_eq!(forwarded(&Caller::NODE, 1), Some(Caller::NODE));
        let config = NodeConfig::parse("", &[ON]).unwrap();
        for (key, client_id) in [
            (ApiKey::AlterUserScramCredentials, ""),
            (ApiKey::CreateTopics, "adminclient-1"),
            (ApiKey::Fetch, "riverrun-console"),
        ] {
            let request = Caller::NODE.forward(key, 0, client_id, Bytes::new());
            assert!(!Caller::of_forwarded(&config, &request).is_trusted());
        }
    }

    fn is_node_trusted(settings: &[&str], key: ApiKey, version: i16, body: Bytes) -> bool {
        let config = NodeConfig::parse("", settings).unwrap();
        let request = Caller::NODE.forward(key, version, "", body);
        Caller::of_forwarded(&config, &request).is_trusted()
    }

    #[test]
    fn a_node_is_trusted_only_with_the_topics_that_it_creates_automatically() {
        for (name, configs, assignments, version, want) in [
            ("a", 0, 0, 4, true),
            ("__consumer_offsets", 1, 0, 4, true),
            ("a", 1, 0, 4, false),
            ("a", 0, 1, 4, false),
            ("__consumer_offsets", 1, 1, 4, false),
            ("a", 0, 0, 7, false),
        ] {
            let topic = create_topics::Topic {
                name: name.to_owned(),
                configs: vec![create_topics::Config::default(); configs],
                assignments: vec![create_topics::Assignment::default(); assignments],
                ..Default::default()
            };
            let body = create_topics::Request {
                topics: vec![topic],
                ..Default::default()
            };
            let bytes = body.encode(version).unwrap().into_bytes();
            let is_trusted = is_node_trusted(&[ON], ApiKey::CreateTopics, version, bytes);
            assert_eq!(is_trusted, want, "version {version}: {body:?}");
        }
    }

    #[test]
    fn a_node_is_trusted_only_with_an_automatic_upgrade_of_the_level() {
        let (manual, upgrade) = (
            [ON, "features.auto.finalize=false"],
            update_features::UPGRADE,
        );
        for (settings, feature, upgrade_type, want) in [
            (&[ON][..], LEVEL_FEATURE, upgrade, true),
            (&manual, LEVEL_FEATURE, upgrade, false),
            (&[ON], LEVEL_FEATURE, upgrade + 1, false),
            (&[ON], "group.version", upgrade, false),
        ] {
            let body = update_features::Request {
                feature_updates: vec![update_features::Update {
                    feature: feature.to_owned(),
                    upgrade_type,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let bytes = body.encode(1).unwrap().into_bytes();
            let is_trusted = is_node_trusted(settings, ApiKey::UpdateFeatures, 1, bytes);
            assert_eq!(is_trusted, want, "{settings:?}: {body:?}");
        }
    }

    #[test]
    fn version_0_carries_only_trusted_requests_and_they_arrive_as_anonymous() {
        assert_eq!(forwarded(&caller(&[ON], "alice"), 0), None);
        let admin = caller(&[ON, "super.users=User:admin"], "admin");
        let arrived = forwarded(&admin, 0).unwrap();
        assert_eq!(arrived.principal, Principal::ANONYMOUS);
        assert!(!arrived.is_trusted());
    }
}
