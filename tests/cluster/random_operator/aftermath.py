"""After a course: the deployment must heal unaided, have every row, restore from its backup, and leak nothing."""

import re
import threading
import time
from collections.abc import Callable

from deployment import Deployment, Json, Unavailable
from hosts import Defect, processes_below
from rows import Rows
from vocabulary import NODES

# The controller's longest pause between two attempts in a course is 240 s.
STALL_S = 300
TOTAL_S = 1200
# A standby cluster cannot heal if the course has taken its source away.
ABOUT_THE_SOURCE = ("source_", "successor_", "promotion_")


def wait_until(what: str, complaints: Callable[[], list[str] | None]) -> None:
    """Waits until nothing is left to complain of. Each state that was not seen before counts as progress."""
    begun = progress = time.monotonic()
    states = set()
    while True:
        try:
            left = complaints()
        except Unavailable as error:
            left = [str(error)]
        if not left:
            return
        now, state = time.monotonic(), re.sub(r"\d+", "", str(left))
        if state not in states:
            states.add(state)
            progress = now
            print(f"  waiting until {what}: {'; '.join(left)[:600]}")
        if now > progress + STALL_S or now > begun + TOTAL_S:
            raise Defect(f"waited {now - begun:.0f} s in vain until {what}:\n  " + "\n  ".join(left))
        time.sleep(1.5)


def give(deployment: Deployment, *order: str) -> str:
    """Runs a command, and returns it as a complaint. So the next look sees whether it has worked."""
    return f"{' '.join(order)}: {deployment.run(*order).detail}"


def withdraw_orders(deployment: Deployment, rows: Rows) -> list[str]:
    """Takes back the operator's standing orders, and replaces the removed hosts. It repairs nothing."""
    nodes = deployment.get("nodes")
    orders = [
        ["node", "uncordon", node["name"]] for node in nodes if node["service"] != "open" and not node.get("locked_out")
    ]
    orders += [["node", "maintain", node["name"], "--cancel"] for node in nodes if node.get("maintenance")]
    orders += [
        ["project", "update", project["name"], "--clusters", "none"]
        for project in deployment.get("projects")
        if project["quotas"].get("clusters") is not None
    ]
    recorded = {node["name"]: node for node in nodes + deployment.get("edges")}
    # A join whose answer was lost has left a node without a host.
    orders += [["node", "remove", name] for name, node in recorded.items() if name not in deployment.hosts]
    for name in set(deployment.hosts) - set(recorded):
        deployment.hosts.pop(name).discard()
    for view in rows.look():
        if view["health"] == "deleted" and view["name"] == "app":
            orders.append(["cluster", "undelete", "app", "--no-wait"])
        if view.get("pause"):
            orders.append(["resume"] if view["pause"]["deployment"] else ["cluster", "resume", view["name"]])
        orders += [["member", "start", one["name"], "--no-wait"] for one in view["members"] if one.get("stopped")]
        orders += [
            ["cluster", "update", view["name"], "--host-rule", f"{host}=none", "--no-wait"]
            for host in view["spec"].get("hosts") or {}
        ]
        if view.get("scheduled"):
            orders.append(["cluster", "switchover", view["name"], "--cancel"])
    deployment.update_profile()
    left = [give(deployment, *order) for order in orders]
    if len(deployment.running()) < NODES:
        left.append(f"a host joins: {deployment.add_host('node').detail}")
    return left


def is_settled(view: Json) -> bool:
    if "import_not_promoted" in (found["code"] for found in view["findings"]):
        return True
    if view.get("standby") and any(found["code"].startswith(ABOUT_THE_SOURCE) for found in view["findings"]):
        return True
    return view["health"] in ("healthy", "deleted") and not view.get("operation")


def unhealed(deployment: Deployment, rows: Rows) -> list[str]:
    left = [
        f"{view['name']} is {view['health']}: {view['why']} {sorted({found['code'] for found in view['findings']})}"
        for view in rows.look()
        if not is_settled(view)
    ]
    if left:
        running = [one for one in deployment.get("operations") if one["state"] == "running"]
        left += [f"{one['kind']} runs: {one.get('progress')}" for one in running]
    nodes = deployment.get("nodes")
    return left + [
        f"{node['name']} is unreachable" for node in nodes if not (node.get("observed") or {}).get("reachable")
    ]


