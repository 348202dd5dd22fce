"""Plays one course on a new deployment, and judges it."""

import contextlib
import itertools
import random
import re
import shlex
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial

import aftermath
import outside
from advice import Advice
from deployment import Deployment, Said, Unavailable
from hosts import Defect, Host
from rows import TABLE, Rows
from vocabulary import ALONE, NODES, Blanks, Card

WRITERS = 2
# The next step begins when this one has ended, or after this time. So slow commands overlap with later ones.
STEP_S = 2.5
CARDS_AT_ONCE = 4
FAULTS_AT_ONCE = 2
SMALL = ["--set", "shared_buffers=16MB", "--set", "max_wal_size=64MB", "--set", "min_wal_size=32MB"]
# The words by which a command is counted.
NAME = (
    r"^\S+(?: (?!(?:app|near|far|pg|shop|hook|web|shared)\b)[a-z][a-z-]+(?= |$)){0,2}"
    r"|--(?:cancel|undo|logical|minor|compromised|finish|done|follow\S*)"
)
ADVISED = "advised: "
DONE = Said(0, "", "")


class Course:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        # By the name of a command or an action, and its verdict.
        self.counts: Counter[tuple[str, str]] = Counter()
        self.faults_begun = 0
        self.seconds_played = 0.0
        self.advice = Advice(deployment, self.note_advice)
        self.rows = Rows(deployment)
        self.played: list[list[Card]] = []
        self.defects: list[str] = []
        self.busy: list[threading.Thread] = []
        self.sources: dict[str, outside.Source] = {}
        self.source_ports = itertools.count(5500)
        self.stop = threading.Event()
        self.faults = threading.Lock()
        # No step begins while a line holds this to follow advice.
        self.floor = threading.Lock()

    def say(self, text: str) -> None:
        now = time.time()
        print(f"{time.strftime('%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 10)} {text}\n", end="")

    def guarded(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Defect as defect:
            self.defects.append(str(defect))
        except Exception:
            self.defects.append(traceback.format_exc())

    def spawn(self, work: Callable[[], None]) -> threading.Thread:
        thread = threading.Thread(target=self.guarded, args=[work], daemon=True)
        thread.start()
        return thread

    def set_up(self) -> None:
        deployment = self.deployment
        outside.prepare(deployment)
        deployment.found()

        def too_few() -> list[str]:
            nodes = deployment.get("nodes")
            if len(nodes) < NODES:
                return [f"n{len(nodes) + 1} joins {deployment.add_host('node').detail}"]
            return [found["code"] for node in nodes for found in node["findings"] if found["code"] == "not_voting_yet"]

        aftermath.wait_until("the nodes have joined", too_few)
        aftermath.wait_until(
            "the nodes are reachable",
            lambda: aftermath.withdraw_orders(deployment, self.rows) + aftermath.unhealed(deployment, self.rows),
        )
        deployment.must(
            "repository",
            "add",
            "near",
            "--url",
            f"{deployment.folder}/repositories/near",
            "--recovery-key-file",
            "recovery.key",
        )
        oldest = Blanks(Card(0, ""), self.rows).value("oldest")
        deployment.must(
            "cluster", "create", "app", "--postgres", oldest, "--repository", "near", "--logical-replication", *SMALL
        )

        def no_table() -> list[str]:
            return deployment.sql(deployment.gateways("app"), TABLE)

        aftermath.wait_until("the table is made", no_table)

    def run(self, steps: Iterable[list[Card]], seconds: float) -> None:
        self.set_up()
        writers = [self.spawn(partial(self.rows.keep_writing, writer, self.stop)) for writer in range(WRITERS)]
        begun = time.monotonic()
        for step in steps:
            if self.defects or time.monotonic() > begun + seconds:
                break
            self.play_step(step)
        self.wait_for_room(0)
        self.seconds_played = time.monotonic() - begun
        if not self.defects:
            self.say("the course is over")
            self.busy = [self.spawn(partial(aftermath.judge, self.deployment, self.rows, writers, self.stop))]
            self.wait_for_room(0)
            self.supervise()

    def supervise(self) -> None:
        for host in list(self.deployment.hosts.values()):
            host.supervise()

    def hit(self) -> list[Host]:
        return [host for host in list(self.deployment.hosts.values()) if host.fault]

    def in_flight(self) -> list[threading.Thread]:
        return [thread for thread in self.busy if thread.is_alive()]

    def wait_for_room(self, cards: int) -> None:
        while (len(self.in_flight()) > cards or (cards == 0 and self.hit())) and not self.defects:
            self.supervise()
            time.sleep(0.2)

    def play_step(self, step: list[Card]) -> None:
        is_alone = any(card.is_alone for card in step)
        self.wait_for_room(0 if is_alone else CARDS_AT_ONCE - len(step))
        self.supervise()
        with self.floor:
            self.played.append(step)
            threads = [self.spawn(partial(self.play, card)) for card in step]
            self.busy = self.in_flight() + threads
        end = time.monotonic() + STEP_S
        for thread in threads:
            thread.join(max(0, end - time.monotonic()))
        if is_alone:
            self.wait_for_room(0)

    def play(self, card: Card) -> None:
        """Runs the commands of a line, unless the first has nothing to work on."""
        if re.search(r"\{(new|room)\}", card.line):
            self.play(Card(card.dice, "!check {surplus} ; cluster delete {surplus} --purge --yes --no-wait"))
        blanks = Blanks(card, self.rows)
        for number, chain in enumerate(card.line.removeprefix(f"{ALONE} && ").split(" ; ")):
            for place, command in enumerate(chain.split(" && ")):
                try:
                    words = shlex.split(blanks.fill(command))
                except Unavailable:
                    if number == place == 0:
                        return
                    break
                if self.play_command(card, words).exit:
                    break
        with contextlib.suppress(Unavailable):
            if re.search(r"\b(ca|node) |!add-host", card.line):
                self.deployment.update_profile()
        with contextlib.suppress(Unavailable):
            if re.search(r"\b(cluster|member|node) |!", card.line):
                self.rows.look()

    def play_command(self, card: Card, words: list[str]) -> Said:
        begun, is_action = time.monotonic(), words[0].startswith("!")
        said = self.act(card, *words) if is_action else self.deployment.run(*words)
        self.note(str(card.dice), "", words, said, f" in {time.monotonic() - begun:.1f} s")
        if said.refused and not is_action:
            with self.floor:
                if self.in_flight() == [threading.current_thread()] and not self.hit():
                    said = self.advice.after_refusal(words, said, random.Random(card.dice))
        if not said.refused and re.search("--durability (?!strict)", " ".join(words)):
            self.rows.give_up_durability(words[2])
        return said

    def note(self, who: str, prefix: str, words: list[str], said: Said, took: str = "") -> None:
        command = " ".join(words)
        self.counts[prefix + " ".join(re.findall(NAME, command)), "accepted" if said.accepted else "refused"] += 1
        self.say(f"[{who}] {command} -> {said.exit}{took} {' '.join(said.detail.split())[:400]}")

    def note_advice(self, words: list[str], said: Said) -> None:
        self.note("advice", ADVISED, words, said)

    def act(self, card: Card, action: str, *words: str) -> Said:
        """The actions that are not commands. `commands.txt` explains them."""
        deployment, rows = self.deployment, self.rows
        try:
            match action, words:
                case "!wait", [seconds]:
                    time.sleep(float(seconds))
                case "!findings", []:
                    self.advice.of_findings(random.Random(card.dice))
                case "!add-host", [kind]:
                    with deployment.joining:
                        if len(deployment.running(kind)) >= (NODES if kind == "node" else 1):
                            raise Unavailable("there are enough")
                        return deployment.add_host(kind)
                case "!write", [cluster]:
                    target = deployment.gateways(cluster)
                    deployment.sql(target, TABLE)
                    rows.look_at(cluster)
                    self.spawn(lambda: self.write_a_few(target)).join(20)
                case "!check", [cluster]:
                    rows.check(cluster)
                case "!source", [name]:
                    self.discard_unused_sources()
                    source = self.sources[name] = outside.Source(deployment, name, next(self.source_ports))
                    rows.members[name] = {name}
                    self.write_a_few(source.target)
                case "!write-source" | "!stop-source", [name] if name not in self.sources:
                    raise Unavailable("the source has not started")
                case "!write-source", [name]:
                    self.write_a_few(self.sources[name].target)
                case "!stop-source", [name]:
                    self.sources[name].program("pg_ctl", "stop")
                case "!succeeds", [cluster, source_name]:
                    source_id = source_name if source_name in self.sources else rows.look_at(source_name)["id"]
                    rows.inherit(rows.look_at(cluster)["id"], source_id, time.time())
                case _, [node, seconds]:
                    self.inject(action[1:], deployment.hosts.get(node), float(seconds))
                case _:
                    raise ValueError(f"commands.txt has the unknown action {action} {words}")
        except Unavailable as error:
            return Said(4, "", str(error))
        return DONE

    def write_a_few(self, target: str) -> None:
        with contextlib.suppress(Unavailable):
            self.rows.write(target, -1, self.stop, 3)

    def discard_unused_sources(self) -> None:
        names = {one["name"] for one in self.deployment.get("clusters")}
        for name in list(self.sources)[:-2]:
            if name not in names:
                self.sources[name].discard()

    def inject(self, fault: str, host: Host | None, seconds: float) -> None:
        with self.faults:
            hit = self.hit()
            if not host or not host.daemon or host in hit or len(hit) >= FAULTS_AT_ONCE:
                raise Unavailable("there are enough faults")
            host.begin(fault)
            self.faults_begun += 1

        def end_it() -> None:
            time.sleep(seconds)
            host.end_fault()
            self.say(f"the fault of {host.name} is over")

        self.spawn(end_it)
