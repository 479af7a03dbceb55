//! Tests that a setting whose purpose is to refuse something is enforced, or stops the start.

use crate::protections::Protection;
use crate::{ConfigText, NodeConfig};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

fn load(text: ConfigText<'_>, variables: &[(&str, &str)]) -> Result<NodeConfig, String> {
    let variables: Vec<_> = variables
        .iter()
        .map(|&(name, it)| (name.into(), it.into()))
        .collect();
    let loaded = NodeConfig::load::<&str>(text, &variables, &[]);
    loaded.map(|it| it.0).map_err(|it| it.to_string())
}

fn file(text: &str) -> Result<NodeConfig, String> {
    load(ConfigText::Properties(text.as_bytes()), &[])
}

#[test]
fn a_refusal_that_is_not_enforced_stops_the_start_unless_it_refuses_nothing() {
    for (key, strict, permissive) in [
        ("create.topic.policy.class.name", "a.B", ""),
        ("alter.config.policy.class.name", "a.B", ""),
        ("client.quota.callback.class", "a.B", ""),
        ("cordoned.log.dirs", "*", ""),
        ("max.connection.creation.rate", "5", "2147483647"),
        ("max.connections.per.ip.overrides", "10.0.0.1:0", ""),
        ("listener.name.a.max.connections", "5", "2147483647"),
        ("group.consumer.min.assignment.interval.ms", "5", "0"),
        (
            "group.coordinator.rebalance.protocols",
            "classic",
            "classic,consumer,share",
        ),
        ("group.share.enable", "false", "true"),
        (
            "log.message.timestamp.difference.max.ms",
            "5",
            "9223372036854775807",
        ),
        ("delete.topic.enabled", "false", "true"),
        ("auto.create.topic.enable", "false", "true"),
        ("retention.ms", "-1", "60000"),
        ("retention.hours", "169", "168"),
        ("cleanup.policy", "compact", "delete"),
        ("log.retension.hours", "-1", "-1\nlog.retention.hours=-1"),
        ("retention.ms", "-1\nlog.retention.hours=168", "1"),
        (
            "log.retention.days",
            "8\nlog.retention.hours=168",
            "7\nlog.retention.hours=168",
        ),
        ("log.retension.days", "8", "7"),
        ("log.retention", "-1", "1h"),
        ("log.retention.weeks", "4", "4\nlog.retention.ms=-1"),
        ("log.retention.time.hours", "720", ""),
        ("offsets.retention.mins", "43200", ""),
        ("offset.retention.days", "30", "6"),
        ("log.retension.hrs", "720", ""),
        ("logs.retention.seconds", "9999999", "60"),
        ("log.cleaner.min.compaction.lag", "2592000000", ""),
        ("offsets.retention", "30", ""),
        ("delete.retention.hours", "720", "1"),
        ("log.retention.time", "1y\nlog.retention.hours=168", "1h"),
        ("retention.ms", "forever\nlog.retention.hours=168", "1"),
        ("data.dirs", "/a", "/a\nlog.dirs=/a"),
        ("min.isync.replicas", "3", ""),
        ("log.dirz", "/a", ""),
        ("super.users", "User:a", ""),
        ("allow.everyone.if.no.acl.found", "false", "true"),
        ("ssl.client.auth", "required", "none"),
        ("listener.name.ssl.client.auth", "required", "none"),
        ("kafka.ssl.client.auth", "required", "none"),
        ("client.sasl.jaas.config", "a.B required user_a=b;", ""),
        ("lisener.name.a.plain.sasl.jaas.config", "x", ""),
        (
            "listeners.name.a.ssl.principal.mapping.rules",
            "RULE:a/b/",
            "DEFAULT",
        ),
    ] {
        let with = |value| file(&format!("listeners=PLAINTEXT://:1\n{key}={value}"));
        let error = with(strict).unwrap_err();
        assert!(error.contains(key), "{error}");
        assert_eq!(with(permissive).err(), None, "{key}");
    }
}

