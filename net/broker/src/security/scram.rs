//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51), with Kafka's error texts.

use std::collections::BTreeMap;

use controller::credential::{CredentialChange, ScramCredential, ScramMechanism};
use controller::image::LEVEL_SECURITY;
use controller::{Image, Reply as Controlled, Request as Control};
use sasl::scram::{Credential, Hash, ITERATIONS};
use server::Request;
use types::ErrorCode;
use wire::messages::{
    alter_user_scram_credentials as alter, describe_user_scram_credentials as describe,
};

use crate::api::{
    Failure, HandlerResult, RequestContext, code_and_message, decode, error_text, on, op, outcome,
    respond,
};
use crate::controller::{
    ControllerClient, UNEXPECTED_REPLY, decide_code, default_deadline, require_level,
};

/// Handles DescribeUserScramCredentials, which shows neither salts nor keys.
pub(crate) fn describe_user_scram_credentials(
    context: &RequestContext<'_>,
    request: &Request,
) -> HandlerResult {
    let body: describe::Request = decode(request)?;
    let names = body.users.iter().flatten().map(|user| user.name.as_str());
    let response = match context.authorize(op::Describe, on::Cluster) {
        Ok(_) => describe::Response {
            // Kafka returns an empty message instead of null.
            error_message: Some(String::new()),
            results: describe_users(&context.shard.image(), names),
            ..Default::default()
        },
        Err(code) => {
            // Kafka returns one result for each user, without its name.
            let refused = |_| describe::UserResult {
                error_code: code.code(),
                ..Default::default()
            };
            describe::Response {
                error_code: code.code(),
                results: names.map(refused).collect(),
                ..Default::default()
            }
        }
    };
    let codes = response.results.iter().map(|result| result.error_code);
    let codes = outcome(codes.chain([response.error_code]));
    respond(&response, request.version, codes)
}

/// Describes the named users, or all users if none is named.
fn describe_users<'a>(
    image: &'a Image,
    names: impl Iterator<Item = &'a str>,
) -> Vec<describe::UserResult> {
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    for name in names {
        *users.entry(name).or_default() += 1;
    }
    if users.is_empty() {
        users.extend(image.users().map(|user| (user, 1)));
    }
    let results = users.into_iter().map(|(user, count)| {
        let credentials = image.credentials_of(user);
        let credentials = credentials.map(|(mechanism, it)| describe::Credential {
            mechanism: mechanism.wire(),
            iterations: i32::try_from(it.iterations).unwrap_or(i32::MAX),
        });
        let mut result = describe::UserResult {
            user: user.to_owned(),
            error_code: 0,
            error_message: Some(String::new()),
            credential_infos: credentials.filter(|_| count == 1).collect(),
        };
        let (code, reason) = if count > 1 {
            let reason =
                "Cannot describe SCRAM credentials for the same user twice in a single request";
            (ErrorCode::DuplicateResource, reason)
        } else if result.credential_infos.is_empty() {
            let reason = "Attempt to describe a user credential that does not exist";
            (ErrorCode::ResourceNotFound, reason)
        } else {
            return result;
        };
        result.error_code = code.code();
        result.error_message = Some(format!("{reason}: {user}"));
        result
    });
    results.collect()
}

/// Handles AlterUserScramCredentials. As in Kafka, a request may name each user only once.
pub(crate) async fn alter_user_scram_credentials(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
) -> HandlerResult {
    let body: alter::Request = decode(request)?;
    let mut users = changes(&context.shard.image(), &body);
    match context.authorize(op::Alter, on::Cluster) {
        Ok(_) => apply(context, controller, request, &mut users).await,
        Err(code) => {
            let refusal = (code, "Cluster authorization failed.".to_owned());
            for result in users.values_mut() {
                *result = Err(refusal.clone());
            }
        }
    }
    let results = users.into_iter().map(|(user, result)| {
        let (error_code, error_message) = code_and_message(result);
        alter::UserResult {
            user: user.to_owned(),
            error_code,
            error_message,
        }
    });
    let response = alter::Response {
        results: results.collect(),
        ..Default::default()
    };
    let codes = outcome(response.results.iter().map(|result| result.error_code));
    respond(&response, request.version, codes)
}

/// The change for each user, or the reason that it is not made.
type Changes<'a> = BTreeMap<&'a str, Result<CredentialChange, Failure>>;

