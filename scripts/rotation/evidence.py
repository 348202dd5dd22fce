#!/usr/bin/env -S python3 -B
"""Writes docs/reference/evidence.md from the history of the tests, for the commit of the last run.

Every result and figure on the page comes from the history, or from the results that other machines have committed.
A pass on any other commit counts as "not run".
"""

import os
import re
import time
from collections import Counter
from pathlib import Path

from checkout import EVIDENCE, RESULTS
from history import Entry, History, find_history
from parts import TIER_TEST_S
from shared_results import adopt_results, write_results

PASSED, FAILED, NOT_RUN = "passed", "failed", "not run"
# scripts/rotation/releasable.py looks for this line.
ALL_PASSED = re.compile(r"^\*\*Everything passed on commit `([0-9a-f]{10,})`\.\*\*", re.MULTILINE)
# The page names this many tests of a tier that did not pass, and counts the others.
NAMES_MAX = 20

OUTSIDE_SOFTWARE = {
    "drivers": "real drivers connect with the printed connection strings",
    "switchovers": "real drivers write during switchovers",
    "suites": "the tests of three drivers and of Postgres run directly, and through the gateway",
}
OTHER_SYSTEMS = {
    "postgres-15": "the deployments of `make test` on Postgres 15",
    "postgres-16": "most of these deployments on Postgres 16",
    "postgres-17": "these deployments on Postgres 17",
    "upgrade": "upgrades from the earlier releases of pgstead",
    "try-package": "the Debian package in containers with Debian 12 and systemd",
    "try-debian-12": "the demo, `make test` and the installation in a minimal root of Debian 12",
    "try-debian-13": "the same in a minimal root of Debian 13",
    "vm": "real LVM in a virtual machine",
    "vm-arm64": "the build for arm64 in a virtual machine",
}
NEVER_INCLUDED = """\
`make test-all` does not include the following, so this page says nothing about them:

- The random operator (`make operator`), the model checker (`make model`), and the mutants of the simulation
  (`make sim-mutants`).
- The check for known vulnerabilities in libraries (`make advisories`), and the [benchmarks](measurements.md).
- The systems that [Supported systems](../start/supported-systems.md#what-was-tested) lists as not tested, and what
  [the previews](compatibility.md#stable-and-preview) lack."""


def table(head: list[str], rows: list[list[str]]) -> str:
    first, *others = (f"| {' | '.join(cells)} |" for cells in [head, *rows])
    return "\n".join([first, "|---" * len(head) + "|", *others])


