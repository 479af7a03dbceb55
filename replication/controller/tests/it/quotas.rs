//! Tests that altering and looking up quotas behaves as in Kafka 4.3.

use controller::quota::{
    EntityName, FilterComponent, FilterRefusal, QuotaEntity, QuotaFilter, QuotaKind, QuotaValue,
};
use controller::request::{Mode, QuotaAlteration};
use controller::{DecideError, Reply, Request, Settings};

use crate::support::{Harness, NOW};

type Part<'a> = (&'a str, Option<&'a str>);
type Change<'a> = (&'a str, Option<f64>);

const PRODUCE: &str = "producer_byte_rate";
const REQUEST: &str = "request_percentage";

fn alteration(entity: &[Part<'_>], changes: &[Change<'_>]) -> QuotaAlteration {
    let part = |&(kind, name): &Part<'_>| (kind.to_owned(), name.map(str::to_owned));
    let change = |&(name, value): &Change<'_>| (name.to_owned(), value);
    QuotaAlteration {
        entity: entity.iter().map(part).collect(),
        changes: changes.iter().map(change).collect(),
    }
}

fn alter_all(
    harness: &mut Harness,
    alterations: Vec<QuotaAlteration>,
) -> Vec<Result<(), DecideError>> {
    let mode = Mode::Commit;
    match harness.commit(&Request::AlterQuotas { alterations, mode }) {
        Ok(Reply::AlterQuotas(results)) => results,
        other => unreachable!("{other:?}"),
    }
}

