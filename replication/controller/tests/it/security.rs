//! Tests of ACLs, credentials and group configs: their decisions, limits and levels.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use controller::acl::{
    ACLS_MAX, Acl, AclFilter, AclRefusal, Acls, Host, Operation, PatternFilter, PatternType,
    Permission, REQUEST_ACLS_MAX, ResourceType, Ruling, Subject,
};
use controller::credential::{
    CredentialChange, CredentialRefusal, ScramCredential, ScramMechanism,
};
use controller::request::{ConfigOperation, ConfigResource, Mode, Registration};
use controller::{DecideError, Reply, Request, Settings, snapshot};
use proptest::prelude::*;
use proptest::sample::select;

use crate::support::{Harness, registration};

/// Parses `PERMISSION PRINCIPAL HOST OPERATION NAME` for a topic. A final `+` marks a prefix.
pub(crate) fn acl(text: &str) -> Acl {
    let [permission, principal, host, operation, name] = text.split(' ').collect::<Vec<_>>()[..]
    else {
        panic!("{text}");
    };
    let prefix = name.strip_suffix('+');
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
        name: prefix.unwrap_or(name).to_owned(),
        principal: principal.to_owned(),
        host: Host::new(host),
        operation: *Operation::ALL
            .iter()
            .find(|it| it.name() == operation)
            .unwrap(),
        permission: *Permission::ALL
            .iter()
            .find(|it| it.name() == permission)
            .unwrap(),
    }
}

pub(crate) fn credential(user: &str, mechanism: ScramMechanism) -> CredentialChange {
    let key = |byte| vec![byte; mechanism.key_length()];
    let credential = ScramCredential {
        salt: b"salt".to_vec(),
        iterations: 4_096,
        stored_key: key(1),
        server_key: key(2),
    };
    CredentialChange {
        user: user.to_owned(),
        mechanism,
        credential: Some(credential),
    }
}

fn table(acls: impl IntoIterator<Item = Acl>) -> Acls {
    let mut table = Acls::default();
    for acl in acls {
        table.insert(Arc::new(acl));
    }
    table
}

fn alice(address: &str) -> Subject<'static> {
    Subject {
        user: "alice",
        address: address.parse().unwrap(),
    }
}