#[test]
fn required_certificates_reach_every_tls_listener_that_has_no_setting_of_its_own() {
    let general = "ssl.client.auth=required";
    let exempt = "listener.name.sasl_ssl.ssl.client.auth=none";
    let controller = "controller.listener.names=C\nlistener.name.c.ssl.client.auth=required";
    for (listeners, lines, is_accepted) in [
        ("SSL://:1", general, true),
        ("SASL_SSL://:1", general, false),
        ("SSL://:1,SASL_SSL://:2", general, false),
        (
            "SSL://:1,SASL_SSL://:2",
            &format!("{general}\n{exempt}"),
            true,
        ),
        (
            "SSL://:1,SASL_SSL://:2",
            "listener.name.ssl.ssl.client.auth=required",
            true,
        ),
        (
            "SASL_SSL://:1",
            "listener.name.ssl.ssl.client.auth=required",
            false,
        ),
        ("SASL_SSL://:1,C://:2", controller, true),
        (
            "PLAINTEXT://:1,SSL://:2",
            "listener.name.plaintext.ssl.client.auth=required",
            false,
        ),
        (
            "SSL://:1",
            "ssl.client.auth=none\nlistener.name.sl.ssl.client.auth=required",
            false,
        ),
        (
            "SSL://:1",
            "ssl.client.auth=required\nlistener.name.sl.ssl.client.auth=required",
            true,
        ),
        (
            "SSL://:1",
            "ssl.client.auth=required\nssl.principal.mapping.rules=DEFAULT\n\
             listener.name.sl.ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
            false,
        ),
        (
            "SSL://:1",
            "ssl.principal.mapping.rules=RULE:^CN=(a)$/$1/",
            false,
        ),
        ("SSL://:1", "ssl.principal.mapping.rules=DEFAULT", true),
        ("SSL://:1", "sasl.enabled.mechanisms=PLAIN", false),
        (
            "SSL://:1",
            "sasl.enabled.mechanisms=PLAIN\nssl.client.auth=none",
            true,
        ),
    ] {
        let error = file(&format!("listeners={listeners}\n{lines}")).err();
        assert_eq!(
            error.is_none(),
            is_accepted,
            "{listeners} {lines}: {error:?}"
        );
    }
}

#[test]
fn only_an_explicit_empty_value_turns_acls_off() {
    let omits = |config: Result<NodeConfig, _>| config.unwrap().omits(&Protection::Authorizer);
    let unset = [
        ("KAFKA_AUTHORIZER_CLASS_NAME", ""),
        ("KAFKA_DELETE_TOPIC_ENABLE", ""),
    ];
    assert!(omits(file("")) && omits(load(ConfigText::None, &unset)));
    assert!(!omits(file("authorizer.class.name=\nsuper.users=User:a")));
    assert!(!omits(load(
        ConfigText::Toml(b"authorizer.class.name = ''"),
        &[]
    )));
    let text = format!("authorizer.class.name={AUTHORIZER}\ndelete.topic.enable=false");
    let config = load(ConfigText::Properties(text.as_bytes()), &unset).unwrap();
    assert!(config.has_authorizer() && !config.deletes_topics);
}

#[test]
fn a_protection_in_a_variable_is_not_dropped_beside_a_toml_file() {
    for (name, value, line) in [
        (
            "KAFKA_AUTHORIZER_CLASS_NAME",
            AUTHORIZER,
            "authorizer.class.name = ''",
        ),
        (
            "KAFKA_DELETE_TOPIC_ENABLE",
            "false",
            "delete.topic.enable = false",
        ),
        ("KAFKA_LOG_RETENTION_MS", "-1", "log.retention.ms = -1"),
        (
            "KAFKA_LOG_RETENTION_HOURS",
            "169",
            "log.retention.ms = '8d'",
        ),
        ("KAFKA_LOG_DIRS", "/a", "data.dir = '/a'"),
    ] {
        let with = |text: &str| load(ConfigText::Toml(text.as_bytes()), &[(name, value)]).err();
        assert!(with("").unwrap().contains(name));
        assert_eq!(with(line), None);
    }
}

#[test]
fn each_listener_keeps_its_own_need_for_certificates() {
    let config = |lines: &str| {
        let listeners = "listeners=A://:1,B://:2\nlistener.security.protocol.map=A:SSL,B:SSL";
        file(&format!("{listeners}\n{lines}")).unwrap()
    };
    let first = "listener.name.a.ssl.client.auth=required";
    let both = config("ssl.client.auth=required").protections();
    let error = config(first).check_last_run(&both).unwrap_err();
    assert!(error.contains("client certificates on B"), "{error}");
    let waived = config(&format!("{first}\nlistener.name.b.ssl.client.auth=none"));
    assert_eq!(waived.check_last_run(&both), Ok(()));
    assert_eq!(config(first).check_last_run(&waived.protections()), Ok(()));
    assert!(
        file("listeners=SSL://:1")
            .unwrap()
            .check_last_run(&both)
            .is_err()
    );
    let with_logins = file("listeners=SASL_SSL://:1\nsasl.enabled.mechanisms=PLAIN").unwrap();
    assert_eq!(with_logins.check_last_run(&both), Ok(()));
}

#[test]
fn mapping_rules_follow_a_renamed_listener_but_not_a_removed_one() {
    for auth in ["requested", "required"] {
        check_renames(auth);
    }
}

