//! Decides which settings are secret, and keeps their values out of messages.
//!
//! A broker's error or a program's output may quote a secret in any form. The code that reads
//! settings therefore remembers their secrets here, and every message passes through [`hide`].

use std::cmp::Reverse;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Stands in for a secret.
pub const HIDDEN: &str = "[hidden]";

/// A name with one of these parts has a secret value.
const PARTS: &str = "password passwd passphrase secret token jaas credential user.info api.key \
    access.key private.key keystore.key key.pem";

/// The endings of the names that only say how to use a secret, or where to find it.
const PUBLIC_ENDINGS: &str = ".mechanism .mechanisms .username .location .file .path .type \
    .protocol .protocols .algorithm .class";

/// Hiding a shorter value would garble messages, and so reveal it.
const LENGTH_MIN: usize = 4;

/// The longest come first, because one secret may contain another.
static KNOWN: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Returns whether the value of a property, option or variable must not be recorded. An unknown
/// property of TLS or SASL counts as secret.
pub fn is_secret(name: &str) -> bool {
    let name = normalized(name);
    let is_security = name.starts_with("ssl.") || name.starts_with("sasl.");
    (is_security || has_secret_part(&name)) && !is_public(&name)
}

/// Remembers the value of a setting if it is secret, and any secrets within it.
pub fn remember(name: &str, value: &str) {
    if names_secret(name) {
        add(value.trim());
    }
    remember_within(value);
}

/// Remembers the secrets that a text assigns to names or options, and the passwords in its URLs.
pub fn remember_within(text: &str) {
    // A JAAS line in a quoted string has escaped quotes.
    for line in text.replace("\\\"", "\"").lines() {
        assigned(line).chain(url_passwords(line)).for_each(add);
    }
}

/// Replaces every secret that has been remembered.
pub fn hide(text: &str) -> String {
    let replace = |text: String, secret: &String| text.replace(secret, HIDDEN);
    known().iter().fold(text.to_owned(), replace)
}

fn normalized(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace(['_', '-'], ".")
}

fn has_secret_part(name: &str) -> bool {
    PARTS.split(' ').any(|it| name.contains(it))
}

fn is_public(name: &str) -> bool {
    PUBLIC_ENDINGS.split(' ').any(|it| name.ends_with(it))
}

/// This is narrower than [`is_secret`], because messages need words such as `true`, and addresses.
fn names_secret(name: &str) -> bool {
    let name = normalized(name);
    has_secret_part(&name) && !is_public(&name) && name.rsplit('.').next() != Some("url")
}

/// Finds the values in `name=value`, `name = "value"`, `name: value` and `"--name", "value"`.
fn assigned(line: &str) -> impl Iterator<Item = &str> {
    let is_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-');
    let mut end = 0;
    let words = line.split_inclusive(move |it| !is_name(it));
    words.filter_map(move |word| {
        let name = word.trim_end_matches(|it| !is_name(it));
        let rest = line[end + name.len()..].trim_start_matches(['"', '\'', ' ']);
        end += word.len();
        if !names_secret(name) {
            return None;
        }
        let value = match rest.strip_prefix(['=', ':']) {
            Some(value) => value,
            None if name.starts_with("--") => rest.trim_start_matches(','),
            None => return None,
        };
        let value = value.trim_start();
        match value.chars().next()? {
            quote @ ('"' | '\'') => value[1..].split(quote).next(),
            _ => value.split([' ', '"', '\'', ';']).next(),
        }
    })
}

fn url_passwords(line: &str) -> impl Iterator<Item = &str> {
    line.split("://").skip(1).filter_map(|rest| {
        let (user, _host) = rest.split([' ', '/', '"']).next()?.rsplit_once('@')?;
        Some(user.split_once(':').map_or(user, |it| it.1))
    })
}

fn add(secret: &str) {
    let mut known = known();
    if secret.len() >= LENGTH_MIN && known.iter().all(|it| it != secret) {
        known.push(secret.to_owned());
        known.sort_by_key(|it| Reverse(it.len()));
    }
}

fn known() -> MutexGuard<'static, Vec<String>> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_security_properties_are_secret_and_the_usual_settings_are_not() {
        let secret = "sasl.jaas.config SASL_PASSWORD ssl.keystore.key ssl.key.pem sasl.new \
            sasl.oauthbearer.token.endpoint.url basic.auth.user.info AWS_SECRET_ACCESS_KEY";
        for name in secret.split(' ') {
            assert!(is_secret(name), "{name}");
        }
        for name in "acks key.serializer sasl.mechanism ssl.keystore.location --keys".split(' ') {
            assert!(!is_secret(name), "{name}");
        }
    }

    #[test]
    fn secrets_are_found_in_properties_commands_and_urls() {
        remember("ssl.key.password", "one 1");
        remember(
            "sasl.jaas.config",
            r#"M required username="anna" password="two; 2";"#,
        );
        remember_within(
            r#"environment = { DB_TOKEN = "three3", HEAP = "large" }
            setup = [["add-user", "--password", "four4", "--secret=five5"]]
            files.a = "x=M password=\"six 6\";"
            # The password for ä is in http://anna:seven7@host/metrics"#,
        );
        assert_eq!(
            hide("anna large for: one 1,two; 2,three3,four4,five5,six 6,seven7"),
            format!("anna large for: {}", [HIDDEN; 7].join(","))
        );
    }
}
