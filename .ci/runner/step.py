"""A step and its result."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto


class Lane(Enum):
    """The lanes run at the same time, and each runs one step after another."""

    # Steps that wait for real nodes, and so have timeouts.
    WAIT = auto()
    # Those among them that sleep through faults for most of their time, and so can run beside the others.
    SLEEP = auto()
    # Steps that only compute. They run at low priority, so that they cannot make another step time out.
    COMPUTE = auto()


@dataclass(frozen=True)
class Inputs:
    """Everything that can change a step's result, besides its command and its environment."""

    # Each entry has Git pathspecs, separated by spaces. One that starts with `!` excludes files from its entry.
    sources: tuple[str, ...] = ()
    # The absolute paths of programs, and of directories outside the repository.
    paths: tuple[str, ...] = ()
    # A shell command that prints the versions of the tools, and any other state that the step depends on.
    probe: str = ""
    # Whether the Markdown pages that the sources name in string literals are inputs too.
    has_named_pages: bool = True


@dataclass(frozen=True)
class Step:
    """A shell command that runs in the repository's root.

    It prints a line `SKIPPED: reason` for each part that it could not check, and exits with 77 if it checked nothing.
    """

    name: str
    command: str
    lane: Lane = Lane.WAIT
    # A step without inputs always runs.
    inputs: Inputs | None = None
    # These steps must pass first.
    needs: tuple[str, ...] = ()
    # These steps must end first, if they are part of the run.
    after: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    # Only a step that hangs should reach this limit.
    minutes_max: float = 30


class Outcome(StrEnum):
    PASSED = "passed"
    PARTLY_SKIPPED = "partly skipped"
    SKIPPED = "skipped"
    FAILED = "failed"
    TIMED_OUT = "timed out"
    INPUTS_CHANGED = "inputs changed"
    INTERRUPTED = "interrupted"
    NOT_RUN = "not run"

    @property
    def is_failure(self) -> bool:
        return self not in (Outcome.PASSED, Outcome.PARTLY_SKIPPED, Outcome.SKIPPED)


@dataclass(frozen=True)
class Result:
    outcome: Outcome
    seconds: float = 0
    cpu_seconds: float = 0
    reasons: tuple[str, ...] = ()
    output: str = ""
    # The commit of the earlier run, if the result comes from one.
    reused_from: str | None = None
