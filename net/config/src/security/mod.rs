//! The settings of TLS and SASL, which differ from other keys in three ways.
//!
//! They can be set for one listener or mechanism by a prefix. Some are secret, so they are kept
//! apart from the keys that tools print. And one that is not supported stops the start, since
//! ignoring it could leave a port less protected than its operator believes.

mod given;
mod jaas_file;
mod keys;
mod protocol;
mod requirements;
mod row;
mod sasl_keys;
mod settings;
#[cfg(test)]
mod tests;

pub(super) use given::{GivenSecurity, is_security_name};
pub(super) use jaas_file::{JaasFile, has_users};
pub(super) use keys::{find, keys, secret_keys, shown_name};
pub use protocol::Protocol;
pub(super) use requirements::{is_restriction, restricts};
pub(super) use row::SecurityKey;
pub(super) use settings::listener_prefix;
pub use settings::{ListenerSecurity, Scope, Security};
