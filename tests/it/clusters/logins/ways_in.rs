//! Every way into a cluster must reach the same verdict about a credential.

use sasl::Credentials;
use sasl::oauth::basic_authorization;
use sasl::scram::{Hash, salted_password};
use types::Secret;
use wire::messages as m;

use crate::support::Caller;
use crate::support::acls::AUTHORIZER;
use crate::support::logins::{PASSWORD, Secured, log_in, plain, scram};
use crate::support::requests::{create_topic, creation, metadata};
use crate::support::tokens::{Key, RULES, bearer};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Served,
    /// The login succeeds, but the ACLs allow nothing.
    Forbidden,
    Refused,
}

/// Two nodes, of which one is the controller.
struct Cluster {
    nodes: Secured,
    broker: usize,
}

impl Cluster {
    /// Logs in to a node, and judges the error code of a request.
    fn ask(&self, id: usize, login: &Credentials, call: impl Fn(&mut Caller) -> i16) -> Verdict {
        let mut caller = Caller::new(self.nodes.address(id), "ways");
        match log_in(&mut caller, login).map(|_| call(&mut caller)) {
            Ok(0) => Verdict::Served,
            Ok(29) => Verdict::Forbidden,
            Err((33 | 58, _)) => Verdict::Refused,
            other => panic!("{other:?}"),
        }
    }

    fn listener(&self, login: &Credentials) -> Verdict {
        self.ask(1, login, |caller| {
            caller.call(&metadata("orders", false), 12).topics[0].error_code
        })
    }

    fn forwarded(&self, login: &Credentials) -> Verdict {
        let mut request = creation("other");
        request.validate_only = true;
        self.ask(self.broker, login, |caller| {
            caller.call(&request, 4).topics[0].error_code
        })
    }

    fn page(&self, path: &str, content: &str, login: &Credentials) -> Verdict {
        let header = match login {
            Credentials::Plain { user, password } | Credentials::Scram { user, password, .. } => {
                basic_authorization(user, password.expose())
            }
            Credentials::Bearer { token, .. } => Secret::new(format!("Bearer {}", token.expose())),
        };
        match self.nodes.get(path, Some(&header)) {
            (200, page) if page.contains(content) => Verdict::Served,
            (403, _) => Verdict::Forbidden,
            (401, _) => Verdict::Refused,
            other => panic!("{other:?}"),
        }
    }
}

/// Starts a cluster that enables SCRAM-SHA-512 and OAUTHBEARER. Its first users also have
/// credentials for SCRAM-SHA-256, and its JAAS line has users for PLAIN.
fn start(key: &Key) -> Cluster {
    let mut nodes = Secured::reserve("login-ways", 2);
    let users = ["admin", "changed", "deleted", "guest"];
    let users = users.map(|user| format!("{user}:{PASSWORD}{user}\n"));
    nodes.write("users", &users.concat());
    let keys = nodes.write("keys", &key.set().to_string());
    nodes.set(&RULES);
    nodes.set(&[
        AUTHORIZER,
        "super.users=User:admin;User:changed;User:deleted;User:alice;User:app",
        "sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER",
        "connection.failed.authentication.delay.ms=0",
        "connection.failed.authentication.max.per.minute=0",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file://{keys}"),
    ]);
    nodes.start_all();
    let admin = |id| {
        let mut caller = Caller::new(nodes.address(id), "admin");
        log_in(&mut caller, &scram(Hash::Sha512, "admin", "admin")).unwrap();
        caller
    };
    let controller = admin(1).call(&metadata("orders", false), 12).controller_id;
    let broker = if controller == 1 { 2 } else { 1 };
    // A broker applies a change before it responds, so both nodes then know it.
    let mut through_broker = admin(broker);
    create_topic(&mut through_broker, "orders", 1);
    let salted = salted_password(Hash::Sha512, &format!("{PASSWORD}new"), b"salt", 4_096);
    let changes = m::alter_user_scram_credentials::Request {
        deletions: vec![m::alter_user_scram_credentials::Deletion {
            name: "deleted".to_owned(),
            mechanism: Hash::Sha512.code(),
        }],
        upsertions: vec![m::alter_user_scram_credentials::Upsertion {
            name: "changed".to_owned(),
            mechanism: Hash::Sha512.code(),
            iterations: 4_096,
            salt: "salt".into(),
            salted_password: salted.into(),
        }],
    };
    let results = through_broker.call(&changes, 0).results;
    assert!(results.iter().all(|it| it.error_code == 0), "{results:?}");
    let login = nodes.login("admin", "SCRAM-SHA-512");
    nodes.run_ok(&format!("produce orders {login}"), b"a-private-record\n");
    Cluster { nodes, broker }
}

#[test]
fn every_way_in_reaches_the_same_verdict_about_every_kind_of_credential() {
    use Verdict::{Forbidden, Refused, Served};
    let key = Key::new("k");
    let cluster = start(&key);
    let password = |user, password| scram(Hash::Sha512, user, password);
    for (kind, login, want) in [
        ("right", password("admin", "admin"), Served),
        ("right, without ACLs", password("guest", "guest"), Forbidden),
        ("wrong", password("admin", "guest"), Refused),
        ("unknown", password("nobody", "nobody"), Refused),
        ("new", password("changed", "new"), Served),
        ("changed", password("changed", "changed"), Refused),
        ("deleted", password("deleted", "deleted"), Refused),
        (
            "disabled SCRAM",
            scram(Hash::Sha256, "deleted", "deleted"),
            Refused,
        ),
        ("disabled PLAIN", plain("alice"), Refused),
        ("right token", bearer(key.token("kafka")), Served),
        ("other audience", bearer(key.token("other")), Refused),
        ("forged", bearer(Key::new("k").token("kafka")), Refused),
        ("expired", bearer(key.token_of_age("kafka", 7_200)), Refused),
    ] {
        let records = "/api/records?topic=orders";
        for (way, verdict) in [
            ("listener", cluster.listener(&login)),
            ("admin port", cluster.page("/metrics", "riverrun_", &login)),
            ("console", cluster.page(records, "a-private-record", &login)),
            ("forwarded", cluster.forwarded(&login)),
        ] {
            assert_eq!(verdict, want, "{kind}, {way}");
        }
    }
}
