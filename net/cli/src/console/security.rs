//! Console queries for ACLs and users.

use broker::http::Permission;
use client::blocking::Cluster;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::permissions::{Permissions, note_missing};
use crate::{acl, user};

/// The maximum number of ACLs in a document. The rest are only counted.
const ACLS_MAX: usize = 10_000;

/// Lists the ACLs, with the settings that decide beside them.
pub(super) fn acls(cluster: &mut Cluster, permissions: Permissions<'_>) -> Result<Value, Failure> {
    let all = match acl::describe(cluster) {
        Err(error) if error.is::<acl::NoAuthorizer>() => {
            return Ok(json!({ "enabled": false, "total": 0, "acls": [] }));
        }
        described => described?,
    };
    let mut document = json!({ "enabled": true, "total": all.len() });
    document["acls"] = all
        .iter()
        .take(ACLS_MAX)
        .map(|it| acl::to_json(it))
        .collect();
    if !permissions.has(&Permission::DescribeClusterConfigs) {
        note_missing(
            &mut document,
            "super_users",
            &Permission::DescribeClusterConfigs,
        );
    } else if let Ok((super_users, is_open)) = acl::settings(cluster) {
        // The ACLs are shown even if the broker with the settings does not respond.
        document["super_users"] = super_users.into();
        document["allows_without_acls"] = is_open.into();
    }
    Ok(document)
}

/// Lists the SCRAM users and their mechanisms. No API returns a credential.
pub(super) fn users(cluster: &mut Cluster) -> Result<Value, Failure> {
    Ok(user::list(cluster)?.json)
}
