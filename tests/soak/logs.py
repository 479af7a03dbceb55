"""Finds the lines of a node's log that no fault explains."""

import json
import re
from collections import Counter
from pathlib import Path

START, KILL, STOP, PAUSE, SWAP = "start", "kill", "stop", "pause", "swap"
RESTARTS = {START, KILL, STOP, SWAP}
# The warnings that a fault explains, from its beginning until the cluster has recovered. No fault explains an error.
# Each pattern matches the start of "message: reason".
EXPLAINED = {
    "cannot connect to a node of the controller quorum": {*RESTARTS, PAUSE},
    # The peer has given up on a connection that waited to be accepted.
    "refused another node: the connection failed": {*RESTARTS, PAUSE},
    "some records are not replicated yet: their producers will have to resend them": {STOP, SWAP},
    "a broker was silent": {KILL, PAUSE},
    "this broker was fenced because it was silent": {PAUSE},
    "a share group cannot load or store its state: its coordinator .* is unavailable": {*RESTARTS, PAUSE},
    "a coordinator is not available to its clients: the other replicas .* do not confirm": {KILL, PAUSE},
}


class Log:
    """A log in JSON format, which may go on across restarts."""

    def __init__(self, path: Path) -> None:
        self.path, self.position = path, 0
        self.explained: Counter[str] = Counter()

    def unexplained(self, fault: str | None) -> list[str]:
        """Reads the lines since the last call, which were written during `fault`."""
        with self.path.open("rb") as file:
            file.seek(self.position)
            complete, end, _ = file.read().rpartition(b"\n")
        self.position += len(complete + end)
        return [line for line in complete.decode(errors="replace").splitlines() if not self._accept(line, fault)]

    def _accept(self, line: str, fault: str | None) -> bool:
        try:
            entry = json.loads(line)
            level, message = entry["level"], entry["fields"]["message"]
        except (ValueError, KeyError, TypeError):
            return False
        text = f"{message}: {entry['fields'].get('reason')}"
        for pattern, faults in EXPLAINED.items():
            if level == "WARN" and fault in faults and re.match(pattern, text):
                self.explained[pattern] += 1
                return True
        return bool(level == "INFO")
