//! Checks the credentials of clients, on the Kafka listeners and on the admin port.
//!
//! Every shard has a [`Logins`]. The one on shard 0 also keeps what the node has only once: the key
//! sets, and the count of failed attempts.

use std::cell::RefCell;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{Pacer, Queue, Semaphore};
use sasl::jwks::KeySet;
use sasl::scram::{Credential, Hash};
use sasl::{Attempts, Mechanism, Reason, ServerExchange, Step, Verifier, jwt};
use server::{Authenticator, LoginFuture, LoginPolicy, Session};
use types::ShardId;

use super::first_users;
use super::key_sets::KeySource;
use super::scram::stored_credential;
use crate::api::audit;
use crate::config::{KeyLocation, SaslConfig};
use crate::shard::Shard;

/// The time that a login waits for a new cluster's first users.
const FIRST_USERS_WAIT: Duration = Duration::from_secs(5);

/// The authentication state of one shard.
pub(crate) struct Logins {
    /// The settings of each listener.
    listeners: Vec<Option<SaslConfig>>,
    key_sources: RefCell<Vec<(KeyLocation, Rc<KeySource>)>>,
    attempts: RefCell<Attempts>,
    /// Lets one password be hashed at a time, so that a helper thread stays free.
    hashing: Semaphore,
}

impl Logins {
    pub(crate) fn new(shard: &Shard) -> Self {
        Self {
            // Invalid settings stop the node in `start`, before it listens.
            listeners: SaslConfig::of_listeners(&shard.config.security).unwrap_or_default(),
            key_sources: RefCell::default(),
            attempts: RefCell::default(),
            hashing: Semaphore::new(1),
        }
    }

    /// Checks the settings, and starts loading the key sets and creating the first users. Called on
    /// shard 0.
    pub(crate) async fn start(&self, shard: &Rc<Shard>) -> Result<(), String> {
        SaslConfig::of_listeners(&shard.config.security)?;
        for tokens in self.configs().filter_map(|it| it.tokens.as_ref()) {
            if self.key_source(&tokens.keys).is_none() {
                let source = KeySource::new(&tokens.keys).map_err(|error| error.to_string())?;
                let source = Rc::new(source);
                shard
                    .tasks
                    .spawn(Queue::Background, Rc::clone(&source).run());
                (self.key_sources.borrow_mut()).push((tokens.keys.clone(), source));
            }
        }
        if let Some(path) = shard.config.security.node().text(first_users::KEY) {
            let passwords = first_users::read(Path::new(path)).await?;
            let creating = first_users::create(Rc::clone(shard), passwords);
            shard.tasks.spawn(Queue::Background, creating);
        }
        Ok(())
    }

    /// Counts an attempt, as [`Attempts::count`] does. Called on shard 0.
    pub(crate) fn count(&self, address: IpAddr, is_failure: bool) -> Option<Duration> {
        (self.attempts.borrow_mut()).count(address, is_failure, runtime::now())
    }

    /// Checks a password in the clear against the PLAIN users of every listener and against the
    /// SCRAM credentials.
    pub(crate) async fn check_password(
        &self,
        shard: &Shard,
        user: &str,
        password: &str,
    ) -> Result<(), Reason> {
        let mut failure = Reason::UnknownUser;
        for config in self.configs() {
            match config.passwords.verify(user, password) {
                Ok(()) => return Ok(()),
                Err(Reason::UnknownUser) => {}
                Err(reason) => failure = reason,
            }
        }
        await_users(shard).await;
        let _permit = self.hashing.acquire(1).await;
        // Both mechanisms are always hashed, so that the time does not reveal who exists.
        let known = Hash::ALL.map(|hash| (hash, stored_credential(&shard.image(), user, hash)));
        if known.iter().any(|(_, credential)| credential.is_some()) {
            failure = Reason::WrongPassword;
        }
        let password = password.to_owned();
        let matches = runtime::offload(move || {
            known.map(|(hash, credential)| {
                let invented = || Credential::invented(hash, &[], "");
                credential.unwrap_or_else(invented).matches(hash, &password)
            })
        });
        matches.await.contains(&true).then_some(()).ok_or(failure)
    }

    /// Checks a token against the rules of every listener that accepts tokens.
    pub(crate) async fn check_token(&self, shard: &Shard, token: &str) -> Result<String, Reason> {
        let mut failure = Reason::UnknownKey;
        for (listener, config) in self.listeners.iter().enumerate() {
            let Some(tokens) = config.as_ref().and_then(|it| it.tokens.as_ref()) else {
                continue;
            };
            let (rules, token) = (tokens.rules.clone(), token.to_owned());
            let validate = move |keys: &KeySet| rules.validate(&token, keys, runtime::wall_clock());
            let is_unknown = |it: &Result<jwt::Claims, _>| *it == Err(Reason::UnknownKey);
            match Self::with_keys(shard, listener, validate, is_unknown).await {
                Ok(claims) => return Ok(claims.subject),
                Err(reason) => failure = reason,
            }
        }
        Err(failure)
    }

    /// Returns the longest delay that any listener applies to a failure.
    pub(crate) fn failure_delay(&self) -> Duration {
        let delays = self.configs().map(|it| it.policy.failure_delay);
        delays.max().unwrap_or_default()
    }

