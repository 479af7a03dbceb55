//! Writes files with secrets, and finds those of a node that every user of the machine may read.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::{fmt, fs};

use broker::rpc::ClusterSettings;
use config::NodeConfig;
use runtime::{Check, Outcome};
use rustix::fs::{AtFlags, CWD, StatVfsMountFlags, StatxAttributes, StatxFlags, statvfs, statx};

/// The permission bit that lets users other than the owner and the group read a file.
const OTHERS_READ: u32 = 0o004;

/// The settings with which the key in a key store is encrypted.
const KEY_PASSWORDS: [&str; 2] = ["ssl.keystore.password", "ssl.key.password"];

/// Writes a file that only its owner can read. It replaces an earlier one, which others may have
/// opened.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = fs::File::options();
    options.write(true).create_new(true).mode(0o600);
    options.open(path)?.write_all(text.as_bytes())
}

/// Logs a warning for each file that others may read.
pub(crate) fn warn(config: &NodeConfig) {
    for file in exposed(config) {
        tracing::warn!("{file}");
    }
}

/// Returns a check for each such file.
pub(crate) fn checks(config: &NodeConfig) -> impl Iterator<Item = Check> {
    exposed(config).map(|file| {
        let outcome = if file.is_refused() && founds_alone(config) {
            Outcome::Failed {
                what: file.to_string(),
                fix: "change the mode; a new node does not start with it".into(),
            }
        } else {
            Outcome::warning(file.to_string())
        };
        Check::new("file permissions", outcome)
    })
}

/// Returns the reason if these secrets are too weak for a new cluster. A cluster that exists runs
/// with them, because stopping it would not make them secret again.
pub(crate) fn weakness(config: &NodeConfig, cluster: Option<&ClusterSettings>) -> Option<String> {
    const SHORT: &str = "cluster.secret.file has fewer than 32 characters, which could be guessed; \
                         generate the secret with: openssl rand -hex 32";
    let short = cluster.filter(|it| it.secret.is_short());
    let readable = || Some(exposed(config).find(Exposed::is_refused)?.to_string());
    let reason = short.map(|_| SHORT.to_owned()).or_else(readable)?;
    Some(format!(
        "a new cluster does not start with these secrets: {reason}"
    ))
}

/// Returns whether the node is standalone and has never run. Whether a voter founds a cluster or
/// joins one, only the other voters can tell.
pub(crate) fn founds_alone(config: &NodeConfig) -> bool {
    let meta = config.first_data_dir().0.join("meta");
    config.quorum_voters.is_empty() && matches!(meta.try_exists(), Ok(false))
}

/// A file with secrets that every user may read.
struct Exposed<'a> {
    path: &'a Path,
    has_password: bool,
}

impl Exposed<'_> {
    fn is_refused(&self) -> bool {
        !self.has_password && !is_mounted_read_only(self.path)
    }
}

impl fmt::Display for Exposed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        write!(
            f,
            "other users can read the secrets in {path}; to prevent that, set defaultMode 0440 in \
             Kubernetes, or run: chmod o-r {path}"
        )
    }
}

fn exposed(config: &NodeConfig) -> impl Iterator<Item = Exposed<'_>> {
    let security = &config.security;
    let listeners = security.listeners().iter();
    let listeners = listeners.filter(|it| it.protocol.has_tls());
    let scopes = listeners.map(|it| security.listener(&it.name));
    let mut files = BTreeMap::new();
    for scope in scopes.chain([security.admin()]) {
        let has_password = KEY_PASSWORDS.iter().any(|it| scope.secret(it).is_some());
        let keystore = scope.text("ssl.keystore.location");
        files.extend(keystore.map(|it| (Path::new(it), has_password)));
    }
    let others = [
        security
            .node()
            .text("sasl.scram.bootstrap.file")
            .map(Path::new),
        config.cluster_secret_file.as_deref(),
        config
            .given("remote.storage.credentials.file")
            .map(Path::new),
    ];
    files.extend(others.into_iter().flatten().map(|it| (it, false)));
    let is_readable = |path: &Path| fs::metadata(path).is_ok_and(|it| it.mode() & OTHERS_READ != 0);
    files.retain(|path, _| is_readable(path));
    files
        .into_iter()
        .map(|(path, has_password)| Exposed { path, has_password })
}

/// Returns whether a file or its directory is a read-only mount, as the secrets of a container are.
/// Their mode is often the only way to let the node's user read them. A mount further up does not
/// count, because systemd makes all of `/etc` read-only for the service.
fn is_mounted_read_only(path: &Path) -> bool {
    let is_mount = |path: &Path| {
        let found = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
        found.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
    };
    statvfs(path).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY))
        && path.ancestors().take(2).any(is_mount)
}
