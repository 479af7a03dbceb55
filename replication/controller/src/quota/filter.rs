//! The entity filter of a `DescribeClientQuotas` request.

use std::collections::BTreeMap;

use crate::quota::entity::{EntityKind, EntityName, QuotaEntity};

/// One filter condition in protocol form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterComponent {
    /// The entity type that the condition applies to.
    pub kind: String,
    /// 0 matches the exact name, 1 matches the default, and 2 matches any entity with this type.
    pub match_type: i8,
    /// The name, for match type 0.
    pub name: Option<String>,
}

/// The condition on one entity type.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Want {
    This(EntityName),
    Any,
}

/// A filter on quota entities, with at most one condition per entity type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaFilter {
    wants: BTreeMap<EntityKind, Want>,
    /// Whether to exclude entities that have parts without a condition.
    strict: bool,
}

/// An invalid filter. The messages match Kafka's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterRefusal {
    #[error("Invalid empty entity type.")]
    KindEmpty,
    #[error("Entity type {} cannot appear more than once in the filter.", .kind.name())]
    Duplicate { kind: EntityKind },
    #[error("Unsupported entity type {kind}")]
    UnknownKind { kind: String },
    #[error("Request specified MATCH_TYPE_EXACT, but set match string to null.")]
    NameMissing,
    #[error("Request specified MATCH_TYPE_DEFAULT, but also specified a match string.")]
    NameWithDefault,
    #[error("Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.")]
    NameWithAny,
    #[error("Unknown match type {match_type}")]
    UnknownMatchType { match_type: i8 },
    #[error(
        "Invalid entity filter component combination. IP filter component should not be used with \
         user or clientId filter component."
    )]
    IpCombined,
}

impl QuotaFilter {
    /// Parses a filter with the same rules as Kafka's `ClientQuotasImage.describe`.
    pub fn parse(components: &[FilterComponent], strict: bool) -> Result<Self, FilterRefusal> {
        let mut wants = BTreeMap::new();
        for component in components {
            if component.kind.is_empty() {
                return Err(FilterRefusal::KindEmpty);
            }
            let Some(kind) = EntityKind::named(&component.kind) else {
                let kind = component.kind.clone();
                return Err(FilterRefusal::UnknownKind { kind });
            };
            if wants.contains_key(&kind) {
                return Err(FilterRefusal::Duplicate { kind });
            }
            wants.insert(kind, want(component)?);
        }
        if wants.contains_key(&EntityKind::Ip) && wants.len() > 1 {
            return Err(FilterRefusal::IpCombined);
        }
        Ok(Self { wants, strict })
    }

    /// Returns whether an entity meets all conditions.
    pub fn matches(&self, entity: &QuotaEntity) -> bool {
        let met = |(&kind, want): (&EntityKind, &Want)| match (want, entity.part(kind)) {
            (_, None) => false,
            (Want::Any, Some(_)) => true,
            (Want::This(wanted), Some(name)) => wanted == name,
        };
        let no_more_parts = !self.strict || entity.parts().count() == self.wants.len();
        no_more_parts && self.wants.iter().all(met)
    }
}

fn want(component: &FilterComponent) -> Result<Want, FilterRefusal> {
    match (component.match_type, &component.name) {
        (0, Some(name)) => Ok(Want::This(EntityName::Named(name.clone()))),
        (0, None) => Err(FilterRefusal::NameMissing),
        (1, None) => Ok(Want::This(EntityName::Default)),
        (1, Some(_)) => Err(FilterRefusal::NameWithDefault),
        (2, None) => Ok(Want::Any),
        (2, Some(_)) => Err(FilterRefusal::NameWithAny),
        (match_type, _) => Err(FilterRefusal::UnknownMatchType { match_type }),
    }
}
