//! Keeps secrets out of messages about a malformed configuration.
//!
//! A missing backslash or separator turns a part of a secret into a name, and a stray backslash
//! makes a secret a part of another setting's value. So neither is quoted without a check.

use super::key::normalized;
use super::{advice, security};

/// Stands in for a name that is not quoted.
const HIDDEN_NAME: &str = "(a name that may be a part of a secret)";

/// No key is longer, even with the prefix of a listener.
const NAME_LENGTH_MAX: usize = 160;

/// Returns whether the value of a setting is secret.
pub(super) fn is_secret(name: &str) -> bool {
    security::find(&normalized(name)).is_some_and(|(_, row)| row.is_secret)
}

/// Returns a name from a file or from `--set` in the form that messages may quote.
pub(super) fn shown_name(name: &str, has_value: bool) -> String {
    let name = security::shown_name(name);
    let is_part = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-');
    let key = normalized(&name);
    let is_known = advice::nearest_key(&key).is_some()
        || advice::instead(&key, "").is_some()
        || security::is_security_name(&key);
    // Base64 has no dots, and a token has letters of both cases.
    let has_one_case = name == name.to_ascii_lowercase() || name == name.to_ascii_uppercase();
    let is_plausible = has_value && has_one_case && name.contains('.');
    if name.len() <= NAME_LENGTH_MAX && name.chars().all(is_part) && (is_known || is_plausible) {
        name
    } else {
        HIDDEN_NAME.to_owned()
    }
}

/// Returns the key of a secret setting that has become a part of `value`.
pub(super) fn secret_within(value: &str) -> Option<&'static str> {
    // Placeholders and paths may be named after the secrets that they hold.
    let mut parts = value.split("${");
    let first = parts.next().unwrap_or_default();
    let rest = parts.flat_map(|it| ["$", it.split_once('}').map_or(it, |(_, after)| after)]);
    let value = std::iter::once(first)
        .chain(rest)
        .collect::<String>()
        .to_ascii_lowercase();
    let is_assigned = |key: &&str| {
        let mut tails = value.split(key).skip(1);
        tails.any(|tail| !tail.is_empty() && !tail.starts_with(['/', '.', ',', '_']))
    };
    security::secret_keys().find(is_assigned)
}