    /// Runs a signature check with a listener's key set, and again if a newer set may have the key.
    async fn with_keys<T: 'static>(
        shard: &Shard,
        listener: usize,
        check: impl Fn(&KeySet) -> T + 'static,
        is_unknown: impl Fn(&T) -> bool,
    ) -> T {
        let (check, pacer) = (Rc::new(check), shard.service::<Pacer>());
        let paced = |keys: Arc<KeySet>| {
            let check = Rc::clone(&check);
            pacer.run(move || check(&keys))
        };
        let keys = key_set(shard, listener, None).await;
        let result = paced(Arc::clone(&keys)).await;
        if !is_unknown(&result) {
            return result;
        }
        paced(key_set(shard, listener, Some(keys)).await).await
    }

    fn configs(&self) -> impl Iterator<Item = &SaslConfig> {
        self.listeners.iter().flatten()
    }

    fn config(&self, listener: usize) -> Option<&SaslConfig> {
        self.listeners.get(listener)?.as_ref()
    }

    fn key_source(&self, location: &KeyLocation) -> Option<Rc<KeySource>> {
        let sources = self.key_sources.borrow();
        let found = sources.iter().find(|(it, _)| it == location);
        found.map(|(_, source)| Rc::clone(source))
    }
}

/// Waits until the node knows the cluster's users. Clients give up after a failed login, so a new
/// cluster also gets a moment to create its first users.
async fn await_users(shard: &Shard) {
    shard.ready().await;
    let is_expected = || {
        !shard.image().has_had_credentials()
            && (shard.config.security.node().text(first_users::KEY)).is_some()
    };
    if is_expected() {
        let created = async {
            while is_expected() {
                shard.metadata_changed().await;
            }
        };
        let _timed_out = runtime::timeout(FIRST_USERS_WAIT, created).await;
    }
}

/// Returns the key for the salts of users who do not exist. It must be the same on every node and
/// after a restart, and unknown to clients, or the salt would reveal who exists.
fn salt_key(shard: &Shard) -> Vec<u8> {
    let private = match shard.dialer() {
        Some(dialer) => dialer.settings().secret.derive("salts"),
        None => shard.directory_id().map(Vec::from),
    };
    [shard.cluster_id().as_bytes(), &private.unwrap_or_default()].concat()
}

async fn key_set(shard: &Shard, listener: usize, lacking: Option<Arc<KeySet>>) -> Arc<KeySet> {
    let pending = shard.run_on(ShardId(0), Queue::Background, move |shard| async move {
        let logins = shard.service::<Logins>();
        let source = logins.key_source(&logins.config(listener)?.tokens.as_ref()?.keys)?;
        Some(source.keys(lacking).await)
    });
    pending.await.await.ok().flatten().unwrap_or_default()
}

/// Authenticates the clients of the Kafka listeners.
#[derive(Clone)]
pub(crate) struct SaslAuthenticator {
    pub(crate) shard: Rc<Shard>,
    pub(crate) logins: Rc<Logins>,
}

impl SaslAuthenticator {
    async fn step_with_token(&self, listener: usize, message: &[u8]) -> Step {
        let (this, message) = (self.clone(), message.to_vec());
        let check = move |keys: &KeySet| {
            // The exchange has only this one message, so it can be repeated with other keys.
            let mut exchange = ServerExchange::new(Mechanism::OAuthBearer);
            this.verify(listener, keys, &mut exchange, &message)
        };
        let is_unknown =
            |step: &Step| matches!(step, Step::Rejected(it) if it.reason == Reason::UnknownKey);
        Logins::with_keys(&self.shard, listener, check, is_unknown).await
    }

    fn verify(
        &self,
        listener: usize,
        keys: &KeySet,
        exchange: &mut ServerExchange,
        message: &[u8],
    ) -> Step {
        let config = self.logins.config(listener);
        let config = config.expect("only a listener with a policy starts an exchange");
        let verifier = Verifier {
            passwords: &config.passwords,
            credentials: &|user, hash| stored_credential(&self.shard.image(), user, hash),
            salt_key: &salt_key(&self.shard),
            tokens: config.tokens.as_ref().map(|it| (&it.rules, keys)),
            now: runtime::wall_clock(),
            entropy: runtime::random_bytes(),
        };
        exchange.step(message, &verifier)
    }
}

impl Authenticator for SaslAuthenticator {
    fn policy(&self, session: &Session) -> Option<&LoginPolicy> {
        Some(&self.logins.config(session.endpoint().index)?.policy)
    }

    fn step<'a>(
        &'a self,
        session: &'a Session,
        exchange: &'a mut ServerExchange,
        message: &'a [u8],
    ) -> LoginFuture<'a, Step> {
        let (shard, listener) = (&self.shard, session.endpoint().index);
        Box::pin(async move {
            shard.ready().await;
            match exchange.mechanism() {
                Mechanism::Plain => {}
                Mechanism::Scram(_) => await_users(shard).await,
                Mechanism::OAuthBearer => return self.step_with_token(listener, message).await,
            }
            self.verify(listener, &KeySet::default(), exchange, message)
        })
    }

    fn count<'a>(
        &'a self,
        session: &'a Session,
        is_failure: bool,
    ) -> LoginFuture<'a, Option<Duration>> {
        let address = session.peer().ip();
        let count = move |shard: Rc<Shard>| {
            std::future::ready(shard.service::<Logins>().count(address, is_failure))
        };
        Box::pin(async move {
            let pending = self.shard.run_on(ShardId(0), Queue::Latency, count);
            pending.await.await.ok()?
        })
    }

    fn report(
        &self,
        session: &Session,
        mechanism: &str,
        user: Option<&str>,
        reason: &dyn fmt::Display,
    ) {
        let (peer, listener) = (session.peer(), &session.endpoint().name);
        let reason = reason.to_string();
        audit::failed_authentication(&self.shard, peer, listener, mechanism, user, &reason);
    }
}
