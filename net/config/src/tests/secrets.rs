//! Tests of the ways in which secrets reach a node, and that they reach no message.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use crate::{ConfigText, NodeConfig, SaslConfig, security};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const ENV_CLASS: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
const LOGIN: &str = "listeners=SERVICE://:1\nlistener.security.protocol.map=SERVICE:SASL_SSL
sasl.enabled.mechanisms=PLAIN\n";

/// Loads a configuration, and returns it with everything that a node or a command can print.
fn load(
    text: ConfigText<'_>,
    variables: &[(&str, &str)],
    settings: &[&str],
) -> Result<(NodeConfig, String), String> {
    let variables = variables
        .iter()
        .map(|&(name, value)| (name.into(), value.into()));
    let loaded = NodeConfig::load(text, &variables.collect::<Vec<_>>(), settings);
    let (config, ignored) = loaded.map_err(|error| format!("{error} {error:?}"))?;
    let shown: Vec<_> = config.security.shown().collect();
    let sasl = SaslConfig::of_listeners(&config.security);
    let printed = format!("{config:?} {shown:?} {ignored:?} {sasl:?}");
    Ok((config, printed))
}

fn properties(text: &str, variables: &[(&str, &str)]) -> Result<(NodeConfig, String), String> {
    load(ConfigText::Properties(text.as_bytes()), variables, &[])
}

fn plain_entry(config: &NodeConfig) -> sasl::jaas::Entry {
    let scope = config.security.listener("SERVICE").mechanism("PLAIN");
    sasl::jaas::parse(scope.secret("sasl.jaas.config").unwrap().expose()).unwrap()
}

#[test]
fn providers_and_placeholders_work_in_every_source() {
    let secret = ("SECRET", "hunter2");
    let file = format!("config.providers=env\nconfig.providers.env.class={ENV_CLASS}\n");
    let toml =
        format!("'config.providers' = ['env']\n'config.providers.env.class' = '{ENV_CLASS}'\n");
    let class = format!("config.providers.env.class={ENV_CLASS}");
    let (line, toml_line) = (
        "ssl.key.password=${env:SECRET}",
        "ssl.key.password='${env:SECRET}'",
    );
    let variables = |prefix: &str| {
        let all = [
            ("CONFIG_PROVIDERS", "env"),
            ("CONFIG_PROVIDERS_ENV_CLASS", ENV_CLASS),
            ("SSL_KEY_PASSWORD", "${env:SECRET}"),
        ];
        let all = all.map(|(name, value)| (format!("{prefix}{name}"), value));
        let all = all.iter().map(|(name, value)| (name.as_str(), *value));
        load(
            ConfigText::None,
            &all.chain([secret]).collect::<Vec<_>>(),
            &[],
        )
    };
    for loaded in [
        properties(&(file.clone() + line), &[secret]),
        load(
            ConfigText::Toml((toml + toml_line).as_bytes()),
            &[secret],
            &[],
        ),
        load(
            ConfigText::None,
            &[secret],
            &[line, "config.providers=env", &class],
        ),
        variables("KAFKA_"),
        variables("RIVERRUN_"),
    ] {
        let (config, printed) = loaded.unwrap();
        let password = config.security.node().secret("ssl.key.password");
        assert_eq!(password.unwrap().expose(), "hunter2");
        assert!(
            !printed.contains("hunter2") && !printed.contains("providers"),
            "{printed}"
        );
    }
    let (config, _) = properties(&(file.clone() + "node.id=${env:N}"), &[("N", "7")]).unwrap();
    assert_eq!(config.node_id.0, 7);
    for key in ["node.id", "listeners", "ssl.client.auth", "super.users"] {
        let error = properties(&format!("{file}{key}=${{env:SECRET}}"), &[secret]).unwrap_err();
        assert!(!error.to_lowercase().contains("hunter2"), "{error}");
    }
}

#[test]
fn a_placeholder_never_becomes_a_password() {
    let provider = format!("config.providers=env\nconfig.providers.env.class={ENV_CLASS}\n");
    for (before, password, want) in [
        ("", "${env:ADMIN}", "the provider env is not configured"),
        (&provider, "${env:ADMIN}", "\"ADMIN\" is not set"),
        (&provider, "${vault:a:b}", "not in config.providers"),
        (&provider, "${ADMIN}", "nothing has replaced"),
        (&provider, "${ADMIN-x}", "nothing has replaced"),
        (&provider, "${env:ADMIN", "nothing has replaced"),
        (&provider, "$(cat /a)", "nothing has replaced"),
        (&provider, "$(ADMIN)", "nothing has replaced"),
        ("", "$ADMIN_PASSWORD", "nothing has replaced"),
        ("config.providers=vault\n", "a", "cannot load Java classes"),
    ] {
        let text = format!("{LOGIN}{before}sasl.jaas.config={PLAIN} user_a=\"{password}\";");
        let error = properties(&text, &[]).unwrap_err();
        assert!(error.contains(want), "{password}: {error}");
    }
}

