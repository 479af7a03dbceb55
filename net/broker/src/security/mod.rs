//! ACL and SCRAM APIs. The broker has no authentication or authorization yet.

mod acls;
mod scram;

pub(crate) use acls::{create_acls, delete_acls, describe_acls};
pub(crate) use scram::{alter_user_scram_credentials, describe_user_scram_credentials};
