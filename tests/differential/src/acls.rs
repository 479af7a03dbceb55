//! Seeded random ACLs, under which a script runs as a user who is not a super user.
//!
//! Both brokers have an authorizer and a second listener with SASL PLAIN. The script uses that one.
//! The setup and the barriers use the first, whose anonymous clients are super users.

use bytes::Bytes;
use rng::Rng;
use wire::api::ApiKey;

use crate::connection::{CallError, Connection};
use crate::messages::VersionedApi;
use crate::tree::{Tree, body};

/// The name and password of the user in a PLAIN token. `.ci/differential` defines the user.
const TOKEN: &[u8] = b"\0tester\0differential";

/// The protocol codes of resource types, pattern types and permissions.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// The codes of the operations from All to IdempotentWrite.
const OPERATIONS: [i8; 11] = [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12];

const fn version_1(key: ApiKey) -> VersionedApi {
    VersionedApi { key, version: 1 }
}

/// Authenticates a new connection as the script's user.
pub(crate) fn authenticate(connection: &mut Connection) -> Result<(), CallError> {
    connection.call(
        version_1(ApiKey::SaslHandshake),
        &body! { mechanism: "PLAIN" },
    )?;
    let token = body! { auth_bytes: Tree::Bytes(Bytes::from_static(TOKEN)) };
    let response = connection.call(version_1(ApiKey::SaslAuthenticate), &token)?;
    (response.int_at("error_code") == Some(0))
        .then_some(())
        .ok_or(CallError::Closed)
}

/// Replaces all ACLs of a broker with those of a seed.
pub(crate) fn install(probe: &mut Connection, seed: u64, run: &str) -> Result<(), String> {
    let any = body! {
        resource_type_filter: 1, resource_name_filter: Tree::Null, pattern_type_filter: 1,
        principal_filter: Tree::Null, host_filter: Tree::Null, operation: 1, permission_type: 1,
    };
    let requests = [
        (
            ApiKey::DeleteAcls,
            body! { filters: vec![any] },
            "filter_results",
        ),
        (
            ApiKey::CreateAcls,
            body! { creations: draw(seed, run) },
            "results",
        ),
    ];
    for (key, request, list) in requests {
        let response = probe
            .call(version_1(key), &request)
            .map_err(|error| format!("{key}: {error}"))?;
        if response
            .list_at(list)
            .iter()
            .any(|it| it.int_at("error_code") != Some(0))
        {
            return Err(format!("{key} failed: {response}"));
        }
    }
    Ok(())
}

/// Draws broad Allows for each resource type, so that scripts get somewhere, and then narrow
/// exceptions in both directions.
fn draw(seed: u64, run: &str) -> Vec<Tree> {
    let rng = &mut Rng::new(seed);
    let mut acls = Vec::new();
    for kind in [TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID] {
        let percent = rng.choose(&[10, 40, 70, 90]);
        for operation in OPERATIONS {
            if rng.percent(if operation == OPERATIONS[0] {
                15
            } else {
                percent
            }) {
                let broad = if kind == CLUSTER {
                    (LITERAL, "kafka-cluster")
                } else {
                    rng.choose(&[(LITERAL, "*"), (PREFIXED, run)])
                };
                acls.push(acl(rng, kind, broad, operation, ALLOW));
            }
        }
    }
    for _ in 0..rng.between(0, 24) {
        let (kind, stem) = rng.choose(&[
            (TOPIC, "topic"),
            (TOPIC, "topic"),
            (TOPIC, "kept"),
            (GROUP, "group"),
        ]);
        let (pattern, name) = match rng.below(4) {
            0 => (PREFIXED, format!("{run}-{stem}")),
            _ if stem == "kept" => (LITERAL, format!("{run}-{stem}")),
            _ => (LITERAL, format!("{run}-{stem}-{}", rng.below(4))),
        };
        let (operation, permission) = (rng.choose(&OPERATIONS), rng.choose(&[ALLOW, DENY]));
        acls.push(acl(rng, kind, (pattern, &name), operation, permission));
    }
    acls
}

/// Builds an ACL, which now and then is for another user or host.
fn acl(
    rng: &mut Rng,
    kind: i8,
    (pattern, name): (i8, &str),
    operation: i8,
    permission: i8,
) -> Tree {
    let principal = if rng.once_in(12) {
        "User:other"
    } else {
        rng.choose(&["User:tester", "User:*"])
    };
    let host = if rng.once_in(12) {
        "10.0.0.1"
    } else {
        rng.choose(&["127.0.0.1", "*"])
    };
    body! {
        resource_type: kind, resource_name: name, resource_pattern_type: pattern,
        principal: principal, host: host, operation: operation, permission_type: permission,
    }
}
