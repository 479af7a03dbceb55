//! Checks the credentials of clients.
//!
//! Every shard has a [`Logins`]. The one on shard 0 also keeps what the node has only once: the key
//! sets, and the count of failed attempts.

use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::num::NonZeroU32;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{KeyLocation, NodeConfig, SaslConfig};
use runtime::{Pacer, Queue, Semaphore};
use sasl::jwks::KeySet;
use sasl::scram::{Credential, Hash};
use sasl::{
    Attempt, Attempts, Basis, Mechanism, Reason, Rejection, ServerExchange, Step, Verifier,
};
use server::{Authenticator, LoginFuture, LoginPolicy, Session};
use types::ShardId;

use super::first_users;
use super::key_sets::KeySource;
use super::scram::stored_credential;
use crate::api::audit;
use crate::controller::ControllerClient;
use crate::mutants::{self, Mutant};
use crate::shard::{Shard, Sharded};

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
    /// The pacer of the shard's server, so that signature checks and handshakes share one limit.
    pub(crate) pacer: OnceCell<Pacer>,
    sharded: Sharded<Self>,
}

impl Logins {
    pub(crate) fn new(shard: &Shard, sharded: Sharded<Self>) -> Self {
        Self {
            // Invalid settings stop the node in `start`, before it listens.
            listeners: SaslConfig::of_listeners(&shard.config.security).unwrap_or_default(),
            key_sources: RefCell::default(),
            attempts: RefCell::default(),
            hashing: Semaphore::new(1),
            pacer: OnceCell::new(),
            sharded,
        }
    }

    /// Checks the settings, and starts loading the key sets and creating the first users. Called on
    /// shard 0.
    pub(crate) async fn start(
        &self,
        shard: &Rc<Shard>,
        controller: &Rc<ControllerClient>,
    ) -> Result<(), String> {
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
            let creating = first_users::create(Rc::clone(shard), Rc::clone(controller), passwords);
            shard.tasks.spawn(Queue::Background, creating);
        }
        Ok(())
    }

    /// Returns whether every listener that accepts tokens has a key for them. Called on shard 0.
    pub(crate) fn can_check_tokens(&self) -> bool {
        let sources = self.key_sources.borrow();
        sources.iter().all(|(_, source)| source.has_keys())
    }

    /// Counts an attempt, as [`Attempts::count`] does. Called on shard 0.
    pub(super) fn count(&self, attempt: Attempt, limit: Option<NonZeroU32>) -> Option<Duration> {
        (self.attempts.borrow_mut()).count(attempt, limit, runtime::now())
    }

    /// Returns the SASL listeners with their positions.
    pub(super) fn listeners(&self) -> impl Iterator<Item = (usize, &SaslConfig)> {
        let all = self.listeners.iter().enumerate();
        all.filter_map(|(index, config)| Some((index, config.as_ref()?)))
    }

    /// Checks a password in the clear against a user's SCRAM credentials. Every hash is computed,
    /// so that the time reveals neither the result nor who exists.
    pub(super) async fn check_scram(
        &self,
        shard: &Shard,
        hashes: Vec<Hash>,
        user: &str,
        password: &str,
    ) -> Result<Basis, Reason> {
        await_users(shard).await;
        let _permit = self.hashing.acquire(1).await;
        let stored = |hash| (hash, stored_credential(&shard.image(), user, hash));
        let known: Vec<_> = hashes.into_iter().map(stored).collect();
        let failure = if known.iter().any(|(_, credential)| credential.is_some()) {
            Reason::WrongPassword
        } else {
            Reason::UnknownUser
        };
        let password = password.to_owned();
        let matches = runtime::offload(move || {
            let matching = known.into_iter().filter(|(hash, credential)| {
                let invented = Credential::invented(*hash, &[], "");
                (credential.as_ref().unwrap_or(&invented)).matches(*hash, &password)
            });
            let basis = |(hash, credential): (_, Option<_>)| {
                Some(Basis::Scram(hash, Box::new(credential?)))
            };
            matching.filter_map(basis).collect::<Vec<_>>()
        });
        matches.await.pop().ok_or(failure)
    }

    /// Runs a signature check with a listener's key set, and again if a newer set may have the key.
    /// Returns `None` if the listener has no set yet.
    pub(super) async fn with_keys<T: 'static>(
        &self,
        listener: usize,
        check: impl Fn(&KeySet) -> T + 'static,
        is_unknown: impl Fn(&T) -> bool,
    ) -> Option<T> {
        let pacer = self.pacer.get().expect("the shard has its server");
        let check = Rc::new(check);
        let paced = |keys: Arc<KeySet>| {
            let check = Rc::clone(&check);
            pacer.run(move || check(&keys))
        };
        let keys = ask_key_source(self, listener, async |source| source.keys()).await;
        if let Some(keys) = &keys {
            let result = paced(Arc::clone(keys)).await;
            if !is_unknown(&result) {
                return Some(result);
            }
        }
        let newer = async move |source: Rc<KeySource>| source.newer_keys(keys).await;
        Some(paced(ask_key_source(self, listener, newer).await?).await)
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

/// Fails if a node would not start with its SASL settings or its first users. This blocks.
pub fn check_logins(config: &NodeConfig) -> Result<(), String> {
    SaslConfig::of_listeners(&config.security)?;
    let path = config.security.node().text(first_users::KEY);
    path.map_or(Ok(()), |it| first_users::check(Path::new(it)))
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

async fn ask_key_source(
    Logins { sharded, .. }: &Logins,
    listener: usize,
    ask: impl AsyncFnOnce(Rc<KeySource>) -> Option<Arc<KeySet>> + Send + 'static,
) -> Option<Arc<KeySet>> {
    let pending = sharded.run_on(ShardId(0), Queue::Background, move |_, logins| async move {
        ask(logins.key_source(&logins.config(listener)?.tokens.as_ref()?.keys)?).await
    });
    pending.await.await.ok()?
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
        let step = self.logins.with_keys(listener, check, is_unknown).await;
        step.unwrap_or(Step::Rejected(Rejection {
            user: None,
            reason: Reason::NoKeySet,
        }))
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
            if mutants::is_on(Mutant::LoginBeforeMetadata) {
                return self.verify(listener, &KeySet::default(), exchange, message);
            }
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
        user: Option<&'a str>,
        is_failure: bool,
    ) -> LoginFuture<'a, Option<Duration>> {
        let attempt = Attempt::new(session.peer().ip(), user, is_failure);
        let limit = self.policy(session).and_then(|it| it.failures_max);
        let count = move |_, it: Rc<Logins>| std::future::ready(it.count(attempt, limit));
        Box::pin(async move {
            let pending = self
                .logins
                .sharded
                .run_on(ShardId(0), Queue::Latency, count);
            pending.await.await.ok()?
        })
    }

    fn report_success(&self, session: &Session, mechanism: &str) {
        let (peer, listener) = (session.peer(), &session.endpoint().name);
        audit::login(peer, listener, mechanism, &session.principal());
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
