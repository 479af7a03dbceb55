//! The command line of `differential`.

use std::net::SocketAddr;
use std::ops::Range;

use clap::Parser;
use wire::api::{self, ApiKey};

use crate::generator::Theme;
use crate::script::{FETCH_CONNECTION, Nodes, Step};

/// Sends the same seeded requests to two brokers and compares their responses.
///
/// Both brokers need group.initial.rebalance.delay.ms=0 and auto.create.topics.enable=false.
#[derive(Debug, Parser)]
#[command(name = "differential", args_override_self = true)]
#[expect(clippy::struct_excessive_bools, reason = "each one is a flag")]
pub(crate) struct Arguments {
    /// The reference broker, normally Kafka
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "allowed")]
    left: Option<SocketAddr>,
    /// The broker under test
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "allowed")]
    right: Option<SocketAddr>,
    /// Run the scripts under seeded random ACLs, through these SASL listeners of the left and the
    /// right broker
    #[arg(
        long,
        value_name = "HOST:PORT",
        num_args = 2,
        conflicts_with = "every_version"
    )]
    pub(crate) acls: Vec<SocketAddr>,
    /// The number of nodes on each side, 1 or 3; the addresses are those of node 1
    #[arg(long, value_name = "N", default_value = "1", value_parser = parse_nodes)]
    pub(crate) nodes: Nodes,
    /// Run only this seed
    #[arg(long, value_name = "S", overrides_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A up to, but not including, B
    #[arg(long, value_name = "A..B", default_value = "0..10", value_parser = parse_range)]
    seeds: Range<u64>,
    /// Keep running seeds, starting at the first, for this long
    #[arg(long, value_name = "N")]
    pub(crate) seconds: Option<u64>,
    /// The minimum number of steps in a script
    #[arg(long, value_name = "N", default_value_t = 400)]
    pub(crate) steps: usize,
    /// Generate only these kinds of requests
    #[arg(
        long = "only",
        value_name = "THEME,...",
        value_delimiter = ',',
        default_value = "groups,offsets,topics,records,cluster",
        value_parser = parse_theme
    )]
    pub(crate) themes: Vec<Theme>,
    /// Skip the requests of these APIs
    #[arg(long, value_name = "API,...", value_delimiter = ',', value_parser = parse_api)]
    pub(crate) without: Vec<ApiKey>,
    /// Run only the steps up to number K
    #[arg(long, value_name = "K", overrides_with = "keep")]
    upto: Option<usize>,
    /// Run only these steps
    #[arg(long, value_name = "K,...", value_delimiter = ',')]
    keep: Vec<usize>,
    /// Fail if an API version that riverrun supports was never compared
    #[arg(long)]
    pub(crate) every_version: bool,
    /// Skip API versions that a broker does not advertise, instead of reporting a difference
    #[arg(long)]
    pub(crate) skip_unserved: bool,
    /// Search for a shorter script that reproduces the first difference
    #[arg(long)]
    pub(crate) shrink: bool,
    /// Print every step and its outcomes
    #[arg(long)]
    pub(crate) show: bool,
    /// Print the table of allowed differences and exit
    #[arg(long)]
    pub(crate) allowed: bool,
    /// The number of differences to print per seed; all are counted
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub(crate) differences: usize,
}

impl Arguments {
    /// Returns the left and the right broker. Panics if `--allowed` was given without them.
    pub(crate) fn brokers(&self) -> [SocketAddr; 2] {
        [self.left, self.right].map(|address| address.expect("clap requires both brokers"))
    }

    /// Returns the seeds to run. With `--seconds`, only the time limits them.
    pub(crate) fn seeds(&self) -> Range<u64> {
        let mut seeds = match self.seed {
            Some(seed) => seed..seed.saturating_add(1),
            None => self.seeds.clone(),
        };
        if self.seconds.is_some() {
            seeds.end = u64::MAX;
        }
        seeds
    }

    /// Returns whether a step should be sent.
    pub(crate) fn keeps(&self, step: &Step) -> bool {
        // A long poll would wait in vain for a write that the ACLs forbid.
        let may_hang = !self.acls.is_empty() && step.connection == FETCH_CONNECTION;
        !may_hang && self.keeps_id(step.id) && !self.without.contains(&step.api.key)
    }

    fn keeps_id(&self, id: usize) -> bool {
        self.upto.is_none_or(|last| id <= last) && (self.keep.is_empty() || self.keep.contains(&id))
    }
}

fn parse_nodes(text: &str) -> Result<Nodes, &'static str> {
    match text {
        "1" => Ok(Nodes::One),
        "3" => Ok(Nodes::Three),
        _ => Err("expected 1 or 3"),
    }
}

fn parse_range(text: &str) -> Result<Range<u64>, &'static str> {
    let bounds = text.split_once("..");
    let range = bounds.and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    range.ok_or("expected a range such as 0..10")
}

fn parse_theme(text: &str) -> Result<Theme, &'static str> {
    let found = Theme::ALL.iter().find(|(name, _)| *name == text);
    found.map(|(_, theme)| *theme).ok_or("unknown theme")
}

fn parse_api(text: &str) -> Result<ApiKey, &'static str> {
    let found = api::table().iter().find(|api| api.name == text);
    found.map(|api| api.key).ok_or("unknown API")
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKERS: &str = "--left 127.0.0.1:1 --right 127.0.0.1:2";

    fn parse(text: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(["differential"].into_iter().chain(text.split_whitespace()))
    }

    #[test]
    fn only_the_two_brokers_are_required() {
        let arguments = parse(BROKERS).unwrap();
        assert_eq!(arguments.seeds(), 0..10);
        assert!(arguments.keeps_id(usize::MAX) && !arguments.every_version);
        let all_themes = Theme::ALL.iter().map(|(_, theme)| theme);
        assert!(arguments.themes.iter().eq(all_themes));
        assert!(parse("--left 127.0.0.1:1").is_err());
        assert!(parse("--allowed").unwrap().allowed);
    }

    #[test]
    fn flags_select_the_seed_steps_and_themes() {
        let flags = "--seed 7 --keep 1,5 --only groups,offsets --every-version";
        let arguments = parse(&format!("{BROKERS} {flags}")).unwrap();
        assert_eq!(arguments.seeds(), 7..8);
        assert_eq!(arguments.themes, [Theme::Groups, Theme::Offsets]);
        assert!(arguments.keeps_id(5) && !arguments.keeps_id(4));
        assert!(arguments.every_version);
    }

    #[test]
    fn an_error_names_the_invalid_flag() {
        for (flags, name) in [
            ("--loud", "--loud"),
            ("--steps", "--steps"),
            ("--seeds 5", "--seeds"),
        ] {
            let error = parse(&format!("{BROKERS} {flags}")).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
        }
    }
}
