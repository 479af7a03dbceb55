//! Named connection profiles, and `riverrun profile`, which manages them.
//!
//! ```text
//! $XDG_CONFIG_HOME/riverrun/profiles/NAME.properties   bootstrap.servers, command.config
//! $XDG_CONFIG_HOME/riverrun/profiles/current           the name of the profile in use
//! ```
//!
//! A profile holds no credentials. It names the client properties file that does.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use client::properties::Properties;
use config::read_properties;
use serde_json::json;

use crate::address::{host_and_port, names_tls};
use crate::args::{Bootstrap, OutputFormat};
use crate::failure::Failure;
use crate::output::Report;
use crate::table::{Align, Table, or_dash};

const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";
const SERVERS: &str = "bootstrap.servers";
const COMMAND_CONFIG: &str = "command.config";

/// The cluster that a command connects to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) addresses: Vec<String>,
    /// A file of Kafka client properties.
    pub(crate) command_config: Option<PathBuf>,
}

impl Target {
    /// Brings the addresses into the form `HOST:PORT`. Fails if one names TLS and the settings do
    /// not, because records and passwords would then be sent in the clear.
    pub(crate) fn normalized(mut self) -> Result<Self, Failure> {
        if let Some(address) = self.addresses.iter().find(|it| names_tls(it)) {
            let properties = self
                .command_config
                .as_deref()
                .map(Properties::read)
                .transpose()?;
            let protocol = properties
                .as_ref()
                .and_then(|it| it.get("security.protocol"));
            if !protocol.is_some_and(|it| it.to_ascii_uppercase().ends_with("SSL")) {
                let needed = "a file of client properties with security.protocol=SSL or SASL_SSL";
                return Err(format!("{address} needs {needed}").into());
            }
        }
        for address in &mut self.addresses {
            *address = host_and_port(address);
        }
        Ok(self)
    }
}

impl Bootstrap {
    /// Combines the options with the selected profile.
    ///
    /// With `--bootstrap`, only a profile that is named by `--profile` applies. Otherwise the
    /// credentials of one cluster would be sent to another.
    pub(crate) fn target(&self) -> Result<Target, Failure> {
        let variable = |name| env::var(name).ok().filter(|it| !it.is_empty());
        let name = match &self.profile {
            Some(name) => Some(name.clone()),
            None if !self.addresses.is_empty() => None,
            None => match (variable("RIVERRUN_PROFILE"), Profiles::locate()) {
                (Some(name), _) => Some(name),
                (None, Ok(profiles)) => profiles.current()?,
                (None, Err(_)) => None,
            },
        };
        let mut target = match name {
            Some(name) => Profiles::locate()?.read(&name)?,
            None => Target {
                addresses: vec![DEFAULT_ADDRESS.to_owned()],
                command_config: variable("RIVERRUN_COMMAND_CONFIG").map(PathBuf::from),
            },
        };
        if !self.addresses.is_empty() {
            target.addresses.clone_from(&self.addresses);
        }
        if self.command_config.is_some() {
            target.command_config.clone_from(&self.command_config);
        }
        target.normalized()
    }
}

/// Arguments of `riverrun profile`.
#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Profile {
    #[command(subcommand)]
    action: Action,
    /// The output format
    #[arg(short, long, value_enum, default_value = "text", global = true)]
    output: OutputFormat,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create or replace a profile
    #[command(visible_alias = "create")]
    Set {
        /// The profile name
        name: String,
        /// The brokers to connect to, separated by commas
        #[arg(
            short,
            long,
            alias = "bootstrap-server",
            value_name = "HOST:PORT",
            value_delimiter = ',',
            required = true
        )]
        bootstrap: Vec<String>,
        /// A file of Kafka client properties, with the settings for TLS and SASL
        #[arg(long, value_name = "FILE")]
        command_config: Option<PathBuf>,
    },
    /// Use a profile for commands that have neither --bootstrap nor --profile
    Use {
        /// The profile name
        name: String,
    },
    /// Stop using a profile by default
    Clear,
    /// List the profiles
    List,
    /// Delete a profile
    Delete {
        /// The profile name
        name: String,
    },
}

