"""The scenarios of the Helm chart's test. `run` starts this in private network, mount and PID namespaces."""

import copy
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from container import SECCOMP_PROFILE, prepare_host
from control_plane import ControlPlane, Json, Refused, until
from job import job
from pods import MACHINES, MISSING_TAG, PUBLIC_NAME, fetch, selects
from release import Release, await_service, create_namespace

ROLLING_ORDER = ["riverrun-2", "riverrun-1", "riverrun-0"]
ADMIN_PORT = 9180


def assert_refused(reason: str, request: Callable[..., object], *arguments: object, **named: object) -> None:
    try:
        request(*arguments, **named)
    except Refused as refusal:
        assert reason in str(refusal), f"expected {reason!r}: {refusal}"
    else:
        raise AssertionError(f"expected a refusal with {reason!r}")


def admission(plane: ControlPlane) -> None:
    """A `restricted` namespace admits the chart's pods, and the chart refuses values that cannot work."""
    create_namespace(plane, "admission")
    api = "/api/v1/namespaces/admission"
    plane.helm("lint", "--strict", values={})
    version = subprocess.check_output([os.environ["RIVERRUN"], "--version"], text=True).split()[1]
    strict = {
        "seccompProfile": SECCOMP_PROFILE,
        "spread": {"machines": "required", "zones": "required"},
        "external": {
            "enabled": True,
            "type": "NodePort",
            "allowAnonymous": True,
            "nodes": [{"advertised": f"$(HOST_IP):{port}", "nodePort": port} for port in range(30094, 30100)],
        },
        "podSecurityContext": dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup")),
        "tieredStorage": {"url": "s3://b/p", "region": "r", "secretName": "keys", "caSecretName": "authority"},
        "serviceAccountName": "default",
        "replicas": 5,
        "voters": 5,
    }
    for name, values in (("default", {}), ("strict", strict)):
        plane.helm("install", "--namespace", "admission", name, values=values)
        last = f"{api}/pods/{name}-riverrun-{values.get('replicas', 3) - 1}"
        pod = until("the last pod", lambda last=last: plane.find(last))
        assert pod["spec"]["containers"][0]["image"] == f"riverrun:{version}", "Chart.yaml has another version"
    [container] = pod["spec"]["containers"]
    variables = {it["name"]: it.get("value") for it in container["env"]}
    mounts = {it["mountPath"] for it in container["volumeMounts"]}
    for key in ("CREDENTIALS_FILE", "TRUSTSTORE_LOCATION"):
        assert os.path.dirname(variables[f"RIVERRUN_REMOTE_STORAGE_{key}"]) in mounts, f"{key} is not mounted"
    unconfined = {"metadata": {"name": "unconfined"}, "spec": copy.deepcopy(pod["spec"])}
    unconfined["spec"]["securityContext"]["seccompProfile"] = {"type": "Unconfined"}
    assert_refused("violates PodSecurity", plane.call, "POST", f"{api}/pods", unconfined)

    mistakes: dict[str, Json] = {
        "cannot shrink to one node": {"replicas": 1},
        "at least the number of voters": {"replicas": 2},
        "secretname": {"sasl": {"secretname": "users"}},
        "need tls.secretName": {"tls": {"clientAuth": "required"}},
        "needs acls.superUsers": {"acls": {"enabled": True}},
        "an advertised address for each node": {"external": {"enabled": True}},
        "needs metrics.public": {"sasl": {"secretName": "users"}, "metrics": {"serviceMonitor": {"enabled": True}}},
        "needs a url": {"tieredStorage": {"region": "r"}},
        "needs the region": {"tieredStorage": {"url": "s3://b"}},
        "needs either a secretName": {"tieredStorage": {"url": "s3://b", "region": "r"}},
        "admin port without TLS": {"config": {"admin": {"ssl.keystore.location": "/file"}}},
    }
    for reason, values in mistakes.items():
        assert_refused(reason, plane.helm, "upgrade", "--namespace", "admission", "default", values=values)

    secret = f"{api}/secrets/default-riverrun-cluster"
    generated = plane.call("GET", secret)["data"]
    for values in ({"clusterSecretName": "own"}, {"clusterSecretName": ""}):
        plane.helm("upgrade", "--namespace", "admission", "default", values=values)
        assert plane.call("GET", secret)["data"] == generated, "the cluster secret has changed"


