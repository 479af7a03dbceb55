//! DescribeClientQuotas (48) and AlterClientQuotas (49). Quotas are read from the image and altered
//! by the controller.

use std::collections::BTreeMap;

use controller::quota::{EntityParts, FilterComponent, FilterRefusal, QuotaEntity, QuotaFilter};
use controller::request::{Mode, QuotaAlteration};
use controller::{Reply as Controlled, Request as Control};
use server::{Outcome, Request};
use types::{CollectMap, ErrorCode};
use wire::messages::{alter_client_quotas, describe_client_quotas};
use wire::primitive::Float64;

use crate::api::{
    Failure, HandlerResult, RequestContext, decode, error_text, on, op, outcome, refusal_text,
    respond,
};
use crate::controller::{ControllerClient, UNEXPECTED_REPLY, default_deadline, mode, refused};
use crate::shard::Shard;

/// Handles DescribeClientQuotas.
pub(crate) fn describe_client_quotas(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let shard = context.shard;
    let body: describe_client_quotas::Request = decode(request)?;
    if let Err(code) = context.authorize(op::DescribeConfigs, on::Cluster) {
        let response = describe_client_quotas::Response {
            error_code: code.code(),
            error_message: Some(refusal_text(code)),
            entries: None,
            ..Default::default()
        };
        return respond(&response, request.version, outcome([code.code()]));
    }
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
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: alter_client_quotas::Request = decode(request)?;
    let alterations: Vec<QuotaAlteration> = body.entries.into_iter().map(alteration).collect();
    let entities: Vec<EntityParts> = alterations
        .iter()
        .map(|alteration| alteration.entity.clone())
        .collect();
    let mode = mode(body.validate_only);
    let results = match context.authorize(op::AlterConfigs, on::Cluster) {
        Ok(_) => alter(context, controller, request, alterations, mode).await,
        Err(code) => Err((code, refusal_text(code))),
    };
    // As in Kafka, a repeated entity gets one result, unless the whole request fails.
    let entries: Vec<_> = match results {
        Ok(results) => {
            let results: BTreeMap<_, _> = entities.into_iter().zip(results).collect();
            results.into_iter().map(entry_result).collect()
        }
        Err(failure) => {
            let failed = |entity| entry_result((entity, Some(failure.clone())));
            entities.into_iter().map(failed).collect()
        }
    };
    let codes = outcome(entries.iter().map(|entry| entry.error_code));
    let response = alter_client_quotas::Response {
        entries,
        ..Default::default()
    };
    respond(&response, request.version, codes)
}

async fn alter(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    alterations: Vec<QuotaAlteration>,
    mode: Mode,
) -> Result<Vec<EntityError>, Failure> {
    let control = Control::AlterQuotas {
        alterations: alterations.clone(),
        mode,
    };
    let executed = controller.execute_for(context, control, default_deadline(request));
    let Controlled::AlterQuotas(results) = executed.await? else {
        return Err(UNEXPECTED_REPLY);
    };
    for (result, QuotaAlteration { entity, changes }) in results.iter().zip(&alterations) {
        if result.is_ok() && mode == Mode::Commit {
            let parts = entity
                .iter()
                .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
            let changes = changes.iter().map(|(key, value)| match value {
                Some(value) => format!("{key}={value}"),
                None => format!("{key} deleted"),
            });
            let (parts, changes) = (
                parts.collect::<Vec<_>>().join(","),
                changes.collect::<Vec<_>>().join(", "),
            );
            context.audit_change(
                op::AlterConfigs,
                on::Cluster,
                format_args!("altered quotas of {parts}: {changes}"),
            );
        }
    }
    Ok(results
        .iter()
        .map(|result| result.as_ref().err().map(refused))
        .collect())
}

/// The error code and message for one entity, or `None` on success.
type EntityError = Option<Failure>;

fn alteration(entry: alter_client_quotas::Entry) -> QuotaAlteration {
    let parts = entry.entity.into_iter();
    let changes = entry.ops.into_iter();
    QuotaAlteration {
        entity: parts
            .map(|part| (part.entity_type, part.entity_name))
            .collect_map(),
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
