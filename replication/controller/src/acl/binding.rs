//! One ACL, and the conditions under which it is valid.

use std::fmt;
use std::net::IpAddr;

use super::kinds::{Operation, PatternType, Permission, ResourceType};

/// The literal name, user name or host that matches all others.
pub const WILDCARD: &str = "*";

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The maximum length of the resource name, the principal and the host, in bytes.
const TEXT_LENGTH_MAX: usize = 1_024;

/// A rule that allows or denies an operation on some resources, for a principal at a host.
///
/// The order of the fields is the sort order that [`super::Acls`] relies on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    /// The resource name, a prefix of it, or the literal [`WILDCARD`].
    pub name: String,
    /// `TYPE:NAME`. Only the type `User` matches clients.
    pub principal: String,
    pub host: Host,
    pub operation: Operation,
    pub permission: Permission,
}

/// The reason why an ACL cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclRefusal {
    #[error("the resource name is empty")]
    EmptyName,
    #[error("the name of the cluster resource must be {CLUSTER_NAME}")]
    ClusterName,
    #[error("the principal must have the form TYPE:NAME, such as User:alice")]
    Principal,
    #[error("the {field} has {length} bytes; the maximum is {TEXT_LENGTH_MAX}")]
    TooLong { field: &'static str, length: usize },
}

impl Acl {
    /// Checks that the ACL can be stored.
    pub fn check(&self) -> Result<(), AclRefusal> {
        if self.resource_type == ResourceType::Cluster && self.name != CLUSTER_NAME {
            return Err(AclRefusal::ClusterName);
        }
        if self.name.is_empty() {
            return Err(AclRefusal::EmptyName);
        }
        if !self.principal.contains(':') {
            return Err(AclRefusal::Principal);
        }
        let lengths = [
            ("resource name", self.name.len()),
            ("principal", self.principal.len()),
            ("host", self.host.text.len()),
        ];
        match lengths
            .into_iter()
            .find(|&(_, length)| length > TEXT_LENGTH_MAX)
        {
            Some((field, length)) => Err(AclRefusal::TooLong { field, length }),
            None => Ok(()),
        }
    }

    /// Returns whether the ACL's pattern matches a resource of its type.
    pub fn matches_name(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }
}

/// Formats the ACL as a phrase. The names come from a client and are not escaped.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource_type,
            pattern_type,
            name,
            principal,
            host,
            operation,
            permission,
        } = self;
        let host = host.as_str();
        write!(
            f,
            "{permission} {principal} from {host} to {operation} {resource_type}:{pattern_type}:{name}"
        )
    }
}

/// The host of an ACL, which keeps the spelling that it was created with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host {
    pub(super) clients: Clients,
    text: String,
}

/// The clients that a host matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Clients {
    All,
    At(IpAddr),
    /// Kafka accepts any text as a host, but never resolves names.
    None,
}

impl Host {
    pub fn new(text: &str) -> Self {
        let clients = match text.parse::<IpAddr>() {
            Ok(address) => Clients::At(address.to_canonical()),
            Err(_) if text == WILDCARD => Clients::All,
            Err(_) => Clients::None,
        };
        let text = text.to_owned();
        Self { clients, text }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the host is an IP address or the wildcard. Any other text matches no client.
    pub fn can_match(&self) -> bool {
        self.clients != Clients::None
    }
}
