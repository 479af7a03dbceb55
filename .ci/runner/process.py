"""Runs a step in a process group of its own, so that all of its processes can be ended together."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from .step import Lane, Outcome, Result, Step

SKIPPED_CODE = 77
SKIPPED_LINE = re.compile(r"^ *SKIPPED: (.+)$", re.MULTILINE)
POLL_SECONDS = 0.05
# Scripts get this long to remove their files after SIGTERM.
GRACE_SECONDS = 20
# Its input ends only if the runner has been killed, and can no longer end the group itself.
WATCHDOG = f"trap '' TERM; read -r _; kill 0; sleep {GRACE_SECONDS}; kill -KILL 0"


class Running:
    def __init__(self, step: Step, root: Path, environment: Mapping[str, str], log: Path) -> None:
        self.step, self.log, self.began = step, log, time.monotonic()
        quiet = subprocess.DEVNULL
        # A new session would defeat `nice`, because Linux can give each session an equal share of the CPUs.
        self.watchdog = subprocess.Popen(
            ["sh", "-c", WATCHDOG], stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, process_group=0
        )
        priority = ["nice", "-n", "19"] if step.lane is Lane.COMPUTE else []
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [*priority, "bash", "-euo", "pipefail", "-c", step.command],
                cwd=root,
                env={**environment, **step.environment},
                stdin=quiet,
                stdout=output,
                stderr=output,
                process_group=self.watchdog.pid,
            )

    def poll(self) -> Result | None:
        """Returns the result if the step has exited or has reached its time limit."""
        if os.waitid(os.P_PID, self.process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            return self.end()
        if time.monotonic() - self.began > self.step.minutes_max * 60:
            return self.end(Outcome.TIMED_OUT)
        return None

    def end(self, outcome: Outcome | None = None) -> Result:
        """Ends what is left of the group. Without an outcome, the step's exit code and output decide it."""
        seconds, group = time.monotonic() - self.began, self.watchdog.pid
        os.killpg(group, signal.SIGTERM)
        deadline = time.monotonic() + GRACE_SECONDS
        while members(group) - {group} and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        os.killpg(group, signal.SIGKILL)
        self.watchdog.communicate()
        _, status, usage = os.wait4(self.process.pid, 0)
        self.process.returncode = os.waitstatus_to_exitcode(status)
        output = self.log.read_text(errors="replace")
        reasons = tuple(dict.fromkeys(SKIPPED_LINE.findall(output)))
        outcome = outcome or judge(self.process.returncode, reasons)
        return Result(outcome, seconds, usage.ru_utime + usage.ru_stime, reasons, output)


def judge(code: int, reasons: tuple[str, ...]) -> Outcome:
    if code == 0:
        return Outcome.PARTLY_SKIPPED if reasons else Outcome.PASSED
    return Outcome.SKIPPED if code == SKIPPED_CODE and reasons else Outcome.FAILED


def members(group: int) -> set[int]:
    """Returns the processes of a group that have not exited."""
    found = set()
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            state, _, its_group = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()[:3]
            if int(its_group) == group and state != b"Z":
                found.add(int(pid))
    return found