/// Sends the valid changes to the controller, and replaces those that fail with their errors.
async fn apply(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    users: &mut Changes<'_>,
) {
    let valid: Vec<CredentialChange> = users.values().flatten().cloned().collect();
    if valid.is_empty() {
        return;
    }
    let count = valid.len();
    let results = commit(context, controller, request, valid).await;
    let results = results.unwrap_or_else(|refusal| vec![Err(refusal); count]);
    for (entry, result) in users.values_mut().filter(|it| it.is_ok()).zip(results) {
        match (result, &*entry) {
            (Err(refusal), _) => *entry = Err(refusal),
            (Ok(()), Ok(change)) => {
                let verb = (change.credential.as_ref()).map_or("deleted", |_| "set");
                let (mechanism, user) = (change.mechanism.name(), &change.user);
                let what = format_args!("{verb} the {mechanism} credential of {user}");
                context.audit_change(op::Alter, on::Cluster, what);
            }
            (Ok(()), Err(_)) => {}
        }
    }
}

async fn commit(
    context: &RequestContext<'_>,
    controller: &ControllerClient,
    request: &Request,
    changes: Vec<CredentialChange>,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    let shard = context.shard;
    if changes.iter().any(|it| it.credential.is_some()) {
        require_level(shard, controller, LEVEL_SECURITY).await?;
    } else if shard.image().level() < LEVEL_SECURITY {
        // Deleting nothing must not prevent a downgrade.
        return Err(absent());
    }
    let control = Control::AlterCredentials(changes);
    let refusal = |error| match decide_code(&error) {
        ErrorCode::ResourceNotFound => absent(),
        code => (code, error_text(&error)),
    };
    let executed = controller.execute_for(context, control, default_deadline(request));
    let Controlled::AlterCredentials(results) = executed.await? else {
        return Err(UNEXPECTED_REPLY);
    };
    Ok(results.into_iter().map(|it| it.map_err(refusal)).collect())
}

/// Validates each change in isolation. A user's first error counts.
fn changes<'a>(image: &Image, body: &'a alter::Request) -> Changes<'a> {
    let deletions = body.deletions.iter().map(|it| {
        let change = hash_of(&it.name, it.mechanism).map(|hash| change(&it.name, hash, None));
        (it.name.as_str(), change)
    });
    let upsertions = (body.upsertions.iter()).map(|it| (it.name.as_str(), upsertion(it)));
    let mut users = Changes::new();
    for (user, change) in deletions.chain(upsertions) {
        let entry = users.entry(user).and_modify(|first| {
            let Ok(earlier) = &*first else {
                return;
            };
            let is_absent =
                earlier.credential.is_none() && image.credential(user, earlier.mechanism).is_none();
            let reason = "A user credential cannot be altered twice in the same request";
            *first = Err(if is_absent {
                absent()
            } else {
                (ErrorCode::DuplicateResource, reason.to_owned())
            });
        });
        entry.or_insert(change);
    }
    users
}

fn upsertion(upsertion: &alter::Upsertion) -> Result<CredentialChange, Failure> {
    let hash = hash_of(&upsertion.name, upsertion.mechanism)?;
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    if iterations < *ITERATIONS.start() {
        return Err(unacceptable("Too few iterations"));
    }
    if iterations > *ITERATIONS.end() {
        return Err(unacceptable("Too many iterations"));
    }
    let (salted, salt) = (&upsertion.salted_password, &upsertion.salt);
    let credential = Credential::of_salted_password(hash, salted, salt, iterations);
    Ok(change(&upsertion.name, hash, Some(credential)))
}

fn hash_of(user: &str, mechanism: i8) -> Result<Hash, Failure> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    let unknown = "Unknown SCRAM mechanism";
    Hash::from_code(mechanism).ok_or_else(|| (ErrorCode::UnsupportedSaslMechanism, unknown.into()))
}

fn absent() -> Failure {
    let reason = "Attempt to delete a user credential that does not exist";
    (ErrorCode::ResourceNotFound, reason.to_owned())
}

fn unacceptable(reason: &str) -> Failure {
    (ErrorCode::UnacceptableCredential, reason.to_owned())
}

/// Returns the change that sets a credential, or deletes it if there is none.
pub(super) fn change(user: &str, hash: Hash, credential: Option<Credential>) -> CredentialChange {
    CredentialChange {
        user: user.to_owned(),
        mechanism: mechanism_of(hash),
        credential: credential.map(|it| ScramCredential {
            salt: it.salt,
            iterations: it.iterations,
            stored_key: it.stored_key,
            server_key: it.server_key,
        }),
    }
}

pub(super) fn stored_credential(image: &Image, user: &str, hash: Hash) -> Option<Credential> {
    let stored = image.credential(user, mechanism_of(hash))?.clone();
    Some(Credential {
        salt: stored.salt,
        iterations: stored.iterations,
        stored_key: stored.stored_key,
        server_key: stored.server_key,
    })
}

fn mechanism_of(hash: Hash) -> ScramMechanism {
    match hash {
        Hash::Sha256 => ScramMechanism::Sha256,
        Hash::Sha512 => ScramMechanism::Sha512,
    }
}
