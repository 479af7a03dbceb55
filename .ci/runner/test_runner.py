"""Tests the runner with small shell commands in a scratch repository."""

import io
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Callable
from contextlib import redirect_stdout
from pathlib import Path
from unittest import mock
from unittest.mock import patch

from . import process
from .campaign import Campaign
from .jobs import Job, jobs, preparations
from .keys import Passes, listed
from .report import report
from .schedule import Runner, with_needs
from .step import Inputs, Lane, Outcome, Result, Step
from .tiers import Tier
from .workspace import ROOT

# Only a hang reaches this limit.
SECONDS_MAX = 120
LEAVES_CHILD = "sleep 600 & echo $! >child.new; mv child.new child"


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(process.POLL_SECONDS)


def is_alive(pid: str) -> bool:
    try:
        return ") Z " not in Path("/proc", pid.strip(), "stat").read_text()
    except OSError:
        return False


class Scratch(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(redirect_stdout(io.StringIO()))
        self.environment = {"PATH": os.environ["PATH"]}
        subprocess.run(["git", "init", "--quiet", self.root], check=True, env=self.environment)

    def runner(self) -> Runner:
        return Runner(self.root, self.environment, Passes(self.root / "results", "abc"))

    def run_steps(self, *steps: Step) -> dict[str, Result]:
        runner = self.runner()
        runner.run(steps, reusable=[step.name for step in steps])
        return runner.results

    def outcomes(self, *steps: Step) -> list[Outcome]:
        results = self.run_steps(*steps)
        return [results[step.name].outcome for step in steps]

    def read(self, name: str) -> str:
        return (self.root / name).read_text()

    def assert_child_ends(self) -> None:
        wait_for(lambda: not is_alive(self.read("child")))


class Results(Scratch):
    def test_a_run_continues_after_a_failure_without_the_steps_that_need_it(self) -> None:
        steps = [Step("build", "false; true"), Step("test", "true", needs=("build",)), Step("lint", "true")]
        self.assertEqual(self.outcomes(*steps), [Outcome.FAILED, Outcome.NOT_RUN, Outcome.PASSED])
        self.assertTrue(Outcome.NOT_RUN.is_failure)

    def test_a_skip_needs_a_reason_and_is_never_a_pass(self) -> None:
        results = self.run_steps(
            Step("whole", "echo 'SKIPPED: no root'; exit 77"),
            Step("next", "false", needs=("whole",)),
            Step("part", "echo 'SKIPPED: no disks'; echo 'SKIPPED: no links' >&2"),
            Step("silent", "exit 77"),
            Step("failed", "echo 'SKIPPED: no root'; false"),
        )
        outcomes = [Outcome.SKIPPED, Outcome.SKIPPED, Outcome.PARTLY_SKIPPED, Outcome.FAILED, Outcome.FAILED]
        self.assertEqual([it.outcome for it in results.values()], outcomes)
        text = report(results, 0)
        self.assertRegex(text, r"next +skipped .* no root\npart +partly skipped .* no disks\n +no links\n")
        self.assertNotIn("passed", text)

    def test_the_report_repeats_failed_tests_and_lists_the_slowest(self) -> None:
        output = "test a ... ok <0.5s>\ntest b ... FAILED <12.0s>\nfailures:\n  why\ntest result: FAILED.\nlater\n"
        text = report({"test": Result(Outcome.FAILED, output=output)}, 0)
        self.assertRegex(text, r"12.0 s  test: b\n +0.5 s  test: a\n\n== test failed\nfailures:\n  why\n.*FAILED.\n\n")

    def test_cpu_time_includes_that_of_children(self) -> None:
        busy = f"{sys.executable} -c 'import time\nwhile time.process_time() < 0.1: pass'; true"
        self.assertGreaterEqual(self.run_steps(Step("busy", busy))["busy"].cpu_seconds, 0.1)

    def test_lanes_run_at_once_and_computing_has_low_priority(self) -> None:
        os.mkfifo(self.root / "pipe")
        steps = [Step("reads", "cat pipe", minutes_max=2), Step("writes", "nice >pipe", Lane.COMPUTE, minutes_max=2)]
        self.assertEqual(self.run_steps(*steps)["reads"].output, "19\n")

    def test_a_step_follows_another_even_if_that_fails(self) -> None:
        steps = [Step("late", "test -e made", Lane.SLEEP, after=("early",)), Step("early", "touch made; false")]
        self.assertEqual(self.outcomes(*steps), [Outcome.PASSED, Outcome.FAILED])


class Keys(Scratch):
    def is_reused(self, step: Step) -> bool:
        return self.run_steps(step)[step.name].reused_from is not None

    def test_a_pass_is_reused_until_something_that_the_step_reads_changes(self) -> None:
        (self.root / "script").write_text('read("../docs/named.md")')
        step = Step("step", "true", inputs=Inputs(("script*",), (str(self.root / "program"),), "cat version"))
        self.assertFalse(self.is_reused(step))
        (self.root / "other.md").write_text("a corrected sentence")
        self.assertTrue(self.is_reused(step))
        for name in ("named.md", "program", "version", "script.new", "script"):
            (self.root / name).write_text("changed")
            self.assertFalse(self.is_reused(step), name)
        self.environment["RIVERRUN_FULL"] = "1"
        self.assertFalse(self.is_reused(step))
        self.assertTrue(self.is_reused(step))
        self.assertFalse(self.is_reused(Step("step", "true again", inputs=step.inputs)))

    def test_an_exclusion_removes_only_its_own_files(self) -> None:
        (self.root / "tests/clients").mkdir(parents=True)
        for name in ("run", "README.md"):
            (self.root / "tests/clients" / name).touch()
        subprocess.run(["git", "add", "."], cwd=self.root, check=True, env=self.environment)
        self.assertEqual(listed(self.root, "tests/clients !*.md"), {Path("tests/clients/run")})

    def test_a_pattern_of_pages_stands_for_all_of_them(self) -> None:
        step = Step("step", "true", inputs=Inputs(("script",)))
        for literal in ('"docs/*.md"', '"docs/{name}.md"', 'files("md")'):
            (self.root / "script").write_text(literal)
            self.run_steps(step)
            (self.root / "page.md").write_text(literal)
            self.assertFalse(self.is_reused(step), literal)

    def test_only_the_latest_complete_pass_is_reused(self) -> None:
        for command in ("false", "echo 'SKIPPED: why'"):
            step = Step("step", command, inputs=Inputs())
            self.assertEqual([self.is_reused(step), self.is_reused(step)], [False, False])
        step = Step("flaky", "mkdir once", inputs=Inputs())
        self.run_steps(step)
        self.runner().run([step])
        self.assertEqual(self.outcomes(step), [Outcome.FAILED])

    def test_a_pass_does_not_count_if_its_inputs_have_changed_meanwhile(self) -> None:
        step = Step("step", "echo more >>script", inputs=Inputs(("script",)))
        self.assertEqual(self.outcomes(step), [Outcome.INPUTS_CHANGED])


class Processes(Scratch):
    def test_a_step_leaves_no_process_behind(self) -> None:
        self.assertEqual(self.outcomes(Step("step", LEAVES_CHILD)), [Outcome.PASSED])
        self.assert_child_ends()

    def test_the_time_limit_ends_a_step_that_ignores_sigterm(self) -> None:
        step = Step("step", f"trap '' TERM; {LEAVES_CHILD}; wait", minutes_max=0)
        running = process.Running(step, self.root, self.environment, self.root / "log")
        wait_for((self.root / "child").exists)
        with patch.object(process, "GRACE_SECONDS", 0.1):
            self.assertEqual(getattr(running.poll(), "outcome"), Outcome.TIMED_OUT)
        self.assert_child_ends()

    def test_a_step_ends_with_the_runner(self) -> None:
        script = f"""
import os, pathlib, sys
from runner.schedule import *
root = pathlib.Path(sys.argv[1])
runner = Runner(root, os.environ, Passes(root / "results", ""))
runner.stop_on_signals()
runner.run([Step("first", "{LEAVES_CHILD}; wait"), Step("second", "true")])
print(*(it.outcome for it in runner.results.values()), sep=", ")
"""
        for signal, ending in ((15, "interrupted, not run\n"), (9, "")):
            command = [sys.executable, "-B", "-c", script, str(self.root)]
            environment = self.environment | {"TMPDIR": str(self.root)}
            with subprocess.Popen(command, cwd=ROOT / ".ci", env=environment, stdout=subprocess.PIPE) as runner:
                wait_for((self.root / "child").exists)
                runner.send_signal(signal)
                self.assertTrue(runner.communicate()[0].decode().endswith(ending))
            self.assert_child_ends()
            (self.root / "child").unlink()


class Campaigns(Scratch):
    def campaign(self, job: Job, seconds: float = SECONDS_MAX) -> Campaign:
        runner = self.runner()
        runner.deadline = time.monotonic() + seconds
        campaign = Campaign(runner, self.root / "campaign")
        campaign.run([job], [])
        return campaign

    def test_a_campaign_continues_and_fails_until_a_violation_is_cleared(self) -> None:
        commands = ["true", "false", "true", "echo 'SKIPPED: enough'; exit 77"]
        job = Job(Step("job", ""), lambda number: f"echo {number} >>numbers; {commands[number]}", 0)
        self.assertTrue(self.campaign(job).has_failed())
        second = self.campaign(job)
        self.assertEqual(self.read("numbers").split(), ["0", "1", "2", "3"])
        self.assertRegex(second.report([job]), r"job +skipped +4 +1 .* enough\n\nVIOLATION: .*job-1.log")
        self.assertTrue(second.has_failed())
        (second.violations / "job-1.log").unlink()
        self.assertFalse(second.has_failed())

    def test_a_round_that_the_time_limit_ends_does_not_count(self) -> None:
        job = Job(Step("job", ""), lambda _: "sleep 600", 0)
        campaign = self.campaign(job, 0.2)
        self.assertRegex(campaign.report([job]), r"job +(partly skipped +0 .* cut off|skipped +0 .* no time)")
        self.assertFalse(campaign.has_failed())

    def test_a_round_that_is_long_overdue_at_the_time_limit_is_a_violation(self) -> None:
        job = Job(Step("job", ""), lambda _: "touch started; sleep 600", 0)
        runner = self.runner()
        runner.deadline = time.monotonic() + SECONDS_MAX
        campaign = Campaign(runner, self.root / "campaign")

        def end_soon() -> None:
            wait_for((self.root / "started").exists)
            runner.deadline = time.monotonic()

        ending = threading.Thread(target=end_soon)
        ending.start()
        with mock.patch("runner.campaign.OVERDUE_MINUTES_MIN", 0):
            campaign.run([job], [])
        ending.join()
        self.assertRegex(campaign.report([job]), r"job +timed out +1 ")
        self.assertTrue(campaign.has_failed())

    def test_a_search_ends_at_its_first_success_and_fails_only_after_its_last_attempt(self) -> None:
        job = Job(Step("job", ""), lambda number: f"echo {number} >>numbers; [ {number} = 1 ]", 0, attempts=3)
        campaign = self.campaign(job)
        self.assertEqual(self.read("numbers").split(), ["0", "1", "3", "4", "5"])
        self.assertEqual([it.name for it in campaign.violations.iterdir()], ["job-5.log"])


class Tiers(unittest.TestCase):
    def test_every_step_follows_its_needs_and_names_sources_that_exist(self) -> None:
        full = Tier(is_full=True).steps()
        for steps in (Tier(is_full=False).steps(), full, [*preparations(), *(job.step for job in jobs())]):
            names = [step.name for step in steps]
            self.assertEqual(len(names), len(set(names)))
            for index, step in enumerate(steps):
                self.assertLessEqual(set(step.needs), set(names[:index]), step.name)
        entries = {entry for step in full if step.inputs for entry in step.inputs.sources}
        for pathspec in {word for entry in entries for word in entry.split() if not word.startswith("!")}:
            self.assertTrue(listed(ROOT, pathspec), pathspec)

    def test_full_has_every_step_of_the_gate(self) -> None:
        gate, full = ({step.name for step in Tier(is_full).steps()} for is_full in (False, True))
        self.assertLess(gate, full)

    def test_a_named_step_brings_what_it_needs(self) -> None:
        steps = [Step("a", ""), Step("b", "", needs=("a",)), Step("c", ""), Step("d", "", needs=("b",))]
        self.assertEqual([step.name for step in with_needs(steps, ["d"])], ["a", "b", "d"])
