"""The driver protocol for the Python drivers. See README.md in this folder."""

import json
import os
import queue
import ssl
import sys
import threading
import time

SECURITY = json.loads(os.environ.get("DRIVER_SECURITY", "{}"))


def renamed(names):
    """Returns the security settings that are present, under a client's own names."""
    return {name: SECURITY[field] for field, name in names.items() if field in SECURITY}


def librdkafka_security():
    files = {"authority": "ssl.ca.location", "certificate": "ssl.certificate.location", "key": "ssl.key.location"}
    login = {"mechanism": "sasl.mechanism", "user": "sasl.username", "password": "sasl.password"}
    return renamed({"protocol": "security.protocol"} | files | login)


def python_security(token_provider):
    """Returns the arguments that kafka-python and aiokafka share."""
    login = {"mechanism": "sasl_mechanism", "user": "sasl_plain_username", "password": "sasl_plain_password"}
    arguments = renamed({"protocol": "security_protocol"} | login)
    if SECURITY:
        arguments["ssl_context"] = ssl.create_default_context(cafile=SECURITY["authority"])
    if "key" in SECURITY:
        arguments["ssl_context"].load_cert_chain(SECURITY["certificate"], SECURITY["key"])
    if "token" in SECURITY:
        arguments["sasl_oauth_token_provider"] = token_provider
    return arguments


def emit(message):
    """Uses a single write, so that lines from different threads do not interleave."""
    os.write(1, (json.dumps(message) + "\n").encode())


def text(data):
    return None if data is None else data.decode()


def data(value):
    return None if value is None else value.encode()


class Assignment:
    """A member's partitions and its position in each."""

    def __init__(self):
        self.owned = set()
        self.positions = {}

    def gain(self, partitions, generation=None):
        self.owned |= set(partitions)
        self._report(generation)

    def lose(self, partitions, generation=None):
        self.owned -= set(partitions)
        for partition in partitions:
            self.positions.pop(partition, None)
        self._report(generation)

    def _report(self, generation):
        at = time.time_ns() // 1000
        emit({"event": "owned", "partitions": sorted(self.owned), "generation": generation, "at": at})

    def deliver(self, records):
        """Reports the records of owned partitions. Each is a tuple of partition, offset and value."""
        records = [record for record in records if record[0] in self.owned]
        for partition, offset, _ in records:
            self.positions[partition] = offset + 1
        if records:
            emit({"event": "records", "records": records})


def serve(client):
    """Handles requests until standard input is closed, and polls the group member between requests.

    `client` has a method for each request except `commit` and `leave`. Its `join` returns a member with the methods
    `poll`, `leave` and `commit(offsets)`, where None means everything delivered so far.
    """
    requests = queue.Queue()
    threading.Thread(target=_read, args=(requests,), daemon=True).start()
    member = None
    while True:
        try:
            request = requests.get(block=member is None)
        except queue.Empty:
            try:
                member.poll()
            except Exception as error:
                emit({"event": "failed", "error": repr(error)})
                member = None
            continue
        if request is None:
            return
        try:
            do = request.pop("do")
            reply = None
            if do == "join":
                member = client.join(**request)
            elif do == "commit":
                member.commit(request.get("offsets"))
            elif do == "leave":
                leaver, member = member, None
                leaver.leave()
            else:
                reply = getattr(client, do)(**request)
            emit({"reply": reply or {}})
        except Exception as error:
            emit({"error": repr(error)})


def _read(requests):
    for line in sys.stdin:
        requests.put(json.loads(line))
    requests.put(None)
