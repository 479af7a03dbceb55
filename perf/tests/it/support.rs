//! A test repository whose cost is the number in its file `cost`, and stubs for the external
//! programs.

use std::ffi::OsStr;
use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};

/// The environment variable that makes the test binary act as a broker.
const PORT: &str = "STAND_IN_PORT";

/// A stub for riverrun-bench. It reports the cost from the file named in the broker's environment.
/// If that file holds a JSON object instead, it prints that, and fails if it has the key `fails`.
const GENERATOR: &str = r#"#!/bin/sh
while [ $# -gt 0 ]; do
    if [ "$1" = --pid ]; then pid=$2; fi
    shift
done
file=$(tr '\0' '\n' < "/proc/$pid/environ" | sed -n 's/^COST_FILE=//p')
cost=$(cat "$file")
case $cost in
*'"fails"'*) echo "$cost"; exit 1 ;;
'{'*) echo "$cost"; exit ;;
esac
printf '{"broker":{"cpu_s":2,"cpu_s_per_gib":%s},"latency":{"p50_us":100}}\n' "$cost"
"#;

/// A stub for valgrind. Each word of the program's output is the instruction count of one process,
/// and `killed` is a process that leaves an empty profile.
const VALGRIND: &str = r#"#!/bin/sh
for argument; do
    shift
    case $argument in
    --callgrind-out-file=*) out=${argument#*=} ;;
    --trace-children=yes) children=yes ;;
    --) break ;;
    esac
done
counts=$("$@") || exit
for count in $counts; do
    pid=$((${pid:-0} + 1))
    file=$(echo "$out" | sed "s/%p/$pid/")
    : > "$file"
    [ "$count" = killed ] || printf 'fn=(1) work\n1 %s\ntotals: %s\n' "$count" "$count" > "$file"
    [ "$children" ] || break
done
"#;

/// Returns the result of a correct run in a closed loop, with the values at these pointers replaced.
pub(crate) fn result(changes: &[(&str, Value)]) -> Value {
    let mut result = json!({
        "verification": {"checked": 1000, "lost": 0, "repeated": 0, "reordered": 0, "changed": 0},
        "valid": true,
        "broker": {"cpu_s": 2, "cpu_s_per_gib": 4},
        "records_per_second": 500,
        "latency_since": "sent",
        "latency": {"count": 1000, "p50_us": 100, "p99_us": 1000},
    });
    for (pointer, value) in changes {
        match result.pointer_mut(pointer) {
            Some(old) => old.clone_from(value),
            None => result[&pointer[1..]] = value.clone(),
        }
    }
    result
}

/// A repository and the stub programs. They are removed on drop unless the test failed.
pub(crate) struct Fixture {
    pub(crate) dir: PathBuf,
}

