//! Quota entities: users, client IDs and IP addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use types::limits::QUOTA_NAME_LENGTH_MAX;

/// The entity type of one part of a quota entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityKind {
    ClientId,
    /// A user principal. Without authentication, all clients are the same user.
    User,
    Ip,
}

impl EntityKind {
    const ALL: [Self; 3] = [Self::ClientId, Self::User, Self::Ip];

    /// Returns the name that the protocol uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    /// Parses the name that the protocol uses.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// The name in one part of a quota entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityName {
    /// Matches every name that has no quota of its own.
    Default,
    Named(String),
}

impl EntityName {
    /// Returns the name, or `None` for the default.
    pub fn as_named(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl From<Option<String>> for EntityName {
    /// Converts the protocol's nullable name, in which null means the default.
    fn from(name: Option<String>) -> Self {
        name.map_or(Self::Default, Self::Named)
    }
}

/// The entity's types and names in protocol form. A missing name means the default entity.
pub type EntityParts = BTreeMap<String, Option<String>>;

/// An entity that quotas can be set for. The variants are exactly the combinations that Kafka
/// supports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaEntity {
    /// All clients of a user.
    User(EntityName),
    /// All clients with the same client ID.
    ClientId(EntityName),
    /// All clients of a user that have the same client ID.
    UserClientId {
        user: EntityName,
        client_id: EntityName,
    },
    /// All connections from an IP address.
    Ip(EntityName),
}

/// An invalid quota entity. The messages match Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntityRefusal {
    #[error("Invalid empty client quota entity")]
    Empty,
    /// The request names the same entity, or the same quota of an entity, more than once.
    #[error("Ignoring duplicate entity ClientQuotaEntity(entries={{{}}})", listed(.parts))]
    Duplicate { parts: EntityParts },
    #[error("Unhandled client quota entity type: {kind}")]
    UnknownKind { kind: String },
    #[error("Empty {} not supported", .kind.name())]
    NameEmpty { kind: EntityKind },
    #[error("{} has {length} bytes; the maximum is {QUOTA_NAME_LENGTH_MAX}", .kind.name())]
    NameTooLong { kind: EntityKind, length: usize },
    /// The missing space in the message is copied from Kafka.
    #[error(
        "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId"
    )]
    IpCombined,
    #[error("{name} is not a valid IP or resolvable host.")]
    NotAnIp { name: String },
}

fn listed(parts: &EntityParts) -> String {
    let part = |(kind, name): (&String, &Option<String>)| {
        format!("{kind}={}", name.as_deref().unwrap_or("null"))
    };
    parts.iter().map(part).collect::<Vec<_>>().join(", ")
}

impl QuotaEntity {
    /// Parses an entity. An invalid part is reported in preference to an invalid combination.
    pub fn parse(parts: &EntityParts) -> Result<Self, EntityRefusal> {
        let (mut user, mut client_id, mut ip) = (None, None, None);
        for (kind, name) in parts {
            let Some(kind) = EntityKind::named(kind) else {
                let kind = kind.clone();
                return Err(EntityRefusal::UnknownKind { kind });
            };
            let part = match kind {
                EntityKind::User => &mut user,
                EntityKind::ClientId => &mut client_id,
                EntityKind::Ip => &mut ip,
            };
            *part = Some(check_name(kind, name.as_deref())?);
        }
        match (user, client_id, ip) {
            (Some(user), None, None) => Ok(Self::User(user)),
            (None, Some(client_id), None) => Ok(Self::ClientId(client_id)),
            (Some(user), Some(client_id), None) => Ok(Self::UserClientId { user, client_id }),
            (None, None, Some(ip)) => check_ip(ip).map(Self::Ip),
            (None, None, None) => Err(EntityRefusal::Empty),
            (_, _, Some(_)) => Err(EntityRefusal::IpCombined),
        }
    }

    /// Returns the parts, ordered by entity type.
    pub fn parts(&self) -> impl Iterator<Item = (EntityKind, &EntityName)> {
        let (first, second) = match self {
            Self::User(name) => ((EntityKind::User, name), None),
            Self::ClientId(name) => ((EntityKind::ClientId, name), None),
            Self::UserClientId { user, client_id } => (
                (EntityKind::ClientId, client_id),
                Some((EntityKind::User, user)),
            ),
            Self::Ip(name) => ((EntityKind::Ip, name), None),
        };
        std::iter::once(first).chain(second)
    }

    /// Returns the name for one entity type, if the entity has such a part.
    pub fn part(&self, kind: EntityKind) -> Option<&EntityName> {
        self.parts()
            .find_map(|(own, name)| (own == kind).then_some(name))
    }
}

fn check_name(kind: EntityKind, name: Option<&str>) -> Result<EntityName, EntityRefusal> {
    match name {
        None => Ok(EntityName::Default),
        Some("") => Err(EntityRefusal::NameEmpty { kind }),
        Some(name) if name.len() > QUOTA_NAME_LENGTH_MAX => {
            let length = name.len();
            Err(EntityRefusal::NameTooLong { kind, length })
        }
        Some(name) => Ok(EntityName::Named(name.to_owned())),
    }
}

/// Accepts only IP addresses. Kafka also accepts host names, but resolving them would require I/O.
fn check_ip(name: EntityName) -> Result<EntityName, EntityRefusal> {
    match &name {
        EntityName::Named(text) if text.parse::<IpAddr>().is_err() => {
            let name = text.clone();
            Err(EntityRefusal::NotAnIp { name })
        }
        _ => Ok(name),
    }
}
