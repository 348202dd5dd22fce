"""Reads `commands.txt`, deals its lines, and fills in their placeholders from the deployment's present state."""

import random
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from deployment import Json, Unavailable
from hosts import write_private
from rows import Rows

# Each further cluster costs processor time and memory, and finds little more.
CLUSTERS_MAX = 4
SNAPSHOTS_MAX = 3
NODES = 4
ALONE = "!alone"
# Most activities of a cluster block most of these.
REQUESTS = [
    "cluster switchover {cluster} --no-wait",
    "cluster restart {cluster} --no-wait",
    "cluster update {cluster} --members 2 --yes --no-wait",
    "cluster upgrade {cluster} --to {newest} --rehearse --yes --no-wait",
    "cluster upgrade {cluster} --minor --yes --no-wait",
    "cluster sleep {cluster}",
    "member move {standby} --yes --no-wait",
    "member restart {member} --no-wait",
]


@dataclass(frozen=True)
class Card:
    """A line of the vocabulary, and the number that seeds its choices."""

    dice: int
    line: str

    def __str__(self) -> str:
        return f"{self.dice} {self.line}"

    @property
    def is_alone(self) -> bool:
        return self.line.startswith(ALONE)


def lines() -> list[str]:
    """Each line as often as its weight says."""
    text = Path(__file__).with_name("commands.txt").read_text().replace("\\\n", " ")
    found = re.findall(r"^(\d+) +(.+)$", text, re.MULTILINE)
    return [" ".join(line.split()) for weight, line in found for _ in range(int(weight))]


def deal(seed: int) -> Iterator[list[Card]]:
    """The endless course of a seed. A step has one or two cards. Every line comes before the next shuffle."""
    chance, deck = random.Random(seed), lines()
    while True:
        cards = [Card(chance.randrange(100_000), line) for line in chance.sample(deck, len(deck))]
        alone, cards = [[card] for card in cards if card.is_alone], [card for card in cards if not card.is_alone]
        steps = []
        while cards:
            steps.append([cards.pop() for _ in range(min(len(cards), chance.choice([1, 2])))])
        # Each of these waits for all other lines to end. In a row, they wait only once.
        place = chance.randrange(len(steps))
        yield from steps[:place] + alone + steps[place:]


def read_course(path: Path) -> list[list[Card]]:
    steps = [line for line in path.read_text().splitlines() if line.strip() and not line.startswith("#")]
    parts = [[card.strip().split(" ", 1) for card in step.split(" || ")] for step in steps]
    return [[Card(int(dice), line) for dice, line in step] for step in parts]


