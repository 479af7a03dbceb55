//! Nodes whose files differ in what they protect, and sessions that lose their credentials. Each
//! history must end safely, and must not with its mutant.

use std::rc::Rc;
use std::time::Duration;

use broker::mutants::{self, Mutant};
use sasl::Credentials;
use sasl::scram::{Hash, salted_password};
use types::{ErrorCode, NodeId, Secret};
use wire::messages::{alter_user_scram_credentials as users, create_acls, delete_topics, fetch};

use super::{Run, TOPIC, fetch_request};
use crate::checkers::Checked;
use crate::harness::broker::PORT;
use crate::harness::caller::NAMES_VERSION_MAX;
use crate::harness::cluster::Cluster;
use crate::harness::driver::Driver as _;
use crate::harness::link::Link;
use crate::harness::settings::{Directories, draw_config};
use crate::rng::Rng;
use crate::scenarios::operations::{LOGIN_PORT, log_in};

const AUTHORIZER: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
];

const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-256";

fn check(mutant: Mutant, ends_safely: impl Fn() -> Checked<bool>) -> Checked {
    assert!(ends_safely()?);
    mutants::choose(Some(mutant));
    let is_safe = ends_safely();
    mutants::choose(None);
    assert!(!is_safe?, "{mutant:?} was not caught");
    Ok(())
}

impl Run {
    /// Starts two brokers, of which node 1 is the only voter.
    fn pair() -> Checked<Self> {
        Self::new(2, &[1])
    }

    /// Restarts a node with a file that has these lines, and returns its error if it does not start.
    fn restart_with_lines(&self, node: i32, lines: &[&str]) -> Checked<Option<String>> {
        self.stop(node)?;
        Ok(self.start_with_lines(node, lines))
    }

    fn start_with_lines(&self, node: i32, lines: &[&str]) -> Option<String> {
        let mut settings = self.cluster.membership(NodeId(node), &[NodeId(1)]);
        settings.push("min.insync.replicas=1".to_owned());
        settings.extend(lines.iter().map(|&it| it.to_owned()));
        let broker = self.cluster.node(NodeId(node));
        broker.configure(draw_config(
            Directories::One,
            &settings,
            &mut self.rng.clone(),
        ));
        broker.start(2);
        broker.wait_ready().err().map(|it| it.to_string())
    }

    /// Restarts a node with these listeners, each of which is a protocol and a port.
    fn restart_with_listeners(&self, node: i32, listeners: &[(&str, u16)]) -> Checked {
        let host = self.cluster.host(NodeId(node));
        let listener = |&(name, port): &(&str, u16)| format!("{name}://{}", host.address(port));
        let list = listeners.iter().map(listener).collect::<Vec<_>>().join(",");
        let lines: [&str; 3] = [
            &format!("listen={list}"),
            &format!("advertised={list}"),
            SCRAM,
        ];
        assert_eq!(self.restart_with_lines(node, &lines)?, None);
        self.heal()
    }

    /// Adds the first ACL while node 2 is fenced, so that its file cannot prevent that.
    fn add_acl(&self) {
        let (simulation, host) = (self.simulation(), self.cluster.host(NodeId(2)));
        simulation.pause(host);
        simulation.run_for(Duration::from_secs(5));
        assert_eq!(self.try_acl(), 0);
        simulation.resume(host);
        simulation.run_for(Duration::from_secs(5));
    }

    /// Returns the error code.
    fn try_acl(&self) -> i16 {
        let creations = vec![create_acls::Creation {
            resource_type: 2,
            resource_name: TOPIC.to_owned(),
            principal: "User:payroll".to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        }];
        let response = self.call(1, &create_acls::Request { creations });
        response.results[0].error_code
    }

    /// Sets alice's password, or removes her.
    fn set_password(&self, password: Option<&str>) {
        let (mut request, name) = (users::Request::default(), "alice".to_owned());
        let mechanism = Hash::Sha256.code();
        match password {
            None => request.deletions.push(users::Deletion { name, mechanism }),
            Some(password) => request.upsertions.push(users::Upsertion {
                name,
                mechanism,
                iterations: 4_096,
                salt: "salt".into(),
                salted_password: salted_password(Hash::Sha256, password, b"salt", 4_096).into(),
            }),
        }
        assert_eq!(self.call(1, &request).results[0].error_code, 0);
    }

