"""What has passed and failed on this machine, and on which commit. It is one JSON file."""

import fcntl
import json
import os
import platform
import time
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from parts import Part


@dataclass(frozen=True)
class Entry:
    # The last pass, in seconds since 1970. It is 0 if there was none.
    passed_at_s: float = 0.0
    passed_on: str = ""
    took_s: float = 0.0
    # Set while the last run is a failure. The next run gets the same seed, so that it meets the same faults.
    failed_with_seed: int | None = None
    # The commit of the last failure. It stays after a pass, so that the evidence can name what needed a second try.
    failed_on: str = ""
    # Of the last pass: the machine, the shell line with its seed, and the lines of output that `Part.quoted` selects.
    system: str = ""
    command: str = ""
    quotes: list[str] = field(default_factory=list)


def find_history() -> Path:
    return Path(os.environ.get("PGSTEAD_TEST_HISTORY") or "target/test-history.json")


def describe_system() -> str:
    """The evidence publishes this, so it has neither the host's name nor a vendor's suffix of the kernel."""
    kernel = ".".join(platform.release().split(".")[:2])
    return f"{platform.freedesktop_os_release()['PRETTY_NAME']}, {platform.machine()}, Linux {kernel}"


def lock(path: Path) -> None:
    """Holds the history until this process ends. A second run would overwrite its results, and the runner's reports."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        fcntl.flock(os.open(f"{path}.lock", os.O_CREAT | os.O_WRONLY, 0o644), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise SystemExit(f"rotation: another run uses {path}; wait until it has ended") from None
    except OSError as error:
        raise SystemExit(f"rotation: {error}; set PGSTEAD_TEST_HISTORY to a file that you can write") from error


class History:
    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            stored = json.loads(path.read_bytes() if path.exists() else '{"commit": "", "parts": {}}')
            # The commit of the last run that chose tests.
            self.commit: str = stored["commit"]
            self.entries = {name: Entry(**entry) for name, entry in stored["parts"].items()}
            # The commit of the last run of any kind, and the group of each part that the commit has.
            self.planned_on: str = stored.get("planned_on", "")
            self.plan: dict[str, str] = dict(stored.get("plan", {}))
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise SystemExit(f"rotation: {path} is no history of tests ({error}); remove it to begin anew") from error

    def of(self, part: Part) -> Entry:
        return self.entries.get(part.name, Entry())

    def has_failed(self, part: Part) -> bool:
        return self.of(part).failed_with_seed is not None

    def has_passed_on(self, part: Part, commit: str) -> bool:
        return self.of(part).passed_on == commit and not self.has_failed(part)

    def calc_expected_s(self, part: Part) -> float:
        """A command may have to build again what it found built the last time."""
        took_s = self.of(part).took_s
        return max(took_s, part.expected_s) if part.command else took_s or part.expected_s

    def note_plan(self, parts: list[Part], commit: str) -> None:
        """Listing the tests needs a build. With the plan, the history alone says what did not run."""
        self.planned_on, self.plan = commit, {part.name: part.group for part in parts}

    def note_pass(self, part: Part, commit: str, took_s: float, seed: int, quotes: list[str]) -> None:
        command, failed_on = part.command.replace('"$SEED"', str(seed)), self.of(part).failed_on
        self.entries[part.name] = Entry(
            time.time(), commit, took_s, failed_on=failed_on, system=describe_system(), command=command, quotes=quotes
        )

    def note_failure(self, part: Part, commit: str, seed: int) -> None:
        self.entries[part.name] = replace(self.of(part), failed_with_seed=seed, failed_on=commit)

    def save(self) -> None:
        """An interruption leaves the old file or the new one."""
        parts = {name: asdict(entry) for name, entry in sorted(self.entries.items())}
        draft = self.path.with_suffix(".new")
        draft.parent.mkdir(parents=True, exist_ok=True)
        stored = {"commit": self.commit, "parts": parts, "planned_on": self.planned_on, "plan": self.plan}
        draft.write_text(json.dumps(stored, indent=1))
        draft.replace(self.path)

    def render(self, parts: list[Part], commit: str) -> str:
        """One line for each tier and each command. A tier has last passed when its most overdue test did."""
        lines = [f"{'PART':<16} {'TESTS':>5} {'FAILING':>7} {'NEVER PASSED':>12} {'THIS COMMIT':>11}  LAST PASSED"]
        for group in dict.fromkeys(part.group for part in parts):
            own = [part for part in parts if part.group == group]
            oldest = min(map(self.of, own), key=lambda entry: entry.passed_at_s)
            when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(oldest.passed_at_s))
            last = f"{when} on {oldest.passed_on}" if oldest.passed_on else "never"
            failing, never = sum(map(self.has_failed, own)), sum(not self.of(part).passed_on for part in own)
            current = sum(self.has_passed_on(part, commit) for part in own)
            lines.append(f"{group:<16} {len(own):>5} {failing:>7} {never:>12} {current:>11}  {last}")
        return "\n".join(lines)
