"""The steps of `.ci/run` and of `.ci/run --full`. Within a lane, they start in the order of this file."""

import os
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from .step import Inputs, Lane, Step
from .workspace import GIVEN_PROGRAMS, RELEASED, RELEASES, ROOT, TARGET, TOOLS

# The profiles `dev` and `test` both link their node to debug/riverrun, so other steps use copies of the programs.
DEV_PROGRAMS = TARGET / "programs"

RUST_VERSIONS = "rustc -vV; cc --version; python3 --version"
# Tests can read any file except the scripts of the other suites. The key adds the pages that they name.
RUST = Inputs(
    (". !*.md !.ci !.github !tests/*.py !bench/*.py !packaging/build", "tests/fixtures .ci/test .ci/timed"),
    probe=RUST_VERSIONS,
)

# Every black-box step reads these.
SUITE_SOURCES = """tests/launcher tests/clients/install tests/clients/requirements.txt LICENSE-* .ci/install .ci/kafka
    .ci/kafka-jars .ci/kafka-connect.xml .ci/kafka-tools.xml .ci/python-requirements.txt .python-version"""
SUITE_VERSIONS = "python3 --version; java -version; node --version; go version; cc --version; dpkg-query --show " + (
    "kcat librdkafka1 libc6 openssl iproute2 util-linux e2fsprogs xfsprogs systemd libseccomp2 chromium prometheus "
    "valgrind buildah runc runsc qemu-user lintian haproxy"
)
CLIENTS = "tests/clients !*.md"
# The packages contain the manual, and the licences of the dependencies.
PACKAGED = "packaging docs *.md bench/workloads *Cargo.toml Cargo.lock .ci/debian"

# These steps call Cargo in one lane, so that none replaces the node under another. The steps that call it in another
# lane follow them, also because Clippy and rustdoc lock the build directory for minutes.
BUILDS = ("build", "build_programs")
CARGO_STEPS = (*BUILDS, "features", "test", "test_named", "test_ignored", "test_tools", "threads", "filesystem_tests")
EVERY_TEST = "-- --include-ignored"
THREADS = {"RIVERRUN_IO_BACKEND": "threads"}
IS_ROOT = os.geteuid() == 0


