//! The generator's model of a consumer group.

use crate::script::ADMIN_CONNECTION;
use crate::tree::{ResponseRef, Tree};

/// A timeout that is longer than any run.
pub(super) const TIMEOUT_MS: i32 = 600_000;

/// The expected state of a group between two scenarios, when it is either stable or empty.
pub(super) struct Group {
    pub(super) name: String,
    /// Either `consumer`, or a type whose member metadata the broker does not parse.
    pub(super) protocol_type: &'static str,
    pub(super) members: Vec<Member>,
    /// The leader's index in `members`.
    pub(super) leader: usize,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) connection: usize,
    /// The step whose response contains the member's ID and generation.
    pub(super) joined: usize,
    pub(super) instance: Option<String>,
    /// Makes the member's metadata unique.
    pub(super) number: usize,
}

impl Member {
    pub(super) fn id(&self) -> Tree {
        self.join_field("member_id")
    }

    pub(super) fn generation(&self) -> Tree {
        self.join_field("generation_id")
    }

    pub(super) fn join_field(&self, field: &str) -> Tree {
        ResponseRef {
            step: self.joined,
            path: field.to_owned(),
        }
        .into()
    }

    /// Returns the lowest usable request version, which is `with_instance` for a static member.
    pub(super) fn version_min(&self, with_instance: i16) -> i16 {
        if self.instance.is_some() {
            with_instance
        } else {
            0
        }
    }
}

impl Group {
    pub(super) fn new(index: usize, name: String) -> Self {
        Self {
            name,
            protocol_type: if index % 3 == 2 {
                "connect"
            } else {
                "consumer"
            },
            members: Vec::new(),
            leader: 0,
        }
    }

    /// Returns a connection that no member of the group uses.
    pub(super) fn free_connection(&self) -> Option<usize> {
        (0..ADMIN_CONNECTION).find(|connection| {
            self.members
                .iter()
                .all(|member| member.connection != *connection)
        })
    }
}
