//! Keeps the key sets of OAuth identity providers current. This runs on shard 0.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, thread};

use config::KeyLocation;
use runtime::Semaphore;
use sasl::jwks::{self, KeySet};
use types::{ByteCount, Monotonic};

use crate::causes::with_causes;

/// The maximum size of a key set's file.
const FILE_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The time between two reads of a file.
const FILE_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum time between two loads that clients cause, and the time until a failed one is
/// retried. Anyone can send a token with an unknown key.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The time between two checks of whether a request has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One key set and its location.
pub(super) struct KeySource {
    origin: Origin,
    /// The last set that the provider has published, or `None` before the first.
    keys: RefCell<Option<Arc<KeySet>>>,
    loading: Semaphore,
    /// The time of the last load that an unknown key has caused.
    last_miss: Cell<Option<Monotonic>>,
    /// The reason that the last load failed, so that it is logged only once.
    failure: RefCell<Option<String>>,
}

enum Origin {
    File(PathBuf),
    Url(tls::HttpClient, String, Duration),
}

impl KeySource {
    /// Fails if the trust store for an HTTPS URL cannot be read.
    pub(super) fn new(location: &KeyLocation) -> Result<Self, tls::Error> {
        let origin = match location {
            KeyLocation::File(path) => Origin::File(path.clone()),
            KeyLocation::Url {
                url,
                tls,
                refresh_interval,
            } => Origin::Url(
                tls::HttpClient::new(url, tls)?,
                without_secrets(url),
                *refresh_interval,
            ),
        };
        Ok(Self {
            origin,
            keys: RefCell::default(),
            loading: Semaphore::new(1),
            last_miss: Cell::new(None),
            failure: RefCell::new(None),
        })
    }

    /// Loads the set periodically. Never returns.
    pub(super) async fn run(self: Rc<Self>) {
        loop {
            let permit = self.loading.acquire(1).await;
            self.load().await;
            drop(permit);
            let has_failed = self.failure.borrow().is_some();
            runtime::sleep(match self.origin {
                Origin::File(_) => FILE_INTERVAL,
                Origin::Url(.., interval) if has_failed => interval.min(RETRY_INTERVAL),
                Origin::Url(.., interval) => interval,
            })
            .await;
        }
    }

    /// Returns whether any token could be valid.
    pub(super) fn has_keys(&self) -> bool {
        self.keys.borrow().as_ref().is_some_and(|it| !it.is_empty())
    }

    /// Returns the current set, or `None` if none has been loaded yet.
    pub(super) fn keys(&self) -> Option<Arc<KeySet>> {
        self.keys.borrow().clone()
    }

    /// Returns a set that may be newer than `lacking`, in which the caller did not find a key. It
    /// causes a load unless there was one recently.
    pub(super) async fn newer_keys(&self, lacking: Option<Arc<KeySet>>) -> Option<Arc<KeySet>> {
        let _permit = self.loading.acquire(1).await;
        let is_due = |last: Monotonic| runtime::now().since(last) >= RETRY_INTERVAL;
        if lacking == self.keys() && self.last_miss.get().is_none_or(is_due) {
            self.load().await;
            self.last_miss.set(Some(runtime::now()));
        }
        self.keys()
    }

    async fn load(&self) {
        const KEPT: &str = "cannot load the OAuth key set; the last one, if any, stays in use";
        let location = &self.origin;
        match location.read().await.map(|json| KeySet::parse(&json)) {
            Ok(Ok(keys)) => {
                let keys = Some(Arc::new(keys.succeeding(&self.keys().unwrap_or_default())));
                if self.failure.take().is_some() || keys != self.keys() {
                    tracing::info!(%location, "loaded the OAuth key set");
                    self.keys.replace(keys);
                }
            }
            // The provider has withdrawn the earlier keys, perhaps because they were stolen.
            Ok(Err(error @ jwks::Error::NoKeys)) => {
                self.keys.replace(Some(Arc::default()));
                let message = "the OAuth key set has no usable key, so every token is refused";
                self.fail(message, error.to_string());
            }
            Ok(Err(error @ jwks::Error::Malformed)) => self.fail(KEPT, error.to_string()),
            Err(error) => self.fail(KEPT, with_causes(&error)),
        }
    }

    fn fail(&self, message: &str, reason: String) {
        if self.failure.borrow().as_ref() != Some(&reason) {
            tracing::error!(location = %self.origin, reason, "{message}");
        }
        self.failure.replace(Some(reason));
    }
}

impl Origin {
    async fn read(&self) -> io::Result<Vec<u8>> {
        let http = match self {
            Self::File(path) => return runtime::read_file(path, FILE_SIZE_MAX).await,
            Self::Url(http, ..) => http.clone(),
        };
        // The request gets its own thread, because a provider that does not respond would keep the
        // shard's helper threads from opening files.
        let builder = thread::Builder::new().name("key-set".to_owned());
        let request = builder.spawn(move || http.get())?;
        while !request.is_finished() {
            runtime::sleep(POLL_INTERVAL).await;
        }
        let panicked = |_| Err(io::Error::other("the request failed"));
        request.join().unwrap_or_else(panicked)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Url(_, url, _) => f.write_str(url),
        }
    }
}

/// Removes the user information, the query and the fragment from a URL.
fn without_secrets(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (start, end) = rest.split_once(['?', '#']).unwrap_or((rest, ""));
    // The at sign may follow a password that was not escaped, or be a part of the query.
    if end.contains('@') {
        return format!("{scheme}://[hidden]");
    }
    format!(
        "{scheme}://{}",
        start.rsplit('@').next().unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_logged_without_anything_that_could_be_a_secret() {
        for (url, want) in [
            ("https://h:1/keys", "https://h:1/keys"),
            ("https://u:zq7/@7@h/keys?token=zq7", "https://h/keys"),
            ("https://h/keys#zq7", "https://h/keys"),
            ("https://u:zq7?7@h/keys", "https://[hidden]"),
            ("https://h/keys?user=a@b&token=zq7", "https://[hidden]"),
        ] {
            assert_eq!(without_secrets(url), want);
        }
    }
}
