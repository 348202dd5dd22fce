#!/usr/bin/env -S python3 -B
"""Prints the version and the commit of the checkout if it may be released. Otherwise it lists every obstacle.

It reads the committed page of evidence, and not the history: only the machine that ran the tests has the history.
"""

import os
import re
import tomllib
from pathlib import Path

from checkout import EVIDENCE, EXCEPT_DOCUMENTS, git, has_commit, list_changed
from evidence import ALL_PASSED

PATHS_MAX = 5


def name_some(paths: list[str]) -> str:
    more = f" and {len(paths) - PATHS_MAX} more" if len(paths) > PATHS_MAX else ""
    return ", ".join(paths[:PATHS_MAX]) + more


def check_tree() -> str | None:
    # The packages copy these directories whole, with any file that git ignores.
    ignored = git("ls-files", "--others", "--ignored", "--exclude-standard", "--", "docs", "packaging").splitlines()
    if changed := list_changed("HEAD") + ignored:
        return f"the checkout has changes in {name_some(changed)}, expected none; commit or remove them"
    return None


def check_tag(version: str) -> str | None:
    # GitHub would rename the files of 1.1.0-rc1, which have a tilde, and the checksums would then name no file.
    if not re.fullmatch(r"\d+\.\d+\.\d+", version):
        return f"Cargo.toml has the version {version}, expected three numbers such as 1.1.0"
    tags = git("tag", "--points-at", "HEAD", "--list", "v[0-9]*").split()
    if not tags:
        return f"the commit has no tag, expected v{version} as in Cargo.toml; run `git tag v{version}`"
    if tags != [f"v{version}"]:
        return f"the commit has the tag {' and '.join(tags)}, expected only v{version} as in Cargo.toml; fix the tag"
    return None


def check_evidence() -> str | None:
    remedy = "run `make test-all` and `make evidence`, and commit the page"
    found = ALL_PASSED.search(git("show", f"HEAD:{EVIDENCE}"))
    if not found:
        return f"{EVIDENCE} does not say that everything passed; {remedy}"
    tested = found[1]
    if not has_commit(tested):
        return f"this clone lacks the tested commit {tested}; run `git fetch --unshallow`, or {remedy}"
    if changed := git("diff", "--name-only", "--no-renames", tested, "HEAD", "--", *EXCEPT_DOCUMENTS).splitlines():
        return f"only documents may differ from the tested commit {tested}, but found {name_some(changed)}; {remedy}"
    return None


def check_all() -> str:
    if not has_commit("HEAD"):
        raise SystemExit(f"release: git finds no commit in {Path.cwd()}; expected a clone that belongs to this user")
    version: str = tomllib.loads(Path("Cargo.toml").read_text())["workspace"]["package"]["version"]
    if obstacles := [it for it in (check_tree(), check_tag(version), check_evidence()) if it]:
        raise SystemExit("\n".join(f"release: {obstacle}" for obstacle in obstacles))
    return f"{version} {git('rev-parse', 'HEAD')}"


if __name__ == "__main__":
    os.chdir(Path(__file__).resolve().parents[2])
    print(check_all())
