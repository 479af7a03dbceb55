"""Checks Connect in distributed mode, which keeps all of its state in compacted topics."""

import subprocess

from harness import compacted
from harness.bench import same
from launcher import reserve_port
from rest import Rest

CONVERTER = "org.apache.kafka.connect.storage.StringConverter"
# The next compaction removes a tombstone, which would expose a deleted connector that comes back.
CONFIGS = compacted.CONFIGS | {"delete.retention.ms": 1}
COMPACTIONS = 20
CONNECTORS = "/connectors?expand=info"


class Worker(Rest):
    """One Connect process. The file `properties` must configure it to listen on `port`."""

    def __init__(self, kafka, properties, port):
        super().__init__(port)
        self.running = kafka.start("connect-distributed", properties)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.running.stop()

    def do(self, method, path, body=None):
        """Retries a request while the worker is starting or joining its group."""
        responses = []

        def has_responded():
            try:
                responses.append(self.call(method, path, body, allowed=[404, 409, 500, 503]))
            except OSError:
                return False
            return responses[-1] is not None

        self.running.until(has_responded, f"{method} {path}")
        return responses[-1]


def distributed(kafka):
    """Connectors and their offsets are the same after compactions and a restart; a deleted connector stays deleted."""
    topic, source, port = kafka.topic(), kafka.file(""), reserve_port()
    state = {kind: kafka.topic(configs=CONFIGS) for kind in ("config", "offset", "status")}
    properties = [
        *(("bootstrap.servers", kafka.bootstrap), ("key.converter", CONVERTER), ("value.converter", CONVERTER)),
        *(("group.id", kafka.name("connect")), ("listeners", f"HTTP://127.0.0.1:{port}")),
        *(("plugin.discovery", "only_scan"), ("offset.flush.interval.ms", 100)),
        *((f"{kind}.storage.topic", name) for kind, name in state.items()),
        *((f"{kind}.storage.replication.factor", 1) for kind in state),
    ]
    properties = kafka.file(properties)
    connector, copied = {"connector.class": "FileStreamSource", "topic": topic}, []

    def copy(worker):
        """Copies more lines from the file to the topic."""
        lines = kafka.text[len(copied) :][:20]
        with open(source, "a") as file:
            file.writelines(f"{line}\n" for line in lines)
        copied.extend(lines)
        arrived = f"{len(copied)} lines arrive"
        worker.running.until(lambda: compacted.stored(kafka.bootstrap, topic) >= len(copied), arrived)

    with Worker(kafka, properties, port) as worker:
        worker.do("PUT", "/connectors/kept/config", connector | {"file": str(source)})
        worker.do("PUT", "/connectors/deleted/config", connector | {"file": str(kafka.file(""))})
        worker.do("DELETE", "/connectors/deleted")
        worker.do("PUT", "/connectors/kept/pause")
        worker.do("PUT", "/connectors/kept/resume")
        for number in range(COMPACTIONS):
            # This adds a record whose key already has two, so the count only returns to its old value after a
            # compaction.
            count = compacted.stored(kafka.bootstrap, state["config"])
            worker.do("PUT", f"/connectors/kept/{('pause', 'resume')[number % 2]}")
            compacted.wait(kafka.bootstrap, state["config"], count)
            if number % 10 == 9:
                copy(worker)
        before = worker.do("GET", CONNECTORS)
    same(["kept"], list(before), "connector")
    with Worker(kafka, properties, port) as worker:
        same([before], [worker.do("GET", CONNECTORS)], "connectors")
        copy(worker)
    read = ["kcat", "-q", "-C", "-b", kafka.bootstrap, "-t", topic, "-e"]
    output = subprocess.run(read, capture_output=True, text=True, check=True, timeout=30).stdout
    same(copied, output.splitlines(), "through Connect")
