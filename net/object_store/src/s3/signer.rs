//! Obtains credentials from their one source, and signs requests with them.

use std::error::Error as _;
use std::future::ready;
use std::path::Path;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use reqsign_aws_v4::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider,
    EnvCredentialProvider, IMDSv2CredentialProvider, RequestSigner,
};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::time::Timestamp;
use reqsign_core::{
    Context, FileRead, HttpSend, ProvideCredential as _, SignRequest as _, SigningCredential as _,
    StaticEnv,
};
use serde::Deserialize;
use ureq::http::request::Parts;
use ureq::http::{Request, Response};

use super::responses;
use crate::error::{Cause, Error, quoted};
use crate::settings::{S3Settings, Source};

/// The maximum size of a file with credentials or with a token.
const FILE_SIZE_MAX: u64 = 64 << 10;

/// The time for which credentials that still work are used after a failed renewal.
const RENEWAL_PAUSE: Duration = Duration::from_secs(20);

pub(crate) struct Signer {
    source: Source,
    region: String,
    context: Context,
    /// Temporary credentials.
    cached: Mutex<Option<Credential>>,
    /// When the last renewal has failed. The lock is held during one, so that only one thread asks.
    renewal: Mutex<Option<Timestamp>>,
}

impl Signer {
    /// Creates a signer that sees only these environment variables, and uses only `http`.
    pub(crate) fn new(
        settings: &S3Settings,
        variables: impl Iterator<Item = (String, String)>,
        http: impl HttpSend,
    ) -> Self {
        let environment = StaticEnv {
            home_dir: None,
            envs: variables
                // Compose files and charts set the variables that they do not need to nothing.
                .filter(|(_, value)| !value.is_empty())
                // It may be left over from other keys, and the store knows whether these still work.
                .filter(|(name, _)| name != "AWS_CREDENTIAL_EXPIRATION")
                .collect(),
        };
        let context = Context::new()
            .with_env(environment)
            .with_http_send(WithoutErrorPages(http));
        Self {
            source: settings.source.clone(),
            region: settings.region.clone(),
            context: context.with_file_read(System).with_crypto(System),
            cached: Mutex::new(None),
            renewal: Mutex::new(None),
        }
    }

    /// Adds the date and the signature to a request that has the hash of its payload.
    pub(crate) fn sign(&self, request: &mut Parts) -> Result<(), Error> {
        let credential = self.credential()?;
        let signer = RequestSigner::new("s3", &self.region);
        finish(signer.sign_request(&self.context, request, Some(&credential), None))
    }

    /// Makes the next request renew the credentials, because the store has rejected them.
    pub(super) fn forget(&self) {
        self.cached().take();
    }

    fn cached(&self) -> MutexGuard<'_, Option<Credential>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A renewal starts two minutes early. Until the credentials expire, only the request that
    /// renews them waits for their source.
    fn credential(&self) -> Result<Credential, Error> {
        if let Source::File(path) = &self.source {
            return read_file(path);
        }
        let fresh = || self.cached().clone().filter(Credential::is_valid);
        let usable = || (self.cached().clone()).filter(|it| it.is_valid_at(Timestamp::now()));
        if let Some(credential) = fresh() {
            return Ok(credential);
        }
        let mut failed_at = match (self.renewal.try_lock().ok(), usable()) {
            (Some(guard), _) => guard,
            (None, Some(credential)) => return Ok(credential),
            (None, None) => self.renewal.lock().unwrap_or_else(PoisonError::into_inner),
        };
        let is_paused = failed_at.is_some_and(|it| Timestamp::now() < it + RENEWAL_PAUSE);
        if let Some(credential) = if is_paused { usable() } else { fresh() } {
            return Ok(credential);
        }
        match self.ask_source() {
            Ok(found) => Ok(self.cached().insert(found).clone()),
            Err(error) => {
                *failed_at = Some(Timestamp::now());
                usable().ok_or(error)
            }
        }
    }

