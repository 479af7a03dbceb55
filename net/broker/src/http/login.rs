//! Authenticates the clients of the admin port, by password, token or certificate.

use std::net::SocketAddr;

use sasl::Reason;
use types::Principal;

use super::protocol::{Credentials, HttpRequest, Response, UNAUTHORIZED};
use crate::api::{Caller, audit};
use crate::config::NodeConfig;
use crate::security::Logins;
use crate::shard::Shard;

/// The name of the admin port in the audit log.
const LISTENER: &str = "ADMIN";

/// The other end of a connection.
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) is_encrypted: bool,
    /// The principal of the client's certificate.
    pub(super) certificate: Option<Principal>,
}

/// Returns whether the admin port requires a login. It must not be a way around what the Kafka
/// listeners require.
pub(super) fn is_login_required(config: &NodeConfig) -> bool {
    config.has_authorizer()
        || config.security.authenticates()
        || config.security.admin().client_auth() != tls::ClientAuth::None
}

/// Returns the client of a request, or the response that refuses it.
pub(super) async fn identify(
    shard: &Shard,
    request: &HttpRequest,
    peer: &Peer,
) -> Result<Caller, Response> {
    let (config, address) = (&shard.config, peer.address.ip());
    if !is_login_required(config) {
        return Ok(Caller::NODE);
    }
    if !shard.is_ready() {
        // The users and ACLs are not known yet.
        return Err(Response::text("503 Service Unavailable", "starting\n"));
    }
    if !peer.is_encrypted && !address.to_canonical().is_loopback() {
        // A challenge would make a browser send the password in the clear.
        let text = "this page needs a login, and credentials are accepted only over TLS or from \
                    this machine: see admin.ssl.keystore.location in the node's configuration\n";
        return Err(Response::text("403 Forbidden", text));
    }
    let principal = match (&request.authorization, &peer.certificate) {
        (Some(header), _) => authenticate(shard, header.expose(), peer).await?,
        (None, Some(principal)) => principal.clone(),
        (None, None) => return Err(Response::text(UNAUTHORIZED, "this page needs a login\n")),
    };
    Ok(Caller::of(config, principal, address))
}

/// Checks an `Authorization` header, within the same limits as a SASL login.
async fn authenticate(shard: &Shard, header: &str, peer: &Peer) -> Result<Principal, Response> {
    let logins = shard.service::<Logins>();
    let credentials = Credentials::parse(header);
    let (scheme, user, result) = match &credentials {
        Some(Credentials::Basic { user, password }) => {
            let checked = logins.check_password(shard, user, password).await;
            ("Basic", Some(&**user), checked.map(|()| user.clone()))
        }
        Some(Credentials::Bearer(token)) => {
            ("Bearer", None, logins.check_token(shard, token).await)
        }
        None => ("HTTP", None, Err(Reason::Malformed)),
    };
    if let Err(reason) = &result {
        let reason = reason.to_string();
        audit::failed_authentication(shard, peer.address, LISTENER, scheme, user, &reason);
    }
    let Some(wait) = logins.count(peer.address.ip(), result.is_err()) else {
        let text = "too many failed logins from this address\n";
        return Err(Response::text("429 Too Many Requests", text));
    };
    runtime::sleep(wait).await;
    let Ok(user) = result else {
        runtime::sleep(logins.failure_delay()).await;
        return Err(Response::text(UNAUTHORIZED, "authentication failed\n"));
    };
    Ok(Principal::user(&user))
}
