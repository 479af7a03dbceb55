//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51). The broker has no
//! authentication, so no user has credentials.

use std::collections::BTreeMap;

use server::Request;
use types::ErrorCode;
use wire::messages::{
    alter_user_scram_credentials as alter, describe_user_scram_credentials as describe,
};

use crate::api::{HandlerResult, RequestContext, decode, outcome, respond};

/// The mechanism codes of SCRAM-SHA-256 and SCRAM-SHA-512.
const MECHANISMS: std::ops::RangeInclusive<i8> = 1..=2;

/// The minimum iteration count that Kafka accepts.
const ITERATIONS_MIN: i32 = 4_096;

/// The maximum iteration count that Kafka accepts.
const ITERATIONS_MAX: i32 = 16_384;

/// Handles DescribeUserScramCredentials, which fails for every user that the request names.
pub(crate) fn describe_user_scram_credentials(
    _context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let body: describe::Request = decode(request)?;
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    for user in body.users.iter().flatten() {
        *users.entry(&user.name).or_default() += 1;
    }
    let results = users.into_iter().map(|(user, count)| {
        let (code, reason) = if count > 1 {
            let reason =
                "Cannot describe SCRAM credentials for the same user twice in a single request";
            (ErrorCode::DuplicateResource, reason)
        } else {
            let reason = "Attempt to describe a user credential that does not exist";
            (ErrorCode::ResourceNotFound, reason)
        };
        describe::UserResult {
            user: user.to_owned(),
            error_code: code.code(),
            error_message: Some(format!("{reason}: {user}")),
            ..Default::default()
        }
    });
    let response = describe::Response {
        // Kafka returns an empty message instead of null.
        error_message: Some(String::new()),
        results: results.collect(),
        ..Default::default()
    };
    let codes = outcome(response.results.iter().map(|result| result.error_code));
    respond(&response, request.version, codes)
}

/// Handles AlterUserScramCredentials, which fails for every user.
pub(crate) fn alter_user_scram_credentials(
    _context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let body: alter::Request = decode(request)?;
    let response = alter::Response {
        results: refusals(&body),
        ..Default::default()
    };
    let codes = outcome(response.results.iter().map(|result| result.error_code));
    respond(&response, request.version, codes)
}

/// Returns one error per user: the first that Kafka would report or, if Kafka would accept the
/// change, that SCRAM is not supported.
fn refusals(body: &alter::Request) -> Vec<alter::UserResult> {
    let mut refused = BTreeMap::new();
    for deletion in &body.deletions {
        let absent = "Attempt to delete a user credential that does not exist";
        let absent = (ErrorCode::ResourceNotFound, absent);
        let reason = check(&deletion.name, deletion.mechanism, None).unwrap_or(absent);
        refused.entry(deletion.name.as_str()).or_insert(reason);
    }
    let unsupported = "SCRAM is not supported: riverrun has no authentication";
    let unsupported = (ErrorCode::UnsupportedSaslMechanism, unsupported);
    let duplicate = "A user credential cannot be altered twice in the same request";
    let duplicate = (ErrorCode::DuplicateResource, duplicate);
    for upsertion in &body.upsertions {
        let reason = check(
            &upsertion.name,
            upsertion.mechanism,
            Some(upsertion.iterations),
        )
        .unwrap_or(unsupported);
        let first = refused.entry(upsertion.name.as_str());
        first
            .and_modify(|first| {
                if *first == unsupported {
                    *first = duplicate;
                }
            })
            .or_insert(reason);
    }
    let result = |(user, (code, reason)): (&str, Reason)| alter::UserResult {
        user: user.to_owned(),
        error_code: code.code(),
        error_message: Some(reason.to_owned()),
    };
    refused.into_iter().map(result).collect()
}

/// The error code and message for one user.
type Reason = (ErrorCode, &'static str);

/// Validates one change in isolation, and returns its error if it has one.
fn check(user: &str, mechanism: i8, iterations: Option<i32>) -> Option<Reason> {
    let unacceptable = |reason| Some((ErrorCode::UnacceptableCredential, reason));
    if user.is_empty() {
        return unacceptable("Username must not be empty");
    }
    if !MECHANISMS.contains(&mechanism) {
        let reason = "Unknown SCRAM mechanism";
        return Some((ErrorCode::UnsupportedSaslMechanism, reason));
    }
    match iterations {
        Some(..ITERATIONS_MIN) => unacceptable("Too few iterations"),
        Some(count) if count > ITERATIONS_MAX => unacceptable("Too many iterations"),
        Some(_) | None => None,
    }
}
