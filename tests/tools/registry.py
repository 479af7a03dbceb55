"""Checks that the state of Karapace, a schema registry, survives compactions of its topic and a restart."""

import itertools
import json
import shlex
import subprocess

from harness import compacted, wire
from harness.bench import same
from kafka import Running
from launcher import reserve_port
from rest import Rest

# The next compaction removes a tombstone, which would expose a deleted schema that comes back.
CONFIGS = compacted.CONFIGS | {"delete.retention.ms": 1}
SUBJECTS = 10


class Registry(Rest):
    """One Karapace process. The path of a configuration file is appended to `command`."""

    def __init__(self, kafka, command, topic):
        port = reserve_port()
        super().__init__(port)
        config = {"bootstrap_uri": kafka.bootstrap, "karapace_registry": True, "port": port}
        config |= {"topic_name": topic, "group_id": topic}
        config |= {"host": "127.0.0.1", "advertised_hostname": "127.0.0.1", "statsd_host": None, "log_level": "WARNING"}
        log = kafka.scratch / f"{kafka.name('karapace')}.log"
        with open(log, "wb") as file:
            process = subprocess.Popen([*shlex.split(command), kafka.file(config)], stdout=file, stderr=file)
        self.running = Running("karapace", process, log)

    def __enter__(self):
        try:
            self.running.until(self.serves, "it serves its schemas")
        except BaseException:
            self.running.stop()
            raise
        return self

    def __exit__(self, *_):
        self.running.stop()

    def serves(self):
        try:
            state = self.call("GET", "/_health")
        except OSError:
            return False
        # Until it is the primary, it refuses writes.
        return state["schema_registry_ready"] and state["schema_registry_is_primary"]

    def state(self):
        """Returns all schemas, versions, IDs and compatibility levels."""
        state = {"/config": self.call("GET", "/config")}
        for deleted in ("", "?deleted=true"):
            state[f"/subjects{deleted}"] = sorted(self.call("GET", f"/subjects{deleted}"))
            for subject in state[f"/subjects{deleted}"]:
                state[f"/config/{subject}"] = self.call("GET", f"/config/{subject}", allowed=[404])
                for version in self.call("GET", f"/subjects/{subject}/versions{deleted}"):
                    path = f"/subjects/{subject}/versions/{version}{deleted}"
                    state[path] = self.call("GET", path)
                    path = f"/schemas/ids/{state[path]['id']}"
                    state[path] = self.call("GET", path)
        # Karapace lists versions in the order of their last records.
        return sorted(state.items())


def change(registry, number):
    """Applies change `number`. Each subject gets versions and a compatibility level, and some are deleted."""
    lap, index = divmod(number, SUBJECTS)
    subject = f"/subjects/subject-{index}"
    match lap:
        case 2:
            level = ("NONE", "FULL", "BACKWARD_TRANSITIVE")[index % 3]
            registry.call("PUT", f"/config/subject-{index}", {"compatibility": level})
        case 4:
            registry.call("DELETE", f"{subject}/versions/1")
        case 5 if index % 2:
            registry.call("DELETE", f"{subject}/versions/1?permanent=true")
        case 7 if index % 4 == 0:
            # Karapace forgets the compatibility of a deleted subject, but leaves it in the topic.
            registry.call("DELETE", f"/config/subject-{index}")
            registry.call("DELETE", subject)
        case 8 if index % 8 == 0:
            registry.call("DELETE", f"{subject}?permanent=true")
        case _:
            fields = [{"name": f"field_{position}", "type": "long", "default": index} for position in range(lap + 1)]
            schema = {"type": "record", "name": f"Subject{index}", "fields": fields}
            registry.call("POST", f"{subject}/versions", {"schema": json.dumps(schema)})


def schemas(kafka, command, compactions):
    # Use a unique name, because the broker may already have a real `_schemas` topic.
    topic = kafka.name("_schemas")
    wire.create_topic(kafka.bootstrap, topic, 1, CONFIGS)
    levels = itertools.cycle(("FULL", "BACKWARD"))
    with Registry(kafka, command, topic) as registry:
        for level in itertools.islice(levels, 2):
            registry.call("PUT", "/config", {"compatibility": level})
        for number in range(compactions):
            change(registry, number)
            # This adds a record whose key already has two, so the count only returns to its old value after a
            # compaction.
            count = compacted.stored(kafka.bootstrap, topic)
            registry.call("PUT", "/config", {"compatibility": next(levels)})
            compacted.wait(kafka.bootstrap, topic, count)
        before = registry.state()
    with Registry(kafka, command, topic) as registry:
        same(before, registry.state(), "the registry's state")