fn check_renames(auth: &str) {
    let config = |listeners: &str, with_rules: &[&str]| {
        let map = "listener.security.protocol.map=A:SSL,B:SSL,C:SSL";
        let rules =
            |it| format!("listener.name.{it}.ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/");
        let rules = Vec::from_iter(with_rules.iter().map(rules)).join("\n");
        file(&format!(
            "listeners={listeners}\n{map}\nssl.client.auth={auth}\n{rules}"
        ))
    };
    let starts = |last: &[&str], listeners, with_rules: &[&str]| {
        let last = config("A://:1,B://:2", last).unwrap().protections();
        let config = config(listeners, with_rules).unwrap();
        config.check_last_run(&last).is_ok()
    };
    assert!(starts(&["b"], "A://:1", &[]) && starts(&["b"], "A://:1,C://:2", &["c"]));
    assert!(!starts(&["a", "b"], "A://:1,C://:2", &["a"]));
    let error = config("A://:1", &["x"]).unwrap_err();
    assert!(error.contains("set listener.name.a.ssl"), "{error}");
}

#[test]
fn deletions_are_enabled_again_only_by_an_explicit_value() {
    let last = file("delete.topic.enable=false").unwrap().protections();
    let starts = |text| file(text).unwrap().check_last_run(&last).is_ok();
    assert!(!starts("") && starts("delete.topic.enable=true"));
}

#[test]
fn logins_and_mapping_rules_end_only_with_their_waivers() {
    let certificates = "listeners=SSL://:1\nssl.client.auth=required";
    let rules = |it| format!("{certificates}\nssl.principal.mapping.rules={it}");
    let renamed =
        "listeners=A://:1\nlistener.security.protocol.map=A:SSL\nssl.client.auth=required";
    let (sasl, plain) = ("sasl.enabled.mechanisms=PLAIN", "listeners=PLAINTEXT://:1");
    for (last, lacking, waived) in [
        (
            rules("RULE:^CN=(.*),O=A$/$1/"),
            certificates,
            rules("DEFAULT"),
        ),
        (
            rules("RULE:^CN=(.*),O=A$/$1/"),
            renamed,
            format!("{renamed}\nssl.principal.mapping.rules=DEFAULT"),
        ),
        (
            format!("listeners=SASL_SSL://:1\n{sasl}"),
            "listeners=SSL://:1",
            "listeners=SSL://:1\nssl.client.auth=none".to_owned(),
        ),
        (
            format!("listeners=SASL_PLAINTEXT://:1\n{sasl}"),
            "listeners=PLAINTEXT://:1\nlistener.downgrade.enable=false",
            plain.to_owned(),
        ),
        (
            format!("listeners=SASL_SSL://:1\n{sasl}"),
            "listeners=SSL://:1\nssl.client.auth=requested",
            "listeners=SSL://:1\nssl.client.auth=requested\nlistener.downgrade.enable=true".into(),
        ),
        (
            format!("listeners=SASL_SSL://:1\n{sasl}"),
            &format!("listeners=SASL_PLAINTEXT://:1\n{sasl}\nlistener.downgrade.enable=false"),
            format!("listeners=SASL_PLAINTEXT://:1\n{sasl}"),
        ),
    ] {
        let protections = file(&last).unwrap().protections();
        let starts = |text: &str| file(text).unwrap().check_last_run(&protections).is_ok();
        assert_eq!([&*last, lacking, &waived].map(starts), [true, false, true]);
    }
}

#[test]
fn the_advice_for_another_unit_mentions_the_value() {
    for key in ["log.retention", "log.retention.hrs"] {
        let error = file(&format!("{key}=720")).unwrap_err();
        assert!(
            error.contains("log.retention.ms? Its unit is milli"),
            "{error}"
        );
    }
    let error = load(ConfigText::Toml(b"log.retention = 30"), &[]).unwrap_err();
    assert!(
        error.contains("log.retention.ms? Its unit is milli"),
        "{error}"
    );
}

#[test]
fn without_downgrades_required_certificates_do_not_become_optional() {
    let with = |lines: &str| file(&format!("listeners=SSL://:1\nssl.client.auth={lines}")).unwrap();
    let last = with("required").protections();
    let starts = |lines| with(lines).check_last_run(&last).is_ok();
    assert!(starts("requested") && starts("required\nlistener.downgrade.enable=false"));
    assert!(!starts("requested\nlistener.downgrade.enable=false"));
    let lines = "sasl.enabled.mechanisms=PLAIN\nlistener.downgrade.enable=false";
    let starts_with = |listeners| {
        let config = file(&format!("listeners={listeners}\n{lines}")).unwrap();
        config.check_last_run(&last).is_ok()
    };
    assert!(starts_with("SASL_SSL://:1") && !starts_with("SASL_SSL://:1,PLAINTEXT://:2"));
}

