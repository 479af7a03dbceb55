//! The command: what is asked, and under which names the answers are kept.

use std::path::{Path, PathBuf};

use client::blocking::{Cluster, wall_clock};

use super::archive::Archive;
use super::{machine, nodes};
use crate::cli::args::Bundle;
use crate::cli::config_file::load;
use crate::cli::connect::connect;
use crate::cli::failure::{Failure, complain};
use crate::cli::stdout::Stdout;
use crate::cli::web;
use crate::listeners::admin::Question;

const ABOUT: &str = "\
This was written by `riverrun debug bundle`.

Topic names, group names, client addresses and paths are in it; records, secrets and passwords are not. Look through it
before you pass it on. missing.txt lists what could not be found out, and why.

cluster.json, configs.json, topics.json, groups.json   what the cluster says of itself
nodes/                                                  the metrics of each node, twice, and its health
machine/                                                the machine on which the command ran
";

/// Gathers everything that can be found out.
pub(in crate::cli) fn run(command: &Bundle) -> Result<(), Failure> {
    let path = command.out.clone();
    let path = path.unwrap_or_else(|| {
        PathBuf::from(format!("riverrun-debug-{}.tar.gz", wall_clock().0 / 1000))
    });
    let archive = Archive::create(&path);
    let mut archive = archive.map_err(|error| format!("{}: {error}", path.display()))?;
    archive.add("about.txt", ABOUT.as_bytes())?;
    archive.add("version.txt", env!("CARGO_PKG_VERSION").as_bytes())?;
    if let Some(config) = &command.config {
        archive.add_found("machine/config.txt", given(config))?;
    }
    complain("asking the cluster");
    for (name, question) in [
        ("cluster.json", Question::Cluster),
        ("configs.json", Question::Configs),
        ("topics.json", Question::Topics),
        ("groups.json", Question::Groups),
    ] {
        let cluster = connect(&command.bootstrap);
        archive.add_found(
            name,
            cluster.and_then(|cluster| document(cluster, &question)),
        )?;
    }
    match connect(&command.bootstrap) {
        Ok(mut cluster) => nodes::add(&mut archive, &mut cluster)?,
        Err(error) => archive.add_found("nodes", Err::<&[u8], _>(error))?,
    }
    complain("looking at this machine");
    machine::add(&mut archive, command)?;
    let missing = archive.finish()?;
    let mut stdout = Stdout::open()?;
    if !missing.is_empty() {
        complain(&format!("not found out:\n{}", missing.trim_end()));
    }
    stdout.line(path.display())?;
    Ok(stdout.flush()?)
}

fn document(cluster: Cluster, question: &Question) -> Result<String, Failure> {
    let document = web::find_out(cluster, question)?;
    Ok(serde_json::to_string_pretty(&document)?)
}

/// Returns the keys that a file sets. The file itself may hold passwords that riverrun has no use for.
fn given(path: &Path) -> Result<String, Failure> {
    let config = load(Some(path), &[])?.config;
    let lines = config
        .all_given()
        .map(|(key, value)| [key, " = ", value, "\n"].concat());
    Ok(lines.collect())
}
