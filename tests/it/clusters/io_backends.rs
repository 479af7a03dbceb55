//! A cluster whose nodes use different I/O backends.

use runtime::testing::has_io_uring;

use crate::support::nodes::Nodes;

#[test]
fn a_cluster_can_mix_the_backends_and_switch_node_by_node() {
    if !has_io_uring() {
        return;
    }
    let on = |backend: &str| [format!("io.backend={backend}")];
    let mut nodes = Nodes::reserve("mixed-cluster", 3);
    for (id, backend) in [(1, "uring"), (2, "threads"), (3, "threads")] {
        nodes.spawn(id, &on(backend));
    }
    for id in 1..=3 {
        nodes.await_log(id, " ready");
    }
    nodes.await_health();
    nodes.run_ok("topic create mixed --partitions 1 --replication 3", b"");
    let mut written = String::new();
    for (id, backend) in [(1, "threads"), (2, "uring"), (3, "uring")] {
        let line = format!("before node {id} switches\n");
        nodes.run_ok("produce mixed", line.as_bytes());
        written.push_str(&line);
        nodes.stop(id);
        let read = nodes.run_ok("consume mixed --offset beginning --exit", b"");
        assert_eq!(read, written);
        nodes.spawn(id, &on(backend));
        nodes.await_log(id, " ready");
        nodes.await_health();
    }
}