#[test]
fn a_jaas_file_supplies_the_users_that_no_setting_does() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let options = format!(
        "-Dp=two -Dk=$(ADMIN) -Db=$ADMIN -Djava.security.auth.login.config={}",
        file.path().display()
    );
    let load = |content: &str, more: &str| {
        std::fs::write(&file, content).unwrap();
        properties(&format!("{LOGIN}{more}"), &[("KAFKA_OPTS", &options)])
    };
    let general = format!("KafkaServer {{ a.B required user_a=x; {PLAIN} user_a=\"one\"; }};");
    let own = format!("{general} service.KafkaServer {{ {PLAIN} user_a=\"${{p}}\"; }};");
    let setting = format!("sasl.jaas.config={PLAIN} user_a=\"three\";");
    let of_client = format!("sasl.jaas.config={PLAIN} username=a password=b;");
    for (content, more, want) in [
        (&general, "", "one"),
        (&general, &of_client, "one"),
        (&own, "", "two"),
        (&general, &setting, "three"),
    ] {
        let (config, printed) = load(content, more).unwrap();
        assert_eq!(plain_entry(&config).options["user_a"].expose(), want);
        assert_eq!(printed.contains("the JAAS file"), want == "three");
    }
    assert!(
        load(&own, &setting)
            .unwrap_err()
            .contains("remove one of them")
    );
    assert!(load(&own, &format!("listener.name.x.plain.{setting}")).is_ok());
    for name in ["KafkaServer.service", "service", "service.KafkaClient"] {
        let error = load(&own.replace("service.KafkaServer", name), "").unwrap_err();
        assert!(error.contains("names no listener"), "{error}");
    }
    for prefix in ["x.plain", "service.scram-sha-512", "service.oauthbearer"] {
        assert!(load(&general, &format!("listener.name.{prefix}.{setting}")).is_err());
    }
    for (content, want) in [
        (
            &*own.replace("service.KafkaServer", "KafkaServer_service"),
            "names no listener",
        ),
        (
            &*own.replace(".KafkaServer", ".KafkaSever"),
            "names no listener",
        ),
        ("KafkaServer {", "a section is not of the form"),
        ("KafkaServer { a.B required; };", "needs org.apache"),
        (&own.replace("service.", "srvice."), "names no listener"),
        (&own.replace("${p}", "${q}"), "no -D option defines"),
        (&own.replace("${p}", "$(cat /a)"), "nothing has replaced"),
        (&own.replace("${p}", "${env:ADMIN"), "nothing has replaced"),
        (&own.replace("${p}", "$ADMIN"), "nothing has replaced"),
        (&own.replace("${p}", "${k}"), "nothing has replaced"),
        (&own.replace("${p}", "${b}"), "nothing has replaced"),
    ] {
        let error = load(content, "").unwrap_err();
        assert!(
            error.contains("in KAFKA_OPTS") && error.contains(want),
            "{error}"
        );
    }
}

#[test]
fn variables_of_services_are_skipped_but_never_a_key() {
    for prefix in ["KAFKA_", "RIVERRUN_", "RIVERRUN_FALLBACK_"] {
        let variables = [
            ("SSL_SERVICE_HOST", "10.0.0.1"),
            ("SASL_SERVICE_PORT_TLS", "9094"),
            ("SSL_PORT", "tcp://10.0.0.1:9094"),
            ("UI_PORT_80_TCP", "tcp://10.0.0.1:80"),
            ("SASL_PORT_9094_TCP_PROTO", "tcp"),
            ("LISTENER_NAME_SERVICE_SSL_CLIENT_AUTH", "required"),
            ("SSL_KEY_PASSWORD", "tcp://a"),
        ];
        let variables = variables.map(|(name, value)| (format!("{prefix}{name}"), value));
        let variables: Vec<_> = variables.iter().map(|(name, it)| (&**name, *it)).collect();
        let (config, printed) = properties(LOGIN, &variables).unwrap();
        let security = &config.security;
        assert_eq!(
            security.client_auth(&security.listeners()[0]),
            tls::ClientAuth::Required
        );
        assert_eq!(
            security.node().secret("ssl.key.password").unwrap().expose(),
            "tcp://a"
        );
        assert!(!printed.contains("Ignored"), "{printed}");
    }
}

