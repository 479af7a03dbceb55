"""Keys a step's result by what the step reads, and remembers the keys that have passed."""

import hashlib
import json
import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from .step import Inputs, Outcome, Result, Step

# The prefixes of the variables that the programs, the tests and their tools read.
VARIABLES = tuple(
    "RIVERRUN CARGO RUST PROPTEST LOOM PERF_ CORPUS_ BENCHER_ KAFKA_ JAVA PYTHON NODES_ LD_ CC CFLAGS TMPDIR".split()
)
# A pass says nothing about a machine that refuses `io_uring_setup`, which is system call 425.
MACHINE = (
    "id -u; uname -rm; ulimit -l; "
    "python3 -c 'import ctypes as c; print(c.CDLL(None).syscall(425, 1, c.create_string_buffer(120)) >= 0)'"
)
# A string literal that is the path of a page.
PAGE = re.compile(rb"""["']([^"'\s]*\.md)["']""")
# A search for all files with that extension, as in `cargo tidy`.
EXTENSION = re.compile(rb"""(?:files\(|extension|suffix).*["']md["']""")


def key(step: Step, root: Path, environment: Mapping[str, str]) -> str | None:
    """Returns a checksum of all that a step reads, or None if the step always runs."""
    if step.inputs is None:
        return None
    variables = {name: value for name, value in environment.items() if name.startswith(VARIABLES)}
    probe = subprocess.run(
        ["bash", "-c", f"{MACHINE}; {step.inputs.probe}"],
        cwd=root,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    files = {str(path): checksum(root / path) for path in files_of(step.inputs, root)}
    described = [step.command, variables, dict(step.environment), probe.stdout.hex(), files]
    return hashlib.sha256(json.dumps(described, sort_keys=True).encode()).hexdigest()


def files_of(inputs: Inputs, root: Path) -> set[Path]:
    files = {path for entry in inputs.sources for path in listed(root, entry)}
    if inputs.has_named_pages:
        files |= set(named_pages(root, files))
    for path in map(Path, inputs.paths):
        files |= {path, *(it for it in path.rglob("*") if "__pycache__" not in it.parts)}
    return files


def listed(root: Path, entry: str) -> set[Path]:
    """Returns the files that an entry of `Inputs.sources` selects, including new ones that Git does not track yet."""

    def matching(pathspecs: list[str]) -> set[Path]:
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *pathspecs]
        names = subprocess.check_output(command, cwd=root, text=True).split("\0") if pathspecs else []
        return {Path(name) for name in names if name}

    # With its own exclusions, Git can drop every file of a subdirectory.
    words = entry.split()
    return matching([it for it in words if it[0] != "!"]) - matching([it[1:] for it in words if it[0] == "!"])


def named_pages(root: Path, sources: set[Path]) -> Iterator[Path]:
    """Yields the pages that the sources may read, so that a new test of a page needs no entry in any list."""
    texts = [(root / it).read_bytes() for it in sources if (root / it).is_file()]
    names = {Path(it.decode(errors="replace")).name for text in texts if b".md" in text for it in PAGE.findall(text)}
    # A pattern, a placeholder or a bare extension can stand for any page.
    is_any = any(map(EXTENSION.search, texts)) or not all(re.fullmatch(r"\w[\w.-]*\.md", name) for name in names)
    return (page for page in listed(root, "*.md") if is_any or page.name in names)


def checksum(path: Path) -> str:
    if not path.is_file():
        return "directory" if path.is_dir() else "missing"
    with path.open("rb") as file:
        return f"{path.stat().st_mode:o} {hashlib.file_digest(file, 'sha256').hexdigest()}"


class Passes:
    """The latest result of each key, in a file with one JSON object per line."""

    def __init__(self, path: Path, commit: str) -> None:
        self.path, self.commit = path, commit

    def find(self, key: str) -> Result | None:
        """Returns only a complete pass, because the cause of a skip may be gone."""
        records = [it for it in read_records(self.path) if it["key"] == key]
        if not records or records[-1]["outcome"] != Outcome.PASSED:
            return None
        last = records[-1]
        return Result(Outcome.PASSED, last["seconds"], last["cpu_seconds"], reused_from=last["commit"])

    def record(self, key: str, step: Step, result: Result) -> None:
        append_record(self.path, result, key=key, step=step.name, commit=self.commit)


def append_record(path: Path, result: Result, **fields: object) -> None:
    record = {**fields, "outcome": result.outcome, "seconds": result.seconds, "cpu_seconds": result.cpu_seconds}
    with path.open("a") as file:
        file.write(json.dumps(record) + "\n")


def read_records(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
