//! Ctrl-C stops all child processes and leaves no temporary files.

use std::fs;
use std::process::{Command, Stdio};

use crate::support::Fixture;

/// Interrupts a comparison while one of its children is running. The child first writes its PID to
/// a FIFO.
fn interrupted_in(name: &str, config: &str) {
    let fixture = Fixture::new(name);
    let pipe = fixture.dir.join("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let wait = format!("echo $$ > '{}'; exec sleep 600", pipe.display());
    fixture.write("perf.toml", &config.replace("WAIT", &wait));
    let mut command = fixture.command("compare");
    command.args(["--base", "HEAD", "--head", "HEAD"]);
    let comparison = command.stderr(Stdio::piped()).spawn().unwrap();
    // Blocks until the child has started.
    let started = fs::read_to_string(&pipe).unwrap();
    let started = started.trim().to_owned();
    let id = comparison.id().to_string();
    assert!(
        Command::new("sh")
            .args(["-c", "kill -INT $0", &id])
            .status()
            .unwrap()
            .success()
    );
    let output = comparison.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    assert!(!fs::exists(format!("/proc/{started}")).unwrap());
    let runs = fixture.repository().join("target/perf/runs");
    assert_eq!(fs::read_dir(runs).unwrap().count(), 0);
    assert_eq!(fixture.git(["worktree", "list"]).lines().count(), 1);
    assert_eq!(fixture.git(["status", "--porcelain"]), " M perf.toml\n");
}

#[test]
fn an_interrupt_stops_a_build() {
    let config = "[build.all]\ncommand = [\"sh\", \"-c\", \"WAIT\"]\nkeep = [\"cost\"]\n\
                  [count.work]\nrun = [\"true\"]\n";
    interrupted_in("build", config);
}

#[test]
fn an_interrupt_stops_a_broker() {
    let config = "[build.all]\ncommand = [\"true\"]\nkeep = [\"cost\"]\n\
                  [load.work]\nstart = [\"sh\", \"-c\", \"WAIT\"]\nload = []\n";
    interrupted_in("broker", config);
}