#[test]
fn a_misspelling_never_turns_a_protection_off() {
    for (settings, want) in [
        (&["listen=TLS://h:1"][..], "TLS has no security protocol"),
        (
            &["listen=SASL-SSL://h:1"],
            "SASL-SSL has no security protocol",
        ),
        (
            &["listen=a://h:1", "ssl.keystore.location=/k"],
            "A has no security protocol",
        ),
        (
            &["listen=SSL://h:1,a://h:2", "sasl.enabled.mechanisms=PLAIN"],
            "A has no",
        ),
    ] {
        let error = NodeConfig::parse("", settings).unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
    }
    NodeConfig::parse(
        "",
        &["listen=a://h:1,b://h:2", "admin.ssl.keystore.location=/k"],
    )
    .unwrap();
    for (line, want) in [
        ("authorizer.class=x", "did you mean authorizer.class.name?"),
        (
            "listeners=SASL_CLIENT://:1\nlistener.security.protocol.map=SASL_CLIENT:SASL_SSL
             listener.name.sasl_client.ssl.client.authentication=required",
            "not supported",
        ),
        ("ssl.client.authrequired", "not supported"),
    ] {
        assert!(properties(line, &[]).unwrap_err().contains(want), "{line}");
    }
}

#[test]
fn an_address_without_a_name_is_refused_if_settings_promise_a_protection() {
    for protection in [
        "ssl.keystore.location=/k",
        "ssl.client.auth=required",
        "sasl.enabled.mechanisms=PLAIN",
        "listener.name.sasl_ssl.sasl.enabled.mechanisms=PLAIN",
    ] {
        let fallback = [("RIVERRUN_FALLBACK_LISTEN", "h:1")];
        let advertised = [("KAFKA_ADVERTISED_LISTENERS", "h:1")];
        let combined = b"listeners=h:1,C://h:2\ncontroller.listener.names=C";
        for refused in [
            load(ConfigText::Toml(b"listen='h:1'"), &[], &[protection]),
            load(ConfigText::Properties(b"listen=h:1"), &[], &[protection]),
            load(ConfigText::Properties(b"listeners=h:1"), &[], &[protection]),
            load(ConfigText::Properties(combined), &[], &[protection]),
            load(ConfigText::None, &advertised, &[protection]),
            load(ConfigText::None, &fallback, &[protection]),
            load(
                ConfigText::None,
                &[],
                &["listen=SSL://h:1", "listen=h:1", protection],
            ),
        ] {
            let error = refused.unwrap_err();
            assert!(error.contains("has no name"), "{protection}: {error}");
        }
        for text in [
            ConfigText::Properties(b""),
            ConfigText::Toml(b""),
            ConfigText::Toml(b"listen='h:1,SASL_SSL://h:2'"),
        ] {
            let error = load(text, &[], &[protection]).unwrap_err();
            assert!(error.contains("has no name"), "{protection}: {error}");
        }
        let mutual = "ssl.client.auth=required";
        for accepted in [
            &["listen=h:1", "listen=PLAINTEXT://h:1,SSL://h:2", mutual][..],
            &[
                "listen=h:1",
                "listener.security.protocol.map=PLAINTEXT:SSL",
                mutual,
            ],
            &["listen=h:1", "process.roles=controller"],
        ] {
            NodeConfig::parse("", &[accepted, &[protection]].concat()).unwrap();
        }
    }
    for text in [
        "listeners=SASL_PLAINTEXT://h:1,h:2",
        "listeners=h:2,SSL://h:1",
        "listen=h:2,SASL_PLAINTEXT://h:1",
        "listeners=h:1\nsecurity.inter.broker.protocol=SASL_PLAINTEXT",
    ] {
        let error = properties(text, &[]).unwrap_err();
        assert!(error.contains("has no name"), "{text}: {error}");
    }
    for harmless in [
        "admin.ssl.keystore.location=/k",
        "ssl.client.auth=none",
        "connection.failed.authentication.max.per.minute=5",
    ] {
        NodeConfig::parse("", &["listen=h:1", harmless]).unwrap();
    }
}

