"""The jobs of `.ci/campaign`. Each is an endless series of numbered rounds."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from .step import Lane, Step
from .tiers import IS_ROOT, Tier
from .workspace import RELEASES, ROOT

# The seeds in one round of each kind of simulation, which take a few minutes.
SIMULATIONS = {
    "node": 200,
    "storage": 400,
    "cluster": 100,
    "operations": 200,
    "transactions": 150,
    "queues": 40,
    "mirror": 30,
    "tiered": 40,
    "combined": 30,
    "repairs": 100,
    "rollbacks": 300,
    "links": 60,
}
# A mutant must be caught by its recorded run, or else within 1,000 seeds.
MUTANT_SEEDS = [range(start, start + 50) for start in range(0, 1000, 50)]
FUZZ_SECONDS = 240
WITHOUT_IO_URING = "RIVERRUN_IO_BACKEND=threads"

# These are too long for --full, or judge latencies and so need an idle machine.
LONG_SUITES = (
    "tests/clients/run --security",
    "tests/clients/run --nodes 3",
    "tests/tools/run --nodes 3",
    "CORPUS_MIB=1024 .ci/clients",
    f"{WITHOUT_IO_URING} .ci/filesystems storage full restart filter",
    "RIVERRUN_TEST_CORES=16 .ci/test --package riverrun --test it",
    "tests/cluster/many_topics.py",
    "tests/failover/run STOP",
    "tests/security/flood",
    # Exit code 77 would end the other suites' rounds too.
    "tests/memory/run" if IS_ROOT else "echo 'SKIPPED: tests/memory/run needs root'",
    ".ci/packages --from-git",
)


@dataclass(frozen=True)
class Job:
    # The name, the needs and the environment of every round.
    step: Step
    command: Callable[[int], str]
    # A round starts only if this much time is left.
    minutes: int
    # A search has this many rounds. The first that passes ends it, and only a failure of the last is a violation.
    attempts: int = 1


def preparations() -> list[Step]:
    steps = [*Tier(is_full=True).builds(), Step("build_fuzz", ".ci/fuzz --build", Lane.COMPUTE)]
    return [replace(it, minutes_max=180) for it in steps]


def jobs() -> list[Job]:
    tier = Tier(is_full=True)
    targets = sorted(it.stem for it in (ROOT / "tests/fuzz/targets").glob("*.rs"))

    def suite(name: str, *needs: str) -> Step:
        return tier.suite(name, "", "", needs=needs)

    found = [Job(tier.simulator(f"sim_{kind}", "", ""), seeds_of(kind), 5) for kind in SIMULATIONS] + [
        Job(tier.simulator("mutants", "", ""), search_for_mutant, 5, attempts=1 + len(MUTANT_SEEDS)),
        Job(suite("faults"), faults, 12),
        Job(tier.differential("differential", ""), differential, 3),
        Job(suite("roll"), in_turn([f".ci/roll {commit}" for commit in RELEASES[1:]]), 25),
        Job(
            Step("fuzz", "", Lane.COMPUTE, needs=("build_fuzz",)),
            in_turn([f".ci/fuzz {target} {FUZZ_SECONDS}" for target in targets]),
            5,
        ),
        Job(suite("long_suites", "build"), in_turn(LONG_SUITES), 30),
        Job(suite("soak"), lambda number: f"tests/soak/run --seed {number}", 130),
    ]
    return [replace(it, step=replace(it.step, inputs=None, minutes_max=max(60, 3 * it.minutes))) for it in found]


def in_turn(commands: Sequence[str]) -> Callable[[int], str]:
    return lambda number: commands[number % len(commands)]


def seeds_of(kind: str) -> Callable[[int], str]:
    count = SIMULATIONS[kind]
    return lambda number: f'"$RIVERRUN_SIM" --{kind} --seeds {number * count}..{(number + 1) * count}'


def search_for_mutant(number: int) -> str:
    names = re.findall(r"^([\w-]+) ", (ROOT / "tests/sim/mutants.txt").read_text(), re.MULTILINE)
    index, attempt = divmod(number, 1 + len(MUTANT_SEEDS))
    name = names[index % len(names)]
    if attempt == 0:
        return f".ci/mutants {name}"
    seeds = MUTANT_SEEDS[attempt - 1]
    return f'"$RIVERRUN_SIM" --mutant {name} --seeds {seeds.start}..{seeds.stop}'


def faults(number: int) -> str:
    kinds = [".ci/cluster --faults 30 --operations 20", ".ci/cluster --tiered --faults 15 --operations 10"]
    kinds += ["tests/cluster/run --damage"] if IS_ROOT else []
    commands = [f"{backend} {kind}".strip() for backend in (WITHOUT_IO_URING, "") for kind in kinds]
    return f"{in_turn(commands)(number)} --seed {number + 1}"


def differential(number: int) -> str:
    """Continues after the seeds of --full."""
    start = 140 * (number + 1)
    return f".ci/differential --seeds {start}..{start + 140}"
