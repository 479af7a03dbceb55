//! Keeps request handlers from looking up topics without an authorization check.

/// The lookups that do not check the client's permission. Handlers use the methods of `Access`.
const UNCHECKED: &[&str] = &[
    "image.topic(",
    "image.topic_named(",
    "image.topics(",
    "image.topics_from(",
    "shard.topic_name(",
    "=resolve(",
    "{resolve(",
    ";resolve(",
];

/// The files that have unchecked lookups, with their number and the reason why they are safe.
const EXCEPTIONS: &[(&str, usize, &str)] = &[
    (
        "admin/configs.rs",
        8,
        "they follow the check of the resource, or of the cluster",
    ),
    ("admin/log_dirs.rs", 3, "the permission is on the cluster"),
    (
        "admin/reassignments.rs",
        3,
        "the permission is on the cluster",
    ),
    (
        "admin/mutations.rs",
        2,
        "they only count the partitions of an authorized change, or those of the client",
    ),
    (
        "admin/topics.rs",
        7,
        "two find the name of an ID for the check, and five count partitions or find IDs after it",
    ),
    (
        "fetch/offsets.rs",
        1,
        "it follows ClusterAction on the cluster",
    ),
    (
        "fetch/read.rs",
        1,
        "it follows ClusterAction on the cluster",
    ),
    (
        "groups/consumer_describe.rs",
        1,
        "each topic is checked before the response is sent",
    ),
    (
        "groups/find_coordinator.rs",
        1,
        "the topic is the coordinator's own",
    ),
    (
        "groups/offset_fetch.rs",
        4,
        "each topic is checked when the response is built",
    ),
    (
        "produce/handler.rs",
        2,
        "the partition has passed the check, or it is only logged",
    ),
    ("produce/handover.rs", 1, "every topic has passed the check"),
    (
        "produce/mirror.rs",
        1,
        "it follows ClusterAction on the cluster",
    ),
    ("share/acknowledge.rs", 1, "the name is only logged"),
    ("share/heartbeat.rs", 1, "the name is only logged"),
    (
        "share/offsets.rs",
        2,
        "each topic is checked after its lookup",
    ),
    (
        "transactions/admin_apis.rs",
        2,
        "the permission is on the cluster",
    ),
    (
        "transactions/producer_apis.rs",
        1,
        "the topic is the group coordinator's own",
    ),
];

/// Returns a complaint if a file of the broker handles requests, and does not have the listed
/// number of unchecked lookups.
pub(crate) fn violation(path: &str, text: &str) -> Option<String> {
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    let code: String = code.split_whitespace().collect();
    if !code.contains("RequestContext<'_>") {
        return None;
    }
    let code = code.replace("image()", "image");
    let found: usize = UNCHECKED.iter().map(|it| code.matches(it).count()).sum();
    let listed = EXCEPTIONS.iter().find(|it| it.0 == path);
    let listed = listed.map_or(0, |it| it.1);
    (found != listed).then(|| format!("{path}: {found} unchecked lookups, {listed} listed"))
}

#[test]
fn an_unchecked_lookup_in_a_handler_is_found() {
    let handler = "fn f(context: &RequestContext<'_>) { context.shard.image()\n.topics(); }";
    assert!(violation("new.rs", handler).is_some());
    let checked = "fn f(context: &RequestContext<'_>) { context.topics(op::Read, &image); }";
    assert_eq!(violation("new.rs", checked), None);
}
