"""Runs commands, nodes of riverrun and Kafka."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))
from launcher import REPLICATED, Dev, Nodes, reserve_address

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
    with tempfile.TemporaryDirectory(dir=parent) as home:
        if any(str(it).startswith("listen=") for it in flags):
            options["listen"] = None
        data = data or f"{home}/data"
        with Dev(binary, data, Path(home, "log"), *flags, start_new_session=True, **options) as dev:
            yield Cluster(dev.bootstrap, [dev.pid], "".join(dev.admins), data=data)


@contextmanager
def server(binary: Path, bench: Path, home: Path, flags: Sequence[str], client: Sequence[object]) -> Iterator[Cluster]:
    """Runs a single node with the defaults of `serve`, whose cache is much larger than that of `dev`."""
    address = reserve_address()
    listen = f"listen={'SSL://' if client else ''}{address}"
    words = [binary, "serve", *flags, "--set", listen, "--set", f"data.dir={home}/data"]
    with Path(home, "log").open("w") as log, process(*words, stdout=log, stderr=log) as child:
        wait_for_broker("riverrun", bench, address, client)
        yield Cluster(address, [child.pid])


def wait_for_broker(name: str, bench: Path, address: str, client: Sequence[object]) -> None:
    wait_for(name, lambda: succeeds(bench, "idle", "-b", address, "--connections", 1, "--seconds", 0, *client))


@contextmanager
def three_nodes(binary, parent, cores=1, settings=(), **options):
    common = {**REPLICATED, "cores": cores, **dict(it.split("=", 1) for it in settings)}
    with (
        tempfile.TemporaryDirectory(dir=parent) as home,
        Nodes(binary, Path(home), 3, common, start_new_session=True, **options) as nodes,
    ):
        nodes.start_all()
        create = [binary, "topic", "create", "started", "--replication", 3, "-b", nodes.addresses[1]]
        nodes.until(lambda: succeeds(*create), "three nodes form a cluster")
        processes = nodes.processes.values()
        yield Cluster(nodes.addresses[1], [it.pid for it in processes], logs=tuple(it.log for it in processes))


@contextmanager
def kafka(bench: Path, parent: Path, settings: Sequence[str] = (), client: Sequence[object] = ()) -> Iterator[Cluster]:
    script = """fail() { echo "$*" >&2; exit 1; }; tools=$1; . .ci/kafka; fetch_kafka >&2
        start_kafka "$2" "$3"; echo "$kafka_pid $kafka_at"; wait"""
    words = ["bash", "-c", script, "kafka", TOOLS, tempfile.mkdtemp(dir=parent)]
    properties = "\n".join(["log.segment.delete.delay.ms=1000", *settings])
    with process(*words, properties, cwd=ROOT, stdout=subprocess.PIPE) as shell:
        pid, address = shell.stdout.readline().decode().split()
        wait_for_broker("Kafka", bench, address, client)
        yield Cluster(address, [int(pid)])


def tls_settings(directory):
    """Creates a certificate. Returns riverrun's flags and the load generator's flags for it."""
    store, certificate, client = (directory / it for it in ("store.pem", "certificate.pem", "client"))
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=broker"
    words += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    run(*words.split(), "-keyout", store, "-out", certificate, stderr=subprocess.DEVNULL)
    store.write_text(store.read_text() + certificate.read_text())
    key = ["ssl.keystore.type=PEM", f"ssl.keystore.location={store}"]
    trust = ["ssl.truststore.type=PEM", f"ssl.truststore.location={certificate}"]
    client.write_text("\n".join(["security.protocol=SSL", *trust]))
    flags = [word for it in [*key, "listen=SSL://127.0.0.1:0"] for word in ("--set", it)]
    return flags, ["--command-config", client]
