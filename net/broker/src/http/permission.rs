//! The permissions that the console's pages need.
//!
//! They only name what a user lacks, and spare requests that would be refused and audited on every
//! refresh of a page. They grant nothing: each Kafka request is still authorized by its handler.

use std::fmt;

use controller::Image;
use serde_json::json;
use types::ErrorCode;

use super::protocol::Response;
use crate::api::{Access, Caller, on, op};

/// An operation on a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permission {
    DescribeCluster,
    DescribeClusterConfigs,
    DescribeTopic(String),
    DescribeTopicConfigs(String),
    ReadTopic(String),
    DescribeGroup(String),
}

impl Permission {
    /// Returns whether a user has this permission. Nothing is audited.
    pub(super) fn is_held(&self, caller: &Caller, image: &Image) -> bool {
        match self {
            Self::DescribeCluster => caller.permits(image, op::Describe, on::Cluster),
            Self::DescribeClusterConfigs => caller.permits(image, op::DescribeConfigs, on::Cluster),
            Self::DescribeTopic(name) => caller.permits(image, op::Describe, on::Topic(name)),
            Self::DescribeTopicConfigs(name) => {
                caller.permits(image, op::DescribeConfigs, on::Topic(name))
            }
            Self::ReadTopic(name) => caller.permits(image, op::Read, on::Topic(name)),
            Self::DescribeGroup(name) => caller.permits(image, op::Describe, on::Group(name)),
        }
    }

    /// Checks a permission that a whole query needs. A refusal is audited.
    pub(super) fn require(&self, access: &Access) -> Result<(), Response> {
        self.authorize(access).map_err(|code| {
            let subject = self.name().unwrap_or("the cluster");
            let document = json!({
                "error": format!("{subject}: {}", code.name()),
                "permission": self.to_string(),
            });
            Response::json("403 Forbidden", &document)
        })
    }

    fn authorize(&self, access: &Access) -> Result<(), ErrorCode> {
        match self {
            Self::DescribeCluster => access.authorize(op::Describe, on::Cluster).map(drop),
            Self::DescribeClusterConfigs => {
                access.authorize(op::DescribeConfigs, on::Cluster).map(drop)
            }
            Self::DescribeTopic(name) => access.authorize(op::Describe, on::Topic(name)).map(drop),
            Self::DescribeTopicConfigs(name) => {
                (access.authorize(op::DescribeConfigs, on::Topic(name))).map(drop)
            }
            Self::ReadTopic(name) => access.authorize(op::Read, on::Topic(name)).map(drop),
            Self::DescribeGroup(name) => access.authorize(op::Describe, on::Group(name)).map(drop),
        }
    }

    fn name(&self) -> Option<&str> {
        match self {
            Self::DescribeCluster | Self::DescribeClusterConfigs => None,
            Self::DescribeTopic(name)
            | Self::DescribeTopicConfigs(name)
            | Self::ReadTopic(name)
            | Self::DescribeGroup(name) => Some(name),
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DescribeCluster => write!(f, "Describe on the cluster"),
            Self::DescribeClusterConfigs => write!(f, "DescribeConfigs on the cluster"),
            Self::DescribeTopic(name) => write!(f, "Describe on the topic {name}"),
            Self::DescribeTopicConfigs(name) => write!(f, "DescribeConfigs on the topic {name}"),
            Self::ReadTopic(name) => write!(f, "Read on the topic {name}"),
            Self::DescribeGroup(name) => write!(f, "Describe on the group {name}"),
        }
    }
}
