"""The end of a run's output: the slowest tests, the failures and the table of results."""

import re
from collections.abc import Iterator, Mapping, Sequence

from .step import Outcome, Result

SLOWEST_TESTS = 20
TAIL_LINES = 40
TIMED_TEST = re.compile(r"^test (\S+).* \.\.\. \w+ <([\d.]+)s>$", re.MULTILINE)
FAILED_TESTS = re.compile(r"^failures:$.*?^test result:[^\n]*|^ *process didn't[^\n]*", re.MULTILINE | re.DOTALL)


def report(results: Mapping[str, Result], seconds: float) -> str:
    return "\n\n".join([*slowest(results), *failures(results), steps_table(results), totals(results, seconds)])


def slowest(results: Mapping[str, Result]) -> Iterator[str]:
    tests = [(float(time), step, name) for step, it in results.items() for name, time in TIMED_TEST.findall(it.output)]
    if tests:
        rows = [f"{time:7.1f} s  {step}: {name}" for time, step, name in sorted(tests, reverse=True)[:SLOWEST_TESTS]]
        yield "\n".join(["== the slowest tests", *rows])


def failures(results: Mapping[str, Result]) -> Iterator[str]:
    """Thousands of lines can follow a failure, and a CI service may keep only the end of the log."""
    for name, result in results.items():
        if result.outcome in (Outcome.FAILED, Outcome.TIMED_OUT):
            lines = FAILED_TESTS.findall(result.output) or result.output.splitlines()[-TAIL_LINES:]
            yield "\n".join([f"== {name} {result.outcome}", *lines])


def steps_table(results: Mapping[str, Result]) -> str:
    rows = [["step", "result", "time", "CPU time", "note"]]
    for name, it in results.items():
        first, *others = [f"reused from {it.reused_from}"] if it.reused_from else it.reasons or [""]
        rows.append([name, it.outcome, f"{it.seconds:.0f} s", f"{it.cpu_seconds:.0f} s", first])
        rows += [["", "", "", "", reason] for reason in others]
    return table(rows, "<<>><")


def totals(results: Mapping[str, Result], seconds: float) -> str:
    ran = {name: it.cpu_seconds for name, it in results.items() if not it.reused_from}
    builds = sum(cpu_seconds for name, cpu_seconds in ran.items() if name.startswith("build"))
    failed = [name for name, it in results.items() if it.outcome.is_failure]
    verdict = f"FAILED: {', '.join(failed)}" if failed else "No step has failed."
    return (
        f"The run took {seconds / 60:.1f} minutes. The builds used {builds / 60:.1f} minutes of CPU time, "
        f"and the other steps {(sum(ran.values()) - builds) / 60:.1f}.\n{verdict}"
    )


def table(rows: Sequence[Sequence[str]], alignments: str) -> str:
    formats = [f"{align}{max(map(len, column))}" for align, column in zip(alignments, zip(*rows))]
    return "\n".join("  ".join(map(format, row, formats)).rstrip() for row in rows)