#[test]
fn bitnamis_request_for_client_certificates_is_never_ignored() {
    let (general, own) = ("KAFKA_TLS_CLIENT_AUTH", "KAFKA_TLS_SASL_SSL_CLIENT_AUTH");
    let requested = "ssl.client.auth=requested";
    let exempt = "listener.name.ssl.ssl.client.auth=none";
    for (protocol, more, name, value, is_refused) in [
        ("SSL", "", general, "required", true),
        ("SSL", "", general, "requested", true),
        ("SASL_SSL", "", own, "required", true),
        (
            "SSL",
            "ssl.client.auth=required",
            general,
            "required",
            false,
        ),
        ("SSL", requested, general, "required", true),
        ("SSL", requested, general, "requested", false),
        ("SSL", exempt, general, "required", false),
        ("SSL", "", general, "true", true),
        ("SSL", requested, general, "require", true),
        ("SSL", "", general, "none", false),
        ("SSL", "", own, "required", true),
        ("SSL", exempt, own, "required", false),
        ("PLAINTEXT", "", general, "required", false),
    ] {
        let text = format!("listeners={protocol}://:1\n{more}");
        let error = properties(&text, &[(name, value)]).err();
        let seen = error.map(|it| it.contains(".ssl.client.auth"));
        assert_eq!(seen, is_refused.then_some(true), "{text} {name}={value}");
    }
    let variables = [(general, "required"), ("KAFKA_TLS_SSL_CLIENT_AUTH", "none")];
    assert!(properties("listeners=SSL://:1", &variables).is_ok());

    let text = "listeners=SSL://:1\nssl.client.auth=required";
    let (config, _) = properties(text, &[("KAFKA_SSL_CLIENT_AUTH", "")]).unwrap();
    let kept = config.security.listener("SSL").text("ssl.client.auth");
    assert_eq!(kept, Some("required"));

    let listeners = ("KAFKA_CFG_LISTENERS", "SSL://:1");
    let error = properties("", &[listeners]).unwrap_err();
    assert!(error.contains("certificates by default"), "{error}");
    for choice in [(general, "none"), ("KAFKA_CFG_SSL_CLIENT_AUTH", "none")] {
        properties("", &[listeners, choice]).unwrap();
    }
}

#[test]
fn mapping_rules_in_a_variable_have_the_escapes_of_a_properties_file() {
    for (name, pattern) in [
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", r"(\\w+)\\\\,.*"),
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", r"(\w+)\W,.*"),
        ("RIVERRUN_SSL_PRINCIPAL_MAPPING_RULES", r"([a-z]+)\\,.*"),
    ] {
        let rules = format!("RULE:CN={pattern}/$1/,DEFAULT");
        let (config, _) = properties(
            "listeners=SSL://:1\nssl.client.auth=required",
            &[(name, &rules)],
        )
        .unwrap();
        let rules = config.security.listener("SSL").mapping_rules().unwrap();
        assert_eq!(rules.apply(r"CN=bob\,b").unwrap(), "bob", "{pattern}");
    }
    for (name, pattern) in [
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", r"(\w+)\\,.*"),
        ("KAFKA_SSL_PRINCIPAL_MAPPING_RULES", r"(.*)\\.example\,.*"),
        ("KAFKA_CFG_SSL_PRINCIPAL_MAPPING_RULES", r"(\\\\w+)"),
    ] {
        let rules = format!("RULE:CN={pattern}/$1/,DEFAULT");
        let error = properties("listeners=SSL://:1", &[(name, &rules)]).unwrap_err();
        assert!(error.contains("ambiguous"), "{pattern}: {error}");
    }
}

#[test]
fn secrets_in_variables_may_have_line_ends() {
    for gap in [" \\\n", " \\ "] {
        let line = format!("{PLAIN}{gap}user_a=\"b \\\\ c\";\n");
        let variables = [
            ("KAFKA_SASL_JAAS_CONFIG", &*line),
            ("KAFKA_SSL_KEY_PASSWORD", " a \n"),
        ];
        let (config, _) = properties(LOGIN, &variables).unwrap();
        assert_eq!(plain_entry(&config).options["user_a"].expose(), r"b \ c");
        let password = config.security.node().secret("ssl.key.password");
        assert_eq!(password.unwrap().expose(), " a ");
    }
}

