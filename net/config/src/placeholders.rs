//! Resolves the placeholders of config providers in the values of every static source.
//!
//! Dynamic configs never pass through here, so no client can make a node read a file.

use std::cell::RefCell;

use sasl::jaas;
use sasl::providers::{self, Providers};
use types::Secret;

use super::error::{Location, NodeConfigError};
use super::key::{normalized, unquoted};
use super::secrets;

/// A shorter text occurs in messages by chance, as the number of a line does.
const HIDDEN_LENGTH_MIN: usize = 4;

/// A setting before it is interpreted.
pub(super) struct RawSetting {
    pub(super) location: Location,
    pub(super) name: String,
    pub(super) value: String,
}

/// The providers, and the texts that they have supplied.
#[derive(Default)]
pub(super) struct Resolver {
    providers: Providers,
    supplied: RefCell<Vec<Secret>>,
}

impl Resolver {
    /// Creates the providers from the settings of all sources, in increasing order of precedence.
    pub(super) fn new(
        settings: &[RawSetting],
        environment: &[(String, String)],
    ) -> Result<Self, NodeConfigError> {
        let pairs = settings.iter();
        let pairs = pairs.map(|it| (it.name.as_str(), unquoted(it.value.trim())));
        let providers = Providers::new(pairs, environment).map_err(|error| {
            let own = settings
                .iter()
                .rfind(|it| normalized(&it.name) == error.name);
            let own = own.or_else(|| settings.iter().find(|it| providers::is_setting(&it.name)));
            NodeConfigError::Security {
                location: own.map_or(Location::Setting, |it| it.location),
                name: secrets::shown_name(&error.name, true),
                why: error.reason,
            }
        })?;
        Ok(Self {
            providers,
            supplied: RefCell::default(),
        })
    }

    /// Returns a value with its placeholders replaced. `key` is the name of its property.
    ///
    /// Also fails if the value would leak a secret, or would become one by mistake.
    pub(super) fn resolve(
        &self,
        location: Location,
        key: &str,
        value: &str,
    ) -> Result<String, NodeConfigError> {
        let error = |why: String| NodeConfigError::Security {
            location,
            name: secrets::shown_name(key, true),
            why,
        };
        // The options of a JAAS entry are named like secret settings, and the entry is never shown.
        let is_jaas = normalized(key).ends_with("sasl.jaas.config");
        if let Some(other) = secrets::secret_within(value).filter(|_| !is_jaas) {
            return Err(error(format!(
                "the value runs on into the setting {other}; look for a stray backslash or quote"
            )));
        }
        // A store does not open with a wrong password, but a user would get it.
        let is_bare = is_jaas && jaas::parse(value).is_ok_and(|it| it.has_bare_variable());
        if is_bare || secrets::is_secret(key) && providers::has_unexpanded_variable(value) {
            return Err(error(
                "the value has a variable that nothing has replaced, and whose name would become \
                 the secret; use a config provider, as in ${env:NAME}"
                    .to_owned(),
            ));
        }
        let mut note = |text: &str| self.supplied.borrow_mut().push(Secret::new(text.trim()));
        self.providers.resolve(value, &mut note).map_err(error)
    }

    /// Replaces an error that quotes a text from a provider, which may be a misplaced secret.
    pub(super) fn without_supplied(&self, error: NodeConfigError) -> NodeConfigError {
        let (text, supplied) = (error.to_string(), self.supplied.borrow());
        let parts = supplied
            .iter()
            .flat_map(|it| it.expose().split([',', ';', '\n']));
        let mut parts = parts
            .map(str::trim)
            .filter(|it| it.len() >= HIDDEN_LENGTH_MIN);
        let lower = text.to_lowercase();
        let is_quoted = |part: &str| {
            let escaped = part.escape_debug().to_string();
            [part, &escaped]
                .iter()
                .any(|it| lower.contains(&it.to_lowercase()))
        };
        if !parts.any(is_quoted) {
            return error;
        }
        let (location, name) = match error {
            NodeConfigError::Refused { location, key, .. } => (location, key.to_owned()),
            NodeConfigError::Untranslatable { location, name, .. }
            | NodeConfigError::Security { location, name, .. } => (location, name),
            NodeConfigError::SuperUser { .. } => {
                let entry = "[hidden]".to_owned();
                return NodeConfigError::SuperUser { entry };
            }
            other => return other,
        };
        NodeConfigError::Security {
            location,
            name,
            why: "the value is invalid; it is not shown, because a config provider supplied it"
                .to_owned(),
        }
    }
}
