"""The command line behind functions.sh. The shell starts its servers itself, so that it can get their exit codes.

address PID LOG            waits until a node listens, and prints its address
until PID LOG COMMAND...   repeats a command until it succeeds
ports PID COUNT            prints ports that stay reserved until the process PID exits

A wait fails with the end of LOG if the process PID exits, or if the time is up.
"""

import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from .nodes import BANNER_END
from .ports import reservation
from .process import is_running, log_tail
from .waiting import SECONDS, holds_within

# What `serve` logs instead of a banner.
LISTENING = re.compile(r" listening address=(\S+)\n")


def wait(pid: int, log: Path, condition: Callable[[], object], what: str, pause: float) -> None:
    if not holds_within(lambda: not is_running(pid) or condition(), SECONDS, pause):
        sys.exit(f"{what}: not within {SECONDS} s; {log} ends with:{log_tail(log)}")
    if not is_running(pid):
        sys.exit(f"{what}: the process has exited; {log} ends with:{log_tail(log)}")


def address(log: Path) -> str | None:
    text = log.read_text(errors="replace")
    found = BANNER_END.search(text) or LISTENING.search(text)
    return found[1] if found else None


def repeat(pid: int, log: Path, command: list[str]) -> None:
    errors = ""

    def succeeds() -> bool:
        nonlocal errors
        ran = subprocess.run(command, input="", capture_output=True, text=True, errors="replace", timeout=SECONDS)
        errors = ran.stderr
        return ran.returncode == 0

    try:
        wait(pid, log, succeeds, f"waiting for `{' '.join(command)}`", pause=0.2)
    except SystemExit:
        print(errors, end="", file=sys.stderr)
        raise


def hold_ports(pid: int, count: int) -> list[int]:
    """Leaves the sockets with a `tail`, which does nothing but wait for the process."""
    holders, null = [reservation() for _ in range(count)], subprocess.DEVNULL
    command = ["tail", f"--pid={pid}", "--sleep-interval=0.2", "--follow", "/dev/null"]
    subprocess.Popen(command, stdin=null, stdout=null, stderr=null, pass_fds=[it.fileno() for it in holders])
    return [it.getsockname()[1] for it in holders]


def main() -> None:
    match sys.argv[1:]:
        case ["address", pid, log]:
            wait(int(pid), Path(log), lambda: address(Path(log)), "waiting for the node to listen", pause=0.02)
            print(address(Path(log)))
        case ["until", pid, log, *command] if command:
            repeat(int(pid), Path(log), command)
        case ["ports", pid, count]:
            print(*hold_ports(int(pid), int(count)))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
