#!/usr/bin/env -S python3 -B
"""Runs the tests beyond `make test`, and remembers what has passed on which commit.

The history is the file that PGSTEAD_TEST_HISTORY names, or target/test-history.json.
"""

import argparse
import hashlib
import math
import os
import secrets
import subprocess
import sys
import time
from pathlib import Path

from history import History, lock
from parts import ALWAYS, LONG, Part, list_all
from run import Run, say


def git(*arguments: str) -> str:
    """An empty text if git refuses, for example a commit that this clone lacks."""
    return subprocess.run(["git", *arguments], capture_output=True).stdout.decode(errors="replace").strip()


def list_untracked() -> list[str]:
    return [path for path in git("ls-files", "-z", "--others", "--exclude-standard").split("\0") if path]


def name_commit() -> str:
    """Changes that are not committed are part of the name, so that their results never count for the commit."""
    changes = git("diff", "HEAD") + "".join(path + git("hash-object", "--", path) for path in list_untracked())
    suffix = "+" + hashlib.sha256(changes.encode()).hexdigest()[:6] if changes else ""
    return (git("rev-parse", "--short=10", "HEAD") or "no-commit") + suffix


def find_changes(last_run: str) -> list[str]:
    """The files that differ from the last run's commit. Without one, those that the last day's commits have changed."""
    base = git("rev-parse", "--quiet", "--verify", last_run.partition("+")[0] + "^{commit}")
    day_before_s = int(git("log", "-1", "--format=%ct") or 0) - 24 * 3600
    base = base or git("rev-list", "-1", f"--before=@{day_before_s}", "HEAD") or "HEAD"
    return git("diff", "--name-only", "--no-renames", base).splitlines() + list_untracked()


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


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)
    some = modes.add_parser("some", help="run what failed, what is near the changes, and what passed longest ago")
    some.add_argument("--minutes", type=parse_minutes, required=True, help="begin nothing that would end later")
    modes.add_parser("all", help="run everything that has not passed on this commit")
    named = modes.add_parser("named", help="run some tiers or commands")
    named.add_argument("groups", nargs="*", help="names from the table; without any, the long ones")
    return parser.parse_args()


def main() -> int:
    asked, begun_s = parse_arguments(), time.monotonic()
    os.chdir(Path(__file__).resolve().parents[2])
    # Otherwise the variables of the calling make, such as PARTS, would reach the targets that are run from here.
    for name in ("MAKEFLAGS", "MAKELEVEL", "PARTS", "ONLY"):
        os.environ.pop(name, None)
    path = Path(os.environ.get("PGSTEAD_TEST_HISTORY") or "target/test-history.json")
    lock(path)
    history = History(path)
    parts, run = list_all(), Run(history, name_commit(), secrets.randbelow(1_000_000))
    say(f"commit {run.commit}, seed {run.seed}, history in {history.path}")
    if asked.mode == "some":
        parts = [part for part in parts if part not in ALWAYS]
        run.choose(parts, find_changes(history.commit), asked.minutes * 60 - (time.monotonic() - begun_s))
        history.commit = run.commit
        history.save()
    elif asked.mode == "all":
        run.work_through([it for it in parts if not history.has_passed_on(it, run.commit)], "not passed on this commit")
    else:
        run.work_through(select(parts, asked.groups or ["long", *(part.name for part in LONG)]), "named")
    print(f"\n{history.render(parts, run.commit)}\n")
    for name in run.failed:
        say(f"FAILED: {name}")
    say(f"{len(run.done)} parts were run, {len(run.failed)} failed")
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
