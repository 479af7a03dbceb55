//! The resources that handlers check, by the name in the request. They need not exist.

use controller::acl::{CLUSTER_NAME, ResourceType};
use types::ErrorCode;

/// Something that ACLs apply to.
pub(crate) trait Resource: Copy {
    const TYPE: ResourceType;
    /// The error code for a client that may not use the resource.
    const REFUSAL: ErrorCode;

    fn name(&self) -> &str;
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cluster;

impl Resource for Cluster {
    const TYPE: ResourceType = ResourceType::Cluster;
    const REFUSAL: ErrorCode = ErrorCode::ClusterAuthorizationFailed;

    fn name(&self) -> &str {
        CLUSTER_NAME
    }
}

macro_rules! named {
    ($($name:ident => $refusal:ident),+) => {$(
        #[derive(Clone, Copy, Debug)]
        pub(crate) struct $name<'a>(pub(crate) &'a str);

        impl Resource for $name<'_> {
            const TYPE: ResourceType = ResourceType::$name;
            const REFUSAL: ErrorCode = ErrorCode::$refusal;

            fn name(&self) -> &str {
                self.0
            }
        }
    )+};
}

named!(
    Topic => TopicAuthorizationFailed,
    Group => GroupAuthorizationFailed,
    TransactionalId => TransactionalIdAuthorizationFailed
);
