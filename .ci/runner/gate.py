"""Runs the checks that every change must pass, or with --full those of a release.

It installs its tools from the package registries, continues after a failure, and ends with a table of the results.
A step is omitted if it has already passed with the same inputs. docs/TESTING.md has the details.
"""

import argparse
import sys
import time

from .report import report
from .schedule import with_needs
from .tiers import Tier
from .workspace import IS_CI, open_runner


def main() -> int:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__)
    parser.add_argument("--full", action="store_true", help="run every suite at its full size, with the dist build")
    parser.add_argument("--again", action="store_true", help="reuse no earlier result")
    parser.add_argument("--list", action="store_true", help="print the steps and their commands")
    parser.add_argument("names", nargs="*", metavar="STEP", help="run only these steps, even if they have passed")
    options = parser.parse_args()
    steps = Tier(is_full=options.full).steps()
    known = [step.name for step in steps]
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"no such step: {' '.join(unknown)}; the steps are: {' '.join(known)}")
    steps = with_needs(steps, options.names or known)
    if options.list:
        print("\n".join(f"{step.name:22}{step.command}" for step in steps))
        return 0
    # The log of a submission must show its own tests.
    is_fresh = options.again or (IS_CI and not options.full)
    runner = open_runner()
    runner.run(steps, reusable=() if is_fresh else set(known) - set(options.names))
    results = {step.name: runner.results[step.name] for step in steps}
    print(f"\n{report(results, time.monotonic() - runner.began)}")
    return int(any(result.outcome.is_failure for result in results.values()))


if __name__ == "__main__":
    sys.exit(main())
