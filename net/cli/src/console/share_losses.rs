//! The records that a share group has not processed and never will. Only the leaders of their
//! partitions count them, so they come from the metrics of all nodes.

use broker::http::Relay;
use broker::metrics::samples;
use serde_json::{Value, json};
use types::NodeId;

const RECORDS: &str = "riverrun_share_records_total";
const BLOCKED: &str = "riverrun_share_blocked_dead_letters";

/// The number of nodes that are queried at the same time.
const NODES_AT_ONCE: usize = 16;

/// Returns the numbers of records that were given up, deleted and copied to the dead-letter topic
/// since each node started, and of those that cannot be copied. They are incomplete if a node does
/// not respond, or does not show its metrics to the user.
pub(super) fn losses(relay: &Relay, nodes: &[NodeId], group: &str) -> Value {
    let results =
        (nodes.chunks(NODES_AT_ONCE)).flat_map(|it| relay.metrics(it, &[RECORDS, BLOCKED]));
    let pages: Vec<String> = (results.flatten())
        .map(|it| String::from_utf8_lossy(&it).into_owned())
        .collect();
    json!({
        "given_up": count(&pages, group, Some("given_up")),
        "deleted": count(&pages, group, Some("deleted")),
        "copied": count(&pages, group, Some("copied")),
        "blocked": count(&pages, group, None),
        "complete": pages.len() == nodes.len(),
    })
}

/// Only the samples of [`BLOCKED`] have no outcome.
fn count(pages: &[String], group: &str, outcome: Option<&str>) -> f64 {
    let all = pages.iter().flat_map(|it| samples(it));
    let wanted =
        all.filter(|it| it.label("group") == Some(group) && it.label("outcome") == outcome);
    wanted.fold(0.0, |sum, it| sum + it.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_outcome_of_one_group_is_summed_over_the_nodes() {
        let line = |group, outcome, count| {
            format!("{RECORDS}{{group=\"{group}\",outcome=\"{outcome}\"}} {count}\n")
        };
        let pages = [
            line("q", "given_up", 2) + &line("q", "accepted", 90),
            line("q", "given_up", 3) + &line("other", "deleted", 7),
        ];
        let counts = ["given_up", "deleted"].map(|it| count(&pages, "q", Some(it)).to_string());
        assert_eq!(counts, ["5", "0"]);
    }
}
