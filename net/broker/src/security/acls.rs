//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31). All fail with SECURITY_DISABLED, as in
//! Kafka 4.3 without an authorizer.

use server::Request;
use types::ErrorCode;
use wire::messages::{create_acls, delete_acls, describe_acls};

use crate::api::{HandlerResult, RequestContext, decode, outcome, respond};

const DISABLED: i16 = ErrorCode::SecurityDisabled as i16;

/// Kafka's error message, which its tools print.
const REASON: &str = "No Authorizer is configured.";

pub(crate) fn describe_acls(_context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    decode::<describe_acls::Request>(request)?;
    let response = describe_acls::Response {
        error_code: DISABLED,
        error_message: Some("No Authorizer is configured on the broker".to_owned()),
        ..Default::default()
    };
    respond(&response, request.version, outcome([DISABLED]))
}

pub(crate) fn create_acls(_context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let body: create_acls::Request = decode(request)?;
    let refused = |_| create_acls::CreationResult {
        error_code: DISABLED,
        error_message: Some(REASON.to_owned()),
    };
    let response = create_acls::Response {
        results: body.creations.iter().map(refused).collect(),
        ..Default::default()
    };
    let codes = outcome(response.results.iter().map(|result| result.error_code));
    respond(&response, request.version, codes)
}

pub(crate) fn delete_acls(_context: &RequestContext<'_>, request: &Request) -> HandlerResult {
    let body: delete_acls::Request = decode(request)?;
    let refused = |_| delete_acls::FilterResult {
        error_code: DISABLED,
        error_message: Some(REASON.to_owned()),
        ..Default::default()
    };
    let response = delete_acls::Response {
        filter_results: body.filters.iter().map(refused).collect(),
        ..Default::default()
    };
    let codes = outcome(response.filter_results.iter().map(|it| it.error_code));
    respond(&response, request.version, codes)
}
