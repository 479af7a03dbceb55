"""A server process that logs to a file and cannot outlive the script."""

import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from .waiting import PAUSE_SECONDS, SECONDS, Failed, holds_within

LOG_LINES = 30


def log_tail(log: Path) -> str:
    """Returns the last lines of a log, each on a new line."""
    return "".join(f"\n    | {line}" for line in log.read_text(errors="replace").splitlines()[-LOG_LINES:])


def is_running(pid: int) -> bool:
    """Works for the children of other processes too. A zombie does not count as running."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


class Process(subprocess.Popen[bytes]):
    """As a context manager, it is killed at the end of the block, and shows its log if the block has failed."""

    def __init__(
        self,
        command: Sequence[object],
        log: Path,
        *,
        prefix: Sequence[object] = (),
        orphan_signal: signal.Signals = signal.SIGKILL,
        **options: Any,
    ) -> None:
        """Starts the command, and appends its output to `log`. `options` are those of `Popen`.

        `prefix` is a command such as `nsenter` that prepares something and then executes its arguments, without a fork.
        The kernel sends `orphan_signal` to the process when the script ends.
        """
        # The signal is tied to the thread that starts the process.
        if threading.current_thread() is not threading.main_thread():
            raise RuntimeError("only the main thread may start a server")
        self.log = log
        words = ["setpriv", "--pdeathsig", orphan_signal.name, *map(str, prefix), *map(str, command)]
        with log.open("ab") as output:
            self._log_start = output.tell()
            super().__init__(words, **{"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, **options})

    def output(self) -> str:
        """Returns what this process has logged, without the lines of its predecessors."""
        with self.log.open("rb") as log:
            log.seek(self._log_start)
            return log.read().decode(errors="replace")

    def failure(self, what: str) -> Failed:
        return Failed(f"{what}; {self.log} ends with:{log_tail(self.log)}")

    def check_alive(self) -> None:
        if self.poll() is not None:
            raise self.failure(f"the process has exited with code {self.returncode}")

    def until(
        self, condition: Callable[[], object], what: str, seconds: float = SECONDS, pause: float = PAUSE_SECONDS
    ) -> None:
        """Waits for a condition, and fails as soon as the process exits."""

        def holds() -> object:
            self.check_alive()
            return condition()

        if not holds_within(holds, seconds, pause):
            raise self.failure(f"{what}: not within {seconds} s")

    def stop(self, seconds: float = SECONDS) -> int:
        """Sends SIGTERM, and returns the exit code. A process that takes too long is killed, so its code is not 0."""
        self.terminate()
        try:
            return self.wait(seconds)
        except subprocess.TimeoutExpired:
            self.end()
            return -signal.SIGKILL

    def end(self) -> None:
        """Kills the process, and waits until it is gone."""
        self.kill()
        self.wait()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.end()
        super().__exit__(kind, error, traceback)
        if isinstance(error, Exception):
            print(f"{self.log} ends with:{log_tail(self.log)}", file=sys.stderr)
