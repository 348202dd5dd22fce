"""What git knows about the checkout, and the name under which results are kept."""

import hashlib
import os
import re
import subprocess
from collections.abc import Callable

EVIDENCE = "docs/reference/evidence.md"
RESULTS = "tests/results.jsonl"
# As a pathspec of git. docs/openapi.json is compiled into the binary, so it is no document.
EXCEPT_DOCUMENTS = (":!*.md", ":!docs/*.png", f":!{RESULTS}")
# These variables select other binaries, fewer tests or smaller tests than the commit itself does.
OVERRIDES = re.compile(
    r"PGSTEAD_(BIN|DEB|BLESS|RELEASE|SCENARIO|TABLES|NEWER_POSTGRES|ADOPT_\w+|TEST_(?!HISTORY$)\w+)"
    r"|\w+_SEEDS|BODIES|FROM|KIND|MODE|SUITES?|SWITCHOVERS|TRY|INSTA_FORCE_PASS|NEXTEST_RETRIES"
)


def git(*arguments: str) -> str:
    """An empty text if git refuses, for example a commit that this clone lacks."""
    return subprocess.run(["git", *arguments], capture_output=True).stdout.decode(errors="replace").strip()


def has_commit(name: str) -> bool:
    return bool(git("rev-parse", "--quiet", "--verify", name + "^{commit}"))


def list_untracked(*pathspec: str) -> list[str]:
    listed = git("ls-files", "-z", "--others", "--exclude-standard", "--", *pathspec)
    return [path for path in listed.split("\0") if path]


def list_changed(commit: str) -> list[str]:
    return git("diff", "--name-only", "--no-renames", commit, "--").splitlines() + list_untracked()


def watch_for_edits() -> Callable[[], bool]:
    """The returned function says whether a tracked file other than a document differs from its present state."""
    diff = ("diff", git("rev-parse", "HEAD"), "--", *EXCEPT_DOCUMENTS)
    before = git(*diff)
    return lambda: git(*diff) != before


def list_overrides() -> dict[str, str]:
    return {name: value for name, value in sorted(os.environ.items()) if value and OVERRIDES.fullmatch(name)}


def name_commit(circumstances: str = "") -> str:
    """Names the last commit that changed more than documents, so that a run can resume after work on the manual.

    Uncommitted changes and `circumstances` are part of the name, so that their results never count for the commit.
    """
    untracked = "".join(path + git("hash-object", "--", path) for path in list_untracked(*EXCEPT_DOCUMENTS))
    changes = git("diff", "HEAD", "--", *EXCEPT_DOCUMENTS) + untracked + circumstances
    suffix = "+" + hashlib.sha256(changes.encode()).hexdigest()[:6] if changes else ""
    return (git("log", "-1", "--abbrev=10", "--format=%h", "--", *EXCEPT_DOCUMENTS) or "no-commit") + suffix


def find_changes(last_run: str) -> list[str]:
    """The files that differ from the last run's commit. Without one, those that the last day's commits have changed."""
    base = git("rev-parse", "--quiet", "--verify", last_run.partition("+")[0] + "^{commit}")
    day_before_s = int(git("log", "-1", "--format=%ct") or 0) - 24 * 3600
    return list_changed(base or git("rev-list", "-1", f"--before=@{day_before_s}", "HEAD") or "HEAD")
