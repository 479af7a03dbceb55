//! Kafka's config providers (KIP-421), which keep secrets out of configuration files.
//!
//! A value may contain `${NAME:KEY}` or `${NAME:PATH:KEY}`, where `NAME` is listed in
//! `config.providers`. Kafka leaves a placeholder that it cannot resolve in the value, where its
//! text can become a password. Here that is an error.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use regex::Regex;
use types::{CollectMap, Secret, properties};

/// The setting that lists the providers. It is also the prefix of their own settings.
const LIST: &str = "config.providers";

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The maximum size of a file with settings or secrets.
const FILE_SIZE_MAX: u64 = 16 << 20;

/// The maximum size of what the placeholders of one configuration read. A file counts each time.
const READ_SIZE_MAX: usize = 64 << 20;

/// An invalid setting of a provider.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {reason}")]
pub struct InvalidProvider {
    /// The setting's name in lower case, with dots as separators.
    pub name: String,
    pub reason: String,
}

/// The providers of one configuration.
#[derive(Clone, Debug, Default)]
pub struct Providers {
    /// By normalized name.
    all: BTreeMap<String, Provider>,
    read_size: Cell<usize>,
}

#[derive(Clone, Debug)]
enum Provider {
    /// The variables that the allow list matches.
    Environment(BTreeMap<String, Secret>),
    /// The properties in a file.
    File(AllowedPaths),
    /// The files in a directory, as Kubernetes mounts a Secret.
    Directory(AllowedPaths),
}

/// The files and directories that a provider may read. `None` allows all.
#[derive(Clone, Debug)]
struct AllowedPaths(Option<Vec<PathBuf>>);

