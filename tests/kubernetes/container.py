"""Runs the container of a pod's manifest in namespaces, with the host's /usr and the tested binary as its image."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import threading
from pathlib import Path

from control_plane import STEP_SECONDS, Json, command, until

PACKAGING = Path(__file__).resolve().parents[2] / "packaging/container"
# The name under which the profile of packaging/container counts as installed on every machine.
SECCOMP_PROFILE = "profiles/riverrun.json"
# The address of the bridge, and of every machine.
HOST_IP = "10.88.0.1"


def prepare_host(scratch: Path) -> None:
    """Creates the pods' network, and makes this process resolve names as they do."""
    os.makedirs("/run/netns", exist_ok=True)
    command("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    command("ip", "link", "set", "lo", "up")
    command("ip", "link", "add", "pods", "type", "bridge")
    command("ip", "address", "add", f"{HOST_IP}/24", "dev", "pods")
    command("ip", "link", "set", "pods", "up")
    (scratch / "hosts").write_text("127.0.0.1 localhost\n")
    command("mount", "--bind", scratch / "hosts", "/etc/hosts")


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME) as Kubernetes does."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda it: variables.get(it[1], it[0]) if it[1] else "$", text)


def environment(pod: Json) -> dict[str, str]:
    fields = {"metadata.name": pod["metadata"]["name"], "status.hostIP": HOST_IP}
    variables = {"PATH": "/opt/bin:/usr/bin"}
    for entry in pod["spec"]["containers"][0]["env"]:
        if "valueFrom" not in entry:
            variables[entry["name"]] = expand(entry.get("value", ""), variables)
            continue
        path = entry["valueFrom"]["fieldRef"]["fieldPath"]
        label = re.fullmatch(r"metadata\.labels\['(.*)'\]", path)
        variables[entry["name"]] = pod["metadata"]["labels"].get(label[1], "") if label else fields[path]
    return variables


def seccomp_profile(setting: Json) -> Json:
    """Returns the profile of packaging/container. Like the runtimes' own, the default lacks io_uring."""
    profile = json.loads((PACKAGING / "seccomp.json").read_text())
    if setting != {"type": "Localhost", "localhostProfile": SECCOMP_PROFILE}:
        assert setting == {"type": "RuntimeDefault"}, setting
        for rule in profile["syscalls"]:
            rule["names"] = [name for name in rule["names"] if not name.startswith("io_uring")]
    return profile


