"""Runs every client, and Kafka's tools, over TLS and with each way to authenticate."""

import base64
import dataclasses
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from launcher import Node, program, reserve_address

from . import groups, page, records, wire
from .bench import Bench, text_lines
from .driver import Failed, expect

USER, PASSWORD = "app", "a pass=word,1"
MODULES = {
    "PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
    "SCRAM": "org.apache.kafka.common.security.scram.ScramLoginModule",
    "OAUTHBEARER": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
}
# The listener of each column. The harness itself uses PLAINTEXT.
MODES = {
    "TLS": "SSL",
    "mutual TLS": "MUTUAL",
    "PLAIN": "SASL_SSL",
    "SCRAM-SHA-256": "SASL_SSL",
    "SCRAM-SHA-512": "SASL_SSL",
    "OAUTHBEARER": "SASL_SSL",
}
NO_SCRAM = "it leaves SCRAM to the application"
ABSENT = {
    ("kcat", "OAUTHBEARER"): "it has no option for a token",
    ("sarama", "SCRAM-SHA-256"): NO_SCRAM,
    ("sarama", "SCRAM-SHA-512"): NO_SCRAM,
}
TOOLS = "Kafka's tools"


class Files:
    """A certificate authority, a certificate for nodes and clients alike, a key set and a token."""

    def __init__(self, directory):
        self.directory = directory
        new_key = "req -x509 -newkey rsa:2048 -nodes -days 2"
        self.openssl(f"{new_key} -subj /CN=authority -keyout ca.key -out ca.pem")
        self.openssl(
            f"{new_key} -subj /CN={USER} -keyout key.pem -out certificate.pem -CA ca.pem -CAkey ca.key"
            " -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        )
        self.write("store.pem", (directory / "key.pem").read_text() + (directory / "certificate.pem").read_text())
        self.write("users", f"{USER}:{PASSWORD}\n")
        self.write("secret", os.urandom(32).hex())
        modulus = bytes.fromhex(self.openssl("rsa -in ca.key -noout -modulus").decode().split("=")[1])
        self.write("keys", json.dumps({"keys": [{"kty": "RSA", "kid": "1", "n": encoded(modulus), "e": "AQAB"}]}))
        now = int(time.time())
        claims = {"iss": "issuer", "aud": "kafka", "sub": USER, "scope": "kafka", "iat": now, "exp": now + 7200}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        self.token = f"{signed}.{encoded(self.openssl('dgst -sha256 -sign ca.key', signed.encode()))}"
        self.write("token", self.token)

    def __getitem__(self, name):
        return str(self.directory / name)

    def write(self, name, text):
        (self.directory / name).touch(0o600)
        (self.directory / name).write_text(text)
        return self[name]

    def openssl(self, arguments, given=None):
        command = ["openssl", *arguments.split()]
        return subprocess.run(command, input=given, cwd=self.directory, capture_output=True, check=True).stdout

    def security(self, mode):
        """Returns what a driver needs for a column. See contract/README.md."""
        security = {"protocol": "SSL", "authority": self["ca.pem"]}
        java = {"ssl.truststore.type": "PEM", "ssl.truststore.location": self["ca.pem"]}
        if mode == "mutual TLS":
            security |= {"certificate": self["certificate.pem"], "key": self["key.pem"]}
            java |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": self["store.pem"]}
        elif mode != "TLS":
            security |= {"protocol": "SASL_SSL", "mechanism": mode}
            options = f' username="{USER}" password="{PASSWORD}"'
            if mode == "OAUTHBEARER":
                security["token"], options = self.token, ""
                handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"
                java["sasl.login.callback.handler.class"] = handler
                java["sasl.oauthbearer.token.endpoint.url"] = f"file:{self['token']}"
            else:
                security |= {"user": USER, "password": PASSWORD}
            java |= {"sasl.mechanism": mode, "sasl.jaas.config": f"{MODULES[mode.split('-')[0]]} required{options};"}
        return security | {"java": java | {"security.protocol": security["protocol"]}}

    def environment(self, mode):
        allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:{self['token']}"
        return {"DRIVER_SECURITY": json.dumps(self.security(mode)), "JAVA_TOOL_OPTIONS": allowed}


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def properties(settings):
    return "".join(f"{name}={value}\n" for name, value in settings.items())


class Cluster:
    """Nodes that each have all listeners."""

    def __init__(self, binary, files, count):
        names = ["PLAINTEXT", *dict.fromkeys(MODES.values()), "cluster"]
        nodes = [{name: reserve_address() for name in names} for _ in range(count)]
        self.addresses, self.processes = nodes[0], []
        shared = {
            "cores": 1,
            "default.replication.factor": count,
            "group.initial.rebalance.delay.ms": 0,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,MUTUAL:SSL,SASL_SSL:SASL_SSL",
            "ssl.keystore.location": files["store.pem"],
            "ssl.truststore.location": files["ca.pem"],
            "listener.name.mutual.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{MODULES["PLAIN"]} required user_{USER}="{PASSWORD}";',
            "sasl.scram.bootstrap.file": files["users"],
            "sasl.oauthbearer.jwks.endpoint.url": f"file:{files['keys']}",
            "sasl.oauthbearer.expected.issuer": "issuer",
            "sasl.oauthbearer.expected.audience": "kafka",
        }
        if count > 1:
            shared["quorum.voters"] = ",".join(f"{at}@{node['cluster']}" for at, node in enumerate(nodes, 1))
            shared["cluster.secret.file"] = files["secret"]
        for at, node in enumerate(nodes, 1):
            listeners = ",".join(f"{name}://{node[name]}" for name in names[:-1])
            own = {"node.id": at, "log.dirs": files[f"data-{at}"], "listeners": listeners}
            config = files.write(f"node-{at}.properties", properties(shared | own))
            self.processes.append(Node(binary, files.directory / f"node-{at}.log", config))

    def await_ready(self):
        for process in self.processes:
            process.await_ready(60)

    def stop(self):
        for process in self.processes:
            process.end()


def use_client(bench):
    """Produces and fetches records, and consumes and commits in a group."""
    records.shapes(bench)
    group = groups.Group(bench)
    group.join()
    group.await_stable()
    group.receive(group.send())
    group.commit()
    group.close()


def use_tools(tools, files, cluster, mode):
    """Creates a SCRAM user with kafka-configs, and finds a topic with kafka-topics."""
    config = files.write("client.properties", properties(files.security(mode)["java"]))

    def tool(name, *arguments):
        java = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{tools.parent}/kafka/libs/*", name]
        target = ["--bootstrap-server", cluster.addresses[MODES[mode]], "--command-config", config]
        environment = os.environ | files.environment(mode)
        ran = subprocess.run([*java, *target, *arguments], capture_output=True, text=True, env=environment, timeout=120)
        expect(ran.returncode == 0, f"{name}: {ran.stdout}{ran.stderr}")
        return ran.stdout

    topic = f"tools-{time.time_ns()}"
    wire.create_topic(cluster.addresses["PLAINTEXT"], topic, 1)
    expect(topic in tool("org.apache.kafka.tools.TopicCommand", "--list"), "the topic is not listed")
    if mode.startswith("SCRAM"):
        # The second call authenticates with the credential that the tool has computed.
        change = ["--alter", "--add-config", f"{mode}=[iterations=8192,password=other]"]
        tool("org.apache.kafka.tools.ConfigCommand", "--entity-type", "users", "--entity-name", "other", *change)
        settings = files.security(mode)["java"]
        settings["sasl.jaas.config"] = f'{MODULES["SCRAM"]} required username="other" password="other";'
        files.write("client.properties", properties(settings))
        described = tool(
            "org.apache.kafka.tools.ConfigCommand", "--entity-type", "users", "--entity-name", "other", "--describe"
        )
        expect(f"{mode}=iterations=8192" in described, described)


def run(root, options, clients):
    """Prints the table, and returns the number of failures."""
    rows, notes = [], {}
    with tempfile.TemporaryDirectory(prefix="clients-") as scratch:
        files = Files(Path(scratch))
        cluster = Cluster(program(), files, options.nodes)

        def cell(name, client, mode):
            if reason := ABSENT.get((name, mode)):
                return f"n/a ({notes.setdefault(f'{name}: {reason}', len(notes) + 1)})"
            try:
                if client is None:
                    use_tools(options.tools, files, cluster, mode)
                    return "yes"
                client = dataclasses.replace(client, environment=client.environment | files.environment(mode))
                bench = Bench([client], cluster.addresses[MODES[mode]], text_lines(root), files.directory, "secured")
                bench.bootstrap = cluster.addresses["PLAINTEXT"]
                try:
                    use_client(bench)
                finally:
                    bench.stop()
                return "yes"
            except Failed as failed:
                print(f"{name}, {mode}: {failed}", file=sys.stderr, flush=True)
                return "FAILED"

        try:
            cluster.await_ready()
            users = [(client.name, client) for client in clients]
            users += [(TOOLS, None)] if any(client.name == "java" for client in clients) else []
            for name, client in users:
                rows.append([name, *(cell(name, client, mode) for mode in MODES)])
                print(*rows[-1], file=sys.stderr, flush=True)
        finally:
            cluster.stop()
    print(page.table(["client", *MODES], rows) + "".join(f"\n\n({number}) {note}." for note, number in notes.items()))
    return sum(row.count("FAILED") for row in rows)
