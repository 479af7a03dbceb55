//! Resources, operations and ACLs for the anonymous client.

use types::ErrorCode;
use wire::messages as m;

use super::Caller;

pub(crate) const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

pub(crate) const SUPER_USER: &str = "super.users=User:ANONYMOUS";

/// The protocol codes of a resource type and its refusal, and the name that the requests use.
pub(crate) type Resource = (i8, ErrorCode, &'static str);

pub(crate) const TOPIC: Resource = (2, ErrorCode::TopicAuthorizationFailed, "orders");
pub(crate) const GROUP: Resource = (3, ErrorCode::GroupAuthorizationFailed, "billing");
pub(crate) const CLUSTER: Resource = (4, ErrorCode::ClusterAuthorizationFailed, "kafka-cluster");
pub(crate) const ID: Resource = (5, ErrorCode::TransactionalIdAuthorizationFailed, "payments");
pub(crate) const READ: i8 = 3;
pub(crate) const WRITE: i8 = 4;
pub(crate) const CREATE: i8 = 5;
pub(crate) const DELETE: i8 = 6;
pub(crate) const ALTER: i8 = 7;
pub(crate) const DESCRIBE: i8 = 8;
pub(crate) const CLUSTER_ACTION: i8 = 9;
pub(crate) const DESCRIBE_CONFIGS: i8 = 10;
pub(crate) const ALTER_CONFIGS: i8 = 11;
pub(crate) const IDEMPOTENT_WRITE: i8 = 12;
pub(crate) type Permission = (Resource, i8);

pub(crate) fn grant(caller: &mut Caller, ((resource_type, _, name), operation): Permission) {
    let creations = vec![m::create_acls::Creation {
        resource_type,
        resource_name: name.to_owned(),
        resource_pattern_type: 3,
        principal: "User:ANONYMOUS".to_owned(),
        host: "127.0.0.1".to_owned(),
        operation,
        permission_type: 3,
    }];
    let response = caller.call(&m::create_acls::Request { creations }, 3);
    assert_eq!(response.results[0].error_code, 0, "{response:?}");
}
