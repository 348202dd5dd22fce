"""Everything that can be run: each test beyond the quick tier, and the commands that test something else."""

import json
import re
import subprocess
from dataclasses import dataclass

# The expected seconds of a test that has never run on this machine.
TIER_TEST_S = {"postgres": 10.0, "wide": 60.0, "slow": 600.0, "long": 200.0, "isolated": 30.0, "microvm": 600.0}
# The tests that take many times as long as the others of their tier, by the beginning of their own names.
LONGEST_TEST_S = {"two_thousand_wakes": 7200.0, "twenty_thousand_tables": 900.0}
# These tiers repeat tests of the others, with every member in a container or a microVM.
REPEATING_TIERS = ["isolated", "microvm"]
LONG_TIERS = ["long", *REPEATING_TIERS]


@dataclass(frozen=True)
class Part:
    """One test or one command. Its name is its key in the history."""

    name: str
    expected_s: float
    # The tier of a test, or the shell line of a command. $SEED is new for each run, unless the part has failed.
    tier: str = ""
    command: str = ""
    # False for a part that takes hours, or needs more of the machine than root and Debian's packages.
    is_in_ci: bool = True
    # Names of files and folders that concern a command.
    about: str = ""
    # A pattern for the lines of a command's output that the history keeps, and the page of evidence quotes.
    quoted: str = ""

    @property
    def group(self) -> str:
        return self.tier or self.name

    @property
    def test(self) -> tuple[str, str]:
        """A test's program and its name, as the runner knows them."""
        program, name, *_ = self.name.split(" ")
        return program, name

    @property
    def words(self) -> set[str]:
        """The names of a test's crate and modules, without the test's own."""
        return words_of(self.name.rpartition("::")[0] if self.tier else self.about)


def words_of(path: str) -> set[str]:
    """The steps of a file's or a module's path, in the singular."""
    steps = re.split(r"::|[/ ]|pgstead-", re.sub(r"\.\w+$", "", path))
    common = {"", "src", "test", "mod", "main", "lib", "manager", "cluster-test", "node", "slow", "long"}
    return {step.removesuffix("s") for step in steps} - common


def make(target: str, minutes: float, quoted: str = "") -> Part:
    return Part(target, minutes * 60, command=f"make {target}", is_in_ci=False, quoted=quoted)


def simulation(name: str, options: str) -> Part:
    """`make test` has fixed seeds. This part tries new ones."""
    return Part(name, 1800, command=f'make sim {options} START="$SEED"', is_in_ci=False, quoted=r"sim: \d+ seeds, ")


def deployments_on(major: int, without: str = "") -> Part:
    """The quick tier's testbeds on one version of Postgres. Drills and the data of releases take the machine's."""
    left_out = "".join(f" - test({name})" for name in ["data_of_releases::", "drills::", without] if name)
    tests = f"scripts/test.sh quick 'binary_id(pgstead-cluster-tests::nodes){left_out}'"
    command = f"scripts/setup.sh pinned pinned-16 && PGSTEAD_TEST_MAJOR={major} {tests}"
    return Part(f"postgres-{major}", 240, command=command, about="majors")


ALWAYS = [make("verify", 30), make("test", 15, quoted=r"test: the (testbeds|data) | *Summary \[")]
ROTATING = [
    # The debug build takes the release's place, so this tests everything about the package but its size.
    Part(
        "package-scripts",
        240,
        command="PGSTEAD_BIN=target/debug/pgstead COMPRESSION_LEVEL=1 make package",
        about="packaging package",
    ),
    # `make test` takes the newest Postgres.
    deployments_on(15),
    # The pinned build of 16 has no ICU.
    deployments_on(16, without="import::collations::"),
    deployments_on(17),
    Part(
        "table-recovery-17",
        300,
        command="scripts/setup.sh postgres-tier && PGSTEAD_TEST_MAJOR=17 scripts/test.sh postgres table_recovery::",
        about="table_recovery",
    ),
    Part("package", 2100, command="make package"),
    Part(
        "drill-random",
        300,
        command='PGSTEAD_BIN=target/debug/pgstead make drill-random MINUTES=3 SEED="$SEED"',
        about="random situations assessments",
        quoted=r"KIND +ROUNDS |[a-z-]+( +\d+){3} |seed \d+: \d+ rounds, ",
    ),
]
LONG = [
    Part("alerts", 60, command="scripts/test-alerts.sh", is_in_ci=False),
    *(make(target, 20) for target in ["drivers", "switchovers", "upgrade", "try-package", "try-ansible", "try-readme"]),
    *(make(target, 20) for target in ["try-reboot", "docker", "try-ci"]),
    make("faults", 45),
    make("suites", 75, quoted=r"[a-z-]+, [a-z-]+: \d+ (of|switchovers,) |\d+ differences have "),
    simulation("sim", "SEEDS=2000"),
    simulation("sim-combined", "KIND=--combined SEEDS=1000"),
    make("vm-arm64", 60),
    Part("try-debian-12", 4500, command="make try-debian SUITES=bookworm", is_in_ci=False),
    Part("try-debian-13", 4500, command="make try-debian SUITES=trixie", is_in_ci=False),
    Part("vm", 7200, command="make vm BODIES=all", is_in_ci=False),
]


def guess_test_s(tier: str, name: str) -> float:
    return next((time_s for start, time_s in LONGEST_TEST_S.items() if f"::{start}" in name), TIER_TEST_S[tier])


def list_tests(tier: str) -> list[Part]:
    """Asks the runner, so that a new test needs no entry anywhere."""
    listed = subprocess.run(["scripts/test.sh", "--list", tier], stdout=subprocess.PIPE, check=True).stdout
    suffix = f" ({tier})" if tier in REPEATING_TIERS else ""
    return [
        Part(f"{program} {name}{suffix}", guess_test_s(tier, name), tier=tier, is_in_ci=tier not in LONG_TIERS)
        for program, suite in json.loads(listed)["rust-suites"].items()
        for name, test in suite["testcases"].items()
        if test["filter-match"]["status"] == "matches"
    ]


def list_all() -> list[Part]:
    return [*ALWAYS, *(test for tier in TIER_TEST_S for test in list_tests(tier)), *ROTATING, *LONG]
