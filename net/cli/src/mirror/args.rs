//! The arguments that the `mirror` commands share, and the connections to both clusters.

use std::path::PathBuf;
use std::time::Duration;

use client::blocking::{Cluster, ClusterOptions};
use mirror::{Filter, Machine, Options};
use regex::Regex;

use super::driver::Driver;
use crate::args::Common;
use crate::connect;
use crate::failure::{Failure, print_stderr};
use crate::profile::Target;

/// Names the mirror in the brokers' logs and quotas.
const CLIENT_ID: &str = "riverrun-mirror";

/// How often a running machine's notices are printed.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// The options that select the two clusters. The common ones select the target.
#[derive(Debug, clap::Args)]
pub(super) struct Clusters {
    #[command(flatten)]
    pub(super) common: Common,
    /// A broker of the cluster to copy from, or a comma-separated list
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', global = true)]
    pub(super) source: Vec<String>,
    /// A file of Kafka client properties, with the source's settings for TLS and SASL
    #[arg(long, value_name = "FILE", global = true)]
    source_config: Option<PathBuf>,
}

impl Clusters {
    /// No profile applies to the source, so that it never gets the target's credentials.
    pub(super) fn source(&self) -> Result<Target, Failure> {
        Target {
            addresses: self.source.clone(),
            command_config: self.source_config.clone(),
        }
        .normalized()
    }

    pub(super) fn require_source(&self) -> Result<(), Failure> {
        match self.source[..] {
            [] => Err("name the cluster to copy from with --source HOST:PORT".into()),
            _ => Ok(()),
        }
    }

    pub(super) fn connect_source(&self) -> Result<Cluster, Failure> {
        connect::connect_to(&self.source()?, "--source-config")
    }

    pub(super) fn connect_target(&self) -> Result<Cluster, Failure> {
        connect::connect(&self.common.bootstrap)
    }

    pub(super) fn options(&self, selection: &Selection) -> Result<Options, Failure> {
        let target = self.common.bootstrap.target()?.addresses;
        let source = self.source()?.addresses;
        let mut addresses = source.iter().chain(&target);
        if let Some(address) = addresses.find(|it| !is_address(it)) {
            return Err(format!("{address:?} is not host:port, such as localhost:9092").into());
        }
        Ok(Options {
            topics: selection.topics(),
            groups: filter(&selection.groups),
            ..Options::new(source, target)
        })
    }

    pub(super) fn driver<T>(&self, machine: Machine<T>) -> Result<Driver<T>, Failure> {
        let options = |target: &Target| -> Result<ClusterOptions, Failure> {
            Ok(ClusterOptions {
                client_id: CLIENT_ID.to_owned(),
                ..connect::options(target)?
            })
        };
        let (source, target) = (self.source()?, self.common.bootstrap.target()?);
        Ok(Driver::new(machine, options(&source)?, options(&target)?))
    }

    /// Runs a machine to its end, and prints its notices to standard error.
    pub(super) fn finish<T>(&self, machine: Machine<T>) -> Result<T, Failure> {
        let mut driver = self.driver(machine)?;
        loop {
            let result = driver.run_for(TICK);
            while let Some(notice) = driver.machine().next_notice() {
                print_stderr(&notice.text);
            }
            if let Some(result) = result {
                return Ok(result);
            }
        }
    }
}

fn is_address(text: &str) -> bool {
    let parts = text.rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

#[derive(Debug, Default, clap::Args)]
pub(super) struct Selection {
    /// A regular expression for whole topic names. May be repeated [default: all but internal
    /// topics]
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    topics: Vec<Regex>,
    /// A regular expression for whole topic names to leave out. May be repeated
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    exclude_topics: Vec<Regex>,
    /// A regular expression for whole group IDs. May be repeated [default: all]
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    groups: Vec<Regex>,
}

impl Selection {
    pub(super) fn topics(&self) -> Filter {
        let (included, excluded) = (filter(&self.topics), self.exclude_topics.clone());
        Filter::new(move |name| {
            included.matches(name) && !excluded.iter().any(|it| it.is_match(name))
        })
    }
}

fn pattern(text: &str) -> Result<Regex, regex::Error> {
    // Alone first, so that an error shows the user's text, and no parenthesis escapes the anchors.
    Regex::new(text)?;
    Regex::new(&format!("^(?:{text})$"))
}

fn filter(patterns: &[Regex]) -> Filter {
    Filter::any_of(patterns.iter().map(|pattern| {
        let (anchored, regex) = (pattern.as_str(), pattern.clone());
        let text = anchored.strip_prefix("^(?:");
        let text = text
            .and_then(|it| it.strip_suffix(")$"))
            .unwrap_or(anchored);
        (text.to_owned(), move |name: &str| regex.is_match(name))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let chosen = filter(&["a|b", "orders-.*"].map(|it| pattern(it).unwrap()));
        assert!(["a", "b", "orders-eu"].iter().all(|it| chosen.matches(it)));
        assert!(!["ab", "my-orders-eu"].iter().any(|it| chosen.matches(it)));
        assert!(filter(&[]).matches("any"));
        assert!(pattern("a)|(b").is_err());
    }
}
