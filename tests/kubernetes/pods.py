"""Stands in for the scheduler, the kubelets, the volumes and DNS of one Kubernetes namespace."""

import base64
import http.client
import itertools
import os
import signal
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from pathlib import Path

from container import Container
from control_plane import ControlPlane, Json

MACHINES = 3
POLL_SECONDS = 0.5
# DNS lags by this many polls, so a new pod's name is at first missing, or has the address of its predecessor.
DNS_LAG = 4
# Volumes follow their Secrets and ConfigMaps at this interval.
SYNC_SECONDS = 3
# The annotation of a Service by which ExternalDNS gives it a public name.
PUBLIC_NAME = "external-dns.alpha.kubernetes.io/hostname"
# Pods with this image tag never start.
MISSING_TAG = "missing"

numbers = itertools.count(2)


def fetch(address: str, port: int, path: str, seconds: int = 5) -> tuple[int, str]:
    """Returns the status and the body of a page. The status is 0 if there is no response."""
    connection = http.client.HTTPConnection(address, port, timeout=seconds)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, ""
    finally:
        connection.close()


def selects(selector: dict[str, str], thing: Json) -> bool:
    return selector.items() <= thing["metadata"]["labels"].items()


def project(folder: Path, files: dict[str, bytes], mode: int, group: int) -> None:
    """Writes a Secret or a ConfigMap as a kubelet does, with links that switch all files at once."""
    if files == {path.name: path.read_bytes() for path in (folder / "..data").glob("*")}:
        return
    version = folder / f"..{time.monotonic_ns()}"
    version.mkdir(parents=True)
    for name, content in files.items():
        (version / name).write_bytes(content)
        (version / name).chmod(mode)
        os.chown(version / name, 0, group)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..new").symlink_to(version.name)
    (folder / "..new").rename(folder / "..data")


