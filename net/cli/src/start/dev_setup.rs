//! The startup file and the output of `riverrun dev`, with one node or with several.

use std::net::SocketAddr;
use std::path::Path;

use config::NodeConfig;
use serde_json::json;

use super::args::Dev;
use super::dev_security::DevSecurity;
use super::ready::Setup;
use crate::connect::reachable;
use crate::failure::{Failure, print_stderr};
use crate::output::print;

/// Reads the file to apply, and adapts it so that tests can use that of a production cluster.
pub(super) fn read(
    args: &Dev,
    config: &NodeConfig,
    security: Option<&DevSecurity>,
) -> Result<Setup, Failure> {
    let mut setup = Setup::read(args.apply.as_deref())?;
    if let Some(security) = security {
        setup.command_config = Some(security.client_properties().into());
    }
    if let Some(manifest) = &mut setup.manifest {
        if config.quorum_voters.is_empty() {
            manifest.limit_replicas(args.nodes.unwrap_or(1).try_into()?);
        }
        if security.is_none() && !config.has_authorizer() && manifest.remove_acls() {
            print_stderr("warning: the file's ACLs are skipped, because they need --secure");
        }
    }
    Ok(setup)
}

/// Prints the line that a program waits for.
pub(super) fn print_json(
    brokers: &[SocketAddr],
    admin: Option<SocketAddr>,
    data: &Path,
    security: Option<&DevSecurity>,
) -> Result<(), Failure> {
    let brokers: Vec<_> = brokers
        .iter()
        .map(|&it| reachable(it).to_string())
        .collect();
    let document = json!({
        "bootstrap": brokers.join(","),
        "admin": admin.map(|it| reachable(it).to_string()),
        "data": data.to_string_lossy(),
        "command_config": security.map(DevSecurity::client_properties),
    });
    Ok(print(format!("{document}\n"))?)
}
