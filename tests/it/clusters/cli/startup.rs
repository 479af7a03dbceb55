//! `riverrun dev` as the broker of a test, with one node and with several.

use std::path::Path;

use serde_json::Value;

use crate::support::cli::export;
use crate::support::{Node, Scratch};

#[test]
fn dev_reports_when_its_topics_exist_and_ends_with_its_parent() {
    for options in ["", "--secure", "--nodes 2"] {
        let scratch = Scratch::new("dev-parent");
        let mut parent = Node::ephemeral(scratch.path())
            .cores(1)
            .args(&["--apply", "tests/fixtures/kafka.toml"])
            .args(&options.split_whitespace().collect::<Vec<_>>())
            .under(&["sh", "-c", "\"$0\" \"$@\" & wait"])
            .spawn();
        let ready: Value = serde_json::from_str(&parent.output().await_next()).unwrap();
        let file = export(
            ready["bootstrap"].as_str().unwrap(),
            ready["command_config"].as_str(),
        );
        let had_data = Path::new(ready["data"].as_str().unwrap()).is_dir();
        parent.signal("-KILL");
        parent.await_exit();
        // The pipe closes when the last process has ended.
        assert_eq!(parent.output().await_end(), [""; 0]);
        assert!(had_data && scratch.path().read_dir().unwrap().next().is_none());
        assert!(file.contains("\"orders\"\npartitions = 6"), "{file}");
        assert_eq!(file.contains("User:billing"), options == "--secure");
    }
}
