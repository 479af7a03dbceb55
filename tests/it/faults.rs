//! Errors for an unusable partition name the file and the cause, and other partitions keep working.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, Instant};

use crate::support::admin::get;
use crate::support::process::{output_with_input, under};
use crate::support::wait::wait_for_quick;
use crate::support::{Node, Scratch, riverrun, such_that, wait_for};

const INPUT: &[u8] = b"record\n";

/// Returns the wrapper that takes away root's ability to bypass file permissions.
fn unprivileged() -> &'static [&'static str] {
    if std::fs::metadata("/proc/self").unwrap().uid() == 0 {
        &["setpriv", "--bounding-set", "-all"]
    } else {
        &[]
    }
}

fn cli(broker: &Node, args: &str) -> Output {
    output_with_input(riverrun(args).args(["-b", &broker.bootstrap()]), INPUT)
}

fn output_text(output: &Output) -> String {
    let bytes = [&output.stdout[..], &output.stderr].concat();
    String::from_utf8(bytes).unwrap()
}

/// Creates a data directory with one partition per topic, and returns their paths in the same
/// order.
fn partitions(data: &Path, topics: &[&str]) -> Vec<PathBuf> {
    let broker = Node::dev(data).start();
    for topic in topics {
        let output = cli(&broker, &format!("produce {topic}"));
        assert!(output.status.success(), "{}", output_text(&output));
    }
    assert!(broker.terminate().0.success());
    let logs = std::fs::read_dir(data.join("logs")).unwrap();
    let mut logs: Vec<PathBuf> = logs.map(|entry| entry.unwrap().path()).collect();
    // The last part of a directory name increases with each new log.
    let number = |path: &PathBuf| {
        let name = path.to_str().unwrap();
        name.rsplit('-').next().unwrap().parse::<u64>().unwrap()
    };
    logs.sort_by_key(number);
    assert_eq!(logs.len(), topics.len());
    logs
}

fn set_mode(path: &Path, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

/// Polls `/healthz` until it fails, and returns the response body.
fn problems(broker: &Node) -> String {
    let health = || such_that(get(broker.admin(), "/healthz"), |it| it.0 == 503);
    wait_for("a failing health check", health).1
}

#[test]
fn a_permission_error_is_reported_and_affects_only_its_partition() {
    let scratch = Scratch::new("denied");
    let logs = partitions(scratch.path(), &["t", "u"]);
    let denied = logs[0].to_str().unwrap();
    set_mode(&logs[0], 0o000);

    let doctor = under(unprivileged(), riverrun("doctor --data"))
        .arg(scratch.path())
        .output()
        .unwrap();
    assert_eq!(doctor.status.code(), Some(1));
    assert!(
        output_text(&doctor).contains(denied),
        "{}",
        output_text(&doctor)
    );

    let broker = Node::dev(scratch.path())
        .admin()
        .under(unprivileged())
        .start();
    let health = problems(&broker);
    assert_eq!(health.lines().count(), 1, "{health}");
    for want in ["t partition 0: ", denied, "Permission denied"] {
        assert!(health.contains(want), "{want} in {health}");
    }
    let (status, ready) = get(broker.admin(), "/readyz");
    assert_eq!((status, ready), (200, format!("ready\n{health}")));
    for command in [
        "consume t --exit",
        "consume t",
        "produce t",
        "cluster health",
    ] {
        wait_for_quick(
            &format!("{command} to fail"),
            Duration::from_secs(15),
            || {
                let started = Instant::now();
                let output = cli(&broker, command);
                let text = output_text(&output);
                assert_eq!(output.status.code(), Some(1), "{command}: {text}");
                for want in [denied, "Permission denied"] {
                    assert!(text.contains(want), "{command}: {text}");
                }
                started.elapsed()
            },
        );
    }
    assert!(cli(&broker, "produce u").status.success());
    assert!(cli(&broker, "consume u --exit").status.success());
    assert!(broker.terminate().0.success());

    set_mode(&logs[0], 0o755);
    let broker = Node::dev(scratch.path()).start();
    let output = cli(&broker, "consume t --exit");
    assert_eq!(output.stdout, INPUT);
}

#[test]
fn corruption_fails_a_consumer_with_the_file_and_position() {
    let scratch = Scratch::new("damaged");
    let logs = partitions(scratch.path(), &["t"]);
    let segment = logs[0].join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    // Just after the header of the first batch (docs/formats/record_batch.md).
    bytes[65] ^= 0xff;
    std::fs::write(&segment, bytes).unwrap();

    let broker = Node::dev(scratch.path()).admin().start();
    let output = cli(&broker, "consume t --exit");
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    let want = format!("{} is damaged at byte 0", segment.display());
    assert!(text.contains(&want), "{want} in {text}");
    assert!(problems(&broker).contains(&want));
    let health = cli(&broker, "cluster health");
    assert!(
        output_text(&health).contains(&want),
        "{}",
        output_text(&health)
    );
}
