"""Writes rows, and knows which of them each cluster must have.

A cluster must have the rows that it has acknowledged. A fork, a restore and a rollback must also have the rows that
their source had acknowledged before the moment that they show. The successor in an upgrade or a promotion must have
all of them. A row may be lost only if the operator has given up durability or forced a failover, the cluster's history
admits the loss, and the row's commit lies behind the point where that history forks.
"""

import contextlib
import itertools
import math
import os
import subprocess
import threading
import time
from dataclasses import dataclass
from datetime import datetime

from deployment import Deployment, Json, Unavailable
from hosts import AS_USER, Defect

TABLE = "create table if not exists written (id bigint primary key)"
TIMELINE = "substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"
PAUSE_S = 0.2


@dataclass
class Row:
    id: int
    member: str
    timeline: int
    acknowledged_at: float
    # A WAL position behind the commit.
    before_lsn: float = math.inf


def lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


class Rows:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.ids = itertools.count(1)
        self.acknowledged: list[Row] = []
        self.last_write: dict[int, float] = {}
        self.last_error = ""
        self.checked = 0
        # All by the id of a cluster, also of one that is gone.
        self.views: dict[str, Json] = {}
        self.members: dict[str, set[str]] = {}
        self.sources: dict[str, tuple[str, float]] = {}
        self.may_lose: set[str] = set()
        self.lock = threading.Lock()

    def look(self) -> list[Json]:
        """Reads all clusters, the oldest first."""
        asked_at = time.time()
        views = {view["id"]: self.remember(view) for view in self.deployment.clusters()}
        for old in views.values():
            new = views.get((old.get("kept_aside_by") or {}).get("id"))
            if new and new["postgres_major"] > old["postgres_major"] and new["id"] not in self.sources:
                # An upgrade has ended. The old cluster takes writes again only after an undo.
                own = [row.acknowledged_at for row in self.acknowledged if row.member in self.members[new["id"]]]
                self.inherit(new["id"], old["id"], min([asked_at, *own]))
        return list(views.values())

    def look_at(self, cluster: str) -> Json:
        return self.remember(self.deployment.get(f"clusters/{cluster}"))

    def give_up_durability(self, name: str) -> None:
        """The spec may be strict again at the next look."""
        with self.lock:
            self.may_lose |= {key for key, view in self.views.items() if view["name"] == name}

    def remember(self, view: Json) -> Json:
        key = view["id"]
        with self.lock:
            if view["revision"] >= (self.views.get(key) or view)["revision"]:
                self.views[key] = view
            self.members.setdefault(key, set()).update(member["id"].replace("-", "") for member in view["members"])
            if view["forced"] or view["spec"].get("durability", "strict") != "strict":
                self.may_lose.add(key)
            if restored := view.get("restored"):
                self.inherit(key, restored["source"]["id"], datetime.fromisoformat(restored["moment"]).timestamp())
            elif forked := view.get("forked"):
                # The snapshot's id is a UUIDv7 from before it began. In a directory pool, `taken_at` is the copy's end.
                self.inherit(key, forked["cluster"], int(forked["snapshot"].replace("-", "")[:12], 16) / 1000)
        return view

    def inherit(self, cluster: str, source: str, until: float) -> None:
        self.sources[cluster] = (source, max(until, self.sources.get(cluster, (source, until))[1]))

    def promised(self, cluster: str, until: float) -> list[tuple[str, Row]]:
        """Each row with the cluster that has acknowledged it."""
        members = self.members.get(cluster, set())
        rows = [
            (cluster, row) for row in list(self.acknowledged) if row.member in members and row.acknowledged_at < until
        ]
        return rows + (self.promised(*self.sources[cluster]) if cluster in self.sources else [])

    def is_given_up(self, cluster: str, row: Row) -> bool:
        return cluster in self.may_lose and any(
            entry.get("possible_loss") and entry["timeline"] > row.timeline and lsn(entry["fork_lsn"]) < row.before_lsn
            for entry in self.views[cluster]["history"]
        )

    def check(self, cluster: str) -> None:
        """Raises `Defect` if the cluster's leader lacks a row, and `Unavailable` if it cannot be asked now."""
        self.look()
        view = self.look_at(cluster)
        leaders = [member for member in view["members"] if member["role"] == "leader"]
        if view["phase"] != "confirmed" or view["health"] == "creating" or not leaders:
            raise Unavailable(f"{view['name']} has no leader")
        promised = self.promised(view["id"], time.time())
        if not promised:
            return
        timeline, *ids = self.deployment.sql(
            self.deployment.socket(view, leaders[0]), f"select {TIMELINE}; select id from written"
        )
        present = set(map(int, ids))
        # The leader may have been replaced since the look, and then it knows nothing of later timelines.
        due = [(by, row) for by, row in promised if by != view["id"] or row.timeline <= int(timeline, 16)]
        self.look()
        if lost := [row for by, row in due if row.id not in present and not self.is_given_up(by, row)]:
            origin = self.sources.get(view["id"])
            raise Defect(
                f"{view['name']} lacks {len(lost)} rows, from {lost[0]} to {lost[-1]}; {origin}; {view['history']}"
            )
        self.checked += len(due)

    def write(self, target: str, writer: int, stop: threading.Event, count: float = math.inf) -> None:
        """Inserts rows in one session, until it fails."""
        pipe = subprocess.PIPE
        words = self.deployment.psql(target)
        with subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=pipe, text=True, cwd="/", **AS_USER) as psql:
            assert psql.stdin and psql.stdout and psql.stderr

            def ask(statement: str) -> str:
                assert psql.stdin and psql.stdout
                with contextlib.suppress(BrokenPipeError):
                    os.write(psql.stdin.fileno(), f"{statement};\n".encode())
                return str(psql.stdout.readline()).strip()

            while count > 0 and not stop.wait(PAUSE_S):
                number, count = next(self.ids), count - 1
                answer = ask(
                    f"insert into written values ({number}) returning current_setting('cluster_name'), {TIMELINE}"
                )
                if not answer:
                    self.last_error = psql.stderr.read().strip()
                    raise Unavailable(self.last_error)
                member, timeline = answer.split("|")
                row = Row(number, member.split("_")[0], int(timeline, 16), time.time())
                self.acknowledged.append(row)
                self.last_write[writer] = row.acknowledged_at
                name, _, position = ask("select current_setting('cluster_name'), pg_current_wal_lsn()").partition("|")
                if name == member:
                    row.before_lsn = lsn(position)

    def keep_writing(self, writer: int, stop: threading.Event) -> None:
        while not stop.wait(1):
            with contextlib.suppress(Unavailable):
                target = self.deployment.gateways("app", writer)
                # A rollback may go back to before the table. If the table was lost, the check of the rows finds it.
                if '"written" does not exist' in self.last_error:
                    self.deployment.sql(target, TABLE)
                self.write(target, writer, stop)