#[test]
fn the_login_of_a_client_does_not_hide_the_users_of_a_jaas_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let content = format!("KafkaServer {{ {PLAIN} user_a=\"b\"; }};");
    std::fs::write(file.path(), content).unwrap();
    let path = file.path().display();
    let options = format!("-Djava.security.auth.login.config={path}");
    let text = format!("{LOGIN}sasl.jaas.config={PLAIN} username=\"user_1\" password=\"c\";");
    let (config, _) = properties(&text, &[("KAFKA_OPTS", &options)]).unwrap();
    assert_eq!(plain_entry(&config).options["user_a"].expose(), "b");
}

/// No part of a secret may be printed, so the marker is repeated in each.
const MARKER: &str = "zq7";

fn secret_value() -> impl Strategy<Value = String> {
    let pem = "-----BEGIN PRIVATE KEY----- \\\nMIzq7A+b/c \\\nzq7Abc \\\nzq7== \\\n-----END PRIVATE KEY-----";
    let jaas = format!("{PLAIN} \\\n user_a=\"zq7 zq7\" \\\n password=\"zq7.Zq7=zq7\";");
    select(vec![
        "zq7".to_owned(),
        "zq7.zq7".to_owned(),
        "zq7 zq7=zq7".to_owned(),
        pem.to_owned(),
        jaas,
    ])
}

/// Makes the mistakes of an editor: characters with a meaning are lost or added.
fn damaged(text: &str, edits: &[(Index, Option<char>)]) -> String {
    let mut text = text.to_owned();
    for (at, added) in edits {
        let places: Vec<_> = text.match_indices(['=', '\\', '\n', '"', '\'']).collect();
        let Some(&(at, _)) = places.get(at.index(places.len().max(1))) else {
            break;
        };
        match added {
            Some(character) => text.insert(at, *character),
            None => drop(text.remove(at)),
        }
    }
    text
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, ..ProptestConfig::default() })]

    #[test]
    fn no_secret_setting_is_ever_printed(
        key in select(security::secret_keys().collect::<Vec<_>>()),
        prefix in select(vec!["", "listener.name.sasl_ssl.", "listener.name.other.", "admin."]),
        before in select(vec!["rack=a", "num.partitions=1", "ssl.client.auth=none", "super.users=User:a"]),
        value in secret_value(),
        edits in prop::collection::vec((any::<Index>(), prop::option::of(select(vec!['\\', '\n', '"', ' ']))), 0..3),
    ) {
        let setting = format!("{prefix}{key}={value}");
        let quoted = |line: &str| line.replacen('=', "='''", 1) + "'''\n";
        let kafka = damaged(&format!("{before}\n{setting}\n"), &edits);
        let toml = damaged(&(quoted(before) + &quoted(&setting)), &edits);
        let base = ["listen=SASL_SSL://h:1", "sasl.enabled.mechanisms=PLAIN"];
        let variable = format!("KAFKA_{prefix}{key}").replace('.', "_");
        for loaded in [
            load(ConfigText::Properties(kafka.as_bytes()), &[], &base),
            load(ConfigText::Toml(kafka.as_bytes()), &[], &base),
            load(ConfigText::Toml(toml.as_bytes()), &[], &base),
            load(ConfigText::None, &[(&variable, &damaged(&value, &edits))], &base),
            load(ConfigText::None, &[], &[base[0], base[1], &damaged(&setting, &edits)]),
        ] {
            let printed = loaded.map_or_else(|error| error, |(_, printed)| printed);
            prop_assert!(!printed.to_lowercase().contains(MARKER), "{kafka}: {printed}");
        }
    }
}

#[test]
fn a_path_or_a_placeholder_may_be_named_after_a_secret() {
    let text = format!(
        "listeners=PLAINTEXT://:1\nconfig.providers=env\nconfig.providers.env.class={ENV_CLASS}
         ssl.keystore.location=/run/ssl.keystore.key/ssl.keystore.key.pem
         sasl.jaas.config=a.B required ssl.truststore.password=b;
         ssl.key.password=${{env:ssl.key.password}}"
    );
    let (config, _) = properties(&text, &[("ssl.key.password", "a")]).unwrap();
    assert_eq!(
        config
            .security
            .node()
            .secret("ssl.key.password")
            .unwrap()
            .expose(),
        "a"
    );
}

#[test]
fn a_url_with_credentials_is_not_shown() {
    for url in ["a:zq7@h/keys", "h/keys?zq7", "h/keys#zq7"] {
        let line = format!("sasl.oauthbearer.jwks.endpoint.url=https://{url}");
        let (_, printed) = properties(&format!("{LOGIN}{line}"), &[]).unwrap();
        assert!(!printed.contains(MARKER), "{printed}");
    }
}