fn alter(
    harness: &mut Harness,
    entity: &[Part<'_>],
    changes: &[Change<'_>],
) -> Result<(), DecideError> {
    alter_all(harness, vec![alteration(entity, changes)])
        .pop()
        .unwrap()
}

fn refusal(entity: &[Part<'_>], changes: &[Change<'_>]) -> String {
    let mut harness = Harness::new();
    let refused = alter(&mut harness, entity, changes).unwrap_err();
    assert!(harness.image().quotas().is_empty());
    refused.to_string()
}

fn value(harness: &Harness, entity: &QuotaEntity, kind: QuotaKind) -> Option<f64> {
    let quotas = harness.image().quotas_of(entity)?;
    quotas.get(&kind).map(|value| value.get())
}

fn client(name: &str) -> QuotaEntity {
    QuotaEntity::ClientId(EntityName::Named(name.to_owned()))
}

#[test]
fn quotas_are_set_changed_and_removed_one_by_one() {
    let mut harness = Harness::new();
    let entity = [("client-id", Some("a"))];
    alter(
        &mut harness,
        &entity,
        &[(PRODUCE, Some(1024.0)), (REQUEST, Some(0.5))],
    )
    .unwrap();
    alter(&mut harness, &entity, &[(PRODUCE, Some(2048.0))]).unwrap();
    let a = client("a");
    assert_eq!(
        value(&harness, &a, QuotaKind::ProducerByteRate),
        Some(2048.0)
    );
    assert_eq!(value(&harness, &a, QuotaKind::RequestPercentage), Some(0.5));
    alter(&mut harness, &entity, &[(PRODUCE, None)]).unwrap();
    assert_eq!(value(&harness, &a, QuotaKind::ProducerByteRate), None);
    alter(&mut harness, &entity, &[(REQUEST, None)]).unwrap();
    assert!(
        harness.image().quotas().is_empty(),
        "no entity without a quota"
    );
}

#[test]
fn no_op_changes_write_no_records() {
    let mut harness = Harness::new();
    let entity = [("user", None)];
    alter(&mut harness, &entity, &[(PRODUCE, Some(1.0))]).unwrap();
    let written = harness.log.len();
    for changes in [
        &[(PRODUCE, Some(1.0))][..],
        &[(REQUEST, None)],
        &[("no_such_quota", None)],
        &[],
    ] {
        alter(&mut harness, &entity, changes).unwrap();
    }
    assert_eq!(harness.log.len(), written);
}

#[test]
fn only_the_second_occurrence_of_an_entity_is_rejected() {
    let mut harness = Harness::new();
    let entity = [("client-id", Some("a")), ("user", None)];
    let results = alter_all(
        &mut harness,
        vec![
            alteration(&entity, &[(PRODUCE, Some(1.0))]),
            alteration(&entity, &[(PRODUCE, None), (REQUEST, Some(3.0))]),
        ],
    );
    assert_eq!(results[0], Ok(()));
    let refused = results[1].as_ref().unwrap_err().to_string();
    let want = "Ignoring duplicate entity ClientQuotaEntity(entries={client-id=a, user=null})";
    assert_eq!(refused, want);
    let quotas = harness.image().quotas().values().next().unwrap();
    assert_eq!(
        quotas.keys().collect::<Vec<_>>(),
        [&QuotaKind::ProducerByteRate]
    );
    assert_eq!(
        refusal(&entity, &[(PRODUCE, Some(1.0)), (PRODUCE, Some(2.0))]),
        want,
        "a duplicate quota gets the same error"
    );
}

#[test]
fn invalid_entities_are_rejected_with_kafka_messages() {
    let set = [(PRODUCE, Some(1.0))];
    let cases: [(&[Part<'_>], &str); 6] = [
        (&[], "Invalid empty client quota entity"),
        (
            &[("group", Some("a"))],
            "Unhandled client quota entity type: group",
        ),
        (&[("user", Some(""))], "Empty user not supported"),
        (
            &[("ip", Some("127.0.0.1")), ("user", None)],
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        ),
        (
            &[("ip", Some("no.such.host.invalid"))],
            "no.such.host.invalid is not a valid IP or resolvable host.",
        ),
        (
            &[("client-id", Some(&"x".repeat(1025)))],
            "client-id has 1025 bytes; the maximum is 1024",
        ),
    ];
    for (entity, want) in cases {
        assert_eq!(refusal(entity, &set), want);
    }
}

#[test]
fn invalid_values_are_rejected_with_kafka_messages() {
    let client = [("client-id", Some("a"))];
    let cases: [(&[Part<'_>], Change<'_>, &str); 8] = [
        (
            &client,
            ("no_such_rate", Some(1.0)),
            "Invalid configuration key no_such_rate",
        ),
        (
            &client,
            ("connection_creation_rate", Some(1.0)),
            "Invalid configuration key connection_creation_rate",
        ),
        (
            &[("ip", None)],
            (PRODUCE, Some(1.0)),
            "Invalid configuration key producer_byte_rate",
        ),
        (
            &client,
            (PRODUCE, Some(0.0)),
            "Quota producer_byte_rate must be greater than 0",
        ),
        (
            &client,
            (REQUEST, Some(f64::NAN)),
            "Quota request_percentage must be greater than 0",
        ),
        (
            &client,
            (PRODUCE, Some(1.5)),
            "producer_byte_rate cannot be a fractional value.",
        ),
        (
            &client,
            (PRODUCE, Some(1e19)),
            "Proposed value for producer_byte_rate is too large for a LONG.",
        ),
        (
            &[("ip", None)],
            ("connection_creation_rate", Some(3e9)),
            "Proposed value for connection_creation_rate is too large for an INT.",
        ),
    ];
    for (entity, change, want) in cases {
        assert_eq!(refusal(entity, &[change]), want);
    }
}

#[test]
fn changes_are_atomic_per_entity() {
    let mut harness = Harness::new();
    let results = alter_all(
        &mut harness,
        vec![
            alteration(
                &[("client-id", Some("a"))],
                &[(PRODUCE, Some(1.0)), (REQUEST, Some(-1.0))],
            ),
            alteration(&[("client-id", Some("b"))], &[(PRODUCE, Some(1.0))]),
        ],
    );
    assert!(results[0].is_err() && results[1].is_ok());
    assert_eq!(
        harness.image().quotas().keys().collect::<Vec<_>>(),
        [&client("b")]
    );
}

#[test]
fn the_number_of_entities_is_bounded() {
    let settings = Settings {
        quota_entities_max: 2,
        ..Settings::default()
    };
    let mut harness = Harness::with_brokers(settings, &[1]);
    let set = |name| alteration(&[("client-id", Some(name))], &[(PRODUCE, Some(1.0))]);
    let results = alter_all(&mut harness, vec![set("a"), set("b"), set("c")]);
    let full = DecideError::TooManyQuotaEntities { max: 2 };
    assert_eq!(results, [Ok(()), Ok(()), Err(full)]);
    let change = [(PRODUCE, None), (REQUEST, Some(1.0))];
    let changed = alter(&mut harness, &[("client-id", Some("a"))], &change);
    assert_eq!(changed, Ok(()), "an existing entity may change");
    alter(
        &mut harness,
        &[("client-id", Some("a"))],
        &[(REQUEST, None)],
    )
    .unwrap();
    assert_eq!(alter_all(&mut harness, vec![set("c")]), [Ok(())]);
}

#[test]
fn validate_only_returns_results_and_writes_nothing() {
    let harness = Harness::new();
    let request = Request::AlterQuotas {
        alterations: vec![
            alteration(&[("user", None)], &[(PRODUCE, Some(1.0))]),
            alteration(&[], &[]),
        ],
        mode: Mode::ValidateOnly,
    };
    let decision = harness.controller.decide(NOW, &request).unwrap();
    assert_eq!(decision.records, []);
    let Reply::AlterQuotas(results) = decision.reply else {
        unreachable!()
    };
    assert!(results[0].is_ok() && results[1].is_err());
}

#[test]
fn the_most_specific_quota_applies_and_names_the_charged_entity() {
    let named = |name: &str| EntityName::Named(name.to_owned());
    let pair = || QuotaEntity::UserClientId {
        user: named("u"),
        client_id: named("c"),
    };
    let user = || QuotaEntity::User(named("u"));
    // The entities are in order of precedence. They are set in reverse, so each must override the
    // previous one.
    let levels: [(&[Part<'_>], QuotaEntity); 8] = [
        (&[("user", Some("u")), ("client-id", Some("c"))], pair()),
        (&[("user", Some("u")), ("client-id", None)], pair()),
        (&[("user", Some("u"))], user()),
        (&[("user", None), ("client-id", Some("c"))], pair()),
        (&[("user", None), ("client-id", None)], pair()),
        (&[("user", None)], user()),
        (&[("client-id", Some("c"))], client("c")),
        (&[("client-id", None)], client("c")),
    ];
    let mut harness = Harness::new();
    let kind = QuotaKind::ProducerByteRate;
    assert_eq!(harness.image().effective_quota("u", "c", kind), None);
    for (index, (entity, charged)) in levels.iter().enumerate().rev() {
        let number = f64::from(u32::try_from(index).unwrap() + 1);
        alter(&mut harness, entity, &[(PRODUCE, Some(number))]).unwrap();
        let found = harness.image().effective_quota("u", "c", kind).unwrap();
        assert_eq!((&found.entity, found.value.get()), (charged, number));
    }
    let image = harness.image();
    assert_eq!(
        image.effective_quota("u", "c", QuotaKind::ConsumerByteRate),
        None,
        "kinds do not mix"
    );
    let other = image.effective_quota("v", "d", kind).unwrap();
    let fifth = QuotaValue::new(kind, 5.0).unwrap();
    assert_eq!(other.value, fifth);
    let charged = QuotaEntity::UserClientId {
        user: named("v"),
        client_id: named("d"),
    };
    assert_eq!(other.entity, charged);
}

fn component(kind: &str, match_type: i8, name: Option<&str>) -> FilterComponent {
    let (kind, name) = (kind.to_owned(), name.map(str::to_owned));
    FilterComponent {
        kind,
        match_type,
        name,
    }
}

#[test]
fn filters_support_exact_default_and_any_matches() {
    let named = |name: &str| EntityName::Named(name.to_owned());
    let entities = [
        QuotaEntity::User(named("u")),
        QuotaEntity::ClientId(EntityName::Default),
        client("c"),
        QuotaEntity::UserClientId {
            user: named("u"),
            client_id: named("c"),
        },
        QuotaEntity::Ip(EntityName::Default),
    ];
    let matched = |components: &[FilterComponent], strict| {
        let filter = QuotaFilter::parse(components, strict).unwrap();
        let indices = (0..entities.len()).filter(|&index| filter.matches(&entities[index]));
        indices.collect::<Vec<_>>()
    };
    let any_client = || component("client-id", 2, None);
    assert_eq!(matched(&[], false), [0, 1, 2, 3, 4]);
    assert_eq!(matched(&[], true), [0_usize; 0]);
    assert_eq!(
        matched(&[component("client-id", 0, Some("c"))], false),
        [2, 3]
    );
    assert_eq!(matched(&[component("client-id", 0, Some("c"))], true), [2]);
    assert_eq!(matched(&[component("client-id", 1, None)], false), [1]);
    assert_eq!(matched(&[any_client()], false), [1, 2, 3]);
    assert_eq!(
        matched(&[any_client(), component("user", 2, None)], true),
        [3]
    );
    assert_eq!(matched(&[component("ip", 2, None)], false), [4]);
}

#[test]
fn invalid_filters_are_rejected() {
    let refused =
        |components: &[FilterComponent]| QuotaFilter::parse(components, false).unwrap_err();
    let user = || component("user", 2, None);
    assert_eq!(refused(&[component("", 2, None)]), FilterRefusal::KindEmpty);
    assert_eq!(
        refused(&[component("group", 2, None)]),
        FilterRefusal::UnknownKind {
            kind: "group".to_owned()
        }
    );
    assert!(matches!(
        refused(&[user(), user()]),
        FilterRefusal::Duplicate { .. }
    ));
    assert_eq!(
        refused(&[component("user", 0, None)]),
        FilterRefusal::NameMissing
    );
    assert_eq!(
        refused(&[component("user", 1, Some("a"))]),
        FilterRefusal::NameWithDefault
    );
    assert_eq!(
        refused(&[component("user", 2, Some("a"))]),
        FilterRefusal::NameWithAny
    );
    assert_eq!(
        refused(&[component("user", 3, None)]),
        FilterRefusal::UnknownMatchType { match_type: 3 }
    );
    assert_eq!(
        refused(&[user(), component("ip", 2, None)]),
        FilterRefusal::IpCombined
    );
}
