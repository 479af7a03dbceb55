"""The kcat driver, which runs kcat once per operation. See ../contract/README.md."""

import json
import re
import subprocess
import sys
import threading
from itertools import groupby

from contract import Assignment, emit, librdkafka_security, serve

REBALANCED = re.compile(r"^% Group \S+ rebalanced\b.*?: (?:incremental )?(assign|revoke)")
KCAT = ["kcat", *(word for name, value in librdkafka_security().items() for word in ("-X", f"{name}={value}"))]


def kcat(*arguments, given=None):
    ran = subprocess.run([*KCAT, *arguments], input=given, capture_output=True, text=True, timeout=30)
    if ran.returncode:
        raise RuntimeError(ran.stderr.strip())
    return ran.stdout


def record(line):
    output = json.loads(line)
    flat = output.get("headers", [])
    return {
        "partition": output["partition"],
        "offset": output["offset"],
        "key": output["key"],
        "value": output["payload"],
        "headers": list(zip(flat[::2], flat[1::2])),
        "timestamp": output["ts"],
    }


class Client:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap

    def version(self):
        output = subprocess.run(["kcat", "-V"], capture_output=True, text=True, check=True).stdout
        return {
            "version": re.sub(r".*Version ([\d.]+) .*librdkafka ([\d.]+).*", r"\1 (librdkafka \2)", output, flags=re.S)
        }

    def produce(self, topic, codec, idempotent, records):
        def shape(record):
            """Records sent by one kcat run must agree in partition, headers, and null keys and values."""
            return (record["partition"], record["key"] is None, record["value"] is None, record["headers"])

        for (partition, keyless, valueless, headers), alike in groupby(records, key=shape):
            arguments = ["-q", "-P", "-b", self.bootstrap, "-t", topic, "-p", str(partition), "-z", codec]
            arguments += ["-X", "acks=all", "-X", f"enable.idempotence={str(idempotent).lower()}", "-K", "\t"]
            for name, value in headers:
                arguments += ["-H", name if value is None else f"{name}={value}"]
            if keyless or valueless:
                arguments += ["-Z"]
            kcat(*arguments, given="".join(f"{r['key'] or ''}\t{r['value'] or ''}\n" for r in alike))

    def fetch(self, topic, partition, reads):
        lists = []
        for offset, count in reads:
            selection = ["-t", topic, "-p", str(partition), "-o", str(offset), "-c", str(count)]
            lines = kcat("-q", "-C", "-b", self.bootstrap, *selection, "-e", "-J").splitlines()
            lists.append([record(line) for line in lines])
        return {"reads": lists}

    def times(self, topic, partition, timestamps):
        output = [
            kcat("-Q", "-b", self.bootstrap, "-t", f"{topic}:{partition}:{timestamp}") for timestamp in timestamps
        ]
        return {"offsets": [int(line.split()[-1]) for line in output]}

    def topics(self):
        output = json.loads(kcat("-L", "-J", "-b", self.bootstrap))
        return {"topics": [topic["topic"] for topic in output["topics"]]}

    def match(self, group, pattern, count):
        limits = ["-X", "auto.offset.reset=earliest", "-c", str(count)]
        lines = kcat("-q", "-J", "-b", self.bootstrap, *limits, "-G", group, pattern).splitlines()
        return {"records": [(output["topic"], output["payload"]) for output in map(json.loads, lines)]}

    def transact(self, topic, transactional_id, value):
        kcat("-P", "-b", self.bootstrap, "-t", topic, "-X", f"transactional.id={transactional_id}", given=value + "\n")

    def join(self, **request):
        return Member(self.bootstrap, **request)


class Member:
    """A running `kcat -G`. It commits automatically, every 100 ms and when partitions are revoked."""

    def __init__(self, bootstrap, group, topic, assignor, instance, session_ms):
        self.assignment = Assignment()
        properties = {
            "partition.assignment.strategy": assignor,
            "session.timeout.ms": session_ms,
            "heartbeat.interval.ms": 300,
            "auto.offset.reset": "earliest",
            "auto.commit.interval.ms": 100,
            "fetch.wait.max.ms": 100,
            "topic.metadata.refresh.interval.ms": 1000,
        } | ({"group.instance.id": instance} if instance else {})
        settings = [word for name, value in properties.items() for word in ("-X", f"{name}={value}")]
        self.process = subprocess.Popen(
            [*KCAT, "-b", bootstrap, *settings, "-u", "-J", "-G", group, topic],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.readers = [threading.Thread(target=self._rebalances), threading.Thread(target=self._records)]
        for reader in self.readers:
            reader.start()

    def _rebalances(self):
        for line in self.process.stderr:
            sys.stderr.write(line)
            if output := REBALANCED.match(line):
                partitions = [int(index) for index in re.findall(r"\[(\d+)\]", line)]
                if output[1] == "assign":
                    self.assignment.gain(partitions)
                else:
                    self.assignment.lose(partitions)

    def _records(self):
        for line in self.process.stdout:
            got = record(line)
            # Bypass the assignment, because the rebalance line may still be unread in the other pipe.
            emit({"event": "records", "records": [(got["partition"], got["offset"], got["value"])]})

    def poll(self):
        try:
            code = self.process.wait(0.05)
            raise RuntimeError(f"kcat exited with {code}")
        except subprocess.TimeoutExpired:
            pass

    def commit(self, offsets):
        if offsets is not None:
            raise NotImplementedError("kcat cannot commit explicit offsets")

    def leave(self):
        self.process.terminate()
        self.process.wait(30)
        for reader in self.readers:
            reader.join()
        self.assignment.lose(list(self.assignment.owned))


serve(Client(sys.argv[1]))
