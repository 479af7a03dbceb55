//! The neighbours that an operator causes.

use std::num::NonZeroU32;
use std::process::{Command, Stdio};
use std::time::Duration;

use client::admin::{Committed, Election, PartitionResults};
use client::blocking::Admin;
use types::{NodeId, Offset};

use super::clients::coordinator;
use super::probe::{self, Run};
use super::site::{self, Site};
use crate::error::Error;
use crate::interrupt;
use crate::topic::Topic;
use crate::units::{as_f64, count};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const OFFSETS_PER_GROUP: NonZeroU32 = NonZeroU32::new(500).unwrap();

pub(super) fn topic_deletion(site: &Site<'_>) -> Result<Run, Error> {
    let mb = site.options.scaled(500);
    let history = site.history(mb)?;
    probe::beside(site, |_| history.delete().map(|()| mb.get().into()))
}

pub(super) fn replica_rebuild(site: &Site<'_>) -> Result<Run, Error> {
    let mb = site.options.scaled(500);
    let history = site.history(mb)?;
    let name = &history.topic.name;
    let replicas = site.nodes.iter().take(2).copied().map(NodeId).collect();
    probe::beside(site, |_| {
        let mut client = site.client()?;
        let targets = [((name.clone(), 0), Some(replicas))].into();
        check(Admin::new(&mut client).reassign(&targets)?)?;
        site::wait_for("the new replica to join the ISR", || {
            client.refresh(Some(&[name]), false)?;
            Ok(client
                .metadata()
                .partition(name, 0)
                .is_some_and(|it| it.in_sync.len() > 1))
        })?;
        Ok(mb.get().into())
    })
}

pub(super) fn coordinator_load(site: &Site<'_>) -> Result<Run, Error> {
    let consumed = site.wide(OFFSETS_PER_GROUP)?;
    let mut groups = Vec::new();
    let run = commit(site, &consumed.topic, &mut groups).and_then(|()| reload(site, &groups));
    let deleted = site.client().and_then(|mut client| {
        Ok(groups
            .iter()
            .try_for_each(|it| Admin::new(&mut client).delete_group(it))?)
    });
    run.and_then(|it| deleted.map(|()| it))
}

/// Adds groups that have an offset for each partition of the topic.
fn commit(site: &Site<'_>, topic: &Topic, groups: &mut Vec<String>) -> Result<(), Error> {
    let offset = |it| ((topic.name.clone(), it), Committed::at(Offset::ZERO));
    let offsets = (0..topic.partitions).map(offset).collect();
    let mut client = site.client()?;
    for _ in 0..site.options.scaled(200).get() {
        interrupt::check()?;
        let group = site.name();
        check(Admin::new(&mut client).commit_offsets(&group, &offsets)?)?;
        groups.push(group);
    }
    Ok(())
}

/// Restarts the broker, which moves its groups away, and moves them back beside the probe.
fn reload(site: &Site<'_>, groups: &[String]) -> Result<Run, Error> {
    let node = NodeId(site.nodes[0]);
    restart(site, node.0)?;
    probe::beside(site, |_| {
        let mut client = site.client()?;
        client.refresh(Some(&[OFFSETS_TOPIC]), false)?;
        let all = (0..).map_while(|it| client.metadata().partition(OFFSETS_TOPIC, it));
        let own: Vec<_> = all
            .filter(|it| it.replicas.first() == Some(&node))
            .collect();
        if own.iter().any(|it| it.leader == Some(node)) {
            return Err(Error::Usage(
                "the broker had loaded its groups before the run",
            ));
        }
        let keys: Vec<_> = own
            .iter()
            .map(|it| (OFFSETS_TOPIC.to_owned(), it.index))
            .collect();
        check(Admin::new(&mut client).elect_leaders(Election::Preferred, Some(&keys))?)?;
        let mut connection = site.connection()?;
        let mut metadata = client::metadata::Metadata::default();
        site::wait_for("the election", || {
            let request = client::metadata::request(Some(&[OFFSETS_TOPIC]), false);
            metadata.update(connection.call(&request)?);
            Ok(keys
                .iter()
                .all(|it| metadata.leader(&it.0, it.1) == Some(node)))
        })?;
        probe::give_way();
        let mut loaded = 0;
        for group in groups {
            if coordinator(&mut connection, group)? == Some(node.0) {
                let offsets = Admin::new(&mut client).committed_offsets(group)?;
                loaded += offsets.values().flatten().count();
            }
        }
        Ok(as_f64(count(loaded)))
    })
}

/// Starts with the probe's leader, so that even a short run includes a leader change.
pub(super) fn rolling_restart(site: &Site<'_>) -> Result<Run, Error> {
    probe::beside(site, |_| {
        site.nodes
            .iter()
            .map(|&it| restart(site, it).map(|()| 1.0))
            .sum()
    })
}

pub(super) fn scrubber(site: &Site<'_>) -> Result<Run, Error> {
    let command = &site.options.scrub_command.clone().unwrap_or_default();
    let checked = || {
        let bytes = shell(command, "bytes")?.trim().parse::<u64>();
        bytes.map_err(|_| Error::Usage("--scrub-command did not print a number of bytes"))
    };
    let _history = site.history(site.options.scaled(200))?;
    shell(command, "start")?;
    let run = probe::beside(site, |window| {
        let before = checked()?;
        probe::paced(window, Duration::from_secs(1), || Ok(0.0))?;
        Ok(as_f64(checked()?.saturating_sub(before)) / 1e6)
    });
    shell(command, "stop").and(run)
}

/// Fails unless the node has really stopped, which closes its connections.
fn restart(site: &Site<'_>, node: i32) -> Result<(), Error> {
    interrupt::check()?;
    let mut witness = site.connection_to(node)?;
    let command = &site.options.restart_command.clone().unwrap_or_default();
    shell(command, &node.to_string())?;
    match witness.call(&client::admin::describe_features()) {
        Ok(_) => Err(Error::Invalid(format!(
            "--restart-command did not restart node {node}"
        ))),
        Err(_) => Ok(()),
    }
}

/// Runs the user's command, and returns its output.
fn shell(command: &types::Secret, argument: &str) -> Result<String, Error> {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", command.expose(), "sh", argument])
        .stderr(Stdio::inherit());
    // A broker that the command starts would inherit a pipe and keep it open.
    if argument != "bytes" {
        shell.stdout(Stdio::null());
    }
    let output = shell.output().map_err(Error::file("run", "sh".as_ref()))?;
    if !output.status.success() {
        let status = output.status;
        return Err(Error::Invalid(format!(
            "the command failed for `{argument}` with {status}"
        )));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn check(results: PartitionResults<()>) -> Result<(), Error> {
    for ((topic, _), result) in results {
        result.map_err(|it| client::Error::refused(topic, it))?;
    }
    Ok(())
}
