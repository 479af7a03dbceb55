//! The enumerations in an ACL. Their protocol codes are also their stored form.

use std::fmt;

macro_rules! kinds {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($variant,)+
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Returns `None` for an unknown code, and for the codes that only filters may use.
            pub fn from_wire(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)+
                    _ => None,
                }
            }

            pub fn wire(self) -> i8 {
                match self {
                    $(Self::$variant => $code,)+
                }
            }

            /// Returns the name that Kafka's documentation uses.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

kinds! {
    /// The type of a resource. ACLs on delegation tokens and users are stored, so that ACLs copied
    /// from Kafka are accepted, but no API checks them.
    ResourceType {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

kinds! {
    /// Whether an ACL names one resource, or all whose names have a prefix.
    PatternType {
        Literal = 3,
        Prefixed = 4,
    }
}

kinds! {
    /// What a client does with a resource.
    Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

kinds! {
    /// Whether an ACL grants or forbids its operation.
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

impl ResourceType {
    /// Returns the operations that apply to this type, as in Kafka's
    /// `AclEntry.supportedOperations`.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe,
            DescribeConfigs, DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Operation {
    /// Returns whether an ACL with this operation and `permission` applies to `requested`.
    ///
    /// An Allow also grants the operation that describes the resource. A Deny implies nothing.
    pub fn covers(self, permission: Permission, requested: Self) -> bool {
        let implied = match self {
            Self::Read | Self::Write | Self::Delete | Self::Alter => Some(Self::Describe),
            Self::AlterConfigs => Some(Self::DescribeConfigs),
            _ => None,
        };
        self == requested
            || self == Self::All
            || (permission == Permission::Allow && implied == Some(requested))
    }
}