    /// Returns whether the fetch that waits on a link gets the next record of node 2.
    fn leaks_to(&self, link: &mut Link) -> bool {
        self.write(2, 0);
        let receive = link.receive::<fetch::Request>(&self.cluster.context);
        self.simulation().block_on(receive).is_ok_and(|response| {
            let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
            partitions.any(|it| it.records.as_ref().is_some_and(|it| !it.is_empty()))
        })
    }

    /// Returns a cluster in which only node 1 has an authorizer, and node 2 leads the topic.
    fn with_one_authorizer() -> Checked<Self> {
        let run = Self::pair()?;
        assert_eq!(run.restart_with_lines(1, &AUTHORIZER)?, None);
        run.heal()?;
        run.create(TOPIC, &[2, 1])?;
        Ok(run)
    }
}

#[test]
fn a_node_without_an_authorizer_starts_beside_acls_only_if_its_file_turns_them_off() -> Checked {
    check(Mutant::StartsWithoutAuthorizer, || {
        let run = Run::with_one_authorizer()?;
        run.add_acl();
        assert_eq!(
            run.restart_with_lines(2, &["authorizer.class.name="])?,
            None
        );
        run.heal()?;
        let failure = run.restart_with_lines(2, &[])?;
        Ok(failure.is_some_and(|it| it.contains("authorizer.class.name")))
    })
}

#[test]
fn a_running_node_without_an_authorizer_turns_clients_away_from_the_first_acl_on() -> Checked {
    check(Mutant::ServesWithoutAuthorizer, || {
        let run = Run::with_one_authorizer()?;
        let mut link = run.dial(2);
        run.add_acl();
        let (context, request) = (&run.cluster.context, fetch_request());
        let is_served = run
            .simulation()
            .block_on(link.call(context, &request))
            .is_ok();
        let address = run.cluster.host(NodeId(2)).address(PORT);
        let dial = Link::dial_at(context, address, NAMES_VERSION_MAX);
        Ok(!is_served && run.simulation().block_on(dial).is_err())
    })
}

#[test]
fn the_first_acl_waits_until_every_running_node_has_decided_on_an_authorizer() -> Checked {
    check(Mutant::FirstAclStopsNodes, || {
        let run = Run::with_one_authorizer()?;
        let is_refused = run.try_acl() == ErrorCode::InvalidRequest.code();
        assert_eq!(
            run.restart_with_lines(2, &["authorizer.class.name="])?,
            None
        );
        run.heal()?;
        assert_eq!(run.try_acl(), 0);
        Ok(is_refused)
    })
}

#[test]
fn a_running_node_without_an_authorizer_reports_a_fault_and_gives_up_its_partitions() -> Checked {
    check(Mutant::LeadsWithoutAuthorizer, || {
        let run = Run::with_one_authorizer()?;
        run.add_acl();
        let shards = run.cluster.node(NodeId(1)).shards().unwrap();
        let faults = shards[0].node_faults();
        assert!(
            faults
                .iter()
                .any(|it| (it.node_id, &*it.cause) == (2, "no_authorizer")),
            "{faults:?}"
        );
        let is_fenced = shards[0].image().broker(NodeId(2)).unwrap().is_fenced;
        Ok(is_fenced && run.leader(1) == Some(NodeId(1)))
    })
}

#[test]
fn a_node_that_has_lost_its_sasl_lines_does_not_join_a_secured_cluster() -> Checked {
    check(Mutant::JoinsUnprotected, || {
        let run = Run::pair()?;
        for node in [1, 2] {
            run.restart_with_listeners(node, &[("SASL_PLAINTEXT", PORT)])?;
        }
        let failure = run.restart_with_lines(2, &[])?;
        Ok(failure.is_some_and(|it| it.contains("TLS or SASL")))
    })
}

