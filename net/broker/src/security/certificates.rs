//! The certificates of the listeners and the admin port, which can change while the node runs.
//!
//! A helper thread rereads the stores. Shards only take the lock to clone the current version.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use config::{NodeConfig, Scope};
use runtime::Cipher;
use server::Encryption;
use tls::{Certificate, ClientAuth, MappingRules, ServerTls, Settings, StoreContents, format_time};
use types::Principal;

/// How often the stores are read. Polling also notices the swapped symbolic links of Kubernetes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The name of the admin port among the listeners, whose names are in upper case.
const ADMIN: &str = "admin";

/// A store of a listener cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("listener {listener}: {cause}")]
pub struct CertificateError {
    listener: String,
    cause: tls::Error,
}

/// The TLS state of all ports of a node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Certificates(Vec<Arc<ListenerTls>>);

/// The TLS state of one port.
#[derive(Debug)]
pub struct ListenerTls {
    pub name: String,
    pub settings: Settings,
    client_auth: ClientAuth,
    /// `None` if SASL provides the principal.
    rules: Option<MappingRules>,
    current: Mutex<Arc<ServerTls>>,
    /// The number of reloads that have taken a certificate out of the trust store.
    withdrawals: AtomicU64,
    /// Held during a reload, so that an older content cannot replace a newer one.
    seen: Mutex<Seen>,
}

/// What the last reload found.
struct Seen {
    /// The content behind the current certificates.
    contents: StoreContents,
    /// The problem that was logged last, unless it has been fixed.
    problem: Option<String>,
}

impl std::fmt::Debug for Seen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seen")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Certificates {
    /// Reads and checks all stores. This blocks.
    pub fn load(config: &NodeConfig) -> Result<Self, CertificateError> {
        let all = Self::load_each(config).into_iter();
        Ok(Self(
            all.map(|it| it.map(Arc::new)).collect::<Result<_, _>>()?,
        ))
    }

    /// Like [`Self::load`], but with a result for each port that uses TLS.
    pub fn load_each(config: &NodeConfig) -> Vec<Result<ListenerTls, CertificateError>> {
        let security = &config.security;
        let listeners = security
            .listeners()
            .iter()
            .filter(|it| it.protocol.has_tls());
        let listeners = listeners.map(|it| {
            let (scope, has_sasl) = (security.listener(&it.name), it.protocol.has_sasl());
            ListenerTls::load(&it.name, &scope, security.client_auth(it), has_sasl)
        });
        let admin = security.has_admin_tls().then(|| {
            let scope = security.admin();
            ListenerTls::load(ADMIN, &scope, scope.client_auth(), false)
        });
        listeners.chain(admin).collect()
    }

    pub(crate) fn all(&self) -> &[Arc<ListenerTls>] {
        &self.0
    }

    /// Returns a warning for each port that may trust more clients than its operator intends.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|it| it.warning())
    }

    pub(crate) fn listener(&self, name: &str) -> Option<Arc<dyn Encryption>> {
        let found = self.0.iter().find(|it| it.name == name)?;
        Some(Arc::clone(found) as Arc<dyn Encryption>)
    }

    /// Returns the TLS settings of the admin port, if it has any.
    pub fn admin(&self) -> Option<Arc<dyn Encryption>> {
        self.listener(ADMIN)
    }

    /// Returns the earliest expiry in each store, with the listener and the kind of store.
    pub(crate) fn expiries(&self) -> Vec<(String, &'static str, i64)> {
        let mut expiries = Vec::new();
        for listener in &self.0 {
            let current = listener.current();
            for (store, held) in [
                ("keystore", current.chain()),
                ("truststore", current.trusted()),
            ] {
                let first = held.iter().map(|it| it.not_after).min();
                expiries.extend(first.map(|time| (listener.name.clone(), store, time)));
            }
        }
        expiries
    }

    /// Rereads the stores now. Returns the first problem that keeps old certificates in use.
    pub(crate) async fn reload(&self) -> Result<(), CertificateError> {
        let all = self.0.clone();
        let results =
            runtime::offload(move || all.iter().map(|it| it.reload()).collect::<Vec<_>>());
        results.await.into_iter().collect()
    }

    /// Rereads the stores periodically. Never returns.
    pub(crate) async fn watch(self) {
        loop {
            runtime::sleep(RELOAD_INTERVAL).await;
            let _logged = self.reload().await;
        }
    }
}

