"""Runs the open-ended checks for a number of minutes, including their builds.

Each job continues where the last campaign stopped, and the table sums its hours over all commits. The log of a failed
round is kept, and every campaign fails until you delete it. docs/TESTING.md has the details.
"""

import argparse
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from .jobs import Job, jobs, preparations
from .keys import append_record, read_records
from .report import failures, table
from .schedule import Runner, with_needs
from .step import Outcome, Result, Step
from .workspace import TOOLS, lock, open_runner

# A round counts as hung if the campaign ends after this many times its usual duration.
OVERDUE_FACTOR = 5
OVERDUE_MINUTES_MIN = 10


class Campaign:
    def __init__(self, runner: Runner, home: Path) -> None:
        self.runner, self.rounds, self.violations = runner, home / "rounds.jsonl", home / "violations"
        self.violations.mkdir(parents=True, exist_ok=True)
        # The result of each job in this campaign. A failure outlasts later rounds.
        self.results: dict[str, Result] = {}

    def run(self, jobs: Sequence[Job], preparations: Sequence[Step]) -> None:
        """Gives each job an equal share of the time, beginning with those that have had the least so far."""
        spent = {job.step.name: 0.0 for job in jobs}
        active = sorted(jobs, key=lambda job: self.total(job, "seconds"))
        while active := [job for job in active if job.minutes * 60 <= self.runner.seconds_left]:
            job = min(active, key=lambda job: spent[job.step.name])
            needed = [it for it in with_needs(preparations, job.step.needs) if it.name not in self.runner.results]
            if needed:
                self.runner.run(needed)
                continue
            result = self.run_round(job)
            spent[job.step.name] += result.seconds
            if result.outcome is Outcome.INTERRUPTED:
                reason = f"a round was cut off after {result.seconds:.0f} s, and the next campaign repeats it"
                self.note(job, replace(result, outcome=Outcome.PARTLY_SKIPPED, reasons=(reason,)))
            else:
                self.note(job, result)
            # Further rounds would most likely end in the same way.
            if result.outcome.is_failure or result.outcome is Outcome.SKIPPED:
                active.remove(job)

    def run_round(self, job: Job) -> Result:
        name = job.step.name
        number = next((it["next"] for it in reversed(read_records(self.rounds)) if it["job"] == name), 0)
        command = job.command(number)
        self.runner.announce(f"{name}, round {number}: {command}")
        self.runner.run([replace(job.step, command=command)])
        result = self.runner.results[name]
        # A round that hangs would otherwise be cut off by every short campaign, and never fail one.
        is_overdue = result.seconds > 60 * max(OVERDUE_FACTOR * job.minutes, OVERDUE_MINUTES_MIN)
        if result.outcome is Outcome.INTERRUPTED and self.runner.deadline and is_overdue:
            result = replace(result, outcome=Outcome.TIMED_OUT)
        if result.outcome in (Outcome.INTERRUPTED, Outcome.NOT_RUN) or not result.seconds:
            return result
        attempts_left = job.attempts - 1 - number % job.attempts
        following = number + 1
        if result.outcome is Outcome.FAILED and attempts_left:
            reason = f"`{job.command(number - number % job.attempts)}` has failed, so a search has begun"
            result = replace(result, outcome=Outcome.PARTLY_SKIPPED, reasons=(reason,))
        elif result.outcome.is_failure:
            log = f"{self.runner.passes.commit}: {command}\n{result.output}"
            (self.violations / f"{name}-{number}.log").write_text(log)
        else:
            following += attempts_left
        append_record(self.rounds, result, job=name, next=following, commit=self.runner.passes.commit)
        return result

    def note(self, job: Job, result: Result) -> None:
        """Keeps the reasons of earlier rounds, so that a pass does not hide a skip."""
        before = self.results.get(job.step.name, result)
        reasons = tuple(dict.fromkeys(before.reasons + result.reasons))
        outcome = Outcome.PARTLY_SKIPPED if reasons and result.outcome is Outcome.PASSED else result.outcome
        self.results[job.step.name] = replace(result, outcome=outcome, reasons=reasons)

    def total(self, job: Job, field: str) -> float:
        return float(sum(it[field] for it in read_records(self.rounds) if it["job"] == job.step.name))

    def report(self, jobs: Sequence[Job]) -> str:
        rows = [["job", "result", "rounds", "commits", "hours", "CPU hours", "note"]]
        for job in jobs:
            name = job.step.name
            unfinished = Result(Outcome.SKIPPED, reasons=(f"no time was left for a round of {job.minutes} minutes",))
            result = self.results.get(name, unfinished)
            commits = [it["commit"] for it in read_records(self.rounds) if it["job"] == name]
            hours = [f"{self.total(job, field) / 3600:.2f}" for field in ("seconds", "cpu_seconds")]
            first, *others = result.reasons or [""]
            rows.append([name, result.outcome, f"{len(commits)}", f"{len(set(commits))}", *hours, first])
            rows += [[""] * 6 + [reason] for reason in others]
        kept = [f"VIOLATION: {log}" for log in sorted(self.violations.iterdir())]
        return "\n\n".join([*failures(self.results), table(rows, "<<>>>><"), *kept])

    def has_failed(self) -> bool:
        return any(self.violations.iterdir()) or any(it.outcome.is_failure for it in self.results.values())


def main() -> int:
    known = {job.step.name: job for job in jobs()}
    parser = argparse.ArgumentParser(".ci/campaign", description=__doc__)
    parser.add_argument("minutes", type=float, metavar="MINUTES", help="the time limit; 0 only prints the table")
    parser.add_argument("names", nargs="*", metavar="JOB", help=f"run only these of: {', '.join(known)}")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"no such job: {' '.join(unknown)}; the jobs are: {' '.join(known)}")
    selected = [job for name, job in known.items() if name in (options.names or known)]
    runner = open_runner()
    runner.deadline = runner.began + options.minutes * 60
    campaign = Campaign(runner, TOOLS / "campaign")
    if options.minutes:
        lock(TOOLS / "campaign/lock", "wait for that campaign, or set RIVERRUN_TOOLS")
    campaign.run(selected, preparations())
    print(f"\n{campaign.report(selected)}")
    return int(campaign.has_failed())


if __name__ == "__main__":
    sys.exit(main())
