//! Records a node's protections in its data directory, so that it does not start open after its
//! configuration has lost a line, or after its file was forgotten.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use config::NodeConfig;
use runtime::{Check, Outcome};

/// The file in the first data directory. Unlike the copy in the metadata, `config check` and `doctor`
/// can read it.
const FILE_NAME: &str = "protections";

/// Fails if the node had a protection at its last start, and nothing has turned that off.
pub(crate) fn check(config: &NodeConfig) -> Result<(), String> {
    let path = path(config);
    let recorded =
        read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    config.check_last_run(&recorded)
}

/// Returns the failed check of `doctor`, if there is one.
pub(crate) fn checks(config: &NodeConfig) -> Option<Check> {
    let error = check(config).err()?;
    let outcome = Outcome::Failed {
        what: error,
        fix: "correct the configuration; the node does not start with it".into(),
    };
    Some(Check::new("protections", outcome))
}

/// Records the protections of a node that has started. This writes only if they have changed.
pub(crate) fn record(config: &NodeConfig) {
    let text = config.protections();
    let path = path(config);
    // A node must be able to start on a full disk.
    if read(&path).ok().as_ref() != Some(&text)
        && let Err(error) = replace(&path, &text)
    {
        tracing::warn!(path = %path.display(), %error, "cannot record the protections of this node");
    }
}

fn path(config: &NodeConfig) -> PathBuf {
    config.first_data_dir().0.join(FILE_NAME)
}

fn read(path: &Path) -> io::Result<String> {
    // The start reports a directory that cannot be used, with its own remedy.
    if path.exists() {
        fs::read_to_string(path)
    } else {
        Ok(String::new())
    }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(new, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
