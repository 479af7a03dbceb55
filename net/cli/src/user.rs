//! `riverrun user`: list, add and remove SCRAM users.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Subcommand, ValueEnum};
use client::blocking::{Admin, Cluster};
use sasl::Mechanism;
use sasl::scram::{self, Hash};
use serde_json::json;
use types::Secret;

use crate::args::Common;
use crate::connect::{connect, refusal_code};
use crate::failure::Failure;
use crate::output::Report;
use crate::table::{Align, Table, escape_control};

/// The maximum length of a password, in bytes.
const PASSWORD_SIZE_MAX: u64 = 4_096;

#[derive(Debug, clap::Args)]
pub(crate) struct User {
    #[command(subcommand)]
    action: UserAction,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
enum UserAction {
    /// List the users and their mechanisms
    #[command(visible_alias = "ls")]
    List,
    /// Create a user or change its password, which is read from standard input
    #[command(visible_alias = "create")]
    Add {
        /// The user's name, without the prefix `User:`
        name: String,
        /// Read the password from the first line of this file
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// Set the credential of only this mechanism [default: both]
        #[arg(long, value_enum, ignore_case = true)]
        mechanism: Option<ScramMechanism>,
        /// The number of times that the password is hashed, from 4096 to 16384
        #[arg(long, default_value_t = scram::ITERATIONS_DEFAULT, value_parser = iterations)]
        iterations: u32,
    },
    /// Delete a user's credentials. Its ACLs and its open sessions remain
    #[command(visible_aliases = ["delete", "rm"])]
    Remove {
        /// The user's name, without the prefix `User:`
        name: String,
        /// Delete the credential of only this mechanism [default: both]
        #[arg(long, value_enum, ignore_case = true)]
        mechanism: Option<ScramMechanism>,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ScramMechanism {
    #[value(name = "SCRAM-SHA-256")]
    Sha256,
    #[value(name = "SCRAM-SHA-512")]
    Sha512,
}

pub(crate) fn run(command: &User) -> Result<(), Failure> {
    let mut cluster = connect(&command.common.bootstrap)?;
    let report = match &command.action {
        UserAction::List => list(&mut cluster)?,
        UserAction::Add {
            name,
            password_file,
            mechanism,
            iterations,
        } => {
            let password = read_password(name, password_file.as_deref())?;
            let hashes = hashes(*mechanism);
            for hash in own_last(&cluster, hashes.clone()) {
                Admin::new(&mut cluster).set_credential(name, &password, hash, *iterations)?;
            }
            changed("set", name, &hashes)
        }
        UserAction::Remove { name, mechanism } => remove(&mut cluster, name, *mechanism)?,
    };
    Ok(report.print(command.common.output)?)
}

pub(crate) fn list(cluster: &mut Cluster) -> Result<Report, Failure> {
    let users = Admin::new(cluster).users()?;
    let mut table = Table::new([
        ("user", Align::Left),
        ("mechanism", Align::Left),
        ("iterations", Align::Right),
    ]);
    let mut rows = Vec::new();
    for (user, credentials) in &users {
        let mut described = Vec::new();
        for (&hash, iterations) in credentials {
            let mechanism = Mechanism::Scram(hash).name();
            table.row([user.clone(), mechanism.to_owned(), iterations.to_string()]);
            described.push(json!({ "mechanism": mechanism, "iterations": iterations }));
        }
        rows.push(json!({ "user": user, "credentials": described }));
    }
    let if_empty = "no SCRAM users; add one: riverrun user add NAME";
    Ok(Report::list(&table, rows, if_empty))
}

fn remove(
    cluster: &mut Cluster,
    name: &str,
    mechanism: Option<ScramMechanism>,
) -> Result<Report, Failure> {
    let mut deleted = Vec::new();
    for hash in own_last(cluster, hashes(mechanism)) {
        match Admin::new(cluster).delete_credential(name, hash) {
            Ok(()) => deleted.push(hash),
            Err(error) if refusal_code(&error) == Some(types::ErrorCode::ResourceNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if deleted.is_empty() {
        let name = escape_control(name);
        return Err(format!("{name} has no such credential; see: riverrun user list").into());
    }
    deleted.sort_by_key(|it| it.code());
    Ok(changed("deleted", name, &deleted))
}

fn changed(verb: &str, name: &str, hashes: &[Hash]) -> Report {
    let mechanisms = hashes.iter().map(|&hash| Mechanism::Scram(hash).name());
    let mechanisms: Vec<&str> = mechanisms.collect();
    let (user, listed) = (escape_control(name), mechanisms.join(" and "));
    Report {
        text: format!("{verb} the password of {user} for {listed}\n"),
        json: json!({ "user": name, "mechanisms": mechanisms }),
    }
}

fn hashes(mechanism: Option<ScramMechanism>) -> Vec<Hash> {
    match mechanism {
        Some(ScramMechanism::Sha256) => vec![Hash::Sha256],
        Some(ScramMechanism::Sha512) => vec![Hash::Sha512],
        None => Hash::ALL.to_vec(),
    }
}

/// Puts the mechanism of this command's login last. Each change is a request of its own, and a
/// change of the credential in use ends the session.
fn own_last(cluster: &Cluster, mut hashes: Vec<Hash>) -> Vec<Hash> {
    let own = cluster.options().security.scram_hash();
    hashes.sort_by_key(|&it| Some(it) == own);
    hashes
}

fn iterations(text: &str) -> Result<u32, String> {
    let count = text
        .parse()
        .ok()
        .filter(|it| scram::ITERATIONS.contains(it));
    let (least, most) = scram::ITERATIONS.into_inner();
    count.ok_or_else(|| format!("expected a number from {least} to {most}"))
}

/// Reads a password. It is never an argument, because other users of the machine can see those.
fn read_password(user: &str, file: Option<&Path>) -> Result<Secret, Failure> {
    let password = match file {
        Some(path) => std::fs::File::open(path)
            .and_then(|file| first_line(io::BufReader::new(file)))
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?,
        None if io::stdin().is_terminal() => {
            let password = prompt(&format!("password for {}: ", escape_control(user)))?;
            if prompt("again: ")? != password {
                return Err("the passwords differ".into());
            }
            password
        }
        None => first_line(io::stdin().lock())?,
    };
    if password.expose().is_empty() {
        return Err(
            "the password is empty; pass it on standard input or in --password-file".into(),
        );
    }
    Ok(password)
}

fn first_line(input: impl io::BufRead) -> io::Result<Secret> {
    let (mut input, mut line) = (input.take(PASSWORD_SIZE_MAX), String::new());
    input.read_line(&mut line)?;
    if input.limit() == 0 {
        return Err(io::Error::other("the password is too long"));
    }
    let line = line.trim_start_matches('\u{feff}');
    Ok(Secret::new(line.trim_end_matches(['\r', '\n'])))
}

/// Reads a line from the terminal without echoing it.
fn prompt(text: &str) -> io::Result<Secret> {
    let stty = |setting| {
        let mut command = Command::new("stty");
        let status = command.arg(setting).stdout(Stdio::null()).status();
        let reason = "cannot hide the password on this terminal; use --password-file";
        let is_set = status.is_ok_and(|it| it.success());
        is_set.then_some(()).ok_or_else(|| io::Error::other(reason))
    };
    stty("-echo")?;
    let line = write!(io::stderr(), "{text}").and_then(|()| first_line(io::stdin().lock()));
    stty("echo")?;
    writeln!(io::stderr())?;
    line
}
