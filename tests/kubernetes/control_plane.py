"""etcd, kube-apiserver and kube-controller-manager on loopback, with clients for them."""

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

CHART = Path(__file__).resolve().parents[2] / "packaging/helm/riverrun"
ETCD, ETCD_PEERS, SERVER = "http://127.0.0.1:2379", "http://127.0.0.1:2380", "https://127.0.0.1:6443"
CONTROLLERS = (
    "statefulset",
    "job",
    "serviceaccount",
    "disruption",
    "persistentvolumeclaim-protection",
    "garbage-collector",
)
# The limit for any one step. It only ends a test that is stuck.
STEP_SECONDS = 180

Json = dict[str, Any]


class Refused(Exception):
    """The API server or Helm has refused a request."""


def until(what: str, condition: Callable[[], Any]) -> Any:
    """Returns the first true result of a condition."""
    deadline = time.monotonic() + STEP_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.5)
    return result


def command(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True)


class Authority:
    """A certificate authority."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.certificate = folder, folder / "ca.crt"
        self._create("ca", "-addext", "keyUsage=keyCertSign")

    def issue(self, name: str, *hosts: str) -> tuple[Path, Path]:
        """Returns a key and its certificate for hosts such as DNS:example.test."""
        signer = ["-CA", self.certificate, "-CAkey", self.folder / "ca.key"]
        names = f"subjectAltName={','.join(hosts)}"
        return self._create(name, *signer, "-addext", "basicConstraints=CA:FALSE", "-addext", names)

    def _create(self, name: str, *options: str | Path) -> tuple[Path, Path]:
        key, certificate = self.folder / f"{name}.key", self.folder / f"{name}.crt"
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90".split()
        files = ["-subj", f"/CN={name}", "-keyout", key, "-out", certificate]
        subprocess.run([*request, *files, *options], check=True, capture_output=True)
        return key, certificate


class ControlPlane:
    def __init__(self, scratch: Path) -> None:
        self.scratch, self.token = scratch, secrets.token_hex(16)
        self.authority = Authority(scratch)
        self.servers: list[subprocess.Popen] = []
        self.tls = ssl.create_default_context(cafile=self.authority.certificate)
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )
        self.kubeconfig = scratch / "kubeconfig"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(scratch), "KUBECONFIG": str(self.kubeconfig)}
        self._write_kubeconfig()
        self._start_api_server()
        controllers = ",".join(f"{name}-controller" for name in CONTROLLERS)
        options = {"kubeconfig": self.kubeconfig, "controllers": controllers, "leader-elect": "false", "secure-port": 0}
        self._start("kube-controller-manager", options)

    def _write_kubeconfig(self) -> None:
        cluster = {"server": SERVER, "certificate-authority": str(self.authority.certificate)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | config))

    def _start_api_server(self) -> None:
        urls = {"listen-client-urls": ETCD, "advertise-client-urls": ETCD, "listen-peer-urls": ETCD_PEERS}
        self._start("etcd", urls | {"data-dir": self.scratch / "etcd"})
        key, certificate = self.authority.issue("apiserver", "IP:127.0.0.1")
        tokens = self.scratch / "tokens.csv"
        tokens.write_text(f"{self.token},test,test,system:masters\n")
        options = {
            "etcd-servers": ETCD,
            # The cache needs progress notifications, which conda-forge's etcd is too old for.
            "watch-cache": "false",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "tls-private-key-file": key,
            "tls-cert-file": certificate,
            "token-auth-file": tokens,
            "authorization-mode": "RBAC",
            "service-account-issuer": SERVER,
            "service-account-key-file": certificate,
            "service-account-signing-key-file": key,
            "service-cluster-ip-range": "10.96.0.0/24",
            # This copies a machine's zone to its pods.
            "feature-gates": "PodTopologyLabelsAdmission=true",
        }
        self._start("kube-apiserver", options)
        until("the API server", self._is_up)

    def _is_up(self) -> bool:
        assert all(server.poll() is None for server in self.servers), "a server has exited; see its log"
        try:
            return self._send("GET", "/readyz") == b"ok"
        except (OSError, Refused):
            return False

    def _start(self, program: str, options: Json) -> None:
        with open(self.scratch / f"{program}.log", "wb") as log:
            words = [f"--{name}={value}" for name, value in options.items()]
            self.servers.append(subprocess.Popen([program, *words], env=self.environment, stdout=log, stderr=log))

    def close(self) -> None:
        servers, self.servers = self.servers, []
        for server in servers:
            server.kill()
            server.wait()

    def call(self, method: str, path: str, body: Json | str | None = None) -> Json:
        return json.loads(self._send(method, path, body))

    def _send(self, method: str, path: str, body: Json | str | None = None) -> bytes:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        data = None if body is None else json.dumps(body).encode()
        if isinstance(body, str):
            kind, data = "application/yaml", body.encode()
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        try:
            with self.opener.open(urllib.request.Request(SERVER + path, data, headers, method=method)) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            raise Refused(f"{error.code} {method} {path}: {error.read().decode()}") from None

    def find(self, path: str) -> Json | None:
        try:
            return self.call("GET", path)
        except Refused as refusal:
            if str(refusal).startswith("404"):
                return None
            raise

    def items(self, path: str) -> list[Json]:
        return self.call("GET", path)["items"]

    def helm(self, *words: str | Path, values: Json | None = None) -> str:
        more = [] if values is None else [CHART, "--values", "-"]
        text = json.dumps(values)
        done = subprocess.run(["helm", *words, *more], input=text, env=self.environment, capture_output=True, text=True)
        if done.returncode != 0:
            raise Refused(done.stdout + done.stderr)
        return done.stdout
