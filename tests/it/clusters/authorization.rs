//! The ACLs of a cluster, whose brokers forward requests to the controller.

use crate::support::acls::{ALTER, AUTHORIZER, CLUSTER, CREATE, SUPER_USER, TOPIC, grant};
use crate::support::nodes::Nodes;
use crate::support::requests::{creation, metadata};
use crate::support::{Caller, Port};

/// Node 1 is the controller. Only node 2 takes the client for a super user.
#[test]
fn the_controller_judges_a_forwarded_request_by_its_client_and_audits_it() {
    let (mut nodes, port) = (Nodes::reserve("acl-forwarded", 2), Port::reserve());
    let voters = nodes.voters();
    let voters = format!("quorum.voters={}", voters.split(',').next().unwrap());
    let listen = format!("cluster.listen={}", port.address());
    let start = |nodes: &mut Nodes, id, settings: &[&str]| {
        let all = [AUTHORIZER, &voters]
            .into_iter()
            .chain(settings.iter().copied());
        nodes.spawn(id, &all.map(str::to_owned).collect::<Vec<_>>());
        nodes.await_log(id, " ready");
        Caller::new(nodes.client_port(id).address(), "client")
    };
    grant(&mut start(&mut nodes, 1, &[SUPER_USER]), (CLUSTER, ALTER));
    nodes.kill(1);
    start(&mut nodes, 1, &[]);
    let mut caller = start(
        &mut nodes,
        2,
        &[SUPER_USER, "process.roles=broker", &listen],
    );
    let create = |caller: &mut Caller, name| caller.call(&creation(name), 4).topics[0].error_code;
    assert_eq!(create(&mut caller, "a"), TOPIC.1.code());
    grant(&mut caller, (CLUSTER, CREATE));
    assert_eq!(create(&mut caller, "b"), 0);

    let controller = 1;
    let denied = nodes.await_log(controller, "audit: request denied");
    for part in [
        "User:ANONYMOUS",
        "127.0.0.1",
        "CreateTopics",
        "Topic:a",
        "has no ACLs",
    ] {
        assert!(denied.contains(part), "{denied}");
    }
    let created = nodes.await_log(controller, "created topic b");
    assert!(
        created.contains("Allow User:ANONYMOUS from 127.0.0.1 to Create Cluster"),
        "{created}"
    );
}

/// Any of three voters may be the controller, so two of them forward.
#[test]
fn every_voter_applies_the_same_acls_and_the_controller_audits_the_change() {
    let mut nodes = Nodes::reserve("acl-voters", 3);
    let open = [AUTHORIZER, "allow.everyone.if.no.acl.found=true"].map(str::to_owned);
    for id in 1..=3 {
        nodes.spawn(id, &open);
    }
    let mut callers = [1, 2, 3].map(|id| {
        nodes.await_log(id, " ready");
        Caller::new(nodes.client_port(id).address(), "client")
    });
    // The first ACLs of the cluster and the topics close them to all other operations.
    grant(&mut callers[0], (CLUSTER, ALTER));
    nodes.run_ok(
        "acl add --principal other --operation read --topic t --prefixed",
        b"",
    );
    let names = ["t1", "t2", "t3"];
    let create = |caller: &mut Caller, name| caller.call(&creation(name), 4).topics[0].error_code;
    for (caller, name) in callers.iter_mut().zip(names) {
        assert_eq!(create(caller, name), TOPIC.1.code());
    }
    grant(&mut callers[0], (CLUSTER, CREATE));
    for (caller, name) in callers.iter_mut().zip(names) {
        assert_eq!(create(caller, name), 0);
    }
    let controller = callers[0].call(&metadata("t1", false), 12).controller_id;
    let controller = usize::try_from(controller).unwrap();
    let rule = "Allow User:ANONYMOUS from 127.0.0.1 to Create Cluster";
    for (id, name) in (1..).zip(names) {
        let denied = nodes.await_log(controller, &format!("Topic:{name}"));
        assert!(denied.contains("request denied"), "{denied}");
        assert_eq!(denied.contains("forwarded"), id != controller, "{denied}");
    }
    for name in names {
        let created = nodes.await_log(controller, &format!("created topic {name}"));
        assert!(created.contains(rule), "{created}");
    }
}
