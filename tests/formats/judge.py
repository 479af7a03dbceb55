"""Plants regressions, exports the results, and asks other projects' tools to find them. See `run`.

Arguments: a scratch folder, a node's address and process ID, and HdrHistogram's jar.
"""

import json
import os
import signal
import subprocess
import sys
import time
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import jsonschema

HERE = Path(__file__).resolve().parent
LOAD = "riverrun-bench run latency --slip-max 1m --json"

# Each history has a regression, and later an improvement that must not be taken for one.
# Otava splits a series at one point first, so it would find neither if the three levels were equally long.
FACTORS = [1] * 8 + [3] * 10 + [1] * 4
PLANTED = FACTORS.index(3)

WARM_UP_S = 5
PAUSE_S = 3
# The time that a busy machine may need to deliver the responses after a pause.
SLACK_S = 1

SCENARIOS = """
build.work = { command = ["cc", "-static", "-o", "work", "work.c"], keep = ["work"], inputs = [["cc", "-v"]] }
count.loop.run = ["{binary}"]
"""


def call(command: str, *more: str, code: int = 0) -> str:
    done = subprocess.run([*command.split(), *more], capture_output=True, text=True, timeout=600)
    assert done.returncode == code, done
    return done.stdout


def check_otava(config: str, test: str, metric: str, commit: str, seconds: int) -> None:
    """Checks that the only large regression of a metric is at this commit and time."""
    analyze = f"otava analyze {test} --config-file {config} --magnitude 0.5 --output"
    points = json.loads(call(analyze, "json"))[test]
    points = [it for it in points if any(change["metric"] == metric for change in it["changes"])]
    assert len(points) == 2, points
    assert (points[0]["attributes"]["commit"], points[0]["time"]) == (commit, seconds), points
    _, *lines = call(analyze, "regressions_only", "--metrics", metric).splitlines()
    date = datetime.fromtimestamp(seconds, timezone.utc).strftime("%Y-%m-%d %H:%M:%S")
    assert len(lines) == 2 and lines[0].startswith(date), lines
    print(f"Otava finds the regression at {commit}, {date}: {' '.join(lines[1].split())}")


