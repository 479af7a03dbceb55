//! Tests of `riverrun mirror` that need no source.

use serde_json::{Value, json};

use crate::support::acls::AUTHORIZER;
use crate::support::cli::{Fixture, stderr};
use crate::support::mirror::{Mirror, TOPIC};
use crate::support::{Node, Scratch, equal, such_that, wait_for};

#[test]
fn a_cluster_is_not_mirrored_to_itself() {
    let fixture = Fixture::new("mirror-itself");
    let line = format!("mirror status --source {}", fixture.broker.bootstrap());
    assert!(fixture.run_failing(&line).contains("the same cluster"));
}

#[test]
fn a_forced_promotion_fails_if_it_leaves_out_a_topic() {
    let scratch = Scratch::new("mirror-undescribed");
    let everyone = "allow.everyone.if.no.acl.found=true";
    let broker = Node::dev(scratch.path())
        .set(AUTHORIZER)
        .set(everyone)
        .start();
    Mirror::create(broker.address(), &[]);
    let target = Fixture { scratch, broker };
    target.run_ok(&format!(
        "acl add --principal ANONYMOUS --operation read --topic {TOPIC}"
    ));
    let output = target.run("mirror promote --force --wait 0s");
    assert_eq!(output.status.code(), Some(1));
    let (message, want) = (
        stderr(&output),
        "not complete: the target refused to describe",
    );
    assert!(message.contains(want), "{message}");
}

#[test]
fn a_cluster_is_unhealthy_while_no_copier_keeps_a_mirror_up_to_date() {
    let target = Fixture::new("mirror-stale");
    let mut mirror = Mirror::create(target.broker.address(), &[]);
    let problems = || {
        let output = target.run("cluster health -o json");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["problems"].take()
    };
    let lag =
        || target.json(&format!("topic describe {TOPIC} -o json"))["mirror_lag_seconds"].as_u64();
    mirror.keep_fresh(1);
    wait_for("a lag", || such_that(lag(), |it| *it >= Some(1)));
    wait_for("a stale mirror", || {
        equal(&problems()[0]["kind"], &"mirror_stale")
    });
    // A copier that lags sends zero.
    mirror.keep_fresh(0);
    assert_eq!(problems()[0]["topic"], TOPIC);
    mirror.keep_fresh(i32::MAX);
    assert_eq!(problems(), json!([]));
    mirror.keep_fresh(1);
    mirror.promote();
    wait_for("a healthy cluster", || equal(&problems(), &json!([])));
}
