//! `riverrun salvage` returns the records of a node whose journal is damaged.

use std::fs;
use std::process::Output;

use crate::support::nodes::Nodes;
use crate::support::riverrun;

const RECORD: &str = r#"{"key":"k","value_base64":"/wA=","headers":[{"key":"h","value":"x"}]}"#;

fn salvage(nodes: &Nodes, args: &str) -> Output {
    let mut command = riverrun("salvage");
    command.arg(nodes.data(1));
    command.args(args.split_whitespace()).output().unwrap()
}

#[test]
fn salvaged_records_can_be_produced_again() {
    let mut nodes = Nodes::start("salvage", 1);
    nodes.run_ok("topic create t copy -p 1 -r 1", b"");
    nodes.run_ok("produce t", b"first\nsecond\n");
    nodes.run_ok("produce t -f json -z zstd", RECORD.as_bytes());
    nodes.run_ok("produce t", b"fourth\nfifth\n");
    nodes.kill(1);
    // No journal can be replayed without this file.
    let ends = nodes.data(1).join("ends");
    let intact = fs::read(&ends).unwrap();
    fs::write(&ends, "damaged").unwrap();

    let list = String::from_utf8(salvage(&nodes, "").stdout).unwrap();
    let line = list.lines().find(|it| it.ends_with("end offset 5"));
    assert!(
        line.expect(&list).contains(": topic t partition 0 ("),
        "{list}"
    );
    let log = line.expect(&list).split([' ', ':']).nth(1).unwrap();
    let saved = salvage(&nodes, &format!("{log} --from 1 --to 3"));
    assert!(saved.status.success(), "{saved:?}");
    assert!(
        saved
            .stdout
            .starts_with(br#"{"topic":"t","partition":0,"offset":1,"#)
    );
    assert_eq!(salvage(&nodes, "999999").status.code(), Some(1));

    let aside = nodes.data(1).join("aside");
    fs::create_dir(&aside).unwrap();
    fs::rename(nodes.data(1).join("metadata"), aside.join("metadata")).unwrap();
    let nameless = salvage(&nodes, "");
    let hint = String::from_utf8_lossy(&nameless.stderr);
    assert!(
        nameless.status.success() && hint.contains("use --metadata"),
        "{nameless:?}"
    );
    let named = salvage(&nodes, &format!("--metadata {}", aside.display()));
    assert_eq!(named.stdout, list.as_bytes());
    assert_eq!(
        salvage(&nodes, "--metadata /nowhere").status.code(),
        Some(1)
    );
    fs::rename(aside.join("metadata"), nodes.data(1).join("metadata")).unwrap();
    fs::remove_dir(aside).unwrap();

    fs::write(&ends, intact).unwrap();
    nodes.start_all();
    nodes.run_ok("produce copy -f json", &saved.stdout);
    let read = |args| nodes.run_ok(&format!("consume {args} -e -f %T,%k,%v{{hex}},%h\\n"), b"");
    assert_eq!(read("copy").lines().count(), 3);
    assert_eq!(read("copy"), read("t -o 1:4"));
}
