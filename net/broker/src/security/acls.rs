//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31). Without an authorizer, all fail with
//! SECURITY_DISABLED, as in Kafka.

use std::sync::Arc;

use controller::acl::{
    Acl, AclFilter, Host, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use controller::image::LEVEL_SECURITY;
use controller::{Reply as Controlled, Request as Control};
use server::Request;
use types::ErrorCode;
use wire::messages::{create_acls, delete_acls, describe_acls};

use crate::api::{
    Allowed, Failure, HandlerResult, Op, RequestContext, code_and_message, decode, error_text,
    merge, on, op, outcome, refusal_text, respond,
};
use crate::controller::{
    ControllerClient, UNEXPECTED_REPLY, default_deadline, refused, require_level,
};
use crate::mutants::{Mutant, is_on};

/// The code that matches any value in a filter.
const ANY: i8 = 1;

/// The pattern type that selects every pattern that applies to a name.
const MATCH: i8 = 2;

/// Checks the client's permission, and that ACLs are on. `disabled` is Kafka's error message, which
/// its tools print.
fn admit<O: Op>(
    context: &RequestContext<'_>,
    operation: O,
    disabled: &str,
) -> Result<Allowed<O, on::Cluster>, Failure> {
    if !context.shard.config.has_authorizer() {
        return Err((ErrorCode::SecurityDisabled, disabled.to_owned()));
    }
    let allowed = context.authorize(operation, on::Cluster);
    allowed.map_err(|code| (code, refusal_text(code)))
}

pub(crate) fn describe_acls(context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let body: describe_acls::Request = decode(request)?;
    let allowed = admit(
        context,
        op::Describe,
        "No Authorizer is configured on the broker",
    );
    let filter = allowed.and_then(|_| {
        filter(delete_acls::Filter {
            resource_type_filter: body.resource_type_filter,
            resource_name_filter: body.resource_name_filter,
            pattern_type_filter: body.pattern_type_filter,
            principal_filter: body.principal_filter,
            host_filter: body.host_filter,
            operation: body.operation,
            permission_type: body.permission_type,
        })
    });
    let mut response = describe_acls::Response::default();
    match filter {
        Ok(filter) => {
            let image = context.shard.image();
            response.resources = resources(&image.acls().matching(&filter).collect::<Vec<_>>());
        }
        Err((code, text)) => {
            (response.error_code, response.error_message) = (code.code(), Some(text));
        }
    }
    respond(&response, request.version, outcome([response.error_code]))
}

/// Groups ACLs by their pattern.
fn resources(acls: &[&Arc<Acl>]) -> Vec<describe_acls::Resource> {
    let entry = |acl: &&Arc<Acl>| describe_acls::Acl {
        principal: acl.principal.clone(),
        host: acl.host.as_str().to_owned(),
        operation: acl.operation.wire(),
        permission_type: acl.permission.wire(),
    };
    let patterns = acls.chunk_by(|one, next| {
        (one.resource_type, one.pattern_type, &one.name)
            == (next.resource_type, next.pattern_type, &next.name)
    });
    let resources = patterns.map(|acls| describe_acls::Resource {
        resource_type: acls[0].resource_type.wire(),
        resource_name: acls[0].name.clone(),
        pattern_type: acls[0].pattern_type.wire(),
        acls: acls.iter().map(entry).collect(),
    });
    resources.collect()
}

pub(crate) async fn create_acls(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: create_acls::Request = decode(request)?;
    let parsed: Vec<_> = body.creations.into_iter().map(acl).collect();
    let valid: Vec<Acl> = parsed.iter().flatten().cloned().collect();
    let results = match admit(context, op::Alter, "No Authorizer is configured.") {
        Ok(cluster) => {
            let executed = create(context, controller, cluster, request, valid).await;
            merge(parsed, executed).collect()
        }
        Err(failure) => vec![Err(failure); parsed.len()],
    };
    let results = results.into_iter().map(|result| {
        let (error_code, error_message) = code_and_message(result.and_then(|(_, it)| it));
        create_acls::CreationResult {
            error_code,
            error_message,
        }
    });
    let response = create_acls::Response {
        results: results.collect(),
        ..Default::default()
    };
    let codes = outcome(response.results.iter().map(|result| result.error_code));
    respond(&response, request.version, codes)
}

async fn create(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    _: Allowed<op::Alter, on::Cluster>,
    request: &Request,
    acls: Vec<Acl>,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    // A request that stores nothing must not raise the metadata level.
    if acls.is_empty() {
        return Ok(Vec::new());
    }
    check_authorizers(&context.shard.image())?;
    require_level(context.shard, controller, LEVEL_SECURITY).await?;
    let control = Control::CreateAcls(acls.clone());
    let executed = controller.execute_for(context, control, default_deadline(request));
    let Controlled::CreateAcls(results) = executed.await? else {
        return Err(UNEXPECTED_REPLY);
    };
    let results = results.into_iter().zip(acls).map(|(result, acl)| {
        result.map_err(|error| refused(&error))?;
        context.audit_change(op::Alter, on::Cluster, format_args!("created ACL {acl}"));
        Ok(())
    });
    Ok(results.collect())
}

/// Refuses the first ACL while it would take a running node out of service.
fn check_authorizers(image: &controller::Image) -> Result<(), Failure> {
    let is_first = image.acls().is_empty() && !is_on(Mutant::FirstAclStopsNodes);
    let Some(node) = config::node_without_authorizer(image).filter(|_| is_first) else {
        return Ok(());
    };
    let text = format!(
        "node {node} has no authorizer: set authorizer.class.name on every node before the first ACL"
    );
    Err((ErrorCode::InvalidRequest, text))
}

pub(crate) async fn delete_acls(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: delete_acls::Request = decode(request)?;
    let parsed: Vec<_> = body.filters.into_iter().map(filter).collect();
    let valid: Vec<AclFilter> = parsed.iter().flatten().cloned().collect();
    let results = match admit(context, op::Alter, "No Authorizer is configured.") {
        Ok(cluster) => {
            let executed = delete(context, controller, cluster, request, valid).await;
            merge(parsed, executed).collect()
        }
        Err(failure) => vec![Err(failure); parsed.len()],
    };
    let results = results.into_iter().map(|result| {
        let matching_acls = result
            .iter()
            .flat_map(|it| &it.1)
            .map(|acl| matching(acl))
            .collect();
        let (error_code, error_message) = code_and_message(result);
        delete_acls::FilterResult {
            error_code,
            error_message,
            matching_acls,
        }
    });
    let response = delete_acls::Response {
        filter_results: results.collect(),
        ..Default::default()
    };
    let codes = outcome(response.filter_results.iter().map(|it| it.error_code));
    respond(&response, request.version, codes)
}

async fn delete(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    _: Allowed<op::Alter, on::Cluster>,
    request: &Request,
    filters: Vec<AclFilter>,
) -> Result<Vec<Vec<Arc<Acl>>>, Failure> {
    let control = Control::DeleteAcls(filters);
    let executed = controller.execute_for(context, control, default_deadline(request));
    let Controlled::DeleteAcls(deleted) = executed.await? else {
        return Err(UNEXPECTED_REPLY);
    };
    for acl in deleted.iter().flatten() {
        context.audit_change(op::Alter, on::Cluster, format_args!("deleted ACL {acl}"));
    }
    Ok(deleted)
}

fn matching(acl: &Acl) -> delete_acls::MatchingAcl {
    delete_acls::MatchingAcl {
        resource_type: acl.resource_type.wire(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern_type.wire(),
        principal: acl.principal.clone(),
        host: acl.host.as_str().to_owned(),
        operation: acl.operation.wire(),
        permission_type: acl.permission.wire(),
        ..Default::default()
    }
}

fn acl(creation: create_acls::Creation) -> Result<Acl, Failure> {
    let acl = Acl {
        resource_type: known(
            "resource type",
            creation.resource_type,
            ResourceType::from_wire,
        )?,
        pattern_type: known(
            "pattern type",
            creation.resource_pattern_type,
            PatternType::from_wire,
        )?,
        name: creation.resource_name,
        principal: creation.principal,
        host: Host::new(&creation.host),
        operation: known("operation", creation.operation, Operation::from_wire)?,
        permission: known(
            "permission type",
            creation.permission_type,
            Permission::from_wire,
        )?,
    };
    acl.check()
        .map_err(|refusal| (ErrorCode::InvalidRequest, error_text(&refusal)))?;
    Ok(acl)
}

fn filter(filter: delete_acls::Filter) -> Result<AclFilter, Failure> {
    Ok(AclFilter {
        resource_type: known_or_any(
            "resource type",
            filter.resource_type_filter,
            ResourceType::from_wire,
        )?,
        pattern: match filter.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            code => PatternFilter::Exactly(known("pattern type", code, PatternType::from_wire)?),
        },
        name: filter.resource_name_filter,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: known_or_any("operation", filter.operation, Operation::from_wire)?,
        permission: known_or_any(
            "permission type",
            filter.permission_type,
            Permission::from_wire,
        )?,
    })
}

fn known<T>(field: &str, code: i8, parse: fn(i8) -> Option<T>) -> Result<T, Failure> {
    parse(code).ok_or_else(|| {
        (
            ErrorCode::InvalidRequest,
            format!("{code} is not a valid {field}"),
        )
    })
}

fn known_or_any<T>(
    field: &str,
    code: i8,
    parse: fn(i8) -> Option<T>,
) -> Result<Option<T>, Failure> {
    (code != ANY).then(|| known(field, code, parse)).transpose()
}