impl ListenerTls {
    fn load(
        name: &str,
        scope: &Scope<'_>,
        client_auth: ClientAuth,
        has_sasl: bool,
    ) -> Result<Self, CertificateError> {
        let load = || {
            let settings = scope.tls()?;
            let contents = StoreContents::read(&settings)?;
            let current = ServerTls::new(&settings, &contents, client_auth, tls::now())?;
            Ok(Self {
                name: name.to_owned(),
                settings,
                client_auth,
                rules: (!has_sasl).then(|| scope.mapping_rules()).transpose()?,
                current: Mutex::new(Arc::new(current)),
                withdrawals: AtomicU64::new(0),
                seen: Mutex::new(Seen {
                    contents,
                    problem: None,
                }),
            })
        };
        load().map_err(|mut cause: tls::Error| {
            let key = cause.origin.split(' ').next().unwrap_or_default();
            cause.origin = cause.origin.replacen(key, &scope.name_of(key), 1);
            let listener = name.to_owned();
            CertificateError { listener, cause }
        })
    }

    /// Returns the certificates that new connections get.
    pub fn current(&self) -> Arc<ServerTls> {
        Arc::clone(&lock(&self.current))
    }

    fn warning(&self) -> Option<String> {
        self.current().trusts_key_store().then(|| {
            format!(
                "listener {}: the trust store has a private key, and every authority in its chain \
                 vouches for clients; use a file with only the certificates that you trust",
                self.name
            )
        })
    }

    /// Logs the certificate in use. This blocks, since it may read the system's authorities.
    pub(crate) fn announce(&self, message: &str) {
        let (listener, current) = (&self.name, self.current());
        let own = &current.chain()[0];
        let expires = format_time(own.not_after);
        tracing::info!(listener, subject = ?own.subject, %expires, "{message}");
        if let Some(warning) = self.warning() {
            tracing::warn!("{warning}");
        }
        // Without a trust store, nothing says which authority the clients know.
        if !current.trusted().is_empty()
            && let Some(issuer) = current.unknown_issuer()
        {
            tracing::warn!(
                listener,
                store = self.settings.keystore_name(),
                ?issuer,
                "the issuer of the certificate is in neither store: an intermediate certificate \
                 may be missing"
            );
        }
    }

    /// Switches to changed stores if they are valid. Each new problem is logged once.
    fn reload(&self) -> Result<(), CertificateError> {
        let mut seen = lock(&self.seen);
        let replaced = self.replace(&mut seen.contents);
        let problem = match &replaced {
            Err(error) => Some(format!("{error}; the previous certificates stay in use")),
            Ok(()) => self.current().chain()[0]
                .check_validity(tls::now())
                .err()
                .map(|reason| {
                    let store = self.settings.keystore_name().unwrap_or_default();
                    format!("{store}: {reason}")
                }),
        };
        if let Some(reason) = problem.as_ref().filter(|_| problem != seen.problem) {
            tracing::error!(listener = self.name, reason, "a store cannot be used");
        }
        seen.problem = problem;
        replaced.map_err(|cause| CertificateError {
            listener: self.name.clone(),
            cause,
        })
    }

    fn replace(&self, known: &mut StoreContents) -> Result<(), tls::Error> {
        let contents = StoreContents::read(&self.settings)?;
        if contents != *known {
            let changed = ServerTls::new(&self.settings, &contents, self.client_auth, tls::now())?;
            let is_kept = |it: &Certificate| changed.trusted().contains(it);
            let keeps_all = self.current().trusted().iter().all(is_kept);
            *lock(&self.current) = Arc::new(changed);
            // A handshake that reads the new number must also get the new store.
            self.withdrawals
                .fetch_add((!keeps_all).into(), Ordering::SeqCst);
            *known = contents;
            self.announce("reloaded the certificates");
        }
        Ok(())
    }
}

impl Encryption for ListenerTls {
    fn cipher(&self) -> io::Result<Box<dyn Cipher>> {
        self.current().cipher()
    }

    fn lifetime(&self, certificate: &[u8]) -> Option<Duration> {
        // A certificate is valid until the end of its last second.
        let seconds = Certificate::parse(certificate)?
            .not_after
            .saturating_sub(tls::now());
        Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(0) + 1))
    }

    fn withdrawals(&self) -> u64 {
        self.withdrawals.load(Ordering::SeqCst)
    }

    fn principal(&self, certificate: &[u8]) -> Result<Option<Principal>, String> {
        let Some(rules) = &self.rules else {
            return Ok(None);
        };
        let certificate = Certificate::parse(certificate);
        let subject = certificate
            .ok_or("the client's certificate is malformed")?
            .subject;
        match rules.apply(&subject) {
            Some(name) => Ok(Some(Principal::user(&name))),
            None => Err(format!(
                "no rule in ssl.principal.mapping.rules matches the subject {subject:?}"
            )),
        }
    }
}
