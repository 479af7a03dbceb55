//! Tests of the file format and of plans, without a broker.

use std::collections::BTreeMap;

use controller::acl::{Acl, Host, Operation, PatternType, Permission, ResourceType};
use proptest::prelude::*;
use types::TopicId;

use super::execute::deletion;
use super::export::to_toml;
use super::file::parse;
use super::observed::{Observed, Topic};
use super::plan::{Allowed, Plan};
use super::{retention, variable};

const EVERYTHING: Allowed = Allowed {
    prune: true,
    delete_topics: true,
    reduce_retention: true,
};

fn plan(file: &str, observed: &Observed) -> Plan {
    Plan::new(&parse(file.as_bytes()).unwrap(), observed, EVERYTHING)
}

#[test]
fn a_mistake_names_its_line() {
    for (file, want) in [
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
        let message = parse(file.as_bytes()).unwrap_err().to_string();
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
fn every_way_to_keep_fewer_records_is_a_reduction() {
    for (key, more, fewer) in [
        ("retention.ms", "10", "9"),
        ("retention.ms", "-1", "9"),
        ("retention.bytes", "-2", "0"),
        ("delete.retention.ms", "10", "9"),
        ("min.compaction.lag.ms", "10", "0"),
        ("cleanup.policy", "compact", "compact,delete"),
        ("cleanup.policy", "delete", "compact,delete"),
        ("cleanup.policy", "", "delete"),
        ("max.compaction.lag.ms", "10", "9"),
        ("message.timestamp.type", "LogAppendTime", "CreateTime"),
        ("remote.storage.enable", "true", "false"),
    ] {
        assert!(retention::may_reduce(key, Some(more), Some(fewer)), "{key}");
        assert!(retention::may_reduce(key, Some(more), None), "{key}");
        assert!(
            !retention::may_reduce(key, Some(fewer), Some(more)),
            "{key}"
        );
    }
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
        Allowed::default(),
    );
    assert_eq!((kept.steps.len(), kept.unlisted.len()), (0, 1));
    assert_eq!(plan(file, &observed).steps.len(), 1);
}

#[test]
fn deletions_follow_new_acls_and_a_retry_adds_none() {
    let observed = Observed {
        topics: Some([("t".to_owned(), Topic::default())].into()),
        acls: Some([].into()),
        quotas: None,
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
        assert_eq!(plan(&file, &observed).warning_texts().len(), want, "{kept}");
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
        let topic = Topic { partitions: 2, replicas: 1, own, ..Topic::default() };
        let entity = BTreeMap::from([("client-id".into(), Some(name)), ("user".into(), None)]);
        let quotas = BTreeMap::from([("producer_byte_rate".into(), f64::from(rate))]);
        let observed = Observed {
            topics: Some([("a.b".into(), topic)].into()),
            acls: Some([acl].into()),
            quotas: Some([(entity, quotas)].into()),
        };
        let file = to_toml(&observed).unwrap();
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
