"""The scenario of the load generator's Indexed Job."""

import json
import os
import signal
import subprocess
from pathlib import Path

from container import Container
from control_plane import STEP_SECONDS, ControlPlane, until
from pods import numbers
from release import Release, create_namespace

MANIFEST = Path(__file__).resolve().parents[2] / "bench/job.yaml"
PARTS = 4


def job(plane: ControlPlane) -> None:
    """A `restricted` namespace admits the Job's pods, they load a release together, and their logs give one result."""
    release = Release(plane, "loaded")
    release.apply(replicas=1)
    release.await_rollout()
    until("the Service's name", lambda: release.bootstrap.split(":")[0] in Path("/etc/hosts").read_text())
    create_namespace(plane, "job")
    manifest = MANIFEST.read_text().replace("riverrun:9092", release.bootstrap)
    plane.call("POST", "/apis/batch/v1/namespaces/job/jobs?fieldValidation=Strict", manifest)
    path = "/api/v1/namespaces/job/pods"
    until("the Job's pods", lambda: len(plane.items(path)) == PARTS)
    containers = []
    for pod in plane.items(path):
        [spec] = pod["spec"]["containers"]
        assert spec["image"] == release.container(0).spec["image"], "the chart has another image"
        spec["args"] += ["--rate=400", "--warm-up=0", "--duration=2"]
        containers.append(Container(pod, plane.scratch / pod["metadata"]["name"], next(numbers), {}))
    report = [os.environ["RIVERRUN_BENCH"], "report", "/dev/stdin", "--json"]
    done = subprocess.run(report, input="".join(map(result, containers)), capture_output=True, text=True)
    assert done.returncode in (0, 3), done
    merged = json.loads(done.stdout)
    assert merged["records"] == merged["end_to_end"]["count"] == merged["verification"]["checked"] == 800, merged
    plane.helm("uninstall", "--namespace", release.namespace, "riverrun")
    until("the pod to stop", lambda: not release.pods.current())
    release.pods.close()


def result(container: Container) -> str:
    """Returns the line of JSON in a part's log. On a busy machine, a part is late and exits with 3."""
    container.process.wait(STEP_SECONDS)
    assert container.stop(signal.SIGKILL) in (0, 3), container.log.read_text()
    until("the result in the log", lambda: "}\n" in container.log.read_text())
    [line] = (it for it in container.log.read_text().splitlines(keepends=True) if it.startswith("{"))
    return line