class Container:
    def __init__(self, pod: Json, folder: Path, number: int, volumes: dict[str, Path]) -> None:
        """`number` gives the pod its own address. `volumes` has a directory for each volume's name."""
        self.spec, self.security = pod["spec"]["containers"][0], pod["spec"]["securityContext"]
        self.variables, self.root, self.log = environment(pod), folder / "root", folder / "log"
        self.address, self.network = f"10.88.0.{number}", f"pod{number}"
        self._connect()
        self._write_files()
        words = [expand(word, self.variables) for word in self.spec["command"] + self.spec.get("args", [])]
        start = ["exec", "chroot", self.root, *self._confined(["python3", "/opt/confine", "/opt/seccomp.json", *words])]
        script = "\n".join(shlex.join(map(str, line)) for line in [*self._mounts(volumes), start])
        enter = ["nsenter", f"--net=/run/netns/{self.network}", "unshare", "--mount", "--pid", "--fork", "--kill-child"]
        reader, writer = self._pipe()
        self.log.touch()
        self.process = subprocess.Popen([*enter, "sh", "-ec", script], stdout=writer, stderr=writer)
        os.close(writer)
        threading.Thread(target=self._copy_log, args=(reader,), daemon=True).start()
        children = ["pgrep", "--parent", str(self.process.pid)]
        self.pid = int(until("the container's process", lambda: subprocess.run(children, capture_output=True).stdout))

    def _connect(self) -> None:
        command("ip", "netns", "add", self.network)
        command("ip", "link", "add", self.network, "type", "veth", "peer", "name", "eth0", "netns", self.network)
        command("ip", "link", "set", self.network, "master", "pods", "up")
        command("ip", "-n", self.network, "address", "add", f"{self.address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            command("ip", "-n", self.network, "link", "set", link, "up")

    def _write_files(self) -> None:
        limits = self.spec["resources"]["limits"]
        files = {
            "etc/nsswitch.conf": "hosts: files\n",
            "etc/host.conf": "multi on\n",
            "opt/seccomp.json": json.dumps(seccomp_profile(self.security["seccompProfile"])),
            # The node reads its limits from these files, but nothing enforces them.
            "cgroup/cpu.max": f"{int(limits['cpu']) * 100_000} 100000\n",
            "cgroup/memory.max": f"{int(limits['memory'].removesuffix('Gi')) << 30}\n",
        }
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
        shutil.copy(PACKAGING / "confine", self.root / "opt")
        for name in ("bin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        for name in ("proc", "dev"):
            (self.root / name).mkdir()
        (self.root / "dev/stdin").symlink_to("/proc/self/fd/0")

    def _mounts(self, volumes: dict[str, Path]) -> list[list[object]]:
        """Returns the mount commands. They run in the container's namespace, so no other process has these mounts."""
        sources = {name: Path(name) for name in ("/usr", "/sys", "/etc/hosts", "/dev/null", "/dev/urandom")}
        sources["/opt/bin/riverrun"] = Path(os.environ["RIVERRUN"])
        sources["/opt/bin/riverrun-bench"] = Path(os.environ["RIVERRUN_BENCH"])
        binds = [(source, target, True) for target, source in sources.items()]
        binds += [
            (volumes[it["name"]], it["mountPath"], it.get("readOnly")) for it in self.spec.get("volumeMounts", [])
        ]
        is_read_only = self.spec["securityContext"]["readOnlyRootFilesystem"]
        lines: list[list[object]] = [["mount", "-o", "bind,ro" if is_read_only else "bind", self.root, self.root]]
        for source, target, is_read_only in binds:
            inside = self.root / target.removeprefix("/")
            inside.parent.mkdir(parents=True, exist_ok=True)
            inside.mkdir() if source.is_dir() else inside.touch()
            lines.append(["mount", "-o", "bind,ro" if is_read_only else "bind", source, inside])
        lines.append(["mount", "-o", "bind,ro", self.root / "cgroup", self.root / "sys/fs/cgroup"])
        return [*lines, ["mount", "-t", "proc", "proc", self.root / "proc"]]

    def _confined(self, words: list[str]) -> list[str]:
        ids = self.security
        user = [f"--reuid={ids['runAsUser']}", f"--regid={ids['runAsGroup']}", f"--groups={ids['fsGroup']}"]
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        return ["setpriv", *user, "--no-new-privs", "--bounding-set=-all", "env", "-i", *variables, *words]

    def _pipe(self) -> tuple[int, int]:
        """Returns a pipe that the container's user may open again, as a runtime's pipes are."""
        reader, writer = os.pipe()
        os.fchown(reader, self.security["runAsUser"], -1)
        return reader, writer

    def _copy_log(self, reader: int) -> None:
        with open(reader, "rb") as lines, open(self.log, "ab", buffering=0) as log:
            log.writelines(lines)

    def execute(self, words: list[str], text: str = "", seconds: int = STEP_SECONDS) -> subprocess.CompletedProcess:
        """Runs a command in the container, with a short text as its input."""
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--root", "--wd"]
        reader, writer = self._pipe()
        with open(writer, "w") as file:
            file.write(text)
        with open(reader) as file:
            return subprocess.run(
                [*enter, *self._confined(words)], stdin=file, capture_output=True, text=True, timeout=seconds
            )

    def stop(self, number: signal.Signals) -> int:
        """Sends a signal, removes the pod from the network, and returns the exit code."""
        if self.process.poll() is None:
            os.kill(self.pid, number)
        code = self.process.wait(STEP_SECONDS)
        command("ip", "link", "delete", self.network)
        command("ip", "netns", "delete", self.network)
        return code
