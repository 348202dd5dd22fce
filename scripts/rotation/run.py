"""Runs parts, and writes each outcome into the history."""

import math
import os
import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from choice import near, next_batch, oldest_first
from history import History
from parts import ALWAYS, Part


def say(text: str) -> None:
    print(f"rotation: {text}", flush=True)


def read_report(path: Path) -> dict[tuple[str, str], float | None]:
    """The seconds of each test that has passed, and None for each that has failed."""
    if not path.exists():
        # Otherwise every test would count as failed, and later runs would repeat them all beyond their budget.
        raise SystemExit("rotation: the runner has ended without a report, see above; the batch is not in the history")
    return {
        (case.attrib["classname"], case.attrib["name"]): (
            None if any(child.tag in ("failure", "error", "skipped") for child in case) else float(case.attrib["time"])
        )
        for case in ElementTree.parse(path).iter("testcase")
    }


def run_and_read(command: list[str], env: dict[str, str]) -> tuple[int, str]:
    """Shows and returns the output. It stops reading when the command ends: a leftover process may hold the pipe."""
    output = b""
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as child:
        assert child.stdout
        os.set_blocking(child.stdout.fileno(), False)
        while True:
            status, chunk = child.poll(), child.stdout.read() or b""
            print(chunk.decode(errors="replace"), end="", flush=True)
            output += chunk
            if status is not None:
                return status, output.decode(errors="replace")
            time.sleep(0.1)


@dataclass
class Run:
    history: History
    commit: str
    seed: int
    # Whether a tracked file other than a document differs from when the run began.
    was_edited: Callable[[], bool] = lambda: False
    done: set[Part] = field(default_factory=set)
    failed: list[str] = field(default_factory=list)
    # The runner's summary of each batch.
    closing_lines: list[str] = field(default_factory=list)
    tiers_set_up: set[str] = field(default_factory=set)

    def choose(self, parts: list[Part], changed_paths: list[str], budget_s: float) -> None:
        """What has failed runs whatever it costs. Changes get half of the rest, so that the rotation goes on."""
        end_s = time.monotonic() + budget_s
        queue = oldest_first([part for part in parts if part.is_in_ci], self.history, self.seed)
        self.work_through([part for part in queue if self.history.has_failed(part)], "failed last time")
        self.work_through(near(queue, changed_paths), "near the changes", (time.monotonic() + end_s) / 2)
        self.work_through(queue, "passed longest ago", end_s)

    def resume(self, parts: list[Part], budget_s: float) -> None:
        """What has passed longest ago is the most likely to fail. A fix needs a new commit, so it should come early."""
        waiting = [part for part in parts if not self.history.has_passed_on(part, self.commit)]
        queue = oldest_first(waiting, self.history, self.seed)
        queue.sort(key=lambda part: (part not in ALWAYS, not self.history.has_failed(part)))
        self.work_through(queue, "not passed on this commit", time.monotonic() + budget_s)

    def work_through(self, queue: list[Part], why: str, end_s: float = math.inf) -> None:
        while batch := next_batch([it for it in queue if it not in self.done], self.history, end_s - time.monotonic()):
            waiting = sum(part not in self.done for part in queue)
            say(f"{batch[0].group}, {len(batch)} of the {waiting} parts that are waiting ({why})")
            if batch[0].tier:
                self.run_tests(batch)
            else:
                self.run_command(batch[0])
            if self.was_edited():
                say(f"the checkout has changed during the run, so this batch does not count for {self.commit}")
            self.done.update(batch)
            self.history.save()

    def note(self, part: Part, took_s: float | None, seed: int, output: str = "") -> None:
        commit = f"{self.commit}+edited" if self.was_edited() else self.commit
        if took_s is None:
            self.failed.append(part.name)
            self.history.note_failure(part, commit, seed)
        else:
            quotes = [line.strip() for line in output.splitlines() if re.match(part.quoted, line)]
            self.history.note_pass(part, commit, took_s, seed, quotes)

    def run_command(self, part: Part) -> None:
        earlier = self.history.of(part).failed_with_seed
        seed, begun_s = self.seed if earlier is None else earlier, time.monotonic()
        command, env = ["bash", "-c", part.command], {**os.environ, "SEED": str(seed)}
        if part.quoted:
            status, output = run_and_read(command, env)
        else:
            status, output = subprocess.run(command, env=env).returncode, ""
        self.note(part, time.monotonic() - begun_s if status == 0 else None, seed, output)

    def run_tests(self, batch: list[Part]) -> None:
        tier = batch[0].tier
        if tier not in self.tiers_set_up:
            self.tiers_set_up.add(tier)
            if subprocess.run(["scripts/setup.sh", f"{tier}-tier"]).returncode != 0:
                self.failed.append(f"the setup of the tier {tier}")
        report = Path("target/nextest", tier, "junit.xml")
        report.unlink(missing_ok=True)
        chosen = " | ".join("(binary_id(={}) & test(={}))".format(*part.test) for part in batch)
        with subprocess.Popen(["scripts/test.sh", tier, chosen], stdout=subprocess.PIPE) as runner:
            for line in (raw.decode(errors="replace") for raw in runner.stdout or []):
                print(line, end="", flush=True)
                if line.lstrip().startswith("Summary ["):
                    self.closing_lines.append(line.rstrip())
        outcomes, failures = read_report(report), len(self.failed)
        for part in batch:
            self.note(part, outcomes.get(part.test), self.seed)
        if runner.returncode != 0 and len(self.failed) == failures:
            # The script has found files that the tests left, and cannot know whose they are.
            for part in batch:
                self.note(part, None, self.seed)
