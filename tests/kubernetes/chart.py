"""Checks what the chart renders for other versions and values. It needs only Helm."""

import json
import re
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path

CHART = Path(__file__).resolve().parents[2] / "packaging/helm/riverrun"


def helm(*words: str) -> str:
    return subprocess.check_output(["helm", *words], text=True)


def pause_of_hook(version: str, replicas: int) -> int:
    """Returns the seconds for which the preStop hook waits while all nodes are ready."""
    manifest = helm("template", str(CHART), f"--kube-version={version}", "--show-only=templates/statefulset.yaml")
    command = manifest.partition("/wait-for-others\n")[2].partition("terminationMessagePolicy")[0]
    arguments = re.findall(r'^ *- "?([^"\n]*)', command, re.MULTILINE)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        hook = shutil.copy(CHART / "wait-for-others", folder)
        (folder / "replicas").write_text(str(replicas))
        # The hook sends its requests through `timeout`, so none leaves this test.
        for program, script in {"timeout": "true", "getent": "true", "sleep": 'echo "$1"'}.items():
            (folder / program).write_text(f"#!/bin/sh\n{script}\n")
            (folder / program).chmod(0o700)
        variables = {"PATH": f"{folder}:/usr/bin:/bin", "POD_NAME": f"{arguments[0]}-0"}
        slept = subprocess.check_output(["bash", hook, *arguments], env=variables, text=True, timeout=60)
    return sum(map(int, slept.split()))


def notes_offer_console(*values: str) -> bool:
    notes = helm("install", "riverrun", str(CHART), "--dry-run=client", *(f"--set={it}" for it in values))
    return "port-forward" in notes.partition("NOTES:")[2]


def applied_file(values: dict) -> dict | None:
    """Returns the file of the chart's Job, if there is one."""
    manifest = helm("template", str(CHART), "--kube-version=1.34.0", f"--set-json=apply={json.dumps(values)}")
    found = re.search(r"^  kafka.toml: (.*)", manifest, re.MULTILINE)
    return tomllib.loads(json.loads(found[1]), parse_float=str) if found else None


def rendered(values: dict) -> str:
    """Returns the manifest, or the reason for which the chart refuses the values."""
    words = ["helm", "template", str(CHART), "--kube-version=1.34.0", "--values=-"]
    done = subprocess.run(words, input=json.dumps(values), capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def check_safe_defaults() -> None:
    external = {"enabled": True, "nodes": [{"advertised": f"h{node}:9094"} for node in range(3)]}
    tls = {"secretName": "certificate"}
    for values, is_exposed in (
        ({}, False),
        ({"tls": tls | {"clientAuth": "requested"}}, False),
        ({"external": external | {"sourceRanges": ["10.0.0.0/8"]}}, False),
        ({"tls": tls | {"clientAuth": "required"}}, True),
        ({"sasl": {"secretName": "users"}}, True),
        ({"external": external | {"allowAnonymous": True}}, True),
    ):
        manifest = rendered({"external": external} | values)
        assert ("type: LoadBalancer" if is_exposed else "needs a login") in manifest, values
        assert "allocateLoadBalancerNodePorts" not in manifest, values
    restricted = rendered({"external": external | {"allowAnonymous": True, "sourceRanges": ["10.0.0.0/8"]}})
    assert restricted.count("allocateLoadBalancerNodePorts: false") == 3
    assert "without acls.enabled" in rendered({"acls": {"superUsers": ["User:admin"]}})
    for allows in (False, True):
        manifest = " ".join(rendered({"tls": tls, "allowWeakerSecurity": allows}).split())
        assert f'RIVERRUN_LISTENER_DOWNGRADE_ENABLE value: "{json.dumps(allows)}"' in manifest
        assert ('SSL_CLIENT_AUTH value: "none"' in manifest) == allows
    assert "requiredDuringScheduling" in rendered({})
    assert "requiredDuringScheduling" not in rendered({"spread": {"machines": "preferred"}})


def main() -> None:
    entries = {
        "topics": [{"name": "a.b", "partitions": 6, "configs": {"retention.ms": 2592000000}}],
        "acls": [],
        "quotas": [{"user": 'a"\n<b>', "default_client_id": True, "producer_byte_rate": "1MB"}],
    }
    assert applied_file(entries) == entries and applied_file({}) is None
    assert applied_file({"file": "[[topics]]\nname = 'a'"}) == {"topics": [{"name": "a"}]}
    assert [pause_of_hook(it, 3) for it in ("1.28.0", "1.33.9-eks-1", "1.34.0-gke.1")] == [30, 30, 0]
    assert pause_of_hook("1.28.0", 1) == 0
    tls, sasl = "tls.secretName=certificate", "sasl.secretName=users"
    assert notes_offer_console() and notes_offer_console(tls, sasl, "tls.clientAuth=requested")
    assert not notes_offer_console(tls, sasl, "tls.clientAuth=required")
    assert not notes_offer_console(tls, "tls.clientAuth=required")
    check_safe_defaults()
    print("chart: passed")


if __name__ == "__main__":
    main()