def plain(plane: ControlPlane) -> None:
    """A cluster starts, and is updated, repaired and scaled under load."""
    release = Release(plane, "plain")
    release.pods.down.add("riverrun-0")
    correct_first_install(release)
    until("a node to wait", lambda: "waiting for other nodes" in release.container(2).log.read_text())
    release.pods.down.clear()
    release.await_rollout()
    release.await_health()
    metrics = fetch(release.container(0).address, ADMIN_PORT, "/metrics")[1]
    assert f"riverrun_memory_budget_bytes {(1 << 30) * 7 // 8}\n" in metrics
    assert 'shard="0"' in metrics and 'shard="1"' not in metrics
    brokers = json.loads(release.run("cluster describe -o json"))["brokers"]
    assert [broker["rack"] for broker in brokers] == ["zone-0", "zone-1", "zone-2"], brokers
    doctor = release.container(0).execute("riverrun doctor --config /dev/null".split())
    assert doctor.returncode == 0 and f"riverrun-1.{release.domain}" in doctor.stdout, doctor

    with release.load(release.bootstrap) as traffic:
        # The update begins while a node is down. It also moves the nodes to io_uring.
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "riverrun-1"}}
        evict = ("POST", f"{release.api}/pods/riverrun-1/eviction?dryRun=All", eviction)
        await_disruptions(release, 1)
        plane.call(*evict)
        release.pods.down.add("riverrun-0")
        await_disruptions(release, 0)
        assert_refused("disruption budget", plane.call, *evict)
        last = release.container(2)
        assert not uses_io_uring(last.pid)
        release.apply(seccompProfile=SECCOMP_PROFILE, config={"log": {"retention.ms": 259_200_000}})
        until("the update to wait", lambda: "waiting for riverrun-0 to be ready" in last.log.read_text())
        await_service(traffic)
        assert release.take_stops() == []
        release.pods.down.clear()
        release.await_rollout()
        assert release.take_stops() == ROLLING_ORDER
        assert uses_io_uring(release.container(2).pid)
        assert "log.retention.ms" in release.run("config get --broker 0")

        replace_volume(release)
        scale_up_and_down(release)
    release.uninstall()


def correct_first_install(release: Release) -> None:
    """Follows the manual after an install whose image cannot be pulled."""
    release.apply(image={"tag": MISSING_TAG})
    until("three pods", lambda: len(release.pods.current()) == 3)
    release.apply(image={})
    release.container(2)
    stale = [pod for pod in release.pods.current() if pod.lacks_image()]
    assert [pod.name for pod in stale] == ["riverrun-0", "riverrun-1"]
    for pod in stale:
        release.plane.call("DELETE", pod.path)


def uses_io_uring(pid: int) -> bool:
    return "[io_uring]" in Path(f"/proc/{pid}/maps").read_text()


def await_disruptions(release: Release, allowed: int) -> None:
    path = f"/apis/policy/v1/namespaces/{release.namespace}/poddisruptionbudgets/riverrun"
    until("the disruption budget", lambda: release.plane.call("GET", path)["status"]["disruptionsAllowed"] == allowed)


def replace_volume(release: Release) -> None:
    """Replaces the volume of the node that has created the cluster."""
    before = release.container(0)
    release.plane.call("DELETE", f"{release.api}/persistentvolumeclaims/data-riverrun-0")
    release.plane.call("DELETE", f"{release.api}/pods/riverrun-0")
    until("a new pod", lambda: release.container(0) is not before)
    release.await_rollout()
    assert "joining a cluster" in release.container(0).log.read_text()
    assert release.take_stops() == ["riverrun-0"]
    release.await_health()


def scale_up_and_down(release: Release) -> None:
    release.apply(replicas=4)
    release.await_rollout()
    assert "moved" in release.run("cluster rebalance")
    assert "moved" in release.run("cluster drain 3")
    release.apply(replicas=3)
    release.await_rollout()
    release.run("cluster remove 3")
    assert release.take_stops() == ["riverrun-3"]
    release.await_health()


def secured(plane: ControlPlane) -> None:
    """Clients outside use TLS with certificates and SCRAM through a rolling update, and the certificate is renewed."""
    release = Release(plane, "secured")
    hosts = [f"kafka-{node}.example.test" for node in range(3)]
    key, certificate = put_certificate(release, "first")
    release.put_secret("users", {"users": "admin:first-password\nalice:second-password\n"})
    release.put_secret("own", {"secret": "a cluster secret that the operator has chosen"})
    nodes = [{"advertised": f"{host}:9094", "annotations": {PUBLIC_NAME: host}} for host in hosts]
    tls = {"secretName": "certificate", "clientAuth": "required"}
    release.apply(
        tls=tls,
        sasl={"secretName": "users"},
        acls={"enabled": True, "superUsers": ["User:admin"]},
        clusterSecretName="own",
        external={"enabled": True, "nodes": nodes},
        metrics={"public": True, "serviceMonitor": {"enabled": True}},
    )
    release.await_rollout()
    release.properties = properties("admin", "first-password")
    release.await_health()
    for wrong, reason in (
        (properties("admin", "second-password"), "authentication"),
        (properties("alice", "second-password"), "authorization"),
        (release.properties.replace("ssl.keystore", "#"), "certificate"),
    ):
        intruder = copy.copy(release)
        intruder.properties = wrong
        done = intruder.attempt("topic create refused")
        assert done.returncode == 1 and reason in done.stderr.lower(), done
    assert_monitored(release)

    client = {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(plane.authority.certificate),
        "ssl.key.location": str(key),
        "ssl.certificate.location": str(certificate),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": "first-password",
        # Handshakes have a low priority, so on a busy machine they take longer than the one second of `Traffic`.
        "socket.connection.setup.timeout.ms": 30_000,
    }
    with release.load(",".join(f"{host}:9094" for host in hosts), client):
        release.apply(tls=tls | {"keystore": "tls-combined.pem"})
        release.await_rollout()
        assert release.take_stops() == ROLLING_ORDER
        put_certificate(release, "second")
        context = ssl.create_default_context(cafile=plane.authority.certificate)
        context.load_cert_chain(certificate, key)
        until("the new certificate", lambda: all(served_name(context, host) == "second" for host in hosts))
    release.uninstall()