fn summary(ruling: Ruling<'_>) -> &'static str {
    match ruling {
        Ruling::Allowed(_) => "allowed",
        Ruling::Denied(_) => "denied",
        Ruling::NotAllowed => "not allowed",
        Ruling::NoAcls => "no ACLs",
    }
}

#[test]
fn a_deny_wins_and_only_an_allow_implies_describe() {
    use Operation::{Describe, DescribeConfigs, Read, Write};
    let cases: &[(&[&str], Operation, &str)] = &[
        (&["Allow User:alice * Read other"], Read, "no ACLs"),
        (&["Allow User:bob * Read ord+"], Read, "not allowed"),
        (&["Allow Group:alice * Read orders"], Read, "not allowed"),
        (&["Allow User:alice * Read orders"], Write, "not allowed"),
        (&["Allow User:* * Read *"], Describe, "allowed"),
        (&["Allow User:alice * Read *+"], Read, "no ACLs"),
        (
            &["Allow User:alice * AlterConfigs o+"],
            DescribeConfigs,
            "allowed",
        ),
        (
            &["Allow User:alice * All orders", "Deny User:* * Read o+"],
            Read,
            "denied",
        ),
        (
            &["Allow User:alice * All orders", "Deny User:* * Read o+"],
            Describe,
            "allowed",
        ),
        (&["Allow User:alice 10.0.0.1 Read orders"], Read, "allowed"),
        (
            &["Allow User:alice ::ffff:a00:1 Read orders"],
            Read,
            "allowed",
        ),
        (
            &["Allow User:alice 10.0.0.2 Read orders"],
            Read,
            "not allowed",
        ),
        (
            &["Allow User:alice localhost Read orders"],
            Read,
            "not allowed",
        ),
    ];
    for &(acls, operation, want) in cases {
        let table = table(acls.iter().map(|text| acl(text)));
        for address in ["10.0.0.1", "::ffff:10.0.0.1"] {
            let ruling = table.decide(alice(address), operation, (ResourceType::Topic, "orders"));
            assert_eq!(summary(ruling), want, "{acls:?} {operation}");
            let ruling = table.decide(alice(address), operation, (ResourceType::Group, "orders"));
            assert_eq!(ruling, Ruling::NoAcls);
        }
    }
}

#[test]
fn writing_to_some_topic_takes_an_allow_that_no_deny_covers() {
    for (allow, deny, want) in [
        ("ab", "ab", "no ACLs"),
        ("ab", "a+", "no ACLs"),
        ("ab+", "ab", "allowed"),
        ("ab+", "ab+", "no ACLs"),
        ("a+", "ab+", "allowed"),
        ("*", "a+", "allowed"),
        ("a", "*", "denied"),
    ] {
        let acls = [
            format!("Allow User:alice * Write {allow}"),
            format!("Deny User:* * All {deny}"),
        ];
        let table = table(acls.iter().map(|text| acl(text)));
        let ruling = table.decide_any(alice("::1"), Operation::Write, ResourceType::Topic);
        assert_eq!(summary(ruling), want, "{acls:?}");
    }
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let parts = (
        select(&["Allow", "Allow", "Deny"][..]),
        select(
            &[
                "User:alice",
                "User:alic",
                "User:bob",
                "User:*",
                "Use:r",
                "Z:alice",
            ][..],
        ),
        select(&["*", "10.0.0.1", "::ffff:10.0.0.1", "::1", "host"][..]),
        select(&["All", "Read", "Write", "Describe"][..]),
        "([abéè]{1,3}|\\*)\\+?",
    );
    parts.prop_map(|(permission, principal, host, operation, name)| {
        acl(&format!(
            "{permission} {principal} {host} {operation} {name}"
        ))
    })
}

proptest! {
    #[test]
    fn the_index_agrees_with_a_scan_of_all_acls(
        acls in proptest::collection::vec(any_acl(), 0..60),
        removed in 0..20_usize,
        name in "[abéè]{0,4}|\\*",
        operation in select(Operation::ALL),
    ) {
        let mut table = table(acls.iter().cloned());
        let mut model: BTreeSet<&Acl> = acls.iter().collect();
        for acl in acls.iter().take(removed) {
            prop_assert_eq!(table.remove(acl), model.remove(acl));
        }
        prop_assert!(table.iter().map(Arc::as_ref).eq(model.iter().copied()));
        prop_assert_eq!(table.len(), model.len());

        let subject = alice("10.0.0.1");
        model.retain(|acl| acl.matches_name(&name));
        let has = |permission| model.iter().any(|acl| {
            let host = acl.host.as_str();
            let address = host.parse::<IpAddr>().map(|it| it.to_canonical());
            acl.permission == permission
                && ["User:alice", "User:*"].contains(&acl.principal.as_str())
                && (host == "*" || address == Ok(subject.address))
                && acl.operation.covers(permission, operation)
        });
        let want = match (has(Permission::Deny), has(Permission::Allow)) {
            (true, _) => "denied",
            (false, true) => "allowed",
            (false, false) if model.is_empty() => "no ACLs",
            (false, false) => "not allowed",
        };
        let ruling = table.decide(subject, operation, (ResourceType::Topic, &name));
        prop_assert_eq!(summary(ruling), want);

        let (pattern, name) = (PatternFilter::Match, Some(name));
        let filter = AclFilter { pattern, name, ..AclFilter::default() };
        let matching: BTreeSet<&Acl> = table.matching(&filter).map(Arc::as_ref).collect();
        prop_assert_eq!(matching, model);
    }
}

/// In CVE-2024-27309, removing one ACL of a resource also removed the others.
#[test]
fn deleting_one_acl_keeps_the_others_of_its_resource() {
    let mut harness = Harness::new();
    let acls = [
        "Allow User:* * Read t",
        "Deny User:alice * Read t",
        "Deny User:bob * Read t",
    ];
    harness
        .commit(&Request::CreateAcls(acls.map(acl).into()))
        .unwrap();
    let filter = AclFilter {
        principal: Some("User:bob".to_owned()),
        ..AclFilter::default()
    };
    let deleted = harness.commit(&Request::DeleteAcls(vec![filter.clone(), filter]));
    assert_eq!(
        deleted,
        Ok(Reply::DeleteAcls(vec![vec![Arc::new(acl(acls[2]))]; 2]))
    );
    let restored = snapshot::decode(&snapshot::encode(harness.image())).unwrap();
    assert_eq!(restored.acls(), &table([acl(acls[0]), acl(acls[1])]));
}

#[test]
fn invalid_and_existing_acls_are_not_written() {
    let mut harness = Harness::new();
    let good = acl("Allow User:alice * Read t");
    let cluster = Acl {
        resource_type: ResourceType::Cluster,
        ..good.clone()
    };
    let acls = vec![
        good.clone(),
        good,
        cluster,
        acl("Allow alice * Read t"),
        acl("Allow User:a * Read +"),
    ];
    let refusals = [
        AclRefusal::ClusterName,
        AclRefusal::Principal,
        AclRefusal::EmptyName,
    ];
    let want = [Ok(()), Ok(())]
        .into_iter()
        .chain(refusals.map(|it| Err(it.into())));
    let (request, want) = (
        Request::CreateAcls(acls),
        Ok(Reply::CreateAcls(want.collect())),
    );
    let length = harness.log.len();
    for _ in 0..2 {
        assert_eq!(harness.commit(&request), want);
        assert_eq!(
            (harness.image().acls().len(), harness.log.len()),
            (1, length + 1)
        );
    }
}

#[test]
fn a_request_beyond_a_limit_changes_nothing() {
    let mut harness = Harness::new();
    let template = acl("Allow User:alice * Read t");
    let create = |first: usize, count: usize| {
        let numbered = |number: usize| Acl {
            name: number.to_string(),
            ..template.clone()
        };
        Request::CreateAcls((first..first + count).map(numbered).collect())
    };
    let max = REQUEST_ACLS_MAX;
    assert_eq!(
        harness.commit(&create(0, max + 1)),
        Err(DecideError::TooManyChanges { max })
    );
    for first in (0..ACLS_MAX).step_by(max) {
        harness.commit(&create(first, max)).unwrap();
    }
    assert_eq!(
        harness.commit(&create(ACLS_MAX, 1)),
        Err(DecideError::TooManyAcls { max: ACLS_MAX })
    );
    let all = Request::DeleteAcls(vec![AclFilter::default()]);
    assert_eq!(
        harness.commit(&all),
        Err(DecideError::TooManyChanges { max })
    );
    assert_eq!(harness.image().acls().len(), ACLS_MAX);
}

#[test]
fn a_deleted_user_is_not_bootstrapped_again_and_others_keep_their_credentials() {
    let mut harness = Harness::new();
    let [short, long] = ScramMechanism::ALL.map(|it| credential("alice", it));
    let deletion = |change: &CredentialChange| CredentialChange {
        credential: None,
        ..change.clone()
    };
    let bootstrap = Request::BootstrapCredentials(vec![short.clone(), long.clone()]);
    assert_eq!(
        harness.commit(&bootstrap),
        Ok(Reply::BootstrapCredentials(true))
    );
    let changes = vec![
        deletion(&short),
        deletion(&short),
        credential("", short.mechanism),
    ];
    let want = vec![
        Ok(()),
        Err(DecideError::UnknownCredential),
        Err(CredentialRefusal::User.into()),
    ];
    assert_eq!(
        harness.commit(&Request::AlterCredentials(changes)),
        Ok(Reply::AlterCredentials(want))
    );
    assert_eq!(harness.image().credential("alice", short.mechanism), None);
    assert_eq!(
        harness.image().credential("alice", long.mechanism),
        long.credential.as_ref()
    );

    harness
        .commit(&Request::AlterCredentials(vec![deletion(&long)]))
        .unwrap();
    let restored = snapshot::decode(&snapshot::encode(harness.image())).unwrap();
    harness.controller.restore(restored);
    assert_eq!(
        harness.commit(&bootstrap),
        Ok(Reply::BootstrapCredentials(false))
    );
    assert_eq!(harness.image().users().count(), 0);
}

#[test]
fn an_upgraded_node_stores_nothing_new_until_its_level_is_raised() {
    let mut harness = Harness::empty(Settings::default());
    harness
        .register(Registration {
            level_max: 1,
            ..registration(1)
        })
        .unwrap();
    let create = Request::CreateAcls(vec![acl("Allow User:alice * Read t")]);
    let raise = |level| Request::UpdateFeatures {
        level,
        mode: Mode::Commit,
    };
    let configure = |harness: &mut Harness, operation| {
        harness.edit(
            ConfigResource::Group("g".to_owned()),
            "min.insync.replicas",
            operation,
        )
    };
    let set = || ConfigOperation::Set("2".to_owned());
    assert_eq!(
        harness.commit(&create),
        Err(DecideError::LevelTooLow { have: 1, want: 4 })
    );
    harness.commit(&raise(4)).unwrap();
    harness.commit(&create).unwrap();
    assert_eq!(
        configure(&mut harness, set()),
        Err(DecideError::LevelTooLow { have: 4, want: 5 })
    );
    // The node has not registered again since level 1.
    harness.commit(&raise(5)).unwrap();
    configure(&mut harness, set()).unwrap();
    assert_eq!(
        harness.image().group_configs("g").unwrap()["min.insync.replicas"],
        "2"
    );
    assert_eq!(
        &snapshot::decode(&snapshot::encode(harness.image())).unwrap(),
        harness.image()
    );
    configure(&mut harness, ConfigOperation::Delete).unwrap();
    assert_eq!(harness.image().configured_groups().count(), 0);
}