#[test]
fn a_restriction_is_not_lost_on_its_way_to_the_listener() {
    let (rules, key) = ("RULE:^CN=(a)$/$1/", "KAFKA_SSL_PRINCIPAL_MAPPING_RULES");
    let base = "listeners=SSL://:1\nssl.client.auth=required\nssl.truststore.location=/a";
    let text = format!("{base}\nssl.principal.mapping.rules={rules}");
    let config = load(ConfigText::Properties(text.as_bytes()), &[(key, "")]).unwrap();
    assert!(config.protections().contains("mapping rules on SSL"));
    for prefix in [
        "listener.name.sl",
        "listeners.name.ssl",
        "listner.name.ssl",
        "external",
    ] {
        assert!(file(&format!("{base}\n{prefix}.ssl.truststore.location=/b")).is_err());
    }
    assert!(
        file(&format!(
            "{base}\nlistener.name.b.ssl.truststore.location=/a"
        ))
        .is_ok()
    );
    assert!(file(&format!("{base}\nzookeeper.ssl.truststore.location=/b")).is_ok());
    let replaced = [
        ("KAFKA_SSL_TRUSTSTORE_LOCATION", ""),
        ("KAFKA_SSL_TRUSTSTORE_CERTIFICATES", "x"),
    ];
    let config = load(ConfigText::Properties(base.as_bytes()), &replaced).unwrap();
    assert!(
        config
            .security
            .listener("SSL")
            .secret("ssl.truststore.location")
            .is_none()
    );
    let audience = |stray| {
        let key = "sasl.oauthbearer.expected.audience";
        file(&format!(
            "listeners=SASL_SSL://:1\n{key}=a\nlistener.name.x.{key}={stray}"
        ))
        .is_ok()
    };
    assert!(audience("a") && !audience("b"));
    let sasl = "listeners=SASL_SSL://:1\nsasl.enabled.mechanisms=PLAIN,OAUTHBEARER";
    for line in [
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.oauthbearer.expected.issuer=a",
    ] {
        assert!(file(&format!("{sasl}\nlistener.name.x.{line}")).is_err());
        assert!(
            file(&format!(
                "{sasl}\nlistener.name.x.{line}\nlistener.name.sasl_ssl.{line}"
            ))
            .is_ok()
        );
    }
    let scram =
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=a.ScramLoginModule required;";
    let users = "listener.name.x.plain.sasl.jaas.config=a.PlainLoginModule required;";
    let error = file(&format!("{sasl}\n{scram}\n{users}")).unwrap_err();
    assert!(error.contains("no client listener of that name"), "{error}");
}

#[test]
fn a_restriction_in_a_variable_is_not_skipped_beside_a_toml_file() {
    let (rules, key) = ("RULE:^CN=(a)$/$1/", "KAFKA_SSL_PRINCIPAL_MAPPING_RULES");
    let toml = |auth: &str, variable| {
        let text = format!("listen = 'SSL://127.0.0.1:1'\nssl.client.auth = '{auth}'");
        load(ConfigText::Toml(text.as_bytes()), &[variable]).err()
    };
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=hidden;";
    let variable = [("KAFKA_LISTENER_NAME_SASL_SSL_PLAIN_SASL_JAAS_CONFIG", users)];
    let text = "listen = 'SASL_SSL://127.0.0.1:1'\nsasl.enabled.mechanisms = 'PLAIN'";
    let error = load(ConfigText::Toml(text.as_bytes()), &variable).unwrap_err();
    assert!(
        error.contains(variable[0].0) && !error.contains("hidden"),
        "{error}"
    );
    let text = format!("{text}\n'listener.name.sasl_ssl.plain.sasl.jaas.config' = '{users}'");
    assert_eq!(
        load(ConfigText::Toml(text.as_bytes()), &variable).err(),
        None
    );
    let own = ("KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH", "required");
    assert_eq!(toml("required", own), None);
    let slip = ("RIVERRUN_TLS_CLIENT_AUTH", "required");
    let bitnamis =
        ["KAFKA_TLS_CLIENT_AUTH", "KAFKA_TLS_SL_CLIENT_AUTH"].map(|it| ("none", (it, "required")));
    for (auth, variable) in [("required", (key, rules)), ("none", own), ("none", slip)]
        .into_iter()
        .chain(bitnamis)
    {
        assert!(toml(auth, variable).unwrap().contains(variable.0));
    }
}
