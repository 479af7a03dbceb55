//! Certificates, logins, and the ACL and SCRAM APIs.

mod acls;
mod admin_logins;
mod certificates;
mod first_users;
mod key_sets;
mod logins;
mod metrics;
mod reload;
mod scram;
mod standing;

pub(crate) use acls::{create_acls, delete_acls, describe_acls};
pub(crate) use admin_logins::AdminLogin;
pub use certificates::{CertificateError, Certificates, ListenerTls};
pub use logins::check_logins;
pub(crate) use logins::{Logins, SaslAuthenticator};
#[cfg(test)]
pub(crate) use metrics::SECURITY_METRICS;
pub(crate) use metrics::write_security_metrics;
pub(crate) use reload::reload_stores;
pub(crate) use scram::{alter_user_scram_credentials, describe_user_scram_credentials};
pub(crate) use standing::{check_protections, may_end_sessions, objection};