class Page:
    def __init__(self, history: History) -> None:
        self.commit, self.plan = history.planned_on, history.plan
        self.entries = {name: history.entries.get(name, Entry()) for name in self.plan}
        self.passes = {name: entry for name, entry in self.entries.items() if self.result(name) == PASSED}

    def result(self, name: str) -> str:
        entry = self.entries.get(name, Entry())
        if entry.failed_with_seed is not None and self.commit in (entry.failed_on, entry.passed_on):
            return FAILED
        return PASSED if entry.passed_on == self.commit else NOT_RUN

    def verdict(self) -> str:
        counts = Counter(map(self.result, self.plan))
        if counts[PASSED] == len(self.plan):
            return f"**Everything passed on commit `{self.commit}`.** `make test-all` has {len(self.plan)} parts there."
        return (
            f"**Not everything passed on commit `{self.commit}`.** Of {len(self.plan)} parts, "
            f"{counts[PASSED]} passed, {counts[FAILED]} failed, and {counts[NOT_RUN]} did not run."
        )

    def results(self) -> str:
        rows = []
        for group in dict.fromkeys(self.plan.values()):
            counts = Counter(self.result(name) for name in self.plan if self.plan[name] == group)
            kind = "tier" if group in TIER_TEST_S else "command"
            rows.append([f"`{group}`", kind, *(str(counts[result]) for result in (PASSED, FAILED, NOT_RUN))])
        return table(["name", "kind", PASSED, FAILED, NOT_RUN], rows)

    def quote(self, name: str) -> str:
        if name not in self.passes:
            return f"`{name}` {'failed' if self.result(name) == FAILED else 'did not run'}."
        entry = self.passes[name]
        lines = entry.quotes or ["(It passed, but the history has none of its output.)"]
        return "\n".join(["```console", f"$ {entry.command}", *lines, "```"])

    def describe(self, meanings: dict[str, str]) -> str:
        rows = [[f"`{name}`", meaning, self.result(name)] for name, meaning in meanings.items()]
        return table(["part", "what it tests", "result"], rows)

    def machines(self) -> str:
        rows = []
        for system in sorted({entry.system for entry in self.passes.values()}):
            times_s = sorted(entry.passed_at_s for entry in self.passes.values() if entry.system == system)
            dates = [time.strftime("%Y-%m-%d %H:%M", time.gmtime(times_s[at])) for at in (0, -1)]
            rows.append([system, str(len(times_s)), *dates])
        return table(["system", "parts passed", "first pass (UTC)", "last pass (UTC)"], rows)

    def name_parts(self, heading: str, names: list[str]) -> str:
        if not names:
            return f"{heading}: none."
        lines = []
        for group in dict.fromkeys(self.plan[name] for name in names):
            own = [name for name in names if self.plan[name] == group]
            lines += [f"- `{name}`" for name in own[:NAMES_MAX]]
            if own[NAMES_MAX:]:
                lines.append(f"- {len(own[NAMES_MAX:])} more of the tier `{group}`")
        return "\n".join([f"{heading}:", "", *lines])

    def render(self) -> str:
        failed, not_run = ([name for name in self.plan if self.result(name) == it] for it in (FAILED, NOT_RUN))
        repeated = [name for name, entry in self.passes.items() if entry.failed_on == self.commit]
        paragraphs = [
            "# Evidence",
            self.verdict(),
            "`make evidence` wrote this page from the history of the tests. Do not edit it.\n"
            "It describes that commit, and the later ones that change only documents. "
            "[A release](../../CONTRIBUTING.md#making-a-release) is one of them.",
            "## Results",
            "A *tier* is [a group of tests](../../ARCHITECTURE.md#tests). A *part* is one test of a tier, or one whole "
            "command. The table counts parts.",
            self.results(),
            self.name_parts("Parts that failed", failed),
            self.name_parts("Parts that failed on this commit, and passed when they were repeated", repeated),
            "The command `test` runs the unit tests and the main job on real Postgres. Its skipped tests include those "
            "of the other tiers.",
            self.quote("test"),
            "## The random drill",
            "The [random drill](../operate/random-drills.md) injects faults into a real cluster under load. "
            "A kind of fault that has no row here was not drawn.",
            self.quote("drill-random"),
            "## The simulation",
            "The simulation runs pgstead's decisions against models of hosts, disks and Postgres. A *seed* is a number "
            "that determines all faults of one run.\n"
            "The command `test` has fixed seeds. These commands run further seeds, from `START` on.",
            self.quote("sim"),
            self.quote("sim-combined"),
            "## Outside suites",
            self.describe(OUTSIDE_SOFTWARE),
            "A test of a suite *counts* if it neither fails nor is skipped without the gateway. "
            "It *differs* if its result through the gateway is another one.",
            self.quote("suites"),
            "## Systems",
            self.machines(),
            "A row may stand for several machines. These parts bring other systems or versions to such a machine:",
            self.describe(OTHER_SYSTEMS),
            "## What did not run",
            self.name_parts("Parts of `make test-all` that did not run", not_run),
            NEVER_INCLUDED,
        ]
        return "\n\n".join(paragraphs) + "\n"


def write_page(history: History) -> str:
    if not history.plan:
        raise SystemExit(f"evidence: {history.path} has no run; run `make test-all`, or set PGSTEAD_TEST_HISTORY")
    if not re.fullmatch("[0-9a-f]+", history.planned_on):
        raise SystemExit(
            f"evidence: the last run was on {history.planned_on}, expected a plain commit. It had uncommitted changes, "
            "variables such as PGSTEAD_BIN, or no root. Run `make test-all` as root in a clean checkout"
        )
    adopt_results(history)
    write_results(history)
    page = Page(history)
    Path(EVIDENCE).write_text(page.render())
    return page.verdict().replace("**", "")


if __name__ == "__main__":
    os.chdir(Path(__file__).resolve().parents[2])
    print(f"evidence: wrote {EVIDENCE} and {RESULTS}. {write_page(History(find_history()))}")
