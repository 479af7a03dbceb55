"""Runs commands, nodes of riverrun and Kafka."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TOOLS = os.environ.get("RIVERRUN_TOOLS", Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "riverrun-ci")
START_SECONDS_MAX = 120


@dataclass
class Cluster:
    address: str
    pids: list[int]
    admin: str = ""
    logs: tuple[Path, ...] = ()
    data: str = ""


def run(*words, **options):
    return subprocess.run(list(map(str, words)), check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def succeeds(*words):
    return subprocess.run(list(map(str, words)), capture_output=True).returncode == 0


def cpu_seconds(pid):
    ticks = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def wait_for(what, condition):
    deadline = time.monotonic() + START_SECONDS_MAX
    while not (value := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"bench: timed out waiting for {what}")
        time.sleep(0.05)
    return value


@contextmanager
def process(*words, **options):
    child = subprocess.Popen(list(map(str, words)), start_new_session=True, **options)
    try:
        yield child
    finally:
        if child.poll() is None:
            os.killpg(child.pid, signal.SIGKILL)
        child.wait()


@contextmanager
def node(binary, parent, *flags, data=None, **options):
    """Runs a single node with its data under `parent`, or in the directory `data`, which outlives it."""
    with tempfile.TemporaryDirectory(dir=parent) as home, tempfile.TemporaryFile("w+") as log:
        listen = [] if any(str(it).startswith("listen=") for it in flags) else ["--listen", "127.0.0.1:0"]
        data = data or f"{home}/data"
        words = [binary, "dev", *listen, "--data", data, *flags]
        with process(*words, stdout=subprocess.PIPE, stderr=log, text=True, **options) as child:
            admin = ""
            for line in child.stdout:
                if "admin " in line:
                    admin = line.split("admin ")[1].strip()
                elif "listening on " in line:
                    break
            else:
                log.seek(0)
                sys.exit(f"bench: {binary} did not start:\n{log.read()}")
            yield Cluster(line.split("listening on ")[1].strip().split("://")[-1], [child.pid], admin, data=data)


@contextmanager
def three_nodes(binary, parent, cores=1, settings=(), **options):
    with tempfile.TemporaryDirectory(dir=parent) as home, ExitStack() as nodes:
        environment = {**os.environ, "RIVERRUN": str(binary)}
        run(ROOT / "bench/nodes", "riverrun", home, f"cores={cores}", *settings, env=environment)
        pids = [nodes.enter_context(process(f"{home}/{index}/run", **options)).pid for index in (1, 2, 3)]
        address = Path(home, "1/address").read_text().strip()
        create = [binary, "topic", "create", "started", "--replication", 3, "-b", address]
        wait_for("three nodes to form a cluster", lambda: succeeds(*create))
        yield Cluster(address, pids, logs=tuple(Path(home, f"{index}/log") for index in (1, 2, 3)))


@contextmanager
def kafka(bench, parent, properties="", *flags):
    script = """fail() { echo "$*" >&2; exit 1; }; tools=$1; . .ci/kafka; fetch_kafka >&2
        start_kafka "$2" "$3"; echo "$kafka_pid $kafka_at"; wait"""
    words = ["bash", "-c", script, "kafka", TOOLS, tempfile.mkdtemp(dir=parent)]
    with process(*words, f"log.segment.delete.delay.ms=1000\n{properties}", cwd=ROOT, stdout=subprocess.PIPE) as shell:
        pid, address = shell.stdout.readline().decode().split()
        wait_for("Kafka", lambda: succeeds(bench, "idle", "-b", address, "--connections", 1, "--seconds", 0, *flags))
        yield Cluster(address, [int(pid)])


def tls_settings(directory):
    """Creates a certificate. Returns riverrun's flags, Kafka's properties and the load generator's flags for it."""
    store, certificate, client = (directory / it for it in ("store.pem", "certificate.pem", "client"))
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=broker"
    words += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    run(*words.split(), "-keyout", store, "-out", certificate, stderr=subprocess.DEVNULL)
    store.write_text(store.read_text() + certificate.read_text())
    key = ["ssl.keystore.type=PEM", f"ssl.keystore.location={store}"]
    trust = ["ssl.truststore.type=PEM", f"ssl.truststore.location={certificate}"]
    client.write_text("\n".join(["security.protocol=SSL", *trust]))
    flags = [word for it in [*key, "listen=SSL://127.0.0.1:0"] for word in ("--set", it)]
    # The scripts call the client listener PLAINTEXT, whatever its protocol.
    properties = [*key, *trust, "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"]
    return flags, "\n".join(properties), ["--command-config", client]
