"""What the scripts that measure published figures share: the build, the machine and the command line."""

import argparse
import hashlib
import os
import signal
import sys
from pathlib import Path
from typing import Any

from rows.processes import ROOT, run

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


def unpack(build: Path, scratch: Path) -> Path:
    """Returns the directory with the programs."""
    if build.is_dir():
        return build.resolve()
    run("tar", "--extract", "--file", build, "--strip-components=1", "--directory", scratch)
    return scratch.resolve() / "bin"


def describe(riverrun: Path, commit: str, data: Path) -> dict[str, Any]:
    programs = riverrun.read_bytes() + riverrun.with_name("riverrun-bench").read_bytes()
    processor = next(it for it in run("lscpu", env=os.environ | {"LC_ALL": "C"}).splitlines() if "Model name:" in it)
    return {
        "version": run(riverrun, "--version").strip(),
        "commit": run("git", "-C", ROOT, "rev-parse", "--verify", "--short=8", f"{commit}^{{commit}}").strip(),
        "programs": hashlib.sha256(programs).hexdigest(),
        "processor": processor.split(":", 1)[1].strip(),
        "cores": len(os.sched_getaffinity(0)),
        "virtual": "hypervisor" in Path("/proc/cpuinfo").read_text(),
        "file_system": run("df", "--output=fstype", data).split()[-1],
        "kernel": ".".join(os.uname().release.split(".")[:2]),
    }


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def exit_on_signals() -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)


def interrupt(number: int, _: object) -> None:
    # `timeout` sends its signal twice, and the second must not end the wait for the script's cleanup.
    signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + number)