#[test]
fn a_waiting_fetch_gets_no_record_that_was_written_after_its_password_has_gone() -> Checked {
    let is_cut_off = |password| -> Checked<bool> {
        let run = Run::pair()?;
        for node in [1, 2] {
            run.restart_with_listeners(
                node,
                &[("PLAINTEXT", PORT), ("SASL_PLAINTEXT", LOGIN_PORT)],
            )?;
        }
        run.create(TOPIC, &[2])?;
        run.set_password(Some("first"));
        let credentials = Credentials::Scram {
            hash: Hash::Sha256,
            user: "alice".to_owned(),
            password: Secret::new("first"),
        };
        let (context, host) = (&run.cluster.context, run.cluster.host(NodeId(2)));
        let mut link = run.simulation().block_on(async {
            let dial = Link::dial_at(context, host.address(LOGIN_PORT), NAMES_VERSION_MAX);
            let mut link = dial.await.unwrap();
            assert_eq!(
                Box::pin(log_in(context, &mut link, &credentials)).await,
                Some(true)
            );
            link
        });
        link.set_request_timeout(Run::PATIENCE);
        run.send(&mut link, &fetch_request());
        run.set_password(password);
        Ok(!run.leaks_to(&mut link))
    };
    assert!(
        !is_cut_off(Some("first"))?,
        "the same credential must keep its session"
    );
    check(Mutant::SessionOutlivesUser, || is_cut_off(None))?;
    check(Mutant::SessionOutlivesPassword, || {
        is_cut_off(Some("second"))
    })?;
    check(Mutant::SessionsEndLate, || is_cut_off(None))
}

#[test]
fn a_new_node_needs_the_authorizer_of_the_others_before_the_first_acl() -> Checked {
    check(Mutant::JoinsUnprotected, || {
        let rng = Rng::new(1);
        let cluster = Cluster::with_seed(1, 2, &rng);
        cluster.use_latest_version();
        let cluster = Rc::new(cluster);
        let run = Run { cluster, rng };
        assert_eq!(run.start_with_lines(1, &AUTHORIZER), None);
        let failure = run.start_with_lines(2, &[]);
        Ok(failure.is_some_and(|it| it.contains("node 1 of the cluster has an authorizer")))
    })
}

#[test]
fn a_node_that_was_first_stops_serving_if_the_next_one_has_an_authorizer() -> Checked {
    check(Mutant::FounderStaysUnprotected, || {
        let rng = Rng::new(1);
        let cluster = Rc::new(Cluster::with_seed(1, 2, &rng));
        cluster.use_latest_version();
        let run = Run { cluster, rng };
        assert_eq!(run.start_with_lines(1, &[]), None);
        assert_eq!(run.start_with_lines(2, &AUTHORIZER), None);
        run.simulation().run_for(Duration::from_secs(1));
        let address = run.cluster.host(NodeId(1)).address(PORT);
        let dial = Link::dial_at(&run.cluster.context, address, NAMES_VERSION_MAX);
        let is_closed = run.simulation().block_on(dial).is_err();
        let failure = run.restart_with_lines(1, &[])?;
        assert!(failure.is_some_and(|it| it.contains("other nodes have an authorizer")));
        assert_eq!(run.start_with_lines(1, &AUTHORIZER), None);
        run.heal()?;
        Ok(is_closed)
    })
}

#[test]
fn a_topic_survives_if_any_node_disables_deletions() -> Checked {
    // Node 2 has the line, and node 1 is the controller.
    let survives = |asked, of_controller: &[&str]| -> Checked<bool> {
        let run = Run::pair()?;
        for (node, lines) in [(1, of_controller), (2, &["delete.topic.enable=false"][..])] {
            assert_eq!(run.restart_with_lines(node, lines)?, None);
            run.heal()?;
        }
        run.create(TOPIC, &[1])?;
        let request = delete_topics::Request {
            topic_names: Vec::new(),
            topics: vec![delete_topics::Topic {
                name: Some(TOPIC.to_owned()),
                ..Default::default()
            }],
            timeout_ms: 5_000,
        };
        let code = run.call(asked, &request).responses[0].error_code;
        Ok(code == ErrorCode::TopicDeletionDisabled.code() && run.leader(1).is_some())
    };
    check(Mutant::OwnFileDeletesTopics, || survives(1, &[]))?;
    check(Mutant::DisabledDeletionForwarded, || {
        survives(2, &["delete.topic.enable=true"])
    })
}