class Blanks:
    """The placeholders of one card. Each is chosen at its first use and then stays. Without a choice: `Unavailable`."""

    def __init__(self, card: Card, rows: Rows) -> None:
        self.dice, self.rows, self.deployment = card.dice, rows, rows.deployment
        self.chance = random.Random(card.dice)
        self.chosen: dict[str, str] = {}

    def fill(self, command: str) -> str:
        return re.sub(r"\{([^{}]+)\}", lambda found: self.value(found[1]), command)

    def value(self, name: str) -> str:
        if name not in self.chosen:
            choices = name.split("|") if "|" in name else self.choices(name)
            if not choices:
                raise Unavailable(f"there is no {name}")
            self.chosen[name] = self.chance.choice(choices)
            if name in ("app", "other", "side", "trashed"):
                self.chosen.setdefault("cluster", self.chosen[name])
        return self.chosen[name]

    def cluster(self) -> Json:
        return self.rows.look_at(self.value("cluster"))

    def column(self, path: str, key: str = "name") -> list[str]:
        return [str(item[key]) for item in self.deployment.get(self.fill(path))]

    def choices(self, name: str) -> list[str]:
        deployment, get = self.deployment, self.deployment.get
        match name:
            case "n":
                return [str(self.dice)]
            case "wait":
                return ["--timeout 30s", "--timeout 30s", "--no-wait"]
            case "file":
                return [str(deployment.files / f"f{self.dice}")]
            case "repositories":
                return [str(deployment.folder / "repositories")]
            case "soon":
                return [(datetime.now(UTC) + timedelta(seconds=6)).isoformat(timespec="seconds")]
            case "lately":
                return [
                    (datetime.now(UTC) - timedelta(seconds=ago)).isoformat(timespec="seconds") for ago in (5, 15, 40)
                ]
            case "oldest" | "newest":
                majors = sorted(get("nodes")[0]["postgres_majors"])
                return [str(majors[0 if name == "oldest" else -1])]
            case "request":
                return [self.fill(self.chance.choice(REQUESTS))]
            case "app":
                return ["app"]
            case "cluster":
                names = [
                    one["name"] for one in get("clusters") if one["health"] != "deleted" and "-" not in one["name"]
                ]
                return names + ["app"] * len(names)
            case "other":
                return [name for name in self.column("clusters") if name != "app"]
            case "side":
                return [
                    one["name"]
                    for one in get("clusters")
                    if one["name"] != "app" and one["health"] == "healthy" and "-" not in one["name"]
                ]
            case "trashed":
                return [one["name"] for one in get("clusters") if one["health"] == "deleted"]
            case "new":
                return [f"c{self.dice}"]
            case "room":
                return [""]
            case "surplus":
                clusters = sorted(get("clusters"), key=lambda one: one["id"])
                others = [one["name"] for one in clusters if one["name"] != "app" and one["health"] != "deleting"]
                return others[: max(0, len(others) + 2 - CLUSTERS_MAX)]
            case "snapshot_room":
                return [""] if len(get("snapshots")) < SNAPSHOTS_MAX else []
            case "member" | "standby":
                return [one["name"] for one in self.cluster()["members"] if name in ("member", one["role"])]
            case "leader_node":
                return [one["node"]["name"] for one in self.cluster()["members"] if one["role"] == "leader"]
            case "app_standby":
                self.value("app")
                # Without a node that has no vote, the loss of two hosts also takes the quorum.
                nodes = [one["node"]["name"] for one in self.cluster()["members"] if one["role"] == "standby"]
                return [one["name"] for one in get("nodes") if one["name"] in nodes and not one["votes"]] or nodes
            case "survivor":
                well = [host.name for host in deployment.running() if not host.fault]
                return [one["name"] for one in self.cluster()["members"] if one["node"]["name"] in well]
            case "node":
                return [host.name for host in deployment.running()]
            case "controller":
                return [one["name"] for one in get("nodes") if one["controller"]]
            case "closed_node":
                return [one["name"] for one in get("nodes") if one["service"] != "open"]
            case "surplus_node" | "expendable_node":
                nodes = [one["name"] for one in get("nodes") if not one.get("locked_out")]
                # A cluster rightly waits for ever for a locked-out host that may have its only copy of a commit.
                frail = [one for one in self.rows.look() if one["health"] != "healthy" or one["spec"]["members"] < 3]
                needed = {member["node"]["name"] for one in frail for member in one["members"]}
                return [
                    node for node in nodes if len(nodes) >= NODES and (name == "surplus_node" or node not in needed)
                ]
            case "config":
                return [str(host.config) for host in deployment.running() if not host.fault]
            case "snapshot":
                # A standby may lag behind the moment of its snapshot. The vocabulary gives those an expiry.
                own = [one for one in get("snapshots") if one["cluster"]["name"] == self.value("cluster")]
                return [one["id"] for one in own if not one.get("expires_at")]
            case "any_snapshot":
                return self.column("snapshots", "id")
            case "orphan":
                return [one["id"] for one in get("volumes") if one["state"] == "orphaned"]
            case "backup":
                return [
                    one["id"] for archive in get(self.fill("clusters/{cluster}/backups")) for one in archive["backups"]
                ]
            case "session" | "pid":
                sessions = get(self.fill("clusters/{cluster}/sessions"))["sessions"]
                return [
                    str(value) for one in sessions if (value := one.get("id" if name == "session" else "backend_pid"))
                ]
            case "follower":
                return self.column("clusters/{cluster}/followers")
            case "join_token":
                return self.column("tokens", "id")
            case "edge" | "link":
                return self.column(f"{name}s")
            case "exposed":
                return [
                    entry["id"] for entry in get("exposure")["entries"] if entry["kind"] in ("joins", "sql_passwords")
                ]
            case "exported":
                text = re.sub(r"^weight = .*\n", "", deployment.export(self.value("cluster")), flags=re.MULTILINE)
                text = re.sub(
                    r"^\[clusters\.[^.]*\]$", rf"\g<0>\nweight = {1 + self.dice % 100}", text, flags=re.MULTILINE
                )
                return [str(write_private(deployment.files / f"f{self.dice}.toml", text))]
        raise ValueError(f"commands.txt has the unknown placeholder {{{name}}}")
