"""Runs steps in their lanes, and continues after a failure."""

import math
import signal
import tempfile
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from .keys import Passes, key
from .process import POLL_SECONDS, Running
from .step import Outcome, Result, Step


class Runner:
    def __init__(self, root: Path, environment: Mapping[str, str], passes: Passes) -> None:
        self.root, self.environment, self.passes = root, environment, passes
        self.began = time.monotonic()
        self.deadline = math.inf
        self.results: dict[str, Result] = {}

    def stop_on_signals(self) -> None:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, self.stop)

    def stop(self, *_: object) -> None:
        self.deadline = 0

    @property
    def seconds_left(self) -> float:
        return self.deadline - time.monotonic()

    def run(self, steps: Sequence[Step], reusable: Collection[str] = ()) -> None:
        """Adds a result for each step. A reusable step does not run if it has passed with the same inputs."""
        waiting = list(steps)
        running: dict[Running, str | None] = {}
        with tempfile.TemporaryDirectory(prefix="riverrun-steps-") as logs:
            try:
                while (waiting or running) and self.seconds_left > 0:
                    if step := next_step(waiting, [it.step for it in running]):
                        waiting.remove(step)
                        running |= self.start(step, Path(logs, step.name), is_reusable=step.name in reusable)
                        continue
                    time.sleep(POLL_SECONDS)
                    for process in list(running):
                        if result := process.poll():
                            self.finish(process.step, running.pop(process), result)
            finally:
                for process in running:
                    self.show(process.step, process.end(Outcome.INTERRUPTED))
        self.results |= {step.name: Result(Outcome.NOT_RUN) for step in waiting}

    def start(self, step: Step, log: Path, *, is_reusable: bool) -> dict[Running, str | None]:
        """Returns the process with its key, or nothing if the result is already known."""
        if obstacle := self.obstacle(step):
            self.show(step, obstacle)
            return {}
        before = key(step, self.root, self.environment)
        if is_reusable and before and (earlier := self.passes.find(before)):
            self.show(step, earlier)
            return {}
        self.announce(f"{step.name} has started, and writes to {log}")
        return {Running(step, self.root, self.environment, log): before}

    def obstacle(self, step: Step) -> Result | None:
        needed = {name: self.results[name] for name in step.needs}
        if failed := [name for name, it in needed.items() if it.outcome.is_failure]:
            return Result(Outcome.NOT_RUN, reasons=(f"it needs {' and '.join(failed)}",))
        if skipped := [it for it in needed.values() if it.outcome is Outcome.SKIPPED]:
            return Result(Outcome.SKIPPED, reasons=skipped[0].reasons)
        return None

    def finish(self, step: Step, before: str | None, result: Result) -> None:
        if before:
            if not result.outcome.is_failure and key(step, self.root, self.environment) != before:
                result = replace(result, outcome=Outcome.INPUTS_CHANGED)
            self.passes.record(before, step, result)
        self.show(step, result)

    def show(self, step: Step, result: Result) -> None:
        self.results[step.name] = result
        if result.output:
            print(f"\n== {step.name}\n{result.output.rstrip()}\n")
        earlier = f" with the same inputs at {result.reused_from}" if result.reused_from else ""
        self.announce(f"{step.name}: {result.outcome}{earlier}")

    def announce(self, text: str) -> None:
        print(f"[{time.monotonic() - self.began:5.0f} s] {text}", flush=True)


def next_step(waiting: Sequence[Step], running: Sequence[Step]) -> Step | None:
    """Returns the first step that has a free lane and waits for no other step."""
    unfinished = {step.name for step in (*waiting, *running)}
    busy = {step.lane for step in running}
    return next((it for it in waiting if it.lane not in busy and unfinished.isdisjoint(it.needs + it.after)), None)


def with_needs(steps: Sequence[Step], names: Collection[str]) -> list[Step]:
    """Selects the named steps and all that they need. A step comes after its needs in the list."""
    wanted = set(names)
    for step in reversed(steps):
        if step.name in wanted:
            wanted.update(step.needs)
    return [step for step in steps if step.name in wanted]
