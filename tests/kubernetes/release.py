"""A release of the chart in its own `restricted` namespace, and what an operator does with it."""

import base64
import time
from collections.abc import Iterator
from contextlib import contextmanager

import history
from container import Container
from control_plane import ControlPlane, Json, until
from pods import Pods
from traffic import PARTITIONS, TOPIC, Traffic

# The nodes share one machine, and the test's clients do not cache addresses.
COMMON = {"resources": {"limits": {"cpu": 1, "memory": "1Gi"}}, "update": {"minReadySeconds": 1}}


def create_namespace(plane: ControlPlane, name: str) -> None:
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    until("the service account", lambda: plane.find(f"/api/v1/namespaces/{name}/serviceaccounts/default"))


class Release:
    def __init__(self, plane: ControlPlane, namespace: str) -> None:
        create_namespace(plane, namespace)
        self.plane, self.namespace, self.api = plane, namespace, f"/api/v1/namespaces/{namespace}"
        self.pods, self.values = Pods(plane, namespace), dict(COMMON)
        self.domain = f"riverrun-nodes.{namespace}.svc.cluster.local"
        self.bootstrap = f"riverrun.{namespace}.svc.cluster.local:9092"
        # The client properties of the command line.
        self.properties = ""

    def apply(self, **values: object) -> None:
        """Installs or upgrades the release, keeping earlier values."""
        print(f"{self.namespace}: applying {', '.join(values) or 'the defaults'}", flush=True)
        self.values |= values
        self.plane.helm("upgrade", "--install", "--namespace", self.namespace, "riverrun", values=self.values)

    def put_secret(self, name: str, files: dict[str, str]) -> None:
        data = {key: base64.b64encode(text.encode()).decode() for key, text in files.items()}
        if self.plane.find(f"{self.api}/secrets/{name}"):
            self.plane.call("PATCH", f"{self.api}/secrets/{name}", {"data": data})
        else:
            self.plane.call("POST", f"{self.api}/secrets", {"metadata": {"name": name}, "data": data})

    def await_rollout(self) -> None:
        def is_done() -> bool:
            found = self.plane.call("GET", f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/riverrun")
            status, wanted = found["status"], found["spec"]["replicas"]
            counts = {status.get(name) for name in ("replicas", "updatedReplicas", "availableReplicas")}
            is_current = status.get("observedGeneration") == found["metadata"]["generation"]
            is_stable = all(pod.is_ready and not pod.is_deleted for pod in self.pods.current())
            return is_current and counts == {wanted} and is_stable

        until("the rollout", is_done)

    def await_health(self) -> None:
        until("a healthy cluster", lambda: self.attempt("cluster health").returncode == 0)

    def container(self, node: int) -> Container:
        return until(f"node {node}", lambda: self._container(node))

    def _container(self, node: int) -> Container | None:
        return next((pod.container for pod in self.pods.current() if pod.name == f"riverrun-{node}"), None)

    def attempt(self, arguments: str, text: str = ""):
        """Runs the command line in the first pod."""
        words = ["riverrun", *arguments.split()]
        if self.properties:
            words += ["-b", self.bootstrap, "--command-config", "/dev/stdin"]
        return self.container(0).execute(words, self.properties or text)

    def run(self, arguments: str, text: str = "") -> str:
        done = self.attempt(arguments, text)
        assert done.returncode == 0, done
        return done.stdout

    def take_stops(self) -> list[str]:
        """Returns the pods that have stopped since the last call, and checks that the others were ready each time."""
        stops, self.pods.stops = self.pods.stops, []
        assert not any(unready for _, unready in stops), f"a node stopped while another was not ready: {stops}"
        return [name for name, _ in stops]

    @contextmanager
    def load(self, bootstrap: str, client: Json | None = None) -> Iterator[Traffic]:
        """Runs producers, consumers and administrators, and then checks all that they have seen."""
        self.run(f"topic create {TOPIC} --partitions {PARTITIONS}")
        traffic = Traffic(bootstrap, self.pods.scratch / "clients.log", in_flight=5)
        traffic.common |= client or {}
        traffic.start()
        await_service(traffic)
        yield traffic
        await_service(traffic)
        traffic.finish()
        violations = traffic.violations + history.check(traffic.history)
        assert not violations, "\n".join(violations)
        print(f"{self.namespace}: all {len(traffic.history.acknowledged)} acknowledged records are there", flush=True)

    def uninstall(self) -> None:
        """The pods must not wait for each other, and the volumes must stay."""
        self.plane.helm("uninstall", "--namespace", self.namespace, "riverrun")
        until("the pods to stop", lambda: not self.pods.current())
        self.pods.close()
        assert len(self.plane.items(f"{self.api}/persistentvolumeclaims")) >= 3
        for log in self.pods.scratch.glob("riverrun-*/*/log"):
            for mistake in ("has no effect", "other users can read"):
                assert mistake not in log.read_text(), f"{log} says: {mistake}"


def await_service(traffic: Traffic) -> None:
    since = time.monotonic()
    until("all kinds of requests to succeed", lambda: not traffic.missing(since))