class Pod:
    """One pod, from its creation to its deletion."""

    def __init__(self, pods: "Pods", manifest: Json) -> None:
        self.pods, self.plane, self.manifest = pods, pods.plane, manifest
        self.name, self.uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self.path, self.folder = f"{pods.api}/pods/{self.name}", pods.scratch / f"{self.name}-{self.uid[:8]}"
        self.container: Container | None = None
        self.is_ready = self.is_deleted = False

    def run(self) -> None:
        machine = {"kind": "Node", "name": f"machine-{int(self.name.rsplit('-', 1)[1]) % MACHINES}"}
        self.plane.call("POST", f"{self.path}/binding", {"metadata": {"name": self.name}, "target": machine})
        self.manifest = self.plane.call("GET", self.path)
        while not self.is_deleted:
            if self.name in self.pods.down or self.lacks_image():
                time.sleep(POLL_SECONDS)
            else:
                self._run_container()
        self.plane.call("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def lacks_image(self) -> bool:
        return self.manifest["spec"]["containers"][0]["image"].endswith(f":{MISSING_TAG}")

    def _run_container(self) -> None:
        number = next(numbers)
        container = self.container = Container(self.manifest, self.folder / str(number), number, self._volumes())
        self._probe_while_running(container)
        if self.is_deleted:
            hook = container.spec["lifecycle"]["preStop"]["exec"]["command"]
            done = container.execute(hook, seconds=self.manifest["spec"]["terminationGracePeriodSeconds"])
            assert (done.returncode, done.stderr) == (0, ""), done
            others = [pod for pod in self.pods.current() if pod is not self]
            self.pods.stops.append((self.name, [pod.name for pod in others if not pod.passes("readinessProbe")]))
            assert (code := container.stop(signal.SIGTERM)) == 0, f"{self.name} exited with {code}"
        else:
            container.stop(signal.SIGKILL)
        self.container = None
        self._report(False)

    def _probe_while_running(self, container: Container) -> None:
        due = dict.fromkeys(("livenessProbe", "readinessProbe", "volumes"), 0.0)
        failures = dict.fromkeys(due, 0)
        while not self.is_deleted and self.name not in self.pods.down:
            assert container.process.poll() is None, f"{self.name} exited: {container.log.read_text()}"
            for kind in [kind for kind, at in due.items() if at <= time.monotonic()]:
                if kind == "volumes":
                    self._volumes()
                    due[kind] = time.monotonic() + SYNC_SECONDS
                    continue
                due[kind] = time.monotonic() + container.spec[kind]["periodSeconds"]
                failures[kind] = 0 if self.passes(kind) else failures[kind] + 1
                has_failed = failures[kind] >= container.spec[kind]["failureThreshold"]
                if kind == "livenessProbe":
                    assert not has_failed, f"{self.name} failed its liveness probe"
                elif has_failed or not failures[kind]:
                    self._report(not has_failed)
            time.sleep(POLL_SECONDS)

    def passes(self, kind: str) -> bool:
        if not (container := self.container):
            return False
        probe = container.spec[kind]
        (port,) = (it["containerPort"] for it in container.spec["ports"] if it["name"] == probe["httpGet"]["port"])
        return fetch(container.address, port, probe["httpGet"]["path"], probe["timeoutSeconds"])[0] == 200

    def _report(self, is_ready: bool) -> None:
        if is_ready != self.is_ready:
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
            self.plane.call("PATCH", f"{self.path}/status", {"status": {"phase": "Running", "conditions": [ready]}})
            self.is_ready = is_ready

    def _volumes(self) -> dict[str, Path]:
        """Creates or updates the volumes, and returns their directories."""
        api, group = self.pods.api, self.manifest["spec"]["securityContext"]["fsGroup"]
        folders = {}
        for volume in self.manifest["spec"]["volumes"]:
            folder = self.folder / volume["name"]
            if claim := volume.get("persistentVolumeClaim"):
                found = self.plane.call("GET", f"{api}/persistentvolumeclaims/{claim['claimName']}")
                folder = self.pods.scratch / f"volume-{found['metadata']['uid']}"
                (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
                os.chown(folder, 0, group)
                folder.chmod(0o2775)
            elif source := volume.get("secret"):
                if found := self.plane.find(f"{api}/secrets/{source['secretName']}"):
                    files = {name: base64.b64decode(text) for name, text in found["data"].items()}
                    project(folder, files, source["defaultMode"], group)
            elif found := self.plane.find(f"{api}/configmaps/{volume['configMap']['name']}"):
                files = {name: text.encode() for name, text in found["data"].items()}
                project(folder, files, volume["configMap"]["defaultMode"], group)
            folders[volume["name"]] = folder
        return folders


class Pods:
    """Runs the pods of a namespace until `close` is called."""

    def __init__(self, plane: ControlPlane, namespace: str) -> None:
        self.plane, self.namespace, self.api = plane, namespace, f"/api/v1/namespaces/{namespace}"
        self.scratch = plane.scratch / namespace
        self.by_uid: dict[str, Pod] = {}
        # The pods whose machines are down.
        self.down: set[str] = set()
        # Each pod that has received SIGTERM, with the others that were not ready at that moment.
        self.stops: list[tuple[str, list[str]]] = []
        self.is_open = True
        self.thread = self._start(self._poll)

    def current(self) -> list[Pod]:
        return sorted(self.by_uid.values(), key=lambda pod: pod.name)

    def close(self) -> None:
        self.is_open = False
        self.thread.join()

    def _start(self, work: Callable[[], None]) -> threading.Thread:
        """Starts a thread whose failure ends the test, unless the test is already ending."""

        def run() -> None:
            try:
                work()
            except Exception:
                if self.plane.servers:
                    traceback.print_exc()
                    os._exit(1)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def _poll(self) -> None:
        records = deque([""] * DNS_LAG)
        while self.is_open:
            listed = {it["metadata"]["uid"]: it for it in self.plane.items(f"{self.api}/pods")}
            known = self.by_uid
            self.by_uid = {uid: known.get(uid) or Pod(self, manifest) for uid, manifest in listed.items()}
            for uid, pod in self.by_uid.items():
                pod.is_deleted = "deletionTimestamp" in listed[uid]["metadata"]
                if uid not in known:
                    self._start(pod.run)
            records.append(self._records())
            # The file is mounted, so it cannot be replaced. It is padded instead of truncated, so it is never empty.
            with open("/etc/hosts", "r+") as hosts:
                hosts.write(f"127.0.0.1 localhost\n{records.popleft()}".ljust(4000, "\n"))
            time.sleep(POLL_SECONDS)

    def _records(self) -> str:
        """Returns the Services' names. Instead of an address of its own, a Service has those of its pods."""
        lines = []
        for service in self.plane.items(f"{self.api}/services"):
            metadata, spec = service["metadata"], service["spec"]
            domain = f"{metadata['name']}.{self.namespace}.svc.cluster.local"
            for pod in self.current():
                is_published = pod.is_ready and not pod.is_deleted or spec.get("publishNotReadyAddresses")
                if (container := pod.container) and is_published and selects(spec["selector"], pod.manifest):
                    names = [domain, metadata.get("annotations", {}).get(PUBLIC_NAME, "")]
                    if pod.manifest["spec"]["subdomain"] == metadata["name"]:
                        names.append(f"{pod.manifest['spec']['hostname']}.{domain}")
                    lines.append(f"{container.address} {' '.join(names)}\n")
        return "".join(lines)
