//! Authenticates the clients of the admin port, by password, token or certificate.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use config::NodeConfig;
use sasl::{Basis, Reason};
use server::{CERTIFICATE_LOGIN, ClientCertificate, Encryption};
use types::{Monotonic, Principal};

use super::protocol::{Credentials, HttpRequest, Response, UNAUTHORIZED};
use crate::api::Caller;
use crate::api::audit::{self, ADMIN_LISTENER};
use crate::security::{AdminLogin, Logins, objection};
use crate::shard::Shard;

/// Every request is a login, so a repeated one gets an audit line only this often.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of logins that are remembered. Beyond it, a new interval begins.
const RECENT_MAX: usize = 1_000;

/// The other end of a connection.
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) is_encrypted: bool,
    pub(super) certificate: Option<ClientCertificate>,
}

impl Peer {
    fn principal(&self) -> Option<&Principal> {
        self.certificate.as_ref()?.principal.as_ref()
    }

    /// Returns whether the client has presented a certificate that no longer counts.
    pub(super) fn has_lost_trust(&self, tls: Option<&dyn Encryption>) -> bool {
        let both = self.certificate.as_ref().zip(tls);
        both.is_some_and(|(certificate, tls)| !certificate.is_trusted_by(tls))
    }
}

/// Returns whether the admin port requires a login. It must not be a way around what the Kafka
/// listeners require.
pub(super) fn is_login_required(config: &NodeConfig) -> bool {
    config.has_authorizer()
        || config.security.authenticates()
        || config.security.admin().client_auth() != tls::ClientAuth::None
}

/// A client that may use the admin port.
#[derive(Clone)]
pub(super) struct Visitor {
    pub(super) caller: Caller,
    /// The time at which the client's token expires, if it has one.
    pub(super) expires: Option<Monotonic>,
    basis: Basis,
}

impl Visitor {
    /// Fails with a response if this client must no longer be served.
    pub(super) fn review(&self, shard: &Shard) -> Result<(), Response> {
        let reason = objection(shard, self.caller.principal.name(), &self.basis);
        reason.map_or(Ok(()), |it| {
            Err(Response::text("403 Forbidden", format!("{it}\n")))
        })
    }
}

/// An accepted credential.
struct Login {
    principal: Principal,
    scheme: &'static str,
    expires: Option<Monotonic>,
    basis: Basis,
}

/// The logins that already have an audit line in the current interval.
#[derive(Default)]
pub(super) struct RecentLogins {
    end: Cell<Option<Monotonic>>,
    logins: RefCell<BTreeSet<(Principal, IpAddr, &'static str)>>,
}

impl RecentLogins {
    fn audit(&self, login: &Login, peer: SocketAddr) {
        let (mut logins, now) = (self.logins.borrow_mut(), runtime::now());
        if logins.len() >= RECENT_MAX || self.end.get().is_none_or(|end| now >= end) {
            logins.clear();
            self.end.set(Some(now.after(REPEAT_INTERVAL)));
        }
        if logins.insert((login.principal.clone(), peer.ip(), login.scheme)) {
            audit::login(peer, ADMIN_LISTENER, login.scheme, &login.principal);
        }
    }
}

/// Returns the client of a request, or the response that refuses it.
pub(super) async fn identify(
    shard: &Shard,
    logins: &Logins,
    recent: &RecentLogins,
    request: &HttpRequest,
    peer: &Peer,
) -> Result<Visitor, Response> {
    let (config, address) = (&shard.config, peer.address.ip());
    let visitor = |principal, expires, basis| {
        let caller = Caller::of(config, principal, address);
        let visitor = Visitor {
            caller,
            expires,
            basis,
        };
        visitor.review(shard).map(|()| visitor)
    };
    if !is_login_required(config) {
        return visitor(Principal::ANONYMOUS, None, Basis::Fixed);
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
    let rules = AdminLogin {
        shard,
        logins,
        has_certificate: peer.principal().is_some(),
    };
    let login = match (&request.authorization, peer.principal()) {
        (Some(header), _) => authenticate(&rules, header.expose(), peer.address).await?,
        (None, Some(principal)) if rules.accepts_certificate_alone() => Login {
            principal: principal.clone(),
            scheme: CERTIFICATE_LOGIN,
            expires: None,
            basis: Basis::Fixed,
        },
        (None, _) => return Err(Response::text(UNAUTHORIZED, "this page needs a login\n")),
    };
    recent.audit(&login, peer.address);
    visitor(login.principal, login.expires, login.basis)
}

/// Checks an `Authorization` header, within the same limits as a SASL login.
async fn authenticate(
    rules: &AdminLogin<'_>,
    header: &str,
    peer: SocketAddr,
) -> Result<Login, Response> {
    let credentials = Credentials::parse(header);
    let (scheme, user, result) = match &credentials {
        Some(Credentials::Basic { user, password }) => {
            let checked = rules.check_password(user, password).await;
            let checked = checked.map(|basis| (user.clone(), None, basis));
            ("Basic", Some(&**user), checked)
        }
        Some(Credentials::Bearer(token)) => {
            let claims = rules.check_token(token).await;
            let checked = claims.map(|it| {
                let expires = runtime::now().after(it.lifetime);
                (it.subject, Some(expires), Basis::Token(it.key))
            });
            ("Bearer", None, checked)
        }
        None => ("HTTP", None, Err(Reason::Malformed)),
    };
    if let Err(reason) = &result {
        let text = reason.to_string();
        audit::failed_authentication(rules.shard, peer, ADMIN_LISTENER, scheme, user, &text);
        if *reason == Reason::NoKeySet {
            return Err(Response::text("503 Service Unavailable", text + "\n"));
        }
    }
    let counted = result.as_ref().map_or(user, |(user, ..)| Some(user));
    let Some(wait) = rules.count(peer.ip(), counted, result.is_err()) else {
        let text = "too many failed logins from this address\n";
        return Err(Response::text("429 Too Many Requests", text));
    };
    runtime::sleep(wait).await;
    let failed = |_| Response::text(UNAUTHORIZED, "authentication failed\n");
    let (user, expires, basis) = result.map_err(failed)?;
    Ok(Login {
        principal: Principal::user(&user),
        scheme,
        expires,
        basis,
    })
}
