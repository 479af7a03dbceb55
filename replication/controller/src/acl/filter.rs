//! The filters with which DescribeAcls and DeleteAcls select ACLs.

use super::binding::Acl;
use super::kinds::{Operation, PatternType, Permission, ResourceType};

/// How a filter's name is compared with the patterns of ACLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Patterns of either type that have this name.
    #[default]
    Any,
    /// Patterns that apply to the resource with this name, including prefixes and the wildcard.
    Match,
    /// Patterns of one type that have this name.
    Exactly(PatternType),
}

/// Selects ACLs. A field that is `None` selects any value, and `*` selects only the wildcard itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    pub fn matches(&self, acl: &Acl) -> bool {
        let name = self.name.as_deref();
        let is_named = || name.is_none_or(|name| name == acl.name);
        let has_pattern = match self.pattern {
            PatternFilter::Any => is_named(),
            PatternFilter::Match => name.is_none_or(|name| acl.matches_name(name)),
            PatternFilter::Exactly(kind) => kind == acl.pattern_type && is_named(),
        };
        has_pattern
            && self.resource_type.is_none_or(|it| it == acl.resource_type)
            && self
                .principal
                .as_ref()
                .is_none_or(|it| *it == acl.principal)
            && self.host.as_ref().is_none_or(|it| it == acl.host.as_str())
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
    }
}
