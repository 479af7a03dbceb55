//! DescribeClientQuotas (48) and AlterClientQuotas (49). Quotas are read from the image and altered
//! by the controller.

use std::collections::BTreeMap;

use controller::quota::{EntityParts, FilterComponent, FilterRefusal, QuotaEntity, QuotaFilter};
use controller::request::{Mode, QuotaAlteration};
use controller::{Reply as Controlled, Request as Control};
use server::{Outcome, Request};
use types::ErrorCode;
use wire::messages::{alter_client_quotas, describe_client_quotas};
use wire::primitive::Float64;

use crate::api::{HandlerResult, RequestContext, decode, error_text, outcome, respond};
use crate::controller::{control_code, control_until, decide_code, default_deadline};
use crate::shard::Shard;

/// Handles DescribeClientQuotas.
pub(crate) fn describe_client_quotas(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: describe_client_quotas::Request = decode(request)?;
    let components = body.components.into_iter();
    let components: Vec<_> = components
        .map(|component| FilterComponent {
            kind: component.entity_type,
            match_type: component.match_type,
            name: component.match_,
        })
        .collect();
    let (response, outcome) = match QuotaFilter::parse(&components, body.strict) {
        Ok(filter) => (described(shard, &filter), Outcome::Served),
        Err(refusal) => {
            let response = filter_error_response(&refusal);
            let outcome = outcome([response.error_code]);
            (response, outcome)
        }
    };
    respond(&response, request.version, outcome)
}

fn described(shard: &Shard, filter: &QuotaFilter) -> describe_client_quotas::Response {
    let image = shard.image();
    let matching = image.quotas().iter();
    let entries = matching
        .filter(|(entity, _)| filter.matches(entity))
        .map(|(entity, quotas)| describe_client_quotas::Entry {
            entity: parts(entity).collect(),
            values: quotas
                .iter()
                .map(|(kind, value)| describe_client_quotas::Quota {
                    key: kind.name().to_owned(),
                    value: Float64(value.get()),
                })
                .collect(),
        });
    describe_client_quotas::Response {
        entries: Some(entries.collect()),
        ..Default::default()
    }
}

fn parts(entity: &QuotaEntity) -> impl Iterator<Item = describe_client_quotas::EntityPart> {
    entity
        .parts()
        .map(|(kind, name)| describe_client_quotas::EntityPart {
            entity_type: kind.name().to_owned(),
            entity_name: name.as_named().map(str::to_owned),
        })
}

fn filter_error_response(refusal: &FilterRefusal) -> describe_client_quotas::Response {
    describe_client_quotas::Response {
        error_code: filter_code(refusal).code(),
        error_message: Some(error_text(refusal)),
        ..Default::default()
    }
}

/// Handles AlterClientQuotas. As in Kafka, a repeated entity appears once in the response, with its
/// last result, and if an entity has two components of the same type, the later one wins.
pub(crate) async fn alter_client_quotas(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: alter_client_quotas::Request = decode(request)?;
    let alterations: Vec<QuotaAlteration> = body.entries.into_iter().map(alteration).collect();
    let entities: Vec<EntityParts> = alterations
        .iter()
        .map(|alteration| alteration.entity.clone())
        .collect();
    let mode = if body.validate_only {
        Mode::ValidateOnly
    } else {
        Mode::Commit
    };
    let control_request = Control::AlterQuotas { alterations, mode };
    let done = control_until(&shard.mesh, control_request, default_deadline(request));
    let results: Vec<EntityError> = match done.await {
        Ok(Controlled::AlterQuotas(results)) => results
            .into_iter()
            .map(|result| result.err().map(|error| refused(&error)))
            .collect(),
        Ok(_) => vec![Some((ErrorCode::UnknownServerError, String::new())); entities.len()],
        Err(error) => {
            let refused = (control_code(&error), error_text(&error));
            vec![Some(refused); entities.len()]
        }
    };
    let results: BTreeMap<EntityParts, EntityError> = entities.into_iter().zip(results).collect();
    let entries: Vec<_> = results.into_iter().map(entry_result).collect();
    let codes = outcome(entries.iter().map(|entry| entry.error_code));
    let response = alter_client_quotas::Response {
        entries,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

/// The error code and message for one entity, or `None` on success.
type EntityError = Option<(ErrorCode, String)>;

fn refused(error: &controller::DecideError) -> (ErrorCode, String) {
    (decide_code(error), error_text(error))
}

fn alteration(entry: alter_client_quotas::Entry) -> QuotaAlteration {
    let parts = entry.entity.into_iter();
    let changes = entry.ops.into_iter();
    QuotaAlteration {
        entity: parts
            .map(|part| (part.entity_type, part.entity_name))
            .collect(),
        changes: changes
            .map(|change| (change.key, (!change.remove).then_some(change.value.0)))
            .collect(),
    }
}

fn entry_result(result: (EntityParts, EntityError)) -> alter_client_quotas::EntryResult {
    let (parts, refused) = result;
    let (code, message) = refused.map_or((ErrorCode::None, None), |(code, text)| {
        (code, Some(text).filter(|text| !text.is_empty()))
    });
    let part = |(entity_type, entity_name)| alter_client_quotas::EntityPart {
        entity_type,
        entity_name,
    };
    alter_client_quotas::EntryResult {
        error_code: code.code(),
        error_message: message,
        entity: parts.into_iter().map(part).collect(),
    }
}

/// Returns the error code for an invalid quota filter.
fn filter_code(refusal: &FilterRefusal) -> ErrorCode {
    match refusal {
        FilterRefusal::UnknownKind { .. } => ErrorCode::UnsupportedVersion,
        FilterRefusal::KindEmpty
        | FilterRefusal::Duplicate { .. }
        | FilterRefusal::NameMissing
        | FilterRefusal::NameWithDefault
        | FilterRefusal::NameWithAny
        | FilterRefusal::UnknownMatchType { .. }
        | FilterRefusal::IpCombined => ErrorCode::InvalidRequest,
    }
}
