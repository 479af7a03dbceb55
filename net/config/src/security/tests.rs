//! Tests of security settings from every source.

use tls::ClientAuth;

use crate::{ConfigText, NodeConfig, NodeConfigError, Protocol};

const LISTENERS: &str = "listeners=SSL://:1,SASL_SSL://:2,IN-1://:3,CONTROLLER://:4
controller.listener.names=CONTROLLER
listener.security.protocol.map=SSL:SSL,SASL_SSL:SASL_SSL,in-1:PLAINTEXT,CONTROLLER:SSL
";

fn properties(lines: &str) -> Result<NodeConfig, NodeConfigError> {
    let text = format!("{LISTENERS}{lines}");
    let loaded = NodeConfig::load::<&str>(ConfigText::Properties(text.as_bytes()), &[], &[]);
    loaded.map(|(config, _)| config)
}

#[test]
fn the_most_specific_prefix_wins() {
    let config = properties(
        "ssl.client.auth=Required
         listener.name.sasl_ssl.ssl.client.auth=none
         ssl.keystore.location=/all
         listener.name.sasl_ssl.ssl.keystore.location=/own
         connections.max.reauth.ms=1h
         listener.name.sasl_ssl.scram-sha-256.connections.max.reauth.ms=5",
    );
    let security = config.unwrap().security;
    let protocols: Vec<_> = security.listeners().iter().map(|it| it.protocol).collect();
    assert_eq!(
        protocols,
        [Protocol::Ssl, Protocol::SaslSsl, Protocol::Plaintext]
    );
    let auth = |index: usize| security.client_auth(&security.listeners()[index]);
    assert_eq!([auth(0), auth(1)], [ClientAuth::Required, ClientAuth::None]);
    let (key, sasl) = ("ssl.keystore.location", security.listener("SASL_SSL"));
    assert_eq!(security.listener("SSL").text(key), Some("/all"));
    assert_eq!(
        (sasl.text(key), security.admin().text(key)),
        (Some("/own"), None)
    );
    assert!(security.is_store_at("listener.name.ssl.ssl.keystore.location", "/all"));
    assert!(!security.is_store_at("listener.name.sasl_ssl.ssl.keystore.location", "/all"));
    let reauth = |name| sasl.mechanism(name).number("connections.max.reauth.ms");
    assert_eq!(
        [reauth("PLAIN"), reauth("SCRAM-SHA-256")],
        [Some(3_600_000), Some(5)]
    );
}

#[test]
fn secrets_are_read_verbatim_and_never_shown() {
    let toml = "listen = 'SSL://h:1'\n[ssl]\nkeystore.password = 0x1_0\nkey.password = ' hunter2 '";
    let environment = [(
        "RIVERRUN_SSL_TRUSTSTORE_PASSWORD".into(),
        "'hunter2'".into(),
    )];
    let settings = ["admin.ssl.key.password=\"hunter2\""];
    let loaded = NodeConfig::load(ConfigText::Toml(toml.as_bytes()), &environment, &settings);
    let (config, _) = loaded.unwrap();
    let (node, admin) = (config.security.node(), config.security.admin());
    for (scope, key, want) in [
        (&node, "ssl.keystore.password", "0x1_0"),
        (&node, "ssl.key.password", " hunter2 "),
        (&node, "ssl.truststore.password", "'hunter2'"),
        (&admin, "ssl.key.password", "\"hunter2\""),
    ] {
        assert_eq!(
            (scope.secret(key).unwrap().expose(), scope.text(key)),
            (want, None)
        );
    }
    let given: Vec<_> = config.all_given().collect();
    let shown = (given, config.security.shown().collect::<Vec<_>>());
    assert!(!format!("{config:?}{shown:?}").contains("hunter2"));
}

#[test]
fn an_unsupported_setting_stops_the_start() {
    for (line, want) in [
        (
            "ssl.keystore.pasword=hunter2",
            "did you mean ssl.keystore.password?",
        ),
        (
            "listener.name.ssl.ssl.clientauth=hunter2",
            "did you mean ssl.client.auth?",
        ),
        ("ssl.engine.factory.class=x.Y", "cannot load Java classes"),
        ("principal.builder.class=x.Y", "\"x.Y\" is not supported"),
        ("delegation.token.secret.key=hunter2", "delegation tokens"),
        (
            "listener.name.sasl_ssl.gssapi.sasl.jaas.config=hunter2",
            "Kerberos",
        ),
        ("sasl.enabled.mechanisms=PLAIN,GSSAPI", "is not supported"),
        ("ssl.client.auth=true", "is not supported"),
        ("ssl.enabled.protocols=TLSv1.1", "only TLSv1.2 and TLSv1.3"),
        (
            "ssl.cipher.suites=TLS_RSA_WITH_NULL_SHA",
            "none of these suites",
        ),
        ("ssl.principal.mapping.rules=RULE:(/x/", "unclosed group"),
        (
            "ssl.keystore.key=hunter2",
            "certificate.chain must be set too",
        ),
    ] {
        let error = properties(line).unwrap_err().to_string();
        let name = line.split('=').next().unwrap();
        assert!(error.starts_with(&format!("line 4: {name}: ")), "{error}");
        assert!(
            error.contains(want) && !error.contains("hunter2"),
            "{error}"
        );
    }
    let settings = [
        "listen=a://h:1,b://h:2",
        "listener.security.protocol.map=a:SSL",
    ];
    let error = NodeConfig::parse("", &settings).unwrap_err().to_string();
    assert!(error.ends_with("the listener B is missing"), "{error}");
}

#[test]
fn settings_without_an_effect_are_reported() {
    for (line, want) in [
        (
            "listener.name.controller.gssapi.sasl.jaas.config=x",
            "no client listener",
        ),
        (
            "sasl.mechanism.controller.protocol=GSSAPI",
            "cluster.secret.file",
        ),
        (
            "sasl.login.refresh.window.factor=0.8",
            "cluster.secret.file",
        ),
        (
            "listener.name.sasl_ssl.sasl.oauthbearer.token.endpoint.url=https://h",
            "cluster.secret.file",
        ),
        (
            "listener.name.in-1.ssl.client.auth=requested",
            "no listener that uses TLS",
        ),
    ] {
        let security = properties(line).unwrap().security;
        assert_eq!(security.ignored().len(), 1, "{line}");
        assert!(security.ignored()[0].why.contains(want), "{line}");
    }
}
