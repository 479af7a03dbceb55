//! Writes files with secrets, and finds those of a node that every user of the machine may read.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use config::NodeConfig;
use runtime::{Check, Outcome};

/// The permission bit that lets users other than the owner and the group read a file.
const OTHERS_READ: u32 = 0o004;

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
    for warning in warnings(config) {
        tracing::warn!("{warning}");
    }
}

/// Returns a check for each such file. A node runs with them, so none fails.
pub(crate) fn checks(config: &NodeConfig) -> impl Iterator<Item = Check> {
    warnings(config).map(|detail| Check::new("file permissions", Outcome::warning(detail)))
}

fn warnings(config: &NodeConfig) -> impl Iterator<Item = String> {
    let security = &config.security;
    let listeners = security.listeners().iter();
    let listeners = listeners.filter(|it| it.protocol.has_tls());
    let scopes = listeners.map(|it| security.listener(&it.name));
    let keystores = scopes.chain([security.admin()]);
    let keystores = keystores.filter_map(|it| it.text("ssl.keystore.location"));
    let users = security.node().text("sasl.scram.bootstrap.file");
    let mut paths: BTreeSet<&Path> = keystores.chain(users).map(Path::new).collect();
    paths.extend(config.cluster_secret_file.as_deref());
    paths.extend(
        config
            .given("remote.storage.credentials.file")
            .map(Path::new),
    );
    let is_exposed = |path: &&Path| fs::metadata(path).is_ok_and(|it| it.mode() & OTHERS_READ != 0);
    paths.into_iter().filter(is_exposed).map(|path| {
        let path = path.display();
        format!(
            "other users can read the secrets in {path}; to prevent that, set defaultMode 0440 in \
             Kubernetes, or run: chmod o-r {path}"
        )
    })
}
