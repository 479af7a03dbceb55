"""The two clusters of the rehearsal. Both serve clients over TLS with SCRAM, and have an authorizer."""

import base64
import functools
import os
import subprocess
from pathlib import Path

import launcher
from harness.driver import Failed
from harness.secured import MODULES, Files, properties
from launcher import REPLICATED, Commands, Nodes, Process, reserve_address

SECONDS = 420
until = functools.partial(launcher.until, seconds=SECONDS)
MECHANISM = "SCRAM-SHA-512"
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
# Four JVMs share the machine with riverrun, so each is kept small.
JAVA = ["java", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
# Kafka's authorizer logs each refusal at the level INFO.
LOG_CONFIGURATION = """
<Configuration shutdownHook="disable"><Appenders>
<Console name="E" target="SYSTEM_ERR"><PatternLayout pattern="%d %p %m (%c)%n"/></Console>
</Appenders><Loggers>
<Logger name="kafka.authorizer.logger" level="INFO"/><Root level="WARN"><AppenderRef ref="E"/></Root>
</Loggers></Configuration>
"""


class Credentials(Files):
    """Certificates, and a password for each user that is the same on both clusters."""

    def password(self, user):
        return f"the-password-of-{user}"

    def java(self, user):
        login = f'{MODULES["SCRAM"]} required username="{user}" password="{self.password(user)}";'
        return self.security(MECHANISM)["java"] | {"sasl.jaas.config": login}

    def properties(self, user):
        return self.write(f"{user}.properties", properties(self.java(user)))

    def librdkafka(self, user):
        settings = {"security.protocol": "SASL_SSL", "ssl.ca.location": self["ca.pem"], "sasl.mechanism": MECHANISM}
        return settings | {"sasl.username": user, "sasl.password": self.password(user)}


def java(tools, files):
    """Returns the command that runs a class of Kafka's, or one that was compiled into the folder of `files`."""
    log = files.write("log4j2.xml", LOG_CONFIGURATION)
    return [*JAVA, f"-Dlog4j2.configurationFile={log}", "-cp", f"{tools.parent}/kafka/libs/*:{files.directory}"]


def target(riverrun: str, files: Credentials, allows_everyone: bool) -> Nodes:
    """Returns the three riverrun nodes, which have not been started."""
    settings = {
        **REPLICATED,
        "offsets.topic.num.partitions": 4,
        "ssl.keystore.location": files["store.pem"],
        "sasl.enabled.mechanisms": MECHANISM,
        "sasl.scram.bootstrap.file": files.write("first-user", f"admin:{files.password('admin')}\n"),
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:admin;User:mirror" if allows_everyone else "User:admin",
        "allow.everyone.if.no.acl.found": allows_everyone,
    }
    nodes = Nodes(riverrun, files.directory / "riverrun", 3, settings, protocol="SASL_SSL")
    nodes.client_options = ["--command-config", files.properties("admin")]
    return nodes


class KafkaNodes(Commands):
    """Three Kafka nodes. They and the operator use a plaintext listener, whose clients are super users."""

    command_seconds = SECONDS

    def __init__(self, riverrun: str, tools: Path, files: Credentials, allows_everyone: bool) -> None:
        self.riverrun, self.java, self.folder, self.processes = riverrun, java(tools, files), files.directory, {}
        clients, inside, voters = ({node: reserve_address() for node in (1, 2, 3)} for _ in range(3))
        # `bootstrap` is the operator's listener, and `secured` is that of all other clients.
        self.secured, self.bootstrap = ",".join(clients.values()), ",".join(inside.values())
        cluster_id = base64.b64encode(os.urandom(16), b"AB").decode().rstrip("=")
        formatting = []
        for node in clients:
            listeners = f"SASL_SSL://{clients[node]},INSIDE://{inside[node]}"
            settings = {
                "process.roles": "broker,controller",
                "node.id": node,
                "log.dirs": self.folder / f"kafka-{node}",
                "controller.quorum.voters": ",".join(f"{voter}@{address}" for voter, address in voters.items()),
                "listeners": f"{listeners},CONTROLLER://{voters[node]}",
                "advertised.listeners": listeners,
                "listener.security.protocol.map": "SASL_SSL:SASL_SSL,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
                "inter.broker.listener.name": "INSIDE",
                "controller.listener.names": "CONTROLLER",
                "ssl.keystore.type": "PEM",
                "ssl.keystore.location": files["store.pem"],
                "sasl.enabled.mechanisms": MECHANISM,
                f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config": f"{MODULES['SCRAM']} required;",
                "authorizer.class.name": AUTHORIZER,
                "super.users": "User:ANONYMOUS",
                "allow.everyone.if.no.acl.found": str(allows_everyone).lower(),
                "default.replication.factor": 3,
                "min.insync.replicas": 2,
                "offsets.topic.num.partitions": 3,
                "transaction.state.log.num.partitions": 3,
                "share.coordinator.state.topic.num.partitions": 3,
                "group.initial.rebalance.delay.ms": 0,
                "log.cleaner.dedupe.buffer.size": 8 << 20,
                "log.cleaner.backoff.ms": 2_000,
            }
            config = files.write(f"kafka-{node}.properties", properties(settings))
            command = [*self.java, "kafka.tools.StorageTool", "format", "-t", cluster_id, "-c", config]
            formatting.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        if any([it.wait(SECONDS) for it in formatting]):
            raise Failed("kafka-storage format has failed")

    def start(self, node):
        command = [*self.java, "kafka.Kafka", self.folder / f"kafka-{node}.properties"]
        self.processes[node] = Process(command, self.folder / f"kafka-{node}.log")

    def start_all(self):
        for node in (1, 2, 3):
            self.start(node)

        def are_up():
            for process in self.processes.values():
                process.check_alive()
            return self.run("topic", "create", "started").returncode == 0

        until(are_up, "three Kafka nodes are up", pause=1)
        self.run_ok("topic", "delete", "started")

    def kill(self, node):
        self.processes[node].end()

    def stop(self):
        for node in self.processes:
            self.kill(node)

    def refusals(self, user):
        """Returns the lines in which the authorizer has refused the user something."""
        logs = "".join(log.read_text() for log in self.folder.glob("kafka-*.log"))
        return [line for line in logs.splitlines() if f"User:{user} is Denied" in line]