@dataclass(frozen=True)
class Tier:
    is_full: bool

    def steps(self) -> list[Step]:
        steps = [*self.builds(), *self.linters(), *self.tests(), *self.simulations(), *self.suites()]
        if self.is_full:
            steps += [*self.release_suites(), *self.suites_without_io_uring(), *self.release_checks()]
        # A step at low priority gets little CPU time while the other lanes are busy.
        factor = 3 if self.is_full else 1
        return [replace(it, minutes_max=factor * (70 if it.lane is Lane.COMPUTE else 30)) for it in steps]

    def builds(self) -> list[Step]:
        """Builds always run, because only Cargo knows whether their products are still there."""
        cargo, tests = "cargo build --quiet --locked", "cargo test --quiet --locked --no-run"
        # These tests run simulations or several nodes, which repays the optimization of `dev`.
        optimized = [f"{tests} --profile dev {it}" for it in (selection(other_packages()), named_targets()) if it]
        names = "{riverrun,riverrun-bench,riverrun-perf,sim,differential}"
        copy = f'install -D -t "{DEV_PROGRAMS}" "{TARGET}"/debug/{names}'
        programs = " && ".join([*optimized, f"{cargo} --workspace --bins", copy])
        steps = [
            Step("install", f".ci/install {self.flag}"),
            Step("build", tests, Lane.COMPUTE),
            Step("build_programs", programs, Lane.COMPUTE),
        ]
        if self.is_full and not GIVEN_PROGRAMS:
            packages = "--package riverrun --package riverrun-bench --package riverrun-perf"
            # Its link-time optimization uses one core for minutes, so it runs beside the other builds.
            command = f"RUSTFLAGS='-D warnings' nice {cargo} --profile dist --bins {packages}"
            steps.append(Step("build_dist", command, Lane.SLEEP))
        if self.is_full:
            steps.append(Step("build_sim", f"{cargo} --profile sim --package sim --bins --tests", Lane.COMPUTE))
            steps.append(Step("build_release", f".ci/earlier {RELEASES[0]}", Lane.COMPUTE))
            steps.append(Step("build_arm", ".ci/arm --build", Lane.COMPUTE, needs=("install",)))
        return steps

    def linters(self) -> list[Step]:
        return [
            Step("runner", "cd .ci && python3 -B -m unittest --quiet runner.test_runner"),
            Step("format", "cargo fmt --all --check"),
            Step("lint", ".ci/lint", needs=("install",)),
            Step("book", ".ci/book", needs=("install",)),
        ]

    def tests(self) -> list[Step]:
        tools = selection([name for name in other_packages() if name != "sim"])
        threads = f".ci/threads --full {named_targets()}" if self.is_full else ".ci/threads"
        named = f".ci/test --profile dev {named_targets()} {EVERY_TEST}"
        others = f".ci/test --profile dev {tools} {EVERY_TEST}"
        steps = [
            # This is the README's command.
            rust("test", ".ci/test", environment=self.seeds),
            rust("test_ignored", ".ci/test --tests -- --ignored", environment=self.seeds),
            rust("test_named", named, needs=("build_programs",), environment=self.seeds),
            rust("test_tools", others, needs=("build_programs",), environment=self.seeds),
            rust("threads", threads, ".ci/threads", environment=self.seeds),
            rust("features", ".ci/features", ".ci/features", needs=BUILDS),
        ]
        if self.is_full:
            scripts = ".ci/filesystems tests/launcher"
            steps.append(rust("filesystem_tests", ".ci/filesystems storage", scripts, environment=self.seeds))
        return steps

    def simulations(self) -> list[Step]:
        tests = f".ci/test --profile {'sim' if self.is_full else 'dev'} --package sim {EVERY_TEST}"
        clippy = "cargo clippy --quiet --locked"
        # Beside `--all-targets`, Cargo ignores the named targets.
        lints = " && ".join(
            f"{clippy} --workspace {it} -- -D warnings" for it in ("--all-targets", named_targets()) if it
        )
        # Every other step has the simulator's backend, which an installed node lacks.
        lints += f" && {clippy} --package riverrun-runtime -- -D warnings"
        return [
            self.simulator("simulate", f".ci/simulate {self.flag}", ".ci/simulate"),
            Step("orderings", f".ci/orderings {self.flag}", Lane.COMPUTE, also(RUST, ".ci/orderings")),
            Step("test_sim", tests, Lane.COMPUTE, RUST, self.simulator_build, CARGO_STEPS, self.seeds),
            Step("clippy", lints, Lane.COMPUTE, RUST, after=CARGO_STEPS),
        ]

    def suites(self) -> list[Step]:
        """Returns the black-box steps that both tiers have."""
        exactly_once = f"tests/exactly_once/run {'' if self.is_full else '--quick'}"
        seeds = "" if self.is_full else "--seeds 0..30"
        return [
            self.suite("documented", '.ci/documented "$(dirname "$RIVERRUN")"', ".ci/documented"),
            sleeping(self.suite("tutorials", ".ci/tutorials", ".ci/tutorials")),
            self.suite("bench", ".ci/bench", ".ci/bench bench !*.rs"),
            sleeping(self.suite("released", ".ci/released", ".ci/released", paths=(str(RELEASED),))),
            self.clients(),
            self.cluster("cluster", f"{self.faults} --seed 1"),
            self.exactly_once("exactly_once", exactly_once),
            self.differential("differential", seeds),
        ]

    def release_suites(self) -> list[Step]:
        console, roll = ".ci/console tests/console", f".ci/roll {RELEASES[0]}"
        monitoring = ".ci/monitoring tests/monitoring tests/console tests/cluster packaging/monitoring"
        kubernetes = "tests/kubernetes tests/cluster packaging/helm packaging/container bench/job.yaml"
        rolled = f".ci/roll .ci/earlier tests/cluster tests/exactly_once tests/tools {CLIENTS}"
        tools = "tests/tools/run --quick && tests/tools/run --nodes 3 --only moved"
        invalid = "{ [ $? = 3 ] && echo 'SKIPPED: the measurement was not valid'; }"
        neighbours = f"bench/neighbours --scale 0.1 --seconds 12 --pairs 1 || {invalid}"
        # In a cluster, deleting a topic raises the leader epoch of new partitions, which Kafka does not do. Deletions
        # are therefore compared apart from the responses that contain epochs.
        deletions = (
            "--steps 150 --only topics --without Metadata,DescribeTopicPartitions,Produce,IncrementalAlterConfigs"
        )
        return [
            self.exactly_once("exactly_once_cluster", "tests/exactly_once/run --nodes 3"),
            self.differential("differential_acls", "--acls"),
            self.differential("differential_cluster", "--nodes 3 --seeds 0..6 --without DeleteTopics"),
            self.differential("differential_topics", f"--nodes 3 --seeds 0..2 {deletions}"),
            self.drivers(),
            self.suite("tools", tools, f"tests/tools {CLIENTS}"),
            self.suite("console", ".ci/console", console),
            self.suite("migration", "tests/migration/run", f"tests/migration bench/nodes {CLIENTS}"),
            self.suite("tiered", "tests/tiered/run", "tests/tiered"),
            self.suite("networks", "tests/networks/run", "tests/networks"),
            self.suite("fixtures", "tests/fixtures/run", "tests/fixtures"),
            self.suite("formats", "tests/formats/run", "tests/formats", paths=(bencher_schemas(),)),
            self.suite("parts", as_root("bench/parts 1 2"), "bench/parts bench/workloads"),
            self.suite("neighbours", neighbours, "bench/neighbours bench/rows"),
            self.suite("packages", ".ci/packages", f".ci/packages {PACKAGED}", sources=RUST.sources),
            self.suite("image", ".ci/image", f".ci/image tests/fixtures/containers.toml {PACKAGED}"),
            self.arm(),
            self.cluster("cluster_tiered", "--tiered --faults 15 --operations 10 --seed 2"),
            sleeping(self.suite("cluster_damage", as_root("tests/cluster/run --damage --seed 3"), "tests/cluster")),
            self.filesystems("full restart power shared mixed filter"),
            sleeping(self.suite("monitoring", ".ci/monitoring", monitoring)),
            sleeping(self.suite("kubernetes", as_root("tests/kubernetes/run"), kubernetes)),
            sleeping(self.suite("roll", roll, rolled, needs=("build_release",), paths=(earlier(RELEASES[0]),))),
        ]

    def suites_without_io_uring(self) -> list[Step]:
        cluster = self.cluster("cluster", f"{self.faults} --seed 1")
        steps = [self.clients(), self.drivers(), cluster, self.filesystems("power shared")]
        return [replace(it, name=f"threads_{it.name}", environment={**it.environment, **THREADS}) for it in steps]

    def release_checks(self) -> list[Step]:
        rustdoc = "RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked --quiet"
        # The comparison builds the simulator without its tests, which are all that reads a page.
        counted = Inputs(
            (*RUST.sources, ".ci/perf .ci/releases.txt"),
            probe=f"{RUST_VERSIONS}; valgrind --version; .ci/perf --describe",
            has_named_pages=False,
        )
        return [
            self.simulator("mutants", ".ci/mutants", ".ci/mutants tests/sim/mutants.txt"),
            Step("rustdoc", rustdoc, Lane.COMPUTE, RUST, after=CARGO_STEPS),
            # New advisories appear at any time, so this step always runs.
            Step("deny", ".ci/deny", needs=("install",)),
            Step("perf", ".ci/perf", Lane.COMPUTE, counted, needs=("install", "build_programs")),
        ]

    def suite(
        self,
        name: str,
        command: str,
        scripts: str,
        *,
        needs: tuple[str, ...] = (),
        paths: tuple[str, ...] = (),
        sources: tuple[str, ...] = (),
    ) -> Step:
        """Returns a black-box step, which reads the programs and its scripts but not the source code."""
        given = GIVEN_PROGRAMS if self.is_full else None
        folder = given or (TARGET / "dist" if self.is_full else DEV_PROGRAMS)
        build = () if given else ("build_dist" if self.is_full else "build_programs",)
        node, bench, perf = (str(folder / it) for it in ("riverrun", "riverrun-bench", "riverrun-perf"))
        inputs = Inputs((SUITE_SOURCES, scripts, *sources), (node, bench, perf, *paths), SUITE_VERSIONS)
        environment = {"RIVERRUN": node, "RIVERRUN_BENCH": bench}
        return Step(name, command, inputs=inputs, needs=("install", *build, *needs), environment=environment)

    def clients(self) -> Step:
        command = f"CORPUS_MIB={64 if self.is_full else 16} .ci/clients"
        return self.suite("clients", command, ".ci/clients .ci/python_client.py")

    def drivers(self) -> Step:
        return self.suite("drivers", "tests/clients/run --quick", CLIENTS)

    def exactly_once(self, name: str, command: str) -> Step:
        step = self.suite(name, command, f"tests/exactly_once tests/tools {CLIENTS}")
        # The quick check starts no JVM.
        return step if self.is_full else sleeping(step)

    def cluster(self, name: str, options: str) -> Step:
        return sleeping(self.suite(name, f".ci/cluster {options}", ".ci/cluster tests/cluster"))

    def filesystems(self, tests: str) -> Step:
        scripts = ".ci/filesystems packaging/debian packaging/container"
        return sleeping(self.suite("filesystems", f".ci/filesystems {tests}", scripts))

    def differential(self, name: str, options: str) -> Step:
        program = str(DEV_PROGRAMS / "differential")
        scripts = ".ci/differential bench/nodes"
        step = self.suite(name, f".ci/differential {options}", scripts, needs=("build_programs",), paths=(program,))
        return replace(step, environment={**step.environment, "RIVERRUN_DIFFERENTIAL": program})

    def arm(self) -> Step:
        node = f"{TARGET}/arm/aarch64-unknown-linux-gnu/debug/riverrun"
        scripts = f".ci/arm .ci/clients .ci/python_client.py {PACKAGED}"
        inputs = Inputs(
            (SUITE_SOURCES, scripts), (node, f"{node}-bench", f"{node}-perf", str(RELEASED)), SUITE_VERSIONS
        )
        needs = ("install", "build_arm")
        # Both check the released data on the same ports.
        return Step("arm", ".ci/arm", Lane.WAIT, inputs, needs, ("released",), {"RIVERRUN_AARCH64": node})

    def simulator(self, name: str, command: str, scripts: str) -> Step:
        program = str(TARGET / "sim/sim" if self.is_full else DEV_PROGRAMS / "sim")
        inputs = Inputs((scripts,), (program,))
        return Step(name, command, Lane.COMPUTE, inputs, self.simulator_build, environment={"RIVERRUN_SIM": program})

    @property
    def simulator_build(self) -> tuple[str]:
        """Only long simulations repay a build with more optimization."""
        return ("build_sim",) if self.is_full else ("build_programs",)

    @property
    def flag(self) -> str:
        return "--full" if self.is_full else ""

    @property
    def seeds(self) -> dict[str, str]:
        return {"RIVERRUN_FULL": "1"} if self.is_full else {}

    @property
    def faults(self) -> str:
        return "--faults 30 --operations 20" if self.is_full else "--faults 3 --operations 4"


