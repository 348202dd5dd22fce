#!/usr/bin/env -S python3 -B
"""Runs the tests beyond `make test`, and remembers what has passed on which commit.

The history is the file that PGSTEAD_TEST_HISTORY names, or target/test-history.json.
"""

import argparse
import math
import os
import secrets
import subprocess
import sys
import time
from pathlib import Path

from checkout import find_changes, list_overrides, name_commit, watch_for_edits
from history import History, find_history, lock
from parts import ALWAYS, LONG, LONG_TIERS, Part, list_all
from run import Run, say
from shared_results import adopt_results


def select(parts: list[Part], groups: list[str]) -> list[Part]:
    known = list(dict.fromkeys(part.group for part in parts))
    for group in groups:
        if group not in known:
            raise SystemExit(f"rotation: there is no part {group}; expected some of: {' '.join(known)}")
    return [part for part in parts if part.group in groups]


def parse_minutes(text: str) -> float:
    try:
        minutes = float(text)
    except ValueError:
        minutes = math.nan
    if not 0 < minutes < math.inf:
        raise SystemExit(f"rotation: BUDGET_MINUTES is {text!r}; expected a number of minutes above 0, such as 15")
    return minutes


def begin_run(history: History) -> Run:
    circumstances = list_overrides()
    if os.geteuid() == 0:
        # Without CI, a test that cannot make a network namespace passes with a note. That must not count.
        os.environ["CI"] = "true"
    else:
        circumstances["a user other than root"] = "yes"
    if circumstances:
        say(f"these results do not count for a release, because of: {', '.join(circumstances)}")
    commit = name_commit(repr(circumstances) if circumstances else "")
    return Run(history, commit, secrets.randbelow(1_000_000), was_edited=watch_for_edits())


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)
    some = modes.add_parser("some", help="run what failed, what is near the changes, and what passed longest ago")
    some.add_argument("--minutes", type=parse_minutes, required=True, help="begin nothing that would end later")
    rest = modes.add_parser("all", help="run everything that has not passed on this commit")
    rest.add_argument("--minutes", type=parse_minutes, default=math.inf, help="begin nothing that would end later")
    rest.add_argument("groups", nargs="*", help="names from the table; without any, all")
    named = modes.add_parser("named", help="run some tiers or commands")
    named.add_argument("groups", nargs="*", help="names from the table; without any, the long ones")
    return parser.parse_args()


def main() -> int:
    asked, begun_s = parse_arguments(), time.monotonic()
    os.chdir(Path(__file__).resolve().parents[2])
    # Otherwise the variables of the calling make, such as PARTS, would reach the targets that are run from here.
    for name in ("MAKEFLAGS", "MAKELEVEL", "PARTS", "ONLY", "BUDGET_MINUTES"):
        os.environ.pop(name, None)
    path = find_history()
    lock(path)
    history = History(path)
    run, parts = begin_run(history), list_all()
    history.note_plan(parts, run.commit)
    say(f"commit {run.commit}, seed {run.seed}, history in {history.path}")
    if asked.mode == "some":
        parts = [part for part in parts if part not in ALWAYS]
        run.choose(parts, find_changes(history.commit), asked.minutes * 60 - (time.monotonic() - begun_s))
        history.commit = run.commit
        history.save()
    elif asked.mode == "all":
        chosen = select(parts, asked.groups) if asked.groups else parts
        adopt_results(history)
        history.save()
        run.resume(chosen, asked.minutes * 60 - (time.monotonic() - begun_s))
    else:
        run.work_through(select(parts, asked.groups or [*LONG_TIERS, *(part.name for part in LONG)]), "named")
    print(f"\n{history.render(parts, run.commit)}\n")
    for name in run.failed:
        say(f"FAILED: {name}")
    say(f"{len(run.done)} parts were run, {len(run.failed)} failed")
    if asked.mode == "all" and (left := sum(not history.has_passed_on(part, run.commit) for part in parts)):
        say(f"{left} parts have not passed on this commit yet; `make test-all` goes on with them")
    for line in sorted(run.closing_lines, key=lambda line: "failed" in line):
        print(line)
    return 1 if run.failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        say("interrupted; the history has every batch that had ended")
        sys.exit(130)
    except subprocess.CalledProcessError:
        sys.exit("rotation: the tests cannot be listed; see above")
