"""Finds the riverrun binary, and runs its client commands."""

import json
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from .waiting import SECONDS, Failed

ROOT = Path(__file__).resolve().parents[2]


def program() -> Path:
    """Returns the binary that RIVERRUN names, or else the release build.

    A relative path may also start at the repository's root, because the suites change their directory.
    """
    given = os.environ.get("RIVERRUN", f"{os.environ.get('CARGO_TARGET_DIR', 'target')}/release/riverrun")
    return Path(shutil.which(given) or ROOT / given).absolute()


class Commands:
    """Runs client commands against a broker, which need not be riverrun."""

    riverrun: Path | str
    bootstrap: str
    # Further arguments of every command, such as --command-config.
    client_options: Sequence[object] = ()
    # None stands for the script's own environment.
    client_environment: Mapping[str, str] | None = None
    command_seconds: float = SECONDS

    def command(self, *arguments: object) -> list[str]:
        return [str(word) for word in (self.riverrun, *arguments, "-b", self.bootstrap, *self.client_options)]

    def run(self, *arguments: object, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command with `given` as its standard input."""
        return subprocess.run(
            self.command(*arguments),
            input=given,
            capture_output=True,
            text=True,
            env=self.client_environment,
            timeout=self.command_seconds,
        )

    def run_ok(self, *arguments: object, given: str = "") -> str:
        """Runs a command that must succeed, and returns its standard output."""
        ran = self.run(*arguments, given=given)
        if ran.returncode != 0:
            raise Failed(f"riverrun {' '.join(map(str, arguments))} on {self.bootstrap}: {ran.stderr}")
        return ran.stdout

    def is_healthy(self, brokers: int) -> bool:
        """Also counts the brokers, because the health check does not know of a node that has yet to join."""
        result = self.run("cluster", "health", "-o", "json")
        return result.returncode == 0 and json.loads(result.stdout)["brokers"] >= brokers

    def topic(self, name: str, partitions: int = 1) -> str:
        """Creates a topic, and returns its name."""
        self.run_ok("topic", "create", name, "--partitions", partitions)
        return name

    def committed(self, topic: str, *options: object) -> list[str]:
        """Returns the values that a `read_committed` consumer sees now."""
        return self.run("consume", topic, "--isolation", "read-committed", "--exit", *options).stdout.splitlines()
