//! Admin requests for client quotas.

use std::collections::BTreeMap;

use types::CollectMap;
use wire::messages::{alter_client_quotas, describe_client_quotas};
use wire::primitive::Float64;

use crate::error::BrokerError;

/// Maps each entity type (`user`, `client-id`, `ip`) to a name, or to `None` for the default
/// entity.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// Maps each quota key, such as `producer_byte_rate`, to its limit.
pub type Quotas = BTreeMap<String, f64>;

/// A filter on one component of a quota entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntityFilter {
    Name(String),
    Default,
    /// Matches any name, including the default entity.
    Any,
}

#[derive(Clone, Debug, PartialEq)]
pub struct QuotaChange {
    /// For example `producer_byte_rate`.
    pub key: String,
    /// The new limit, or `None` to remove the quota.
    pub value: Option<f64>,
}

/// Builds a DescribeClientQuotas request for the entities that match every filter. An empty map
/// matches all entities.
pub fn describe_quotas(
    filters: &BTreeMap<String, EntityFilter>,
) -> describe_client_quotas::Request {
    let component = |(entity_type, filter): (&String, &EntityFilter)| {
        let (match_type, match_) = match filter {
            EntityFilter::Name(name) => (describe_client_quotas::MATCH_NAME, Some(name.clone())),
            EntityFilter::Default => (describe_client_quotas::MATCH_DEFAULT, None),
            EntityFilter::Any => (describe_client_quotas::MATCH_ANY, None),
        };
        describe_client_quotas::Component {
            entity_type: entity_type.clone(),
            match_type,
            match_,
        }
    };
    describe_client_quotas::Request {
        components: filters.iter().map(component).collect(),
        strict: false,
    }
}

/// Parses a DescribeClientQuotas response.
pub fn quotas(
    response: describe_client_quotas::Response,
) -> Result<Vec<(QuotaEntity, Quotas)>, BrokerError> {
    BrokerError::check(response.error_code, response.error_message)?;
    let entry = |entry: describe_client_quotas::Entry| {
        let components = entry.entity.into_iter();
        let values = entry.values.into_iter();
        (
            components
                .map(|it| (it.entity_type, it.entity_name))
                .collect_map(),
            values.map(|it| (it.key, it.value.0)).collect_map(),
        )
    };
    let entries = response.entries.unwrap_or_default();
    Ok(entries.into_iter().map(entry).collect())
}

/// Builds an AlterClientQuotas request for one entity.
pub fn alter_quotas(entity: &QuotaEntity, changes: &[QuotaChange]) -> alter_client_quotas::Request {
    let component =
        |(entity_type, entity_name): (&String, &Option<String>)| alter_client_quotas::EntityPart {
            entity_type: entity_type.clone(),
            entity_name: entity_name.clone(),
        };
    let change = |change: &QuotaChange| alter_client_quotas::Change {
        key: change.key.clone(),
        value: Float64(change.value.unwrap_or_default()),
        remove: change.value.is_none(),
    };
    alter_client_quotas::Request {
        entries: vec![alter_client_quotas::Entry {
            entity: entity.iter().map(component).collect(),
            ops: changes.iter().map(change).collect(),
        }],
        validate_only: false,
    }
}

/// Parses an AlterClientQuotas response and returns its first error, if any.
pub fn quotas_altered(response: alter_client_quotas::Response) -> Result<(), BrokerError> {
    let mut entries = response.entries.into_iter();
    entries.try_for_each(|entry| BrokerError::check(entry.error_code, entry.error_message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::results::in_all;

    #[test]
    fn requests_encode_in_every_supported_version() {
        let filters = [
            ("user".to_owned(), EntityFilter::Name("u".into())),
            ("client-id".to_owned(), EntityFilter::Default),
            ("ip".to_owned(), EntityFilter::Any),
        ];
        in_all(&describe_quotas(&BTreeMap::from(filters)));
        let entity = QuotaEntity::from([("client-id".into(), None)]);
        let change = |value| QuotaChange {
            key: "producer_byte_rate".into(),
            value,
        };
        in_all(&alter_quotas(&entity, &[change(Some(1.5)), change(None)]));
    }

    #[test]
    fn quotas_are_read_by_entity() {
        let response = describe_client_quotas::Response {
            entries: Some(vec![describe_client_quotas::Entry {
                entity: vec![describe_client_quotas::EntityPart {
                    entity_type: "client-id".into(),
                    entity_name: None,
                }],
                values: vec![describe_client_quotas::Quota {
                    key: "producer_byte_rate".into(),
                    value: Float64(1.5),
                }],
            }]),
            ..Default::default()
        };
        let want = (
            QuotaEntity::from([("client-id".into(), None)]),
            Quotas::from([("producer_byte_rate".into(), 1.5)]),
        );
        assert_eq!(quotas(response), Ok(vec![want]));
        let refused = describe_client_quotas::Response {
            error_code: 42,
            ..Default::default()
        };
        assert_eq!(quotas(refused).unwrap_err().code, 42);
    }
}
