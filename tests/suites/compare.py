"""Runs each outside suite directly, and then through the gateway in each mode.

A test differs if its result is not that of the direct run, and `differences.txt` must then explain it.
`run.sh` gives the directory of the suites.
The texts of all differences stay in that directory, under `differences`.
"""

import difflib
import fnmatch
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from suites import SUITES, Outcome

# Every pool changes its backend after each transaction; see PGSTEAD_TEST_ROTATE_BACKENDS in run.sh.
MODES = ["session", "pooled", "session-switchovers", "pooled-switchovers"]
ROLE = PASSWORD = "suites"
SPEC = """members = 2
[settings]
# As in pg_regress. EXPLAIN would print ids that depend on OIDs, and a promotion skips some OIDs.
compute_query_id = "regress"
jit = "off"
max_prepared_transactions = 10
[gateway]
pool = "{pool}"
switchover_patience = "60s"
[clients]
allow = [{{ from = ["127.0.0.0/8"], tls = "optional" }}]
"""


def pgstead(*words, text=None):
    ended = subprocess.run(["pgstead", *words], input=text, text=True, check=False, capture_output=True)
    if ended.returncode:
        sys.exit(f"suites: pgstead {words[0]} {words[1]} failed: {ended.stderr}")
    return ended.stdout


def run_in(mode, suite, fetched):
    """Runs the suite in a new cluster. Returns its outcomes, and the number of switchovers."""
    cluster = f"{suite}-{mode}"
    with tempfile.TemporaryDirectory() as work:
        spec, switchovers = Path(work, "spec.toml"), Path(work, "switchovers")
        spec.write_text(SPEC.format(pool="transaction" if mode.startswith("pooled") else "session"))
        switchovers.touch()
        pgstead("cluster", "create", cluster, "--file", spec)
        as_superuser(cluster, f"CREATE ROLE {ROLE} LOGIN SUPERUSER PASSWORD '{PASSWORD}'; CREATE DATABASE regression")
        endpoint = "direct" if mode == "direct" else "read-write"
        string = pgstead(
            "cluster", "connection", cluster, "--format", "keyword", "--endpoint", endpoint, "--save", work
        )
        address = dict(pair.split("=", 1) for pair in shlex.split(string))
        env = os.environ | {
            "PGHOST": address["host"].split(",")[0],
            "PGPORT": address["port"].split(",")[0],
            "PGUSER": ROLE,
            "PGPASSWORD": PASSWORD,
            "PGDATABASE": "regression",
            "CLUSTER": cluster,
        }
        if mode == "direct":
            env["IS_DIRECT"] = "1"
        if mode.endswith("switchovers"):
            env["SWITCHOVERS"] = str(switchovers)
        if mode.startswith("pooled"):
            check_rotation(env)
        outcomes = SUITES[suite](fetched, env)
        pgstead("cluster", "delete", cluster, "--purge", "--yes")
        return outcomes, switchovers.read_text().count("\n")


def check_rotation(env):
    # The first requests are pinned until the gateway has read the catalog.
    pids = subprocess.run(
        ["psql", "-XAt"],
        input="SELECT pg_backend_pid();" * 2000,
        env=env,
        text=True,
        check=True,
        stdout=subprocess.PIPE,
    )
    if len(set(pids.stdout.split()[-2:])) != 2:
        sys.exit("suites: the pool does not change its backend after each transaction")


def as_superuser(cluster, statements):
    pgstead("psql", cluster, "--superuser", text=statements)


def read_explained():
    """The patterns of `differences.txt`: for the suite, the mode, the test, and optionally the failure's text."""
    lines = Path(__file__).with_name("differences.txt").read_text().splitlines()
    return [line.split(maxsplit=3) for line in lines if line and not line.startswith("#")]


def describe(direct, other):
    lines = difflib.unified_diff(
        direct.result.splitlines(), other.result.splitlines(), "direct", "gateway", lineterm=""
    )
    return "\n".join([*lines, other.detail])


def judge(suite, mode, direct, outcomes, kept):
    """Returns how many tests differ, and the names of those that nothing explains."""
    differing, unexplained = 0, []
    for name, expected in direct.items():
        got = outcomes.get(name, Outcome("missing"))
        # A test that fails directly says nothing about the gateway.
        if got == expected or expected.result == "failed":
            continue
        differing += 1
        kept.write(f"=== {name}\n{describe(expected, got)}\n")
        facts = (suite, mode, name, got.detail)
        if not any(all(map(fnmatch.fnmatchcase, facts, patterns)) for patterns in read_explained()):
            unexplained.append(name)
    return differing, unexplained


def chosen(variable, known):
    names = os.environ.get(variable, "").replace(",", " ").split() or list(known)
    if unknown := [name for name in names if name not in known]:
        sys.exit(f"suites: {variable} names {unknown[0]}; expected some of {', '.join(known)}")
    return names


def main():
    fetched, faults = Path(sys.argv[1]), 0
    suites, modes = chosen("SUITE", SUITES), chosen("MODE", MODES)
    (fetched / "differences").mkdir(exist_ok=True)
    for suite in suites:
        direct, _ = run_in("direct", suite, fetched)
        ran = sum(outcome.result not in ("failed", "skipped") for outcome in direct.values())
        print(f"{suite}, direct: {ran} of {len(direct)} tests count")
        if ran < len(direct) / 2:
            sys.exit(f"suites: most tests of {suite} fail without the gateway, so they prove nothing")
        for mode in modes:
            outcomes, switchovers = run_in(mode, suite, fetched)
            with (fetched / f"differences/{suite}-{mode}.txt").open("w") as kept:
                differing, unexplained = judge(suite, mode, direct, outcomes, kept)
            if mode.endswith("switchovers") and not switchovers:
                unexplained.append("no switchover took place")
            counts = f"{differing} tests differ, {len(unexplained)} without an explanation"
            print(f"{suite}, {mode}: {switchovers} switchovers, {counts}")
            print("".join(f"    {name}\n" for name in unexplained), end="")
            faults += len(unexplained)
    print(f"{faults} differences have no explanation")
    sys.exit(faults > 0)


main()
