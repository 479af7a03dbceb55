"""Finds the lines of a node's log that no fault explains."""

import json
import re
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

KILL, STOP, PAUSE, SWAP = "kill", "stop", "pause", "swap"
# The warnings that a fault explains, from its beginning until the cluster has recovered. No fault explains an error.
# Each pattern matches the start of "node WRITER: message: reason (about NODE)". VICTIM stands for the fault's node.
EXPLAINED = {
    # The victim has exited during the handshake, or does not respond.
    r"node .: cannot connect to a node of the controller quorum.*\(about VICTIM\)": {KILL, STOP, SWAP, PAUSE},
    # A deadline has passed during the pause.
    "node VICTIM: a coordinator is not available to its clients: .* a request has timed out": {PAUSE},
    "node VICTIM: cannot connect to a node of the controller quorum": {PAUSE},
    # A peer has exited during the handshake, or has abandoned it while the victim started or was paused.
    "node .: refused another node: the connection failed": {KILL, STOP, SWAP, PAUSE},
    r"node .: a broker was silent.*\(about VICTIM\)": {KILL, PAUSE},
    "node VICTIM: this broker was fenced because it was silent": {PAUSE},
    # Writes wait for the victim until its session has expired.
    "node .: a share group cannot load or store its state: its coordinator .* is unavailable": {KILL, PAUSE},
    "node .: a coordinator is not available to its clients: the other replicas .* do not confirm": {KILL, PAUSE},
}
# Each deleted topic raises the epoch of later elections. After a gap of 512, a deposed leader cannot rule out a loss of
# metadata, and backs up the records that it has not committed. Elections add a few epochs to those of the deletions.
AFTER_CHURN = {"node VICTIM: backed up records before truncating them": {KILL, PAUSE}}
CHURN_TOPICS_MIN = 450
# The warnings that release 0.5.0 logs without a reason. They are failures in any other release.
FALSE_IN_0_5 = (
    "node .: the data directory is an older copy: its replicas catch up",
    "node .: the object store lacks this cluster's claim",
    "node .: a client's connection was closed: the TLS handshake failed: (the peer closed|Connection reset|Broken)",
)
# A node says this at each start if --cores exceeds the CPUs of the machine.
FEW_CPUS = "node .: there are more shards than CPUs"


@dataclass(frozen=True)
class Fault:
    kind: str
    node: int

    def __str__(self) -> str:
        return f"{self.kind} {self.node}"


class Log:
    """A node's log in JSON format, which may go on across restarts."""

    def __init__(self, path: Path, node: int, *, lacks_cpus: bool = False) -> None:
        self.path, self.node, self.position, self.lacks_cpus = path, node, 0, lacks_cpus
        # The accepted warnings, each with the reason for accepting it.
        self.accepted: Counter[str] = Counter()

    def unexplained(self, fault: Fault | None, *, is_0_5: bool = False, deleted_topics: int = 0) -> list[str]:
        """Reads the lines since the last call, which one release has written during `fault`."""
        with self.path.open("rb") as file:
            file.seek(self.position)
            complete, end, _ = file.read().rpartition(b"\n")
        self.position += len(complete + end)
        excuses = dict.fromkeys(FALSE_IN_0_5 if is_0_5 else (), "false warning of 0.5.0")
        if self.lacks_cpus:
            excuses[FEW_CPUS] = "explained by --cores"
        for pattern, kinds in (EXPLAINED | (AFTER_CHURN if deleted_topics >= CHURN_TOPICS_MIN else {})).items():
            if fault and fault.kind in kinds:
                excuses[pattern.replace("VICTIM", str(fault.node))] = f"explained by {fault.kind}"
        return [line for line in complete.decode(errors="replace").splitlines() if not self._accept(line, excuses)]

    def _accept(self, line: str, excuses: dict[str, str]) -> bool:
        try:
            entry = json.loads(line)
            level, fields, message = entry["level"], entry["fields"], entry["fields"]["message"]
        except (ValueError, KeyError, TypeError):
            return False
        text = f"node {self.node}: {message}: {fields.get('reason')} (about {fields.get('node')})"
        for pattern, excuse in excuses.items():
            if level == "WARN" and re.match(pattern, text):
                self.accepted[f"{excuse}: {message}"] += 1
                return True
        return bool(level == "INFO")
