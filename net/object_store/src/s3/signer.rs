//! Obtains credentials from their one source, and signs requests with them.

use std::error::Error as _;
use std::future::ready;
use std::path::Path;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use aws_lc_rs::{digest, hmac};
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
use ureq::http::request::Parts;

use crate::error::{Cause, Error};
use crate::settings::{S3Settings, Source};

pub(crate) struct Signer {
    source: Source,
    region: String,
    context: Context,
    /// Temporary credentials. The lock is held while they are renewed, so that only one thread asks.
    cached: Mutex<Option<Credential>>,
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
            envs: variables.collect(),
        };
        let context = Context::new().with_env(environment).with_http_send(http);
        Self {
            source: settings.source.clone(),
            region: settings.region.clone(),
            context: context.with_file_read(System).with_crypto(System),
            cached: Mutex::new(None),
        }
    }

    /// Adds the date and the signature to a request that has the hash of its payload.
    pub(crate) fn sign(&self, request: &mut Parts) -> Result<(), Error> {
        // A renewal starts early, so the previous credentials may outlast its failure.
        let credential = self.credential().or_else(|error| {
            let previous = self.cached().clone();
            let is_usable = |it: &Credential| it.is_valid_at(Timestamp::now());
            previous.filter(is_usable).ok_or(error)
        })?;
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

    fn credential(&self) -> Result<Credential, Error> {
        let (context, mut cached) = (&self.context, self.cached());
        // This is false from two minutes before they expire.
        if let Some(credential) = cached.as_ref().filter(|it| it.is_valid()) {
            return Ok(credential.clone());
        }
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
        let found = found.ok_or_else(|| failed(format!("there are no credentials: {missing}")))?;
        Ok(cached.insert(found).clone())
    }
}

/// Reads a file with `key:secret`. It is read for each request, which costs far less than the request.
fn read_file(path: &Path) -> Result<Credential, Error> {
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|error| failed(format!("cannot read {}: {error}", path.display())))?;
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
        Poll::Ready(result) => result.map_err(|error| match error.source() {
            Some(cause) => failed(format!("{error}: {cause}")),
            None => failed(error.to_string()),
        }),
        Poll::Pending => Err(failed("the source of credentials has not responded")),
    }
}

fn failed(text: impl Into<String>) -> Error {
    Error::failed(Cause::Credentials, text)
}

/// The files and the cryptography that reqsign uses.
#[derive(Debug)]
struct System;

impl FileRead for System {
    fn file_read(&self, path: &str) -> impl Future<Output = reqsign_core::Result<Vec<u8>>> + Send {
        let read = std::fs::read(path);
        ready(read.map_err(|error| reqsign_core::Error::config_invalid(format!("{path}: {error}"))))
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
