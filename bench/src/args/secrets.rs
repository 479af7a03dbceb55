//! The types of the options that may hold secrets, and the command line without them.

use std::any::TypeId;
use std::convert::Infallible;

use perf::secrets::{self, HIDDEN};
use types::Secret;

/// A word that should be `NAME=VALUE`. The name decides whether the value is recorded.
#[derive(Clone, Debug)]
pub(crate) struct ClientProperty(Secret);

impl ClientProperty {
    pub(crate) fn name_and_value(&self) -> Option<(&str, &str)> {
        let (name, value) = self.0.expose().split_once('=')?;
        Some((name.trim(), value.trim()))
    }
}

impl From<String> for ClientProperty {
    fn from(word: String) -> Self {
        Self(Secret::new(word))
    }
}

/// Parses an option whose whole value is never recorded.
#[expect(
    clippy::unnecessary_wraps,
    reason = "clap needs a parser that can fail"
)]
pub(super) fn secret(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret::new(text))
}

/// Replaces the secrets among the words of a command line, which need not be valid.
pub(super) fn hidden(command: &clap::Command, words: &[String]) -> Vec<String> {
    let has_type = |option: &str, wanted| has_type(command, option, wanted);
    let mut option = "";
    let mut all = Vec::new();
    for word in words {
        let (start, value) = match word.split_once('=') {
            _ if !word.starts_with('-') => (String::new(), word.as_str()),
            Some((name, value)) => {
                option = name;
                (format!("{name}="), value)
            }
            None => {
                option = word;
                all.push(word.clone());
                continue;
            }
        };
        let value = match value.split_once('=') {
            _ if has_type(option, TypeId::of::<Secret>()) => HIDDEN.to_owned(),
            // This also finds a property after a misspelled option.
            Some((name, _)) if secrets::is_secret(name) => format!("{name}={HIDDEN}"),
            None if has_type(option, TypeId::of::<ClientProperty>()) => HIDDEN.to_owned(),
            // A wrong separator makes a secret a part of the value before it.
            Some((name, rest))
                if rest
                    .rsplit_once('=')
                    .is_some_and(|it| secrets::is_secret(it.0)) =>
            {
                format!("{name}={HIDDEN}")
            }
            _ => value.to_owned(),
        };
        all.push(start + &value);
    }
    all
}

/// Returns whether an option such as `--metrics` has values of a type in any subcommand.
fn has_type(command: &clap::Command, option: &str, wanted: TypeId) -> bool {
    let is_it = |it: &clap::Arg| {
        let aliases = it.get_all_aliases().unwrap_or_default();
        let mut names = it.get_long().into_iter().chain(aliases);
        names.any(|name| option.strip_prefix("--") == Some(name))
            && it.get_value_parser().type_id() == wanted
    };
    command.get_arguments().any(is_it)
        || command
            .get_subcommands()
            .any(|it| has_type(it, option, wanted))
}