pub(crate) fn run(command: &Profile) -> Result<(), Failure> {
    let profiles = Profiles::locate()?;
    let (name, text) = match &command.action {
        Action::List => return Ok(list(&profiles)?.print(command.output)?),
        Action::Set {
            name,
            bootstrap,
            command_config,
        } => {
            let absolute = |path: &PathBuf| {
                fs::metadata(path).map_err(|error| unreadable(path, &error))?;
                std::path::absolute(path).map_err(|error| unreadable(path, &error))
            };
            let target = Target {
                addresses: addresses(&bootstrap.join(","))?,
                command_config: command_config.as_ref().map(absolute).transpose()?,
            };
            write(&profiles.path(name)?, &format(&target))?;
            let hint = format!("to use it by default: riverrun profile use {name}");
            (Some(name), format!("saved {name}; {hint}\n"))
        }
        Action::Use { name } => {
            let addresses = profiles.read(name)?.addresses.join(",");
            write(&profiles.current_path(), &format!("{name}\n"))?;
            (Some(name), format!("using {name} ({addresses})\n"))
        }
        Action::Clear => {
            profiles.clear()?;
            (None, format!("using no profile ({DEFAULT_ADDRESS})\n"))
        }
        Action::Delete { name } => {
            let path = profiles.path(name)?;
            fs::remove_file(&path).map_err(|error| missing(name, &path, &error))?;
            if profiles.current()?.as_ref() == Some(name) {
                profiles.clear()?;
            }
            (Some(name), format!("deleted {name}\n"))
        }
    };
    let json = json!({ "name": name });
    Ok(Report { text, json }.print(command.output)?)
}

fn list(profiles: &Profiles) -> Result<Report, Failure> {
    let current = profiles.current()?;
    let mut table = Table::new([
        ("", Align::Left),
        ("profile", Align::Left),
        ("brokers", Align::Left),
        ("command config", Align::Left),
    ]);
    let mut rows = Vec::new();
    for name in profiles.names() {
        let is_current = current.as_ref() == Some(&name);
        let (target, error) = match profiles.read(&name) {
            Ok(target) => (target, None),
            Err(error) => (Target::default(), Some(error.to_string())),
        };
        let file = target.command_config.map(|it| it.display().to_string());
        rows.push(json!({
            "name": name,
            "current": is_current,
            "bootstrap": target.addresses,
            "command_config": file,
            "error": error,
        }));
        let mark = if is_current { "*" } else { "" };
        let brokers = error.unwrap_or_else(|| target.addresses.join(","));
        table.row([mark.to_owned(), name, brokers, or_dash(file)]);
    }
    let if_empty = "no profiles; create one: riverrun profile set NAME -b HOST:PORT";
    Ok(Report::list(&table, rows, if_empty))
}

/// The directory that holds the profiles.
struct Profiles(PathBuf);

impl Profiles {
    fn locate() -> Result<Self, Failure> {
        let base = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
        let base = base.filter(|it| it.is_absolute());
        let base = base.or_else(|| Some(env::home_dir()?.join(".config")));
        let base = base.ok_or("profiles need a home directory; set HOME or XDG_CONFIG_HOME")?;
        Ok(Self(base.join("riverrun/profiles")))
    }

    fn path(&self, name: &str) -> Result<PathBuf, Failure> {
        let is_allowed = |it: char| it.is_alphanumeric() || matches!(it, '-' | '_' | '.');
        if name.is_empty() || !name.chars().all(is_allowed) {
            let allowed = "use letters, digits, '-', '_' and '.'";
            return Err(format!("{name:?} is not a valid profile name; {allowed}").into());
        }
        Ok(self.0.join(format!("{name}.properties")))
    }

    fn current_path(&self) -> PathBuf {
        self.0.join("current")
    }

    fn current(&self) -> Result<Option<String>, Failure> {
        let path = self.current_path();
        match sasl::providers::read_bytes(&path) {
            // A name alone on its line is a property without a value.
            Ok(bytes) => Ok(read_properties(&bytes)?.pop().map(|it| it.name)),
            // A service account may have a home directory that it cannot enter.
            Err(_) if !path.exists() => Ok(None),
            Err(error) => Err(unreadable(&path, &error)),
        }
    }

