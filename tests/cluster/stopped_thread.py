"""Stops one thread of a process, as if it were stuck in a loop or a system call. Signals would stop all threads."""

import ctypes
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PTRACE_SEIZE, PTRACE_INTERRUPT = 0x4206, 0x4207


@contextmanager
def stopped_thread(process: int, name: str) -> Iterator[None]:
    """Stops the oldest thread with this name. Younger ones have only inherited it."""
    tasks = Path(f"/proc/{process}/task").iterdir()
    thread = min(int(task.name) for task in tasks if thread_name(task) == name)
    # The kernel resumes the thread when its tracer exits, for whatever reason.
    words = [sys.executable, "-B", __file__, str(thread)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tracer:
        assert tracer.stdout
        if not tracer.stdout.readline():
            raise OSError(f"cannot stop thread {thread}")
        yield


def thread_name(task: Path) -> str:
    try:
        return (task / "comm").read_text().strip()
    except OSError:
        # The thread has just ended.
        return ""


def trace(thread: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    for request in (PTRACE_SEIZE, PTRACE_INTERRUPT):
        if libc.ptrace(request, thread, None, None):
            raise OSError(ctypes.get_errno(), "ptrace")
    print(flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    trace(int(sys.argv[1]))