def check_bench_history(address: str) -> None:
    """Plants a tripled latency by lingering. Some of the runs have too few records for a p99."""
    times = []
    for night, factor in enumerate(FACTORS):
        load = f"--rate {80 if night % 4 == 0 else 120} --linger-ms {160 * factor} --batch-size 64KiB --partitions 1"
        files = f"--otava history.json --commit night-{night}"
        times.append(json.loads(call(f"{LOAD} -b {address} --warm-up 0 --duration 1 {load} {files}"))["at_ms"] // 1000)
    first = json.loads(Path("history.json").read_text())[0]
    assert any(it["value"] is None for it in first["metrics"]), first
    Path("otava.yaml").write_text("tests: { nightly: { type: json, file: history.json } }")
    check_otava("otava.yaml", "nightly", "latency: latency_p50_us (inverse)", f"night-{PLANTED}", times[PLANTED])


def check_perf_history() -> None:
    """Plants three times the instructions in a repository."""
    call("git init --quiet project")
    Path("project/perf.toml").write_text(SCENARIOS)
    reports = {}
    for index, factor in enumerate(FACTORS):
        turns = 100_000 * factor + index % 3
        Path("project/work.c").write_text(f"int main(void) {{ for (volatile int i = 0; i < {turns}; i++); }}")
        call("git -C project add .")
        call(f"git -C project -c user.name=test -c user.email=test@riverrun.invalid commit --message {index}")
        if index > 0:
            reports[index] = json.loads(compare("json --append results.jsonl", code=int(index == PLANTED)))
    call("riverrun-perf history results.jsonl --otava exported")
    bad = reports[PLANTED]
    check_otava("exported/otava.yaml", "loop.instructions", "instructions", bad["head"]["commit"][:12], bad["time"])


def compare(options: str, code: int = 0) -> str:
    command = "riverrun-perf compare --repo project --cache cache --base HEAD~1 --head HEAD --pairs 1 --format"
    return call(f"{command} {options}", code=code)


def check_histogram_log(address: str, node: int, jar: str) -> None:
    """Plants a pause by stopping the node."""
    command = f"{LOAD} run.json -b {address} --rate 200 --warm-up {WARM_UP_S} --duration 12 --hlog run.hlog"
    with subprocess.Popen(command.split(), stdout=subprocess.DEVNULL) as run:
        log = Path("run.hlog")
        while not (log.exists() and log.stat().st_size):
            assert run.poll() is None, "the run ended without an interval"
            time.sleep(0.1)
        os.kill(node, signal.SIGSTOP)
        stopped = time.time()
        try:
            time.sleep(PAUSE_S)
        finally:
            resumed = time.time()
            os.kill(node, signal.SIGCONT)
    assert run.returncode == 0, run
    result = json.loads(Path("run.json").read_text())
    intervals = [json.loads(it) for it in call("java -cp", jar, str(HERE / "Intervals.java"), "run.hlog").splitlines()]
    for tag, field in (("", "latency"), ("end-to-end", "end_to_end")):
        own = [it for it in intervals if it["tag"] == tag]
        assert sum(it["count"] for it in own) == result[field]["count"], own
        worst = max(own, key=lambda it: it["max_ns"])
        assert abs(worst["max_ns"] / 1e3 / result[field]["max_us"] - 1) < 0.01, worst
        assert abs(worst["max_ns"] / 1e9 - (resumed - stopped)) < SLACK_S, (stopped, resumed, own)
        start, end = (worst[it] / 1e3 - resumed for it in ("start_ms", "end_ms"))
        assert start < SLACK_S and end > -0.01, (start, end)
        print(f"HdrHistogram finds the pause in {field}, in the interval {start:+.2f} to {end:+.2f} s from its end")


def check_bencher() -> None:
    """Checks a good run, a collapse, a violation and a comparison, each in both versions."""
    good = json.loads(Path("run.json").read_text())
    texts = [(compare("bencher"), compare("bencher-v1"))]
    for change in ({}, {"unanswered_records": 7}, {"failure": "VIOLATION: " + "1 lost; " * 200}):
        Path("saved.json").write_text(json.dumps(good | change))
        call("riverrun-bench report saved.json --bencher v0.json --bencher-v1 v1.json", code=int(bool(change)))
        texts.append((Path("v0.json").read_text(), Path("v1.json").read_text()))
    for text, text_v1 in texts:
        benchmarks = json.loads(text)
        check_benchmarks(benchmarks)
        assert json.loads(text_v1) == {name: [{"measures": it}] for name, it in benchmarks.items()}, text_v1
    for version, files in enumerate(zip(*texts)):
        schema = Path(os.environ["BENCHER_SCHEMAS"], f"v{version}", "bmf.json")
        if not schema.exists():
            print(f"SKIPPED: Bencher's rules hold, but its schema is missing at {schema}")
            continue
        for text in files:
            jsonschema.validate(json.loads(text), json.loads(schema.read_text()))
        print(f"Bencher's schema for version {version} accepts {len(files)} files")


def check_benchmarks(benchmarks: dict[str, Any]) -> None:
    """Checks the structure and limits in Bencher's manual, and that there is something to track."""
    assert benchmarks
    for name, measures in benchmarks.items():
        assert 0 < len(name.encode()) <= 1024 and measures, name
        for measure, metric in measures.items():
            assert 0 < len(measure) <= 64 and metric["value"] >= 0, measures
            assert all(type(it) in (int, float) for it in metric.values()), measures


def main() -> None:
    scratch, address, node, jar = sys.argv[1:]
    os.chdir(scratch)
    check_histogram_log(address, int(node), jar)
    check_bench_history(address)
    check_perf_history()
    check_bencher()


if __name__ == "__main__":
    main()
