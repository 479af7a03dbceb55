//! Creates a new cluster's first SCRAM users from `sasl.scram.bootstrap.file`.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use controller::credential::{CredentialChange, USERS_MAX};
use controller::image::LEVEL_SECURITY;
use controller::{Reply, Request};
use runtime::LogRateLimiter;
use sasl::providers;
use sasl::scram::{self, Credential, Hash};
use types::{ByteCount, Secret};

use super::scram::change;
use crate::api::audit;
use crate::causes::with_causes;
use crate::controller::{ControllerClient, require_level};
use crate::shard::Shard;

pub(super) const KEY: &str = "sasl.scram.bootstrap.file";

const FILE_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The time between two checks of whether this node has become the controller.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The password of each user.
pub(super) type Passwords = BTreeMap<String, Secret>;

pub(super) async fn read(path: &Path) -> Result<Passwords, String> {
    let bytes = runtime::read_file(path, FILE_SIZE_MAX).await;
    let parsed = bytes.map_err(|error| error.to_string()).and_then(|bytes| {
        parse(str::from_utf8(&bytes).map_err(|_| "the file is not UTF-8".to_owned())?)
    });
    parsed.map_err(|reason| format!("{KEY} {}: {reason}", path.display()))
}

/// Fails as [`read`] would. This blocks.
pub(super) fn check(path: &Path) -> Result<(), String> {
    let text = providers::read_text(path).map_err(|error| error.to_string());
    let parsed = text.and_then(|text| parse(&text).map(drop));
    parsed.map_err(|reason| format!("{KEY} {}: {reason}", path.display()))
}

/// Parses `name:password` lines. Errors quote nothing, because a line may be only a password.
fn parse(text: &str) -> Result<Passwords, String> {
    let mut passwords = Passwords::new();
    for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        let (name, password) = line.split_once(':').unwrap_or_default();
        let is_valid = change(name.trim(), Hash::Sha256, None).check().is_ok();
        if !is_valid || password.is_empty() {
            return Err(format!("line {number} is not name:password"));
        }
        // The colon may be the one inside a placeholder.
        if providers::has_placeholder(line) || providers::is_bare_variable(password) {
            return Err(format!(
                "line {number} has a placeholder, whose text would become the password"
            ));
        }
        let earlier = passwords.insert(name.trim().to_owned(), Secret::new(password));
        if earlier.is_some() {
            return Err(format!("line {number} repeats a user"));
        }
    }
    match passwords.len() {
        0 => Err("the file has no name:password line".to_owned()),
        1..=USERS_MAX => Ok(passwords),
        _ => Err(format!("the file has more than {USERS_MAX} users")),
    }
}

/// Stores the users when this node is the controller. Returns once the cluster has had a
/// credential, from any source, so that a deleted user never returns.
pub(super) async fn create(
    shard: Rc<Shard>,
    controller: Rc<ControllerClient>,
    passwords: Passwords,
) {
    shard.ready().await;
    let warnings = LogRateLimiter::default();
    while !shard.image().has_had_credentials() {
        let is_controller = shard.controller_node.get() == Some(shard.node());
        if is_controller || !shard.is_clustered() {
            match store(&shard, &controller, &passwords).await {
                Ok(()) => return,
                Err(reason) if warnings.is_due() => {
                    tracing::warn!(reason, "the users of {KEY} cannot be created yet");
                }
                Err(_) => {}
            }
        }
        runtime::sleep(RETRY_INTERVAL).await;
    }
}

async fn store(
    shard: &Shard,
    controller: &ControllerClient,
    passwords: &Passwords,
) -> Result<(), String> {
    let raised = require_level(shard, controller, LEVEL_SECURITY).await;
    raised.map_err(|error| with_causes(&error))?;
    let mut changes: Vec<CredentialChange> = Vec::new();
    for (user, password) in passwords {
        for hash in Hash::ALL {
            let (salt, password) = (
                scram::random_text(&runtime::random_bytes()),
                password.clone(),
            );
            let credential = runtime::offload(move || {
                let iterations = scram::ITERATIONS_DEFAULT;
                Credential::of_password(hash, password.expose(), salt.as_bytes(), iterations)
            });
            changes.push(change(user, hash, Some(credential.await)));
        }
    }
    let deadline = runtime::now().after(COMMIT_TIMEOUT);
    let request = Request::BootstrapCredentials(changes);
    let reply = controller.execute(request, deadline).await;
    if let Reply::BootstrapCredentials(true) = reply.map_err(|error| with_causes(&error))? {
        for user in passwords.keys() {
            audit::own_change(format_args!("created the user {user} of {KEY}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_read_verbatim_and_never_quoted() {
        let read = parse("\u{feff}# users\r\n admin :a: b \r\n\r\nb:#\n").unwrap();
        let read: Vec<_> = read
            .iter()
            .map(|(name, it)| (&**name, it.expose()))
            .collect();
        assert_eq!(read, [("admin", "a: b "), ("b", "#")]);
        for (text, want) in [
            ("a:b\nhunter2", "line 2 is not name:password"),
            (":hunter2", "line 1 is not name:password"),
            ("a:", "line 1 is not name:password"),
            ("a:b\na:c", "line 2 repeats a user"),
            ("", "the file has no name:password line"),
        ] {
            assert_eq!(parse(text).unwrap_err(), want);
        }
    }

    #[test]
    fn a_placeholder_never_becomes_a_user_or_a_password() {
        for line in [
            "admin:${env:ADMIN}",
            "admin:${ADMIN}",
            "admin:$(cat /a)",
            "admin:$ADMIN",
            "${env:FIRST_USERS}",
            "${NAME}:hunter2",
        ] {
            let error = parse(&format!("a:b\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2 has a placeholder"), "{line}");
        }
        assert!(parse("a:$ecret\nb:pa$$word(1)").is_ok());
    }
}