/// Returns whether a setting configures providers.
pub fn is_setting(name: &str) -> bool {
    let name = normalized(name);
    (name.strip_prefix(LIST)).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Returns whether a secret contains `$(...)`, or a `${` that does not begin a placeholder. A shell,
/// Compose or Kubernetes was meant to replace it.
pub fn has_unexpanded_variable(value: &str) -> bool {
    let is_placeholder = |tail: &str| tail.split_once('}').is_some_and(|it| it.0.contains(':'));
    value.split("${").skip(1).any(|it| !is_placeholder(it))
        || value.split("$(").skip(1).any(|it| it.contains(')'))
}

/// Returns whether a text in which no provider applies has `${` or `$(...)`.
pub fn has_placeholder(text: &str) -> bool {
    text.contains("${") || has_unexpanded_variable(text)
}

/// Returns whether a whole password is a shell variable without braces. Other passwords that begin
/// with a dollar sign are common, so the name must be in upper case or refer to a secret.
pub fn is_bare_variable(password: &str) -> bool {
    let Some(name) = password.trim().trim_matches(['"', '\'']).strip_prefix('$') else {
        return false;
    };
    let upper = name.to_ascii_uppercase();
    name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
        && (name.chars()).all(|it| it.is_ascii_alphanumeric() || it == '_')
        && (name == upper || upper.contains("PASS") || upper.contains("SECRET"))
}

fn normalized(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace(['_', '-'], ".")
}

impl Providers {
    /// Creates the providers that `settings` describe. The last occurrence of a name wins, and
    /// other settings are skipped.
    pub fn new<'a>(
        settings: impl IntoIterator<Item = (&'a str, &'a str)>,
        environment: &[(String, String)],
    ) -> Result<Self, InvalidProvider> {
        let settings = settings.into_iter().filter(|(name, _)| is_setting(name));
        let mut settings: BTreeMap<_, _> = settings
            .map(|(name, value)| (normalized(name), value.trim()))
            .collect_map();
        settings.retain(|_, value| !value.is_empty());
        let mut providers = BTreeMap::new();
        let aliases =
            properties::split_list(settings.remove(LIST).unwrap_or_default()).map(normalized);
        for alias in aliases.collect::<BTreeSet<_>>() {
            let prefix = format!("{LIST}.{alias}.");
            providers.insert(alias, Provider::new(&prefix, &mut settings, environment)?);
        }
        // A misspelled allow list would otherwise allow everything.
        let is_own = |name: &String| {
            let mut aliases = providers.keys();
            aliases.any(|alias| name.starts_with(&format!("{LIST}.{alias}.")))
        };
        match settings.into_keys().find(is_own) {
            Some(name) => Err(InvalidProvider {
                name,
                reason: "the provider has no such setting; env has param.allowlist.pattern, and \
                         file and dir have param.allowed.paths"
                    .to_owned(),
            }),
            None => Ok(Self {
                all: providers,
                read_size: Cell::new(0),
            }),
        }
    }

    /// Replaces the placeholders in a value. The replacements are not searched for further ones,
    /// and are also passed to `found`. An error quotes neither the value nor a replacement.
    pub fn resolve(&self, value: &str, found: &mut dyn FnMut(&str)) -> Result<String, String> {
        let (mut resolved, mut rest) = (String::new(), value);
        while let Some((before, after)) = rest.split_once("${")
            && let Some((inside, after)) = after.split_once('}')
        {
            resolved.push_str(before);
            if let Some((alias, reference)) = inside.split_once(':') {
                let text = self
                    .provider(alias)?
                    .get(reference, &|text| self.count(text))?;
                found(&text);
                resolved.push_str(&text);
            } else {
                // Mapping rules refer to their groups in this way.
                resolved.extend(["${", inside, "}"]);
            }
            rest = after;
        }
        Ok(resolved + rest)
    }

    /// Passes on a variable or the content of a file, unless too much has been read.
    fn count(&self, text: String) -> Result<String, String> {
        self.read_size.update(|it| it.saturating_add(text.len()));
        if self.read_size.get() > READ_SIZE_MAX {
            let limit = READ_SIZE_MAX >> 20;
            return Err(format!(
                "the placeholders read more than {limit} MiB in total"
            ));
        }
        Ok(text)
    }

    fn provider(&self, alias: &str) -> Result<&Provider, String> {
        self.all.get(&normalized(alias)).ok_or_else(|| {
            // Any other name may be a part of a password that only looks like a placeholder.
            let class = match alias {
                "env" => "EnvVar",
                "file" => "File",
                "dir" | "directory" => "Directory",
                _ => return format!("a placeholder names a provider that is not in {LIST}"),
            };
            format!(
                "the provider {alias} is not configured; add it to {LIST}, and set \
                 {LIST}.{alias}.class={PACKAGE}{class}ConfigProvider"
            )
        })
    }
}

impl Provider {
    /// Creates a provider, and removes the settings that it uses.
    fn new(
        prefix: &str,
        settings: &mut BTreeMap<String, &str>,
        environment: &[(String, String)],
    ) -> Result<Self, InvalidProvider> {
        let invalid = |key: &str, reason: &str| InvalidProvider {
            name: format!("{prefix}{key}"),
            reason: reason.to_owned(),
        };
        let mut take = |key: &str| settings.remove(&format!("{prefix}{key}"));
        let class = take("class").unwrap_or_default().strip_prefix(PACKAGE);
        let with_paths = match class {
            Some("FileConfigProvider") => Self::File,
            Some("DirectoryConfigProvider") => Self::Directory,
            Some("EnvVarConfigProvider") => {
                let key = "param.allowlist.pattern";
                let pattern = take(key).unwrap_or(".*");
                let whole =
                    Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
                let whole = whole.map_err(|_| invalid(key, "this is not a regular expression"))?;
                let allowed = environment.iter().filter(|(name, _)| whole.is_match(name));
                let allowed =
                    allowed.map(|(name, value)| (name.clone(), Secret::new(value.as_str())));
                return Ok(Self::Environment(allowed.collect_map()));
            }
            _ => {
                let reason = format!(
                    "riverrun cannot load Java classes; use {PACKAGE}EnvVarConfigProvider, \
                     FileConfigProvider or DirectoryConfigProvider"
                );
                return Err(invalid("class", &reason));
            }
        };
        let key = "param.allowed.paths";
        let split = |text| properties::split_list(text).map(PathBuf::from).collect();
        let paths: Option<Vec<_>> = take(key).map(split);
        if paths.iter().flatten().any(|it| it.is_relative()) {
            return Err(invalid(key, "the paths must be absolute"));
        }
        Ok(with_paths(AllowedPaths(paths)))
    }

