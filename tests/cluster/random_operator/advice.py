"""Follows the commands that refusals and findings recommend. pgstead must not refuse its own advice.

The caller sees to it that no other command and no fault is in flight. The controller still works meanwhile, so a
refusal counts only if the advice stands before and after it, several times over. Three kinds of advice differ:

- A command with a blank, a missing argument or a condition is left out. So is a command that runs on a host.
- A command that would take away what the judgement needs gets `--dry-run`.
- A command may ask for consent. It then gets `--yes`, but never `--accept-loss`.
"""

import random
import re
import shlex
import time
from collections.abc import Callable
from functools import partial

from deployment import Deployment, Json, Said, WrongUsage

ROUNDS = 3
# The controller renews its findings in this time.
ROUND_S = 2
BLANK = r"\b[A-Z]{2,}\b|\.\.\.|[<>|]"
# One of these words before the command, in its sentence.
CONDITION = r"(?i)\b(if|when|once|after|then|until|only|otherwise)\b"
NOT_ENOUGH = "required arguments were not provided|a value is required|no change was given"
ON_A_HOST = r"init|gateway|pool|console|psql|access recover|ca trust|node (run|join|shutdown|recover-quorum)"
TAKES_AWAY = (
    r"--accept-loss|--durability|--force|^cluster (demote|promote)|^cluster delete app( |$)"
    r"|^(node|backup|repository) remove"
)
READS = (
    r"\b(show|list|status|explain|events|logs|network|top|queries(?! cancel)|sessions|clients|connection|wait)\b"
    r"|--dry-run|--help"
)


def commands_in(text: str) -> list[str]:
    """The commands that the text recommends without a condition or a blank."""
    found = []
    for sentence in re.split(r"(?<=\.) (?=[A-Z`])", text):
        for quoted in re.finditer(r"`pgstead ([^`]+)`", sentence):
            if not re.search(CONDITION, sentence[: quoted.start()]) and not re.search(BLANK, quoted[1]):
                found.append(quoted[1])
    return [command for command in found if not re.match(ON_A_HOST, command)]


def commands_of(finding: Json) -> list[str]:
    remedy = finding.get("remedy") or {}
    texts = [finding["message"], remedy.get("text", ""), f"`{remedy.get('command')}`"]
    return [command for text in texts for command in commands_in(text)]


class Advice:
    def __init__(self, deployment: Deployment, note: Callable[[list[str], Said], None]) -> None:
        self.deployment, self.note = deployment, note
        self.helps: dict[tuple[str, ...], str] = {}
        self.read: set[str] = set()
        # These fail the course, but need not end it.
        self.wrong: list[str] = []

    def after_refusal(self, words: list[str], said: Said, chance: random.Random) -> Said:
        """Returns the last answer to `words`, which are repeated if their advice is refused."""

        def ask_again() -> list[str]:
            nonlocal said
            said = self.deployment.run(*words)
            return commands_in(said.detail) if said.refused else []

        self.follow(commands_in(said.detail), f"`{' '.join(words)}` says: {said.detail}", ask_again, chance)
        return said

    def of_findings(self, chance: random.Random) -> None:
        for finding in self.findings():
            if commands_of(finding) and (commands := self.commands_now(finding)):
                source = f"the finding {finding['code']} says: {finding['message']} {finding.get('remedy')}"
                self.follow(commands, source, partial(self.commands_now, finding), chance)

    def findings(self) -> list[Json]:
        """An operation is a command in flight, so the findings of its cluster wait."""
        busy = {view["name"] for view in self.deployment.clusters() if view.get("operation")}
        return [found for found in self.deployment.get("findings") if found.get("cluster") not in busy]

    def commands_now(self, finding: Json) -> list[str]:
        keys = ("code", "cluster", "member", "node")
        same = [found for found in self.findings() if all(found.get(key) == finding.get(key) for key in keys)]
        return [command for found in same for command in commands_of(found)]

    def follow(self, all: list[str], source: str, ask_again: Callable[[], list[str]], chance: random.Random) -> None:
        """Runs each new command that reads, and one that changes something. Two of those are alternatives."""
        reads = {command for command in all if re.search(READS, command)}
        changes = sorted(set(all) - reads)
        chosen = sorted(reads - self.read) + chance.sample(changes, min(1, len(changes)))
        self.read |= reads
        for command in chosen:
            for _ in range(ROUNDS):
                if not (refusal := self.refusal_of(command)):
                    break
                time.sleep(ROUND_S)
                if command not in ask_again():
                    return
            else:
                self.wrong.append(f"{source}\n  but `{command}` is refused: {refusal}")

    def refusal_of(self, command: str) -> str | None:
        words = shlex.split(command)
        if re.search(TAKES_AWAY, command) and "--dry-run" not in words:
            words.append("--dry-run")
        if not {"--cancel", "--dry-run"} & set(words) and "--timeout" in self.help_of(words):
            words += ["--timeout", "10s"]
        try:
            said = self.run(words)
        except WrongUsage as usage:
            return None if re.search(NOT_ENOUGH, str(usage)) else str(usage)
        if re.search(NOT_ENOUGH, said.detail):
            return None
        self.note(words, said)
        # A recommended dry run is meant to show the obstacles.
        is_answer = said.exit == 4 and ("--dry-run" in command or "--accept-loss" in said.detail)
        return said.detail if said.refused and not is_answer else None

    def run(self, words: list[str]) -> Said:
        try:
            return self.deployment.run(*words)
        except WrongUsage as usage:
            if "give --yes" not in str(usage):
                raise
            return self.deployment.run(*words, "--yes")

    def help_of(self, words: list[str]) -> str:
        key = tuple(words[:2])
        if key not in self.helps:
            self.helps[key] = self.deployment.execute(*words, "--help").stdout
        return self.helps[key]
