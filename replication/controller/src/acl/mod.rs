//! Access control lists: what an ACL is, how requests select ACLs, and how ACLs decide a request.
//!
//! The rules are those of Kafka's `StandardAuthorizer`. Super users and the default for resources
//! without ACLs are settings of each node, so the caller applies them.

mod binding;
mod filter;
mod kinds;
mod table;

pub use binding::{Acl, AclRefusal, CLUSTER_NAME, Host, WILDCARD};
pub use filter::{AclFilter, PatternFilter};
pub use kinds::{Operation, PatternType, Permission, ResourceType};
pub use table::{ACLS_MAX, Acls, REQUEST_ACLS_MAX, Ruling, Subject};