    fn get(
        &self,
        reference: &str,
        count: &dyn Fn(String) -> Result<String, String>,
    ) -> Result<String, String> {
        let split = || {
            let parts = reference
                .split_once(':')
                .filter(|(path, _)| !path.is_empty());
            parts.ok_or("a placeholder for a file must have the form ${NAME:PATH:KEY}")
        };
        match self {
            Self::Environment(variables) => {
                let name = reference.strip_prefix(':').unwrap_or(reference);
                let value = variables.get(name).map(|it| it.expose().to_owned());
                count(value.ok_or_else(|| {
                    format!(
                        "the variable {name:?} is not set, or is not in the provider's allow list"
                    )
                })?)
            }
            Self::File(allowed) => {
                let (path, key) = split()?;
                let mut all =
                    properties::parse(&count(allowed.read(Path::new(path))?)?).into_iter();
                let value = all.rfind(|it| it.name == key).map(|it| it.value);
                value.ok_or_else(|| format!("{path} has no property {key:?}"))
            }
            Self::Directory(allowed) => {
                let (directory, name) = split()?;
                if name.contains('/') {
                    return Err(format!("{name:?} is not the name of a file in {directory}"));
                }
                let text = count(allowed.read(&Path::new(directory).join(name))?)?;
                // Editors and `echo` end a file with a line feed, which is never a part of a secret.
                Ok(text.trim_end_matches(['\r', '\n']).to_owned())
            }
        }
    }
}

impl AllowedPaths {
    /// Reads a file, unless `..` or a symbolic link leads out of the allowed paths.
    fn read(&self, path: &Path) -> Result<String, String> {
        let unreadable = |error: io::Error| format!("cannot read {}: {error}", path.display());
        let real = path.canonicalize().map_err(unreadable)?;
        let mut allowed = self
            .0
            .iter()
            .flatten()
            .filter_map(|it| it.canonicalize().ok());
        if self.0.is_some() && !allowed.any(|it| real.starts_with(it)) {
            return Err(format!(
                "{} is not in the provider's allowed paths",
                path.display()
            ));
        }
        read_text(&real).map_err(unreadable)
    }
}

