//! What the audit log records while the quorum is lost.

use crate::support::Caller;
use crate::support::acls::{AUTHORIZER, SUPER_USER};
use crate::support::logins::assert_line;
use crate::support::nodes::Nodes;
use crate::support::requests::creation;

#[test]
fn a_change_that_times_out_has_a_line_because_it_may_still_take_effect() {
    let mut nodes = Nodes::reserve("audit-unknown", 2);
    for id in 1..=2 {
        nodes.spawn(id, &[AUTHORIZER, SUPER_USER].map(str::to_owned));
    }
    for id in 1..=2 {
        nodes.await_log(id, " ready");
    }
    nodes.signal(2, "-STOP");
    let mut request = creation("doubtful");
    request.timeout_ms = 200;
    let mut caller = Caller::new(nodes.client_port(1).address(), "client");
    assert_ne!(caller.call(&request, 4).topics[0].error_code, 0);
    assert_line(
        &nodes,
        1,
        &["may have taken effect", "CreateTopics", "doubtful"],
    );
}
