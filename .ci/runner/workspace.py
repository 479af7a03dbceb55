"""The directories, programs and environment that all tiers share."""

import fcntl
import os
import subprocess
import sys
from pathlib import Path

from .keys import Passes
from .schedule import Runner

ROOT = Path(__file__).resolve().parents[2]
IS_CI = bool(os.environ.get("CI"))
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
TOOLS = (ROOT / (os.environ.get("RIVERRUN_TOOLS") or CACHE / "riverrun-ci")).resolve()
TARGET = (ROOT / (os.environ.get("CARGO_TARGET_DIR") or (TOOLS / "target" if IS_CI else "target"))).resolve()
RELEASED = (ROOT / (os.environ.get("RIVERRUN_RELEASED") or "../shared/released")).resolve()
GIVEN_PROGRAMS = (ROOT / os.environ["RIVERRUN_PROGRAMS"]).resolve() if os.environ.get("RIVERRUN_PROGRAMS") else None
# The commits from which a cluster can be upgraded, the last release first.
RELEASES = [it.split()[0] for it in (ROOT / ".ci/releases.txt").read_text().splitlines() if not it.startswith("#")]

# With these, a test would rewrite what it should check, or a seed would get another run.
UNSAFE_VARIABLES = "UPDATE_DOCS UPDATE_GOLDEN RIVERRUN_WRITE_DOCS RIVERRUN_WRITE_GOLDEN RIVERRUN_SIM_FAULTS".split()


def open_runner() -> Runner:
    """Prepares the build directory, and returns a runner that a signal stops."""
    TARGET.mkdir(parents=True, exist_ok=True)
    if TARGET == TOOLS / "target":
        claim_shared_target()
    runner = Runner(ROOT, environment(), Passes(TARGET / "results.jsonl", commit()))
    runner.stop_on_signals()
    return runner


def environment() -> dict[str, str]:
    # Programs are keyed by their checksums, so the variable that names them must not discard other results.
    omitted = {*UNSAFE_VARIABLES, "RIVERRUN_PROGRAMS"}
    return {name: value for name, value in os.environ.items() if name not in omitted} | {
        "CARGO_TARGET_DIR": str(TARGET),
        "CARGO_TERM_COLOR": "never",
        # These builds are not debugged, and panic messages have line numbers even without debug information.
        "CARGO_PROFILE_DIST_DEBUG": "0",
        "RIVERRUN_TOOLS": str(TOOLS),
        # Nodes and tests would otherwise fall back to threads, and hide that io_uring is broken or refused.
        "RIVERRUN_IO_BACKEND": "uring",
        **({"CARGO_INCREMENTAL": "0"} if IS_CI else {}),
    }


def commit() -> str:
    command = ["git", "describe", "--always", "--abbrev=8", "--dirty", "--exclude=*"]
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def lock(path: Path, remedy: str) -> None:
    """Holds a lock until this process exits."""
    try:
        fcntl.flock(os.open(path, os.O_CREAT | os.O_WRONLY, 0o644), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"another run has locked {path}: {remedy}")


def claim_shared_target() -> None:
    lock(TOOLS / "target.lock", "set CARGO_TARGET_DIR")
    # Cargo compares modification times, so it could reuse crates that were built from another checkout.
    checkout = TOOLS / "target.checkout"
    if not checkout.exists() or checkout.read_text().strip() != str(ROOT):
        for profile in ("dev", "dist", "sim"):
            clean = ["cargo", "clean", "--quiet", "--workspace", "--profile", profile]
            subprocess.run(clean, cwd=ROOT, env=environment(), check=True)
        checkout.write_text(f"{ROOT}\n")
