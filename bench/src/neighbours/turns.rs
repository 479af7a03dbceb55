//! Reads the turns of riverrun's shards from its metrics.

use std::collections::BTreeMap;

use serde::Serialize;
use types::Secret;

use crate::connection::RESPONSE_TIMEOUT;
use crate::error::Error;

const PAGE_SIZE_MAX: u64 = 256 << 20;

/// The CPU time from which the broker counts a turn as long.
const LONG_TURN_S: f64 = 0.001;

/// The turns of all shards during one run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Turns {
    /// An upper bound for the CPU time of a turn. It is exact if the broker's maximum has risen.
    pub(super) longest_us: f64,
    /// The number of long turns of each task.
    pub(super) long: BTreeMap<String, f64>,
}

/// The turns of all shards since the broker's start.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    cpu_max_s: Option<f64>,
    long: BTreeMap<String, f64>,
    /// The number of turns up to each elapsed time.
    buckets: BTreeMap<String, f64>,
}

impl Snapshot {
    pub(super) fn take(url: &Secret) -> Result<Self, Error> {
        Ok(Self::parse(&scrape(url)?))
    }

    fn parse(page: &str) -> Self {
        let mut it = Self::default();
        for (name, labels, value) in page.lines().filter_map(sample) {
            let add = |sums: &mut BTreeMap<String, f64>, prefix: &str| {
                let label = labels
                    .split_once(prefix)
                    .and_then(|it| it.1.split('"').next());
                *sums
                    .entry(label.unwrap_or_default().to_owned())
                    .or_default() += value;
            };
            match name {
                "turn_cpu_seconds_max" => {
                    it.cpu_max_s = Some(value.max(it.cpu_max_s.unwrap_or(0.0)));
                }
                "long_turns_total" => add(&mut it.long, "task=\""),
                "turn_seconds_bucket" => add(&mut it.buckets, "le=\""),
                _ => {}
            }
        }
        it
    }

    /// Returns `None` unless the broker has counted turns in between.
    pub(super) fn since(&self, before: &Self) -> Option<Turns> {
        let long = increases(&self.long, &before.long);
        // The maximum may date from before the run, so the other two metrics can be tighter.
        let cpu_s = self.cpu_max_s.map(|it| {
            if long.is_empty() {
                it.min(LONG_TURN_S)
            } else {
                it
            }
        })?;
        let buckets = increases(&self.buckets, &before.buckets);
        let count = buckets.get("+Inf")?;
        let complete = buckets.iter().filter(|it| it.1 >= count);
        let bounds = complete.filter_map(|it| it.0.parse().ok());
        Some(Turns {
            longest_us: bounds.fold(cpu_s, f64::min) * 1e6,
            long,
        })
    }
}

fn sample(line: &str) -> Option<(&str, &str, f64)> {
    let (name, rest) = line.strip_prefix("riverrun_shard_")?.split_once('{')?;
    let (labels, value) = rest.rsplit_once("} ")?;
    Some((name, labels, value.parse().ok()?))
}

fn increases(now: &BTreeMap<String, f64>, before: &BTreeMap<String, f64>) -> BTreeMap<String, f64> {
    let changes = now
        .iter()
        .map(|(key, it)| (key.clone(), it - before.get(key).unwrap_or(&0.0)));
    changes.filter(|it| it.1 > 0.0).collect()
}

pub(super) fn scrape(url: &Secret) -> Result<String, Error> {
    let url = url.expose();
    // An error may quote the URL.
    perf::secrets::remember_within(url);
    if !url.starts_with("http://") {
        return Err(Error::Usage("--metrics must start with http://"));
    }
    let config = ureq::Agent::config_builder().proxy(None).max_redirects(0);
    let agent = config
        .timeout_global(Some(RESPONSE_TIMEOUT))
        .build()
        .new_agent();
    let page = agent
        .get(url)
        .call()
        .and_then(|mut it| match it.status().as_u16() {
            200 => it
                .body_mut()
                .with_config()
                .limit(PAGE_SIZE_MAX)
                .read_to_string(),
            status => Err(ureq::Error::StatusCode(status)),
        });
    page.map_err(|error| Error::Invalid(format!("cannot read the metrics: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(cpu_max_s: f64, long: u32, [short, medium, all]: [u32; 3]) -> String {
        format!(
            "riverrun_shard_turn_cpu_seconds_max{{shard=\"0\"}} {cpu_max_s}\n\
             riverrun_shard_turn_cpu_seconds_max{{shard=\"1\"}} 0\n\
             riverrun_shard_long_turns_total{{shard=\"0\",task=\"a::{{b}} c\"}} {long}\n\
             riverrun_shard_turn_seconds_bucket{{shard=\"0\",le=\"0.0005\"}} {short}\n\
             riverrun_shard_turn_seconds_bucket{{shard=\"0\",le=\"0.004\"}} {medium}\n\
             riverrun_shard_turn_seconds_bucket{{shard=\"0\",le=\"+Inf\"}} {all}\n"
        )
    }

    #[test]
    fn the_longest_turn_leaves_out_turns_before_the_run() {
        let before = Snapshot::parse(&page(0.02, 1, [0, 0, 1]));
        let longest = |page: String| {
            Snapshot::parse(&page)
                .since(&before)
                .map(|it| it.longest_us)
        };
        assert_eq!(longest(page(0.02, 1, [5, 5, 6])), Some(500.0));
        assert_eq!(longest(page(0.02, 1, [4, 4, 6])), Some(1000.0));
        assert_eq!(longest(page(0.02, 2, [4, 5, 6])), Some(4000.0));
        assert_eq!(longest(page(0.03, 2, [4, 4, 6])), Some(30_000.0));
        assert_eq!(longest(page(0.02, 1, [0, 0, 1])), None);
    }

    #[test]
    fn incomplete_metrics_have_no_longest_turn() {
        let page = page(0.02, 1, [0, 0, 1]);
        let turns = |page| Snapshot::parse(page).since(&Snapshot::default());
        assert_eq!(
            turns(&page).unwrap().long,
            [("a::{b} c".to_owned(), 1.0)].into()
        );
        for length in 0..page.trim_end().len() {
            assert_eq!(turns(&page[..length]), None);
        }
    }
}