def rust(
    name: str,
    command: str,
    scripts: str = "",
    *,
    needs: tuple[str, ...] = ("build",),
    environment: Mapping[str, str] | None = None,
) -> Step:
    inputs = also(RUST, scripts) if scripts else RUST
    return Step(name, command, inputs=inputs, needs=needs, after=BUILDS, environment=environment or {})


def also(inputs: Inputs, scripts: str) -> Inputs:
    return replace(inputs, sources=(*inputs.sources, scripts))


def sleeping(step: Step) -> Step:
    """Moves a step to the second waiting lane. It follows the tests that keep every core busy."""
    return replace(step, lane=Lane.SLEEP, after=("test", "test_ignored"))


def as_root(command: str) -> str:
    return command if IS_ROOT else "echo 'SKIPPED: it needs root'; exit 77"


def earlier(commit: str) -> str:
    return f"{TOOLS}/releases/riverrun-{commit}"


def bencher_schemas() -> str:
    return str(ROOT / os.environ.get("BENCHER_SCHEMAS", TOOLS / "bencher"))


def manifest(folder: str) -> dict[str, Any]:
    return tomllib.loads((ROOT / folder / "Cargo.toml").read_text())


def other_packages() -> list[str]:
    """Returns the packages that a plain `cargo test` omits."""
    workspace = manifest(".")["workspace"]
    return [manifest(it)["package"]["name"] for it in workspace["members"] if it not in workspace["default-members"]]


def selection(packages: list[str]) -> str:
    return " ".join(f"--package {name}" for name in packages)


def named_targets() -> str:
    """Returns the options for the test targets that Cargo builds and runs only if they are named."""
    folders = [".", *manifest(".")["workspace"]["members"]]
    targets = [target for folder in folders for target in manifest(folder).get("test", [])]
    return " ".join(f"--test {target['name']}" for target in targets if not target.get("test", True))