def unchecked(deployment: Deployment, rows: Rows) -> list[str]:
    for view in rows.look():
        if view["health"] == "deleted":
            # The cluster that an upgrade has kept must stay stopped.
            if deployment.run("cluster", "undelete", view["name"], "--no-wait").exit == 4:
                continue
            return [f"{view['name']} is being undeleted"]
        if view.get("mode") == "asleep":
            deployment.run("cluster", "wake", view["name"])
        if not view.get("standby") and view.get("mode") != "sealed":
            rows.check(view["id"])
    return []


def leaked_slots(deployment: Deployment, rows: Rows) -> list[str]:
    """Without links and followers, each slot must be a placeholder, or belong to a present member or repository."""
    left = []
    for link in deployment.get("links"):
        left.append(give(deployment, "link", "remove", link["name"], "--no-wait"))
        # An import that was not promoted, or was handed back, ends only with its cluster.
        if "is not promoted" in left[-1]:
            deployment.run("cluster", "delete", link["name"], "--purge", "--yes", "--no-wait")
    for view in rows.look():
        if view["health"] != "healthy" or view.get("mode") in ("asleep", "sealed"):
            continue
        for follower in deployment.get(f"clusters/{view['id']}/followers"):
            deployment.run("follower", "remove", view["name"], follower["name"])
        used = [one for one in deployment.get("repositories") if one["name"] in view["spec"].get("repositories", [])]
        owners = ["pgstead_place_", *(one["id"].replace("-", "") for one in view["members"] + used)]
        for member in view["members"]:
            slots = deployment.sql(deployment.socket(view, member), "select slot_name from pg_replication_slots")
            left += [
                f"{member['name']} has the slot {slot}" for slot in slots if not any(one in slot for one in owners)
            ]
    return left


def leftovers(deployment: Deployment) -> list[str]:
    """Deletes all that the commands list. Nothing may remain then."""
    orders = [
        ["cluster", "delete", one["id"], "--purge", "--yes", "--no-wait"]
        for one in deployment.get("clusters")
        if one["health"] != "deleting"
    ]
    orders = orders or [["snapshot", "remove", one["id"]] for one in deployment.get("snapshots")]
    orders = orders or [
        ["volume", "remove", one["id"], "--yes"] for one in deployment.get("volumes") if one["state"] == "orphaned"
    ]
    left = [give(deployment, *order) for order in orders]
    left += [f"{one['name']} is {one['health']}: {one['why']}" for one in deployment.get("clusters")]
    for host in deployment.running():
        files = [*host.folder.glob("pool/*-*-*-*")]
        left += [f"{path} remains" for path in files]
        lines = processes_below(host.folder).values()
        left += [
            f"{host.name} runs {line}" for line in lines if not line.startswith(("pgstead node run", "pgstead gateway"))
        ]
    return left


def judge(deployment: Deployment, rows: Rows, writers: list[threading.Thread], stop: threading.Event) -> None:
    wait_until("the standing orders are withdrawn", lambda: withdraw_orders(deployment, rows))
    wait_until("all is healthy", lambda: unhealed(deployment, rows))
    healed = time.time()

    def late() -> list[str]:
        return [rows.last_error for writer in range(len(writers)) if rows.last_write.get(writer, 0) < healed]

    wait_until("all clients write again", late)
    stop.set()
    wait_until(
        "the clients have stopped", lambda: ["one waits for its commit" for writer in writers if writer.is_alive()]
    )
    wait_until("every cluster has shown its rows", lambda: unchecked(deployment, rows))
    known = set().union(*rows.members.values())
    if strays := [row for row in rows.acknowledged if row.member not in known]:
        raise Defect(f"no cluster has listed the member that acknowledged {strays[0]}")

    def unprotected() -> list[str]:
        backups = rows.look_at("app")["backups"]
        return [] if any(one["repository"] == "near" and one.get("restorable") for one in backups) else [str(backups)]

    wait_until("app has a backup", unprotected)
    deployment.must("backup", "mark", "app", "end")
    deployment.must(
        "cluster", "restore", "app", "restored", "--repository", "near", "--named", "end", "--timeout", "5m"
    )
    rows.inherit(rows.look_at("restored")["id"], rows.look_at("app")["id"], time.time())
    wait_until("the restored cluster has shown its rows", lambda: rows.check("restored"))
    wait_until("no slot is left over", lambda: leaked_slots(deployment, rows))
    wait_until("no volume or process is left over", lambda: leftovers(deployment))