def put_certificate(release: Release, name: str) -> tuple[Path, Path]:
    authority = release.plane.authority
    hosts = ("*.example.test", f"*.{release.domain}", release.bootstrap.split(":")[0])
    key, certificate = authority.issue(name, *(f"DNS:{host}" for host in hosts))
    files = {"tls.key": key.read_text(), "tls.crt": certificate.read_text()}
    more = {"tls-combined.pem": "".join(files.values()), "ca.crt": authority.certificate.read_text()}
    release.put_secret("certificate", files | more)
    return key, certificate


def properties(user: str, password: str) -> str:
    return f"""security.protocol=SASL_SSL
ssl.truststore.location=/etc/riverrun/tls/ca.crt
ssl.keystore.location=/etc/riverrun/tls/tls-combined.pem
sasl.mechanism=SCRAM-SHA-512
sasl.username={user}
sasl.password={password}
"""


def served_name(context: ssl.SSLContext, host: str) -> str | None:
    try:
        with context.wrap_socket(socket.create_connection((host, 9094), 5), server_hostname=host) as connection:
            return connection.getpeercert()["subject"][0][0][1]
    except OSError:
        return None


def assert_monitored(release: Release) -> None:
    """Follows the ServiceMonitor to the metrics, as Prometheus would."""
    (monitor,) = release.plane.items(f"/apis/monitoring.coreos.com/v1/namespaces/{release.namespace}/servicemonitors")
    spec, services = monitor["spec"], release.plane.items(f"{release.api}/services")
    (service,) = (it for it in services if selects(spec["selector"]["matchLabels"], it))
    assert service["metadata"]["labels"][spec["jobLabel"]] == "riverrun"
    (endpoint,) = spec["endpoints"]
    (port,) = (it["port"] for it in service["spec"]["ports"] if it["name"] == endpoint["port"])
    assert "riverrun_build_info" in fetch(release.container(1).address, port, endpoint["path"])[1]


def single(plane: ControlPlane) -> None:
    """One node grows into three. They listen on their own names, which resolve late."""
    release = Release(plane, "single")
    own = f"$(POD_NAME).{release.domain}"
    release.apply(replicas=1, config={"cluster.listen": f"{own}:9093"})
    release.await_rollout()
    assert "waiting for this node's name" in release.container(0).log.read_text()
    release.run("topic create orders")
    release.run("produce orders", "first\nsecond\n")
    assert release.run("consume orders --group billing -n 1") == "first\n"

    release.apply(replicas=3, config={"cluster.listen": f"{own}:9093", "admin.listen": f"{own}:{ADMIN_PORT}"})
    release.await_rollout()
    assert release.take_stops() == ["riverrun-0"]
    assert "waiting for this node's name" in release.container(0).log.read_text()
    release.run("topic reassign orders --replication 3")
    until("three voters", lambda: "observer" not in release.run("cluster quorum"))
    release.await_health()
    assert release.run("consume orders --group billing -n 1") == "second\n"
    release.uninstall()


def prepare_cluster(plane: ControlPlane) -> None:
    """Registers the machines, and a ServiceMonitor type without the Prometheus Operator's schema."""
    for number in range(MACHINES):
        labels = {"topology.kubernetes.io/zone": f"zone-{number}"}
        plane.call("POST", "/api/v1/nodes", {"metadata": {"name": f"machine-{number}", "labels": labels}})
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = {"metadata": {"name": "servicemonitors.monitoring.coreos.com"}, "spec": spec}
    plane.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)


def main() -> None:
    scenarios = {scenario.__name__: scenario for scenario in (admission, plain, secured, single, job)}
    chosen = [scenarios[name] for name in sys.argv[1:] or scenarios]
    if not os.path.isabs(os.environ.get("RIVERRUN", "")):
        sys.exit("set RIVERRUN to the absolute path of the program")
    os.environ.setdefault("RIVERRUN_BENCH", os.environ["RIVERRUN"] + "-bench")
    os.umask(0o022)
    scratch = Path(tempfile.mkdtemp(prefix="riverrun-kubernetes-"))
    print(f"logs are in {scratch} until the test has passed", flush=True)
    prepare_host(scratch)
    with closing(ControlPlane(scratch)) as plane:
        prepare_cluster(plane)
        for scenario in chosen:
            scenario(plane)
            print(f"{scenario.__name__}: passed", flush=True)
    shutil.rmtree(scratch, ignore_errors=True)


if __name__ == "__main__":
    main()