    fn clear(&self) -> io::Result<()> {
        match fs::remove_file(self.current_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let name = |entry: fs::DirEntry| {
            let file = entry.file_name().into_string().ok()?;
            Some(file.strip_suffix(".properties")?.to_owned())
        };
        let mut names: Vec<_> = entries.filter_map(name).collect();
        names.sort();
        names
    }

    fn read(&self, name: &str) -> Result<Target, Failure> {
        let path = self.path(name)?;
        let bytes =
            sasl::providers::read_bytes(&path).map_err(|error| missing(name, &path, &error))?;
        parse(&bytes, &self.0).map_err(|error| format!("{}: {error}", path.display()).into())
    }
}

fn missing(name: &str, path: &Path, error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::NotFound {
        format!("there is no profile {name}; see: riverrun profile list").into()
    } else {
        unreadable(path, error)
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    format!("cannot access {}: {error}", path.display()).into()
}

/// Replaces a file atomically, because another command may be reading it.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    let written = (path.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| fs::write(&temporary, text))
        .and_then(|()| fs::rename(&temporary, path));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()).into())
}

/// Parses a profile. A relative path in it starts at `directory`.
fn parse(bytes: &[u8], directory: &Path) -> Result<Target, Failure> {
    let mut target = Target::default();
    for property in read_properties(bytes)? {
        let (line, value) = (property.location, property.value());
        match property.key().as_str() {
            SERVERS => {
                let parsed = addresses(value);
                target.addresses = parsed.map_err(|error| format!("{line}: {error}"))?;
            }
            COMMAND_CONFIG => {
                let path = match (value.strip_prefix("~/"), env::home_dir()) {
                    (Some(rest), Some(home)) => home.join(rest),
                    _ => directory.join(value),
                };
                target.command_config = (!value.is_empty()).then_some(path);
            }
            // Ignoring a security setting would send the traffic unprotected.
            _ => {
                return Err(format!(
                    "{line}: unknown key {}; a profile has {SERVERS} and {COMMAND_CONFIG}, \
                     which names a file for all other client properties",
                    property.shown_name()
                )
                .into());
            }
        }
    }
    if target.addresses.is_empty() {
        return Err(format!("{SERVERS} is not set").into());
    }
    Ok(target)
}

fn addresses(list: &str) -> Result<Vec<String>, Failure> {
    let address = |item: &str| {
        let is_plain = |it: char| it.is_alphanumeric() || "-_.:[]%".contains(it);
        match host_and_port(item).rsplit_once(':') {
            Some((host, port))
                if !host.is_empty()
                    && item.replacen("://", "", 1).chars().all(is_plain)
                    && port.parse::<u16>().is_ok() =>
            {
                Ok(item.to_owned())
            }
            _ => Err(format!("expected HOST:PORT, not {item:?}").into()),
        }
    };
    list.split(',').map(str::trim).map(address).collect()
}

fn format(target: &Target) -> String {
    let file = target.command_config.as_ref().map(|path| {
        let path = path.display().to_string().replace('\\', "\\\\");
        format!("{COMMAND_CONFIG}={}\n", path.replace('\n', "\\n"))
    });
    let (addresses, file) = (target.addresses.join(","), file.unwrap_or_default());
    format!("{SERVERS}={addresses}\n{file}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_however_it_was_saved() {
        let want = Target {
            addresses: vec!["a:1".into(), "[::1]:2".into()],
            command_config: Some("/p/my client.properties".into()),
        };
        let clean = format(&want);
        let utf16 = format!("\u{feff}{clean}");
        for bytes in [
            clean.clone().into_bytes(),
            format!("\u{feff}{}", clean.replace('\n', " \r\n")).into_bytes(),
            clean.replace('\n', "\r").replace('=', "\t=\t").into_bytes(),
            utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            b"# x\nBOOTSTRAP_SERVERS: \"a:1, [::1]:2\"\nCommand-Config='my client.properties'"
                .into(),
        ] {
            assert_eq!(parse(&bytes, Path::new("/p")).unwrap(), want);
        }
    }

    #[test]
    fn a_mistake_in_a_profile_is_named() {
        for (text, want) in [
            ("", "bootstrap.servers is not set"),
            ("bootstrap.servers=a:b", "line 1: expected HOST:PORT"),
            (
                "bootstrap.servers=a:1\nsecurity.protocol=SSL",
                "line 2: unknown key security.protocol",
            ),
        ] {
            let error = parse(text.as_bytes(), Path::new("/"))
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(want), "{error}");
        }
        assert!(Profiles("/p".into()).path("../x").is_err());
    }
}