impl Fixture {
    /// Creates a repository whose first commit costs 100.
    pub(crate) fn new(name: &str) -> Self {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("perf {name}"));
        if dir.exists() {
            fs::remove_dir_all(&dir).unwrap();
        }
        let fixture = Self { dir };
        fs::create_dir_all(fixture.repository()).unwrap();
        fs::create_dir_all(fixture.dir.join("bin")).unwrap();
        fixture.program("generator", GENERATOR);
        fixture.program("valgrind", VALGRIND);
        fixture.git(["init", "--quiet", "--initial-branch=main"]);
        fixture.write("perf.toml", &Self::config());
        fixture.commit("100");
        fixture
    }

    /// Creates a repository in whose last two commits the generator prints these results.
    pub(crate) fn with_results(name: &str, base: &Value, head: &Value) -> Self {
        let fixture = Self::new(name);
        fixture.commit(&base.to_string());
        fixture.commit(&head.to_string());
        fixture
    }

    /// Compares the last two commits in the load scenario.
    pub(crate) fn gate(&self, more: &[&str]) -> Outcome {
        self.compare(
            "HEAD~1",
            "HEAD",
            &[&["--scenarios", "produce"], more].concat(),
        )
    }

    /// Returns a scenario file with one scenario of each kind.
    pub(crate) fn config() -> String {
        let broker = std::env::current_exe().unwrap();
        let broker = broker.to_str().unwrap();
        format!(
            r#"
[build.all]
command = ["cp", "cost", "kept"]
keep = ["kept", "work.sh"]

[load.produce]
start = ["{broker}", "--exact", "support::a_broker_for_the_other_tests", "--nocapture"]
environment = {{ {PORT} = "{{port}}", COST_FILE = "{{build}}/kept" }}
load = ["produce"]

[count.work]
run = ["sh", "{{build}}/work.sh", "{{binary}}"]
"#
        )
    }

    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.join("the repository")
    }

    /// Writes a file in the repository.
    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.repository().join(file), text).unwrap();
    }

    /// Sets the cost and commits all files.
    pub(crate) fn commit(&self, cost: &str) {
        self.write("cost", cost);
        self.write("work.sh", "cat \"$1\"");
        self.git(["add", "--all"]);
        let identity = ["-c", "user.name=test", "-c", "user.email=test@localhost"];
        let message = format!("cost {cost}");
        let commit = ["commit", "--quiet", "--allow-empty", "--message", &message];
        self.git(identity.into_iter().chain(commit));
    }

    pub(crate) fn git<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> String {
        let mut git = Command::new("git");
        let output = git.current_dir(self.repository()).args(arguments).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Writes a stub program.
    pub(crate) fn program(&self, name: &str, text: &str) {
        let path = self.dir.join("bin").join(name);
        let source = self.dir.join("stub");
        fs::write(&source, text).unwrap();
        // A file that is open for writing cannot be executed, and a process that another test is
        // starting may hold a copy of any descriptor of this one.
        let installed = Command::new("install").arg(source).arg(path).status();
        assert!(installed.unwrap().success());
    }

    /// Returns a search path that starts with the stubs.
    pub(crate) fn path(&self) -> String {
        let rest = std::env::var("PATH").unwrap();
        format!("{}/bin:{rest}", self.dir.display())
    }

    /// Returns a `riverrun-perf` command that finds the stub for valgrind.
    fn perf(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_riverrun-perf"));
        command
            .env("PATH", self.path())
            .env("XDG_CACHE_HOME", &self.dir)
            .env_remove("CARGO_TARGET_DIR");
        command
    }

    /// Runs `riverrun-perf` in the repository with exactly these arguments.
    pub(crate) fn run(&self, arguments: &[&str]) -> Outcome {
        let mut command = self.perf();
        command.current_dir(self.repository()).args(arguments);
        Outcome::of(&command.output().unwrap())
    }

    /// Returns a `riverrun-perf` command that uses the stubs.
    pub(crate) fn command(&self, subcommand: &str) -> Command {
        let mut command = self.perf();
        command
            .arg(subcommand)
            .arg("--repo")
            .arg(self.repository())
            .arg("--generator")
            .arg(self.dir.join("bin/generator"));
        command
    }

    /// Runs `compare` with the additional arguments `more`.
    pub(crate) fn compare(&self, base: &str, head: &str, more: &[&str]) -> Outcome {
        let mut command = self.command("compare");
        command.args(["--base", base, "--head", head]).args(more);
        Outcome::of(&command.output().unwrap())
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            fs::remove_dir_all(&self.dir).unwrap();
        }
    }
}

/// The exit code and output of one invocation.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Outcome {
    pub(crate) fn of(output: &Output) -> Self {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        Self {
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    /// Returns the exit code and the first line of the report.
    pub(crate) fn summary(&self) -> (i32, &str) {
        let first = self.stdout.lines().next();
        (self.code.unwrap(), first.unwrap_or(&self.stderr))
    }

    /// Parses the JSON output and returns its single scenario.
    pub(crate) fn scenario(&self) -> Value {
        let result: Value = serde_json::from_str(&self.stdout).unwrap();
        let scenarios = result["scenarios"].as_array().unwrap();
        assert_eq!(scenarios.len(), 1, "{self:?}");
        scenarios[0].clone()
    }
}

/// The stub broker. When `riverrun-perf` runs this test with a port, it accepts connections until
/// it is killed.
#[test]
fn a_broker_for_the_other_tests() {
    let Ok(port) = std::env::var(PORT) else {
        return;
    };
    let listener = TcpListener::bind(("127.0.0.1", port.parse().unwrap())).unwrap();
    for connection in listener.incoming() {
        connection.unwrap().read_to_end(&mut Vec::new()).unwrap();
    }
}