    fn ask_source(&self) -> Result<Credential, Error> {
        let context = &self.context;
        let (found, missing) = match &self.source {
            Source::File(path) => return read_file(path),
            Source::Environment => (
                finish(EnvCredentialProvider::new().provide_credential(context))?,
                "set remote.storage.credentials.file, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ),
            Source::WebIdentity => {
                let provider = AssumeRoleWithWebIdentityCredentialProvider::new()
                    .with_region(self.region.clone())
                    .with_regional_sts_endpoint();
                let found = finish(provider.provide_credential(context))?;
                (found, "set AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE")
            }
            Source::Container => (
                finish(ECSCredentialProvider::new().provide_credential(context))?,
                "set AWS_CONTAINER_CREDENTIALS_FULL_URI or AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            ),
            Source::Instance => (
                finish(IMDSv2CredentialProvider::new().provide_credential(context))?,
                "AWS_EC2_METADATA_DISABLED is set",
            ),
        };
        let mut found =
            found.ok_or_else(|| failed(format!("there are no credentials: {missing}")))?;
        found.session_token.take_if(|it| it.is_empty());
        Ok(found)
    }
}

/// Reads a file with `key:secret`. It is read for each request, which costs far less than the request.
fn read_file(path: &Path) -> Result<Credential, Error> {
    let bytes = tls::read_file(path, FILE_SIZE_MAX);
    let bytes = bytes.map_err(|reason| failed(format!("{}: {reason}", path.display())))?;
    let text = String::from_utf8_lossy(&bytes);
    let is_word = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic());
    match text.trim().split_once(':') {
        Some((key, secret)) if is_word(key) && is_word(secret) => Ok(Credential {
            access_key_id: key.to_owned(),
            secret_access_key: secret.to_owned(),
            ..Credential::default()
        }),
        _ => Err(failed(format!(
            "{} must have one line with key:secret",
            path.display()
        ))),
    }
}

/// Runs a call of reqsign, which never has to wait, because all its I/O blocks.
fn finish<T>(call: impl Future<Output = reqsign_core::Result<T>>) -> Result<T, Error> {
    match pin!(call).poll(&mut std::task::Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.map_err(|error| {
            // Any other cause is the error of a parser, which may quote a secret.
            let mut causes = std::iter::successors(error.source(), |&it| it.source());
            let cause = causes.find(|it| it.is::<Error>());
            let cause = cause.map_or_default(|it| format!(": {it}"));
            failed(quoted(&format!("{error}{cause}")))
        }),
        Poll::Pending => Err(failed("the source of credentials has not responded")),
    }
}

fn failed(text: impl Into<String>) -> Error {
    Error::failed(Cause::Credentials, text)
}

/// Returns an error for reqsign whose text [`finish`] keeps.
fn quotable(text: String) -> reqsign_core::Error {
    reqsign_core::Error::unexpected("cannot get credentials").with_source(failed(text))
}

/// Turns every status but 200 into an error without the body. reqsign would quote all of it, and it
/// may be the credentials themselves.
#[derive(Debug)]
struct WithoutErrorPages<H>(H);

impl<H: HttpSend> HttpSend for WithoutErrorPages<H> {
    async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        let sent = self.0.http_send(request).await;
        let response = sent.map_err(|error| quotable(error.to_string()))?;
        if response.status() == 200 {
            return Ok(response);
        }
        let code = responses::parse(response.body()).map(|it: StsResponse| it.error.code);
        let code = code.filter(|it| it.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let status = response.status().as_u16();
        let code = code.unwrap_or_default();
        let text = format!("the server responded with status {status} {code}");
        Err(quotable(text))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResponse {
    error: StsError,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsError {
    code: String,
}

/// The files and the cryptography that reqsign uses.
#[derive(Debug)]
struct System;

impl FileRead for System {
    fn file_read(&self, path: &str) -> impl Future<Output = reqsign_core::Result<Vec<u8>>> + Send {
        let read = tls::read_file(Path::new(path), FILE_SIZE_MAX);
        ready(read.map_err(|error| quotable(format!("{path}: {error}"))))
    }
}

impl CryptoProvider for System {
    fn sha256(&self, input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        let hash = digest::digest(&digest::SHA256, input);
        Ok(hash.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input);
        Ok(tag.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    fn sha1(&self, _: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        Err(reqsign_core::Error::config_invalid(
            "SHA-1 is not supported",
        ))
    }

    fn hmac_sha1(&self, _: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        self.sha1(input)
    }
}
