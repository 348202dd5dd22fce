"""The results for one commit as a file of the repository, so that another machine can continue `make test-all`."""

import json
from dataclasses import asdict, replace
from pathlib import Path

from checkout import RESULTS
from history import Entry, History


def is_about(entry: Entry, commit: str) -> bool:
    return commit in (entry.passed_on, entry.failed_on)


def combine(own: Entry, shared: Entry, commit: str) -> Entry:
    """The later pass wins, with a failure that has followed it. No pass hides a failure on the other machine."""

    def age(entry: Entry) -> tuple[bool, float, bool]:
        passed_at_s = entry.passed_at_s if entry.passed_on == commit else 0.0
        return is_about(entry, commit), passed_at_s, entry.failed_with_seed is not None

    newest = max(own, shared, key=age)
    return replace(newest, failed_on=commit) if commit in (own.failed_on, shared.failed_on) else newest


def read_results() -> dict[str, Entry]:
    path = Path(RESULTS)
    try:
        lines = path.read_bytes().splitlines() if path.exists() else []
        return {name: Entry(**entry) for name, entry in map(json.loads, lines)}
    except (OSError, ValueError, TypeError) as error:
        remedy = "take it from the other branch or an earlier commit, and run `make evidence`"
        raise SystemExit(f"rotation: {path} is not as `make evidence` writes it ({error}); {remedy}") from error


def adopt_results(history: History) -> None:
    """Adds to the history what other machines have found on the commit of its plan."""
    for name, shared in read_results().items():
        if is_about(shared, history.planned_on):
            history.entries[name] = combine(history.entries.get(name, Entry()), shared, history.planned_on)


def write_results(history: History) -> None:
    entries = ((name, history.entries.get(name, Entry())) for name in sorted(history.plan))
    lines = [json.dumps([name, asdict(entry)]) + "\n" for name, entry in entries if is_about(entry, history.planned_on)]
    Path(RESULTS).write_text("".join(lines))
