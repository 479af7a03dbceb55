//! The permissions of a report's user. The console leaves out the parts that its user may not see,
//! and names the missing permissions. A command, and a query without `partial=true`, sends every
//! request and reports a refusal.

use broker::http::{Permission, Relay};
use serde_json::Value;

/// The permissions of the console's user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Permissions<'a>(Option<&'a Relay>);

impl<'a> Permissions<'a> {
    /// Assumes every permission.
    pub(crate) const ALL: Self = Self(None);

    pub(crate) fn of(relay: &'a Relay) -> Self {
        Self(relay.is_restricted().then_some(relay))
    }

    /// Returns whether ACLs may hide something from the user.
    pub(crate) fn are_restricted(self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn has(self, permission: &Permission) -> bool {
        (self.0).is_none_or(|relay| relay.permits(vec![permission.clone()]) == [true])
    }

    /// Returns the names of the resources on which the user has a permission.
    pub(crate) fn filter(
        self,
        mut names: Vec<&str>,
        permission: fn(String) -> Permission,
    ) -> Vec<&str> {
        if let Some(relay) = self.0 {
            let wanted = names.iter().map(|&name| permission(name.to_owned()));
            let mut held = relay.permits(wanted.collect()).into_iter();
            names.retain(|_| held.next() == Some(true));
        }
        names
    }

    /// If the user lacks a permission, names it in the document as the reason for a missing part.
    pub(crate) fn note(self, document: &mut Value, part: &str, permission: &Permission) {
        if !self.has(permission) {
            note_missing(document, part, permission);
        }
    }
}

/// Names a permission in a JSON object as the reason for a missing part.
pub(crate) fn note_missing(document: &mut Value, part: &str, permission: &Permission) {
    document["missing"][part] = permission.to_string().into();
}