/// Reads a regular file with secrets, in UTF-8.
pub fn read_text(path: &Path) -> io::Result<String> {
    // Opening a pipe could block forever.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("this is not a regular file"));
    }
    let text = io::read_to_string(&read_bytes(path)?[..])?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Reads a file with settings or secrets, which may also be a pipe or a device.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(FILE_SIZE_MAX);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let text = format!("file too large: the limit is {} MiB", FILE_SIZE_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn providers(more: &[(&str, &str)]) -> Result<Providers, InvalidProvider> {
        let class = |name| format!("{PACKAGE}{name}ConfigProvider");
        let [env, file, dir] = ["EnvVar", "File", "Directory"].map(class);
        let settings = [
            ("config.providers", "env, file,my-dir"),
            ("config.providers.env.class", &env),
            ("CONFIG_PROVIDERS_FILE_CLASS", &file),
            ("config.providers.my-dir.class", &dir),
        ];
        let environment = [
            ("APP_A", "one"),
            ("APP_B", "${env:APP_A}"),
            ("OTHER", "two"),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Providers::new(settings.iter().chain(more).copied(), &environment)
    }

    #[test]
    fn placeholders_are_resolved_once_and_only_within_the_allow_lists() {
        let root = tempfile::tempdir().unwrap();
        let (inside, outside) = (root.path().join("in"), root.path().join("inner"));
        for directory in [&inside, &outside] {
            std::fs::create_dir(directory).unwrap();
            std::fs::write(directory.join("f"), "a=1\na=2\n").unwrap();
        }
        std::os::unix::fs::symlink(outside.join("f"), inside.join("link")).unwrap();
        let inside = inside.to_str().unwrap();
        let providers = providers(&[
            ("config.providers.env.param.allowlist.pattern", "APP_.|OTHE"),
            ("config.providers.file.param.allowed.paths", inside),
            ("config.providers.my-dir.param.allowed.paths", inside),
        ]);
        let providers = providers.unwrap();
        for (value, want) in [
            ("<${env:APP_A}|${file:@/f:a}>", Ok("<one|2>")),
            ("${env:APP_B}", Ok("${env:APP_A}")),
            ("${my-dir:@:f}", Ok("a=1\na=2")),
            ("$1 ${group} ${", Ok("$1 ${group} ${")),
            ("${env:OTHER}", Err("allow list")),
            ("${file:@/f:b}", Err("has no property \"b\"")),
            ("${file:@/f}", Err("${NAME:PATH:KEY}")),
            ("${file:@/absent:a}", Err("No such file")),
            ("${file:@ner/f:a}", Err("allowed paths")),
            ("${file:@/../inner/f:a}", Err("allowed paths")),
            ("${my-dir:@:link}", Err("allowed paths")),
            ("${my-dir:@:../inner/f}", Err("not the name of a file")),
            ("${dir:@:f}", Err("DirectoryConfigProvider")),
            ("${vault:a:b}", Err("not in config.providers")),
        ] {
            match (
                providers.resolve(&value.replace('@', inside), &mut |_| ()),
                want,
            ) {
                (Ok(text), Ok(want)) => assert_eq!(text, want),
                (Err(error), Err(want)) => assert!(error.contains(want), "{value}: {error}"),
                (other, _) => panic!("{value}: {other:?}"),
            }
        }
    }

    #[test]
    fn files_are_read_within_the_limits_and_a_list_without_paths_allows_none() {
        let root = tempfile::tempdir().unwrap();
        File::create(root.path().join("f"))
            .unwrap()
            .set_len(15 << 20)
            .unwrap();
        let placeholder = format!("${{my-dir:{}:f}}", root.path().display());
        let resolve = |providers: &Providers| providers.resolve(&placeholder, &mut |_| ());
        let open = providers(&[]).unwrap();
        for _ in 0..4 {
            assert_eq!(resolve(&open).unwrap().len(), 15 << 20);
        }
        assert!(resolve(&open).unwrap_err().contains("more than 64 MiB"));

        let closed = providers(&[("config.providers.my-dir.param.allowed.paths", ",")]);
        let error = resolve(&closed.unwrap()).err().unwrap();
        assert!(error.contains("allowed paths"));

        let endless = read_bytes(Path::new("/dev/zero")).err().unwrap();
        assert_eq!(endless.kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn only_a_whole_password_that_looks_like_a_variable_is_one() {
        for variable in ["$PW", "$ADMIN_2", "$adminPassword", "\"$A\" ", "$my_secret"] {
            assert!(is_bare_variable(variable), "{variable}");
        }
        for password in ["$", "$ecret1", "PA$$WORD", "$2A$10", "$A!", "$100", "$A B"] {
            assert!(!is_bare_variable(password), "{password}");
        }
    }

    #[test]
    fn a_setting_that_is_not_understood_is_an_error() {
        for setting in [
            ("config.providers.env.class", "com.example.Vault"),
            ("config.providers.env.class", ""),
            ("config.providers.env.param.allowlist.pattern", "a)|(b"),
            ("config.providers.env.param.allowed.paths", "/a"),
            ("config.providers.file.param.allowed.path", "/a"),
            ("config.providers.file.param.allowed.paths", "a"),
        ] {
            assert_eq!(providers(&[setting]).unwrap_err().name, setting.0);
        }
    }

    proptest! {
        #[test]
        fn without_providers_a_value_is_kept_or_refused_unquoted(value in "(\\$\\{|[$:{}Zä]){0,12}") {
            match Providers::default().resolve(&value, &mut |_| ()) {
                Ok(text) => prop_assert_eq!(text, value),
                Err(error) => prop_assert!(value.contains(':') && !error.contains('Z')),
            }
        }
    }
}
