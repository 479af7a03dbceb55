//! Tests of operator commands on a single node.

use crate::support::{Node, Scratch, riverrun};

#[test]
fn top_shows_each_node() {
    let scratch = Scratch::new("top");
    let broker = Node::dev(scratch.path()).admin().start();
    let output = riverrun("top --once --interval 100ms -b")
        .arg(broker.bootstrap())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let row = text.lines().nth(1).unwrap_or_default();
    assert!(
        row.trim_start().starts_with("1 ") && row.contains("MiB"),
        "{text}"
    );
}
