//! Tests of the file format and of plans, without a broker.

use std::collections::BTreeMap;
use std::time::Duration;

use controller::acl::{Acl, Host, Operation, PatternType, Permission, ResourceType};
use proptest::prelude::*;
use types::{ErrorCode, NodeId, TopicId};

use super::export::to_toml;
use super::file::Parser;
use super::manifest::{Manifest, Scope};
use super::observed::{Observed, Topic};
use super::plan::{Allowed, Plan};
use super::requests::{Response, deletion, until_admitted};
use super::variable;

const EVERYTHING: &Allowed = &Allowed {
    delete_internal: Vec::new(),
    prune: true,
    delete_topics: true,
    reduce_retention: true,
};

fn parse(bytes: &[u8]) -> Result<Manifest, String> {
    let mut parser = Parser::default();
    parser.add(String::new(), bytes);
    parser.finish().map_err(|it| it.reasons.join("\n"))
}

fn with_topics(topics: impl IntoIterator<Item = (&'static str, Topic)>) -> Observed {
    let topics = topics.into_iter().map(|it| (it.0.to_owned(), it.1));
    Observed {
        topics: Some(topics.collect()),
        ..Observed::default()
    }
}

fn plan(file: &str, observed: &Observed) -> Plan {
    Plan::new(&parse(file.as_bytes()).unwrap(), observed, EVERYTHING)
}

#[test]
fn an_acl_is_in_a_scope_only_if_all_that_it_matches_is() {
    let file =
        |pattern: &str| format!("[[acls]]\nprincipal = 'User:a'\noperations = 'Read'\n{pattern}");
    let observed = Observed {
        acls: Some([].into()),
        ..Observed::default()
    };
    for (pattern, is_covering) in [
        ("topic = 'a.'\nprefixed = true", true),
        ("group = '*'", true),
        ("topic = 'a.'", false),
        ("topic = 'a.c'\nprefixed = true", false),
    ] {
        let limit = Scope {
            excluded: vec!["a.b.".to_owned()],
            ..Scope::default()
        };
        let mut parser = Parser::new(String::new(), limit.clone());
        parser.add(String::new(), file(pattern).as_bytes());
        assert_eq!(parser.finish().is_err(), is_covering, "{pattern}");
        let own = plan(&format!("exclude = 'a.b.'\n{}", file(pattern)), &observed);
        assert_eq!(own.warnings.len(), usize::from(is_covering), "{pattern}");
        let limited = Manifest {
            limit,
            ..Manifest::default()
        };
        assert_eq!(
            limited.owns_acl(&own.acls_added[0]),
            !is_covering,
            "{pattern}"
        );
    }
}

#[test]
fn a_file_beyond_a_limit_is_refused_with_that_limit() {
    for (file, want) in [
        (format!("[{}]\na = 1", "n".repeat(254)), "255 bytes"),
        (format!("a = [{}]", "{},".repeat(120_000)), "120000 tables"),
        ("\n".repeat(1_500_001), "1500000 tokens"),
    ] {
        let error = parse(file.as_bytes()).unwrap_err();
        assert!(error.contains(want), "{error}");
    }
}

#[test]
fn a_mistake_names_its_line() {
    for (file, want) in [
        ("prefix = []\ntopics = []", "line 1: the list of prefixes"),
        ("prefix = ''\ntopics = []", "line 1: \"\" is not a prefix"),
        (
            "exclude = 'a*'\ntopics = []",
            "line 1: \"a*\" is not a prefix",
        ),
        (
            "prefix = 'a'\ntopics = [{ name = 'b' }]",
            "line 2: b is outside",
        ),
        ("# nothing", "line 1: the file has no"),
        ("\n[[topic]]", "line 2: unknown key \"topic\""),
        ("[topics.a]", "line 1: start each entry with [[topics]]"),
        ("[[topics]]\nname = a", "line 2: invalid TOML"),
        ("[[topics]]\nname = 'a b'", "line 2: a topic name"),
        (
            "[[topics]]\nname = 'a'\n[[topics]]",
            "line 3: the topic needs",
        ),
        (
            "[[topics]]\nname = 'a'\npartitions = 1.000",
            "line 3: partitions",
        ),
        (
            "[[topics]]\nname = 'a'\nretention.ms = 1",
            "line 3: unknown key",
        ),
        (
            "[[topics]]\nname = 'a'\nconfigs.mirror.source = ''",
            "line 3: mirror",
        ),
        (
            "[[topics]]\nconfigs = { a.b = 1, 'a.b' = 2 }",
            "line 2: a.b is set twice",
        ),
        (
            "topics = [{ name = 'a.b' },\n{ name = 'a_b' }]",
            "line 2: a_b collides",
        ),
        ("[[acls]]\nDeny = true", "line 2: unknown key"),
        ("[[acls]]\ndeny = 'yes'", "line 2: deny must be"),
        (
            "[[acls]]\nprincipal = 'a'\ntopic = 't'",
            "line 1: an ACL needs",
        ),
        (
            "[[quotas]]\nuser = 'a'\nrequest_percentage = nan",
            "line 3: ",
        ),
        (
            "[[quotas]]\nuser = 'a'\nproducer_byte_rate = 1.000",
            "line 3: ",
        ),
    ] {
        let message = parse(file.as_bytes()).unwrap_err();
        assert!(message.starts_with(want), "{file}: {message}");
    }
}

#[test]
fn files_from_windows_are_read() {
    let file = "\u{feff}[[topics]]\r\nname = 'a'\r\nconfigs.retention.ms = '1d'\r\n";
    let wide: Vec<u8> = file.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [file.as_bytes(), &wide] {
        let topics = parse(bytes).unwrap().topics.unwrap();
        assert_eq!(topics["a"].configs["retention.ms"].value, "86400000");
    }
}

#[test]
fn a_reset_is_judged_on_every_broker_with_a_replica() {
    for (second, want) in [
        (Some("-1"), None),
        (
            Some("3600000"),
            Some("the default of 1h on broker 2 (was 1d)"),
        ),
        (None, Some("the default on the unavailable broker 2")),
    ] {
        let topic = Topic {
            own: retention("86400000"),
            inherited: retention("-1"),
            inherited_on: [
                (NodeId(1), Some(retention("-1"))),
                (NodeId(2), second.map(retention)),
            ]
            .into(),
            ..Topic::default()
        };
        let file = parse(b"topics = [{ name = 't' }]").unwrap();
        let plan = Plan::new(&file, &with_topics([("t", topic)]), &Allowed::default());
        assert_eq!(plan.needs_retention_flag(), want.is_some());
        assert!(want.is_none_or(|it| plan.obstacles[0].reason.contains(it)));
    }
}

fn retention(value: &str) -> BTreeMap<String, String> {
    [("retention.ms".to_owned(), value.to_owned())].into()
}

#[test]
fn new_partitions_are_judged_on_the_brokers_without_a_replica() {
    for (entry, own, second, is_refused) in [
        ("partitions = 2", None, Some("5"), true),
        ("partitions = 2", None, None, true),
        ("partitions = 2", None, Some("9"), false),
        ("partitions = 2", None, Some("-1"), false),
        ("partitions = 2", Some("7"), Some("5"), true),
        ("partitions = 2", Some("7"), Some("8"), false),
        ("partitions = 1", Some("7"), Some("5"), false),
        (
            "partitions = 2, configs.retention.ms = 9",
            None,
            Some("5"),
            false,
        ),
    ] {
        let topic = Topic {
            partitions: 1,
            own: own.map_or_default(retention),
            inherited_on: [(NodeId(1), Some(retention("9")))].into(),
            inherited_elsewhere: [(NodeId(2), second.map(retention))].into(),
            ..Topic::default()
        };
        let observed = with_topics([("t", topic)]);
        let mut file = parse(format!("topics = [{{ name = 't', {entry} }}]").as_bytes()).unwrap();
        let plan = Plan::new(&file, &observed, &Allowed::default());
        assert_eq!(plan.needs_retention_flag(), is_refused, "{plan:?}");
        assert!(Plan::new(&file, &observed, EVERYTHING).obstacles.is_empty());
        file.is_for_startup = true;
        assert!(
            Plan::new(&file, &observed, &Allowed::default())
                .obstacles
                .is_empty()
        );
    }
}

#[test]
fn an_outdated_bootstrap_broker_does_not_hide_a_reduction() {
    let file = parse(b"topics = [{ name = 't', configs.retention.ms = 7 }]").unwrap();
    for (latest, is_refused) in [(Some("9"), true), (None, true), (Some("7"), false)] {
        let mut topic = Topic {
            own: retention("5"),
            inherited_on: [(NodeId(1), Some(retention("-1")))].into(),
            ..Topic::default()
        };
        let seen = Topic {
            own: latest.map_or_default(retention),
            ..Topic::default()
        };
        topic.add_view(NodeId(2), seen);
        let plan = Plan::new(&file, &with_topics([("t", topic)]), &Allowed::default());
        assert_eq!(plan.needs_retention_flag(), is_refused, "{plan:?}");
    }
}

#[test]
fn a_node_postpones_only_a_change_that_an_unavailable_broker_makes_uncertain() {
    let topic = Topic {
        inherited: [("retention.ms".to_owned(), "5".to_owned())].into(),
        inherited_on: [(NodeId(2), None)].into(),
        ..Topic::default()
    };
    let mut observed = with_topics([("t", topic)]);
    observed.lacks_defaults = true;
    for (retention, is_for_startup, want) in [
        (9, true, [0, 1, 0]),
        (9, false, [1, 0, 1]),
        (1, true, [1, 0, 1]),
        (-1, true, [1, 0, 0]),
    ] {
        let text = format!("topics = [{{ name = 't', configs.retention.ms = {retention} }}]");
        let mut file = parse(text.as_bytes()).unwrap();
        file.is_for_startup = is_for_startup;
        let plan = Plan::new(&file, &observed, &Allowed::default());
        let counts = [plan.steps.len(), plan.warnings.len(), plan.obstacles.len()];
        assert_eq!(counts, want, "{plan:?}");
    }
}

#[test]
fn an_ambiguous_retention_and_uneven_replicas_stop_a_command_but_not_a_node() {
    let topic = Topic {
        replicas: [(0, 2), (1, 1)].into(),
        ..Topic::default()
    };
    let observed = with_topics([("t", topic)]);
    for entry in [
        "name = 't', replicas = 1",
        "name = 'u', configs.retention.ms = '6M'",
    ] {
        let mut file = parse(format!("topics = [{{ {entry} }}]").as_bytes()).unwrap();
        assert_eq!(Plan::new(&file, &observed, EVERYTHING).obstacles.len(), 1);
        file.is_for_startup = true;
        let plan = Plan::new(&file, &observed, &Allowed::default());
        assert_eq!([plan.obstacles.len(), plan.warnings.len()], [0, 1]);
        assert!(plan.differs());
    }
}

#[test]
fn the_topics_of_other_systems_are_not_deleted() {
    let names = [
        "__remote_log_metadata",
        "_schemas",
        "app-counts-changelog",
        "app-by-user-repartition",
        "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic",
        "connect-offsets",
        "my_connect_statuses",
        "mm2-offset-syncs.b.internal",
        "a.checkpoints.internal",
        "schema-changes.inventory",
        "connection-status",
    ];
    let plan = plan(
        "topics = []",
        &with_topics(names.map(|it| (it, Topic::default()))),
    );
    assert_eq!(
        plan.changes(),
        ["delete topic connection-status and its records"]
    );
    assert_eq!(plan.spared.len(), names.len() - 1);
}

#[test]
fn a_throttled_request_is_repeated_after_its_throttle_time_but_not_forever() {
    let run = |refusals: usize, throttle_ms| {
        let mut responses = (0..refusals).map(|_| Response {
            throttle_ms,
            refusal: Some(ErrorCode::ThrottlingQuotaExceeded.into()),
        });
        let mut total = Duration::ZERO;
        let attempt = || Ok(responses.next().unwrap_or_default());
        let refusal = until_admitted(attempt, |it| total += it).unwrap();
        (refusal.is_some(), total.as_secs())
    };
    assert_eq!(run(2, 5000), (false, 10));
    assert_eq!(run(usize::MAX, 0), (true, 3600));
    assert_eq!(run(1, i32::MAX), (true, 0));
}

#[test]
fn a_mirror_is_neither_changed_nor_deleted() {
    let mirror = Topic {
        is_mirror: true,
        ..Topic::default()
    };
    let observed = Observed {
        topics: Some([("m".to_owned(), mirror)].into()),
        ..Observed::default()
    };
    assert!(plan("topics = []", &observed).changes().is_empty());
    let grown = plan("topics = [{ name = 'm', partitions = 2 }]", &observed);
    assert!(grown.obstacles[0].to_string().contains("is a mirror"));
}

#[test]
fn a_deny_without_effect_is_refused() {
    let secured = Observed {
        acls: Some([].into()),
        ..Observed::default()
    };
    let obstacles = |rest: &str, observed: &Observed| {
        let file = format!("acls = [{{ deny = true, operations = 'write', {rest} }}]");
        plan(&file, observed).obstacles.len()
    };
    let valid = "principal = 'a', topic = 't'";
    assert_eq!(obstacles(valid, &secured), 0);
    assert_eq!(obstacles(valid, &Observed::default()), 1);
    for rest in [
        "principal = 'user:a', topic = 't'",
        "principal = 'User: a', topic = 't'",
        "principal = 'a', topic = 't*'",
        "principal = 'a', topic = '*', prefixed = true",
        "principal = 'a', topic = 't', host = '10.0.0.0/8'",
        "principal = 'a', group = 'g'",
    ] {
        assert_eq!(obstacles(rest, &secured), 1, "{rest}");
    }
}

#[test]
fn the_variable_lists_topics_with_a_separator() {
    let topics = variable::parse("\"a:2:1; b:1:3:compact,delete\nc:4\"", ";").unwrap();
    let partitions = topics.values().map(|it| it.partitions.unwrap().value);
    assert_eq!(partitions.collect::<Vec<_>>(), [2, 1, 4]);
    assert_eq!(
        topics["b"].configs["cleanup.policy"].value,
        "compact,delete"
    );
    for text in ["a:1:1:compact,delete", "a:0:1", ":1:1", "a:1:1:compact:x"] {
        assert!(variable::parse(text, ",").is_err(), "{text}");
    }
}

#[test]
fn an_omitted_limit_is_removed_only_by_pruning() {
    let file = "quotas = [{ user = 'u', producer_byte_rate = 9 }]";
    let entity = BTreeMap::from([("user".into(), Some("u".into()))]);
    let limits = ["producer_byte_rate", "consumer_byte_rate"].map(|it| (it.to_owned(), 9.0));
    let observed = Observed {
        quotas: Some([(entity, BTreeMap::from(limits))].into()),
        ..Observed::default()
    };
    let kept = Plan::new(
        &parse(file.as_bytes()).unwrap(),
        &observed,
        &Allowed::default(),
    );
    assert_eq!((kept.steps.len(), kept.unlisted.len()), (0, 1));
    assert_eq!(plan(file, &observed).steps.len(), 1);
}

#[test]
fn deletions_follow_new_acls_and_a_retry_adds_none() {
    let observed = Observed {
        topics: Some([("t".to_owned(), Topic::default())].into()),
        acls: Some([].into()),
        ..Observed::default()
    };
    let file = "topics = []\nacls = [{ principal = 'a', topic = 'x', operations = 'read' }]";
    let deleting = plan(file, &observed);
    assert_eq!(deleting.changes()[1], "delete topic t and its records");
    deleting.check_retry(&deleting).unwrap();
    deleting.check_retry(&Plan::default()).unwrap_err();
}

#[test]
fn a_recreated_topic_is_not_deleted() {
    let ids = [TopicId([1; 16]), TopicId([2; 16])];
    let [first, second] = ids.map(|id| {
        let topic = Topic {
            id: Some(id),
            ..Topic::default()
        };
        let observed = Observed {
            topics: Some([("t".to_owned(), topic)].into()),
            ..Observed::default()
        };
        plan("topics = []", &observed)
    });
    second.check_retry(&first).unwrap_err();
    let sent = deletion("t", Some(ids[0]), 6).topics.remove(0);
    assert_eq!((sent.name, sent.topic_id), (None, ids[0]));
    assert_eq!(deletion("t", Some(ids[0]), 5).topic_names, ["t"]);
}

#[test]
fn pruning_the_last_acl_of_a_resource_is_a_warning() {
    let old = parse(b"acls = [{ principal = 'a', topic = 'xy', operations = 'read' }]").unwrap();
    let observed = Observed {
        acls: Some(old.acls.unwrap().into_keys().collect()),
        ..Observed::default()
    };
    for (kept, want) in [
        ("topic = 'xy'", 0),
        ("topic = '*'", 0),
        ("topic = 'x', prefixed = true", 0),
        ("topic = 'x'", 1),
        ("group = 'xy'", 1),
    ] {
        let file = format!("acls = [{{ principal = 'b', operations = 'read', {kept} }}]");
        assert_eq!(
            plan(&file, &observed)
                .warning_texts(&Manifest::default())
                .len(),
            want,
            "{kept}"
        );
    }
}

proptest! {
    #[test]
    fn an_export_has_no_drift_and_no_part_of_it_has_other_acls(
        name in "(?s).{1,12}",
        kind in 0..ResourceType::ALL.len(),
        rate in 1..u32::MAX,
        cut in any::<prop::sample::Index>(),
    ) {
        let resource_type = ResourceType::ALL[kind];
        let is_cluster = resource_type == ResourceType::Cluster;
        let acl = Acl {
            resource_type,
            pattern_type: PatternType::Prefixed,
            name: if is_cluster { "kafka-cluster".into() } else { name.clone() },
            principal: format!("User:{name}"),
            host: Host::new(&name),
            operation: Operation::Read,
            permission: Permission::Deny,
        };
        let own = BTreeMap::from([(name.clone(), name.trim().to_owned())]);
        let replicas = [(0, 1), (1, 1)].into();
        let topic = Topic { partitions: 2, replicas, own, ..Topic::default() };
        let entity = BTreeMap::from([("client-id".into(), Some(name)), ("user".into(), None)]);
        let quotas = BTreeMap::from([("producer_byte_rate".into(), f64::from(rate))]);
        let observed = Observed {
            topics: Some([("a.b".into(), topic)].into()),
            acls: Some([acl].into()),
            quotas: Some([(entity, quotas)].into()),
            ..Observed::default()
        };
        let file = to_toml(&observed, &Scope::default()).unwrap();
        let whole = plan(&file, &observed);
        prop_assert!(whole.changes().is_empty() && whole.obstacles.is_empty(), "{whole:?}");
        if let Ok(part) = parse(&file.as_bytes()[..cut.index(file.len())]) {
            prop_assert!(Plan::new(&part, &observed, EVERYTHING).acls_added.is_empty());
        }
    }

    #[test]
    fn no_input_causes_a_panic(
        text in r"(\[\[(topics|acls|quotas)\]\]\n|name|configs|[=:,.'\n{}\[\]1ä]|.){0,20}",
    ) {
        drop(parse(text.as_bytes()));
        drop(variable::parse(&text, ","));
    }
}
