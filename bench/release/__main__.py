"""Measures a release's figures against Apache Kafka, and makes their tables and charts from the raw results.

  bench/versus-kafka release riverrun-VERSION-x86_64-linux-gnu.tar.gz --commit REV
  bench/versus-kafka release            prints the tables of the saved results
  bench/versus-kafka release --write    puts them into README.md and docs/, and the raw results into bench/results/

A measurement needs a quiet machine, root, Java 25, Maven, OpenSSL, 30 GiB of disk and about an hour. It saves each
load when it ends, and the same command continues with the missing ones. The exit code is 3 if a load has a doubt, such
as a late generator, which the tables state too. docs/fair-benchmark.md has the method.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from itertools import groupby
from pathlib import Path

from published.setup import TARGET, describe, exit_on_signals, positive, unpack
from rows.processes import ROOT, TOOLS, run, succeeds

from . import report
from .loads import LOADS
from .measure import KAFKA_SETTINGS, brokers, kernel_threads
from .raw import Raw


def resume(options: argparse.Namespace) -> Raw:
    run("bash", "-c", "tools=$1; . .ci/kafka; fetch_kafka >&2", "kafka", TOOLS, cwd=ROOT)
    version = next(Path(ROOT, TOOLS, "kafka/libs").glob("kafka-server-[0-9]*.jar")).stem.rsplit("-", 1)[1]
    setup = describe(options.riverrun, options.commit, options.data) | {
        "kafka": f"Kafka {version} on Java {run('java', '--version').split()[1]}",
        "kafka_settings": list(KAFKA_SETTINGS),
        "build": options.description or "the package of `packaging/build`",
        **{it: getattr(options, it) for it in ("pairs", "seconds", "normal_priority")},
    }
    raw = Raw.read(options.results) if options.results.exists() else Raw(setup)
    if changed := [it for it in setup if setup[it] != raw.setup.get(it)]:
        sys.exit(f"versus-kafka: {options.results} differs in {', '.join(changed)}; remove it, or use other --results")
    return raw


def measure(options: argparse.Namespace) -> None:
    if not any(kernel_threads().values()):
        sys.exit("versus-kafka: /proc does not show the CPU time of the kernel's threads; run outside a container")
    if not options.normal_priority and not succeeds("chrt", "--fifo", 1, "true"):
        sys.exit("versus-kafka: real-time priority is not permitted; run as root, or use --normal-priority")
    for directory in (options.data, options.results.parent):
        directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="versus-kafka.", dir=options.data) as scratch:
        programs = unpack(options.build, Path(scratch))
        options.riverrun, options.bench = programs / "riverrun", programs / "riverrun-bench"
        raw = resume(options)
        due = options.loads or [it for it in LOADS if it not in raw.loads or raw.loads[it].load != LOADS[it]]
        for shape, names in groupby(due, lambda it: (LOADS[it].nodes, LOADS[it].has_tls)):
            with brokers(options, *shape) as both:
                for name in names:
                    print(f"{time.strftime('%T')} {name}", file=sys.stderr)
                    raw.loads[name] = both.measure(LOADS[name])
                    raw.loads = {it: raw.loads[it] for it in LOADS if it in raw.loads}
                    raw.write(options.results)


def main() -> None:
    parser = argparse.ArgumentParser(
        "bench/versus-kafka release", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("build", nargs="?", type=Path, help="an archive of packaging/build, or a directory with the programs")
    add("--commit", metavar="REV", help="the commit from which it was built")
    add("--description", metavar="TEXT", help="what the pages call the build; a directory needs one")
    add("--results", type=Path, default=TARGET / "versus-kafka.jsonl", help="default: target/versus-kafka.jsonl")
    add("--data", type=lambda it: Path(it).resolve(), default=TARGET, help="where the brokers write (default: target)")
    add("--loads", nargs="+", choices=LOADS, metavar="LOAD", help="measure these, even if they are saved: %(choices)s")
    add("--pairs", type=positive, default=6, help="runs of each side; an interval needs 6 (default: 6)")
    add("--seconds", type=positive, default=10, help="duration of a run (default: 10)")
    add("--warm-up", type=positive, default=600, help="the most seconds for Kafka's cost to get flat (default: 600)")
    add("--retries", type=int, default=2, help="runs of a load to repeat because the generator was late (default: 2)")
    add("--normal-priority", action="store_true", help="do not give the generator real-time priority at fixed rates")
    add("--write", action="store_true", help="replace the published figures; all loads must be saved")
    options = parser.parse_args()
    if options.build and not options.commit:
        parser.error("a build needs its --commit")
    if options.build and options.build.is_dir() and not options.description:
        parser.error("a directory needs a --description, such as 'a `dist` build'")
    exit_on_signals()
    try:
        if options.build:
            measure(options)
        raw = Raw.read(options.results)
        parts = report.parts(raw)
        print(parts["versus"], parts["checks"], sep="\n\n")
        if options.write:
            report.write(raw, ROOT)
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        sys.exit(f"versus-kafka: {error}")
    if doubtful := [name for name, it in raw.loads.items() if report.doubts(it)]:
        print(f"versus-kafka: there are doubts; repeat with --loads {' '.join(doubtful)}", file=sys.stderr)
        sys.exit(3)


if __name__ == "__main__":
    main()
