//! The operations that handlers check, as types.

use controller::acl::Operation;

/// An operation that is known at compile time.
pub(crate) trait Op: Copy {
    const OPERATION: Operation;
}

macro_rules! operations {
    ($($name:ident),+) => {$(
        #[derive(Clone, Copy, Debug)]
        pub(crate) struct $name;

        impl Op for $name {
            const OPERATION: Operation = Operation::$name;
        }
    )+};
}

operations!(
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite
);
