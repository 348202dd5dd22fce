#!/usr/bin/env python3
"""Loses each of three regions in turn, at two sets of distances and without delay, and prints the write gaps.

Usage, as root: bench-regions.py PGSTEAD REPORT_DIRECTORY

Each set of distances is one drill. Its built-in load measures the gaps and checks every row. pgbench runs beside it
through the cluster's connection string, and its acknowledged transactions are counted in the table too.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

REGIONS = ("a", "b", "c")
PAIRS = (("a", "b"), ("a", "c"), ("b", "c"))
# The round trips of PAIRS in milliseconds. The first set is the base of the comparison.
DISTANCES = ((0, 0, 0), (30, 80, 150), (130, 160, 220))

# The server makes the rows: COPY would be one more bulk transfer over the long lines.
SETUP = 'pgbench --initialize --init-steps=dtGp --quiet "$DATABASE_URL"'
# pgbench ends with an error when its leader goes, and hangs on a silent gateway. Only a missing row fails the run.
# After a hang, psql would wait for the same gateway, so the next run checks these rows too.
COMMAND = """
cd "$BENCH_LOGS" || exit
timeout 12 pgbench --no-vacuum -b simple-update --client=2 --jobs=2 --time=4 --log "$DATABASE_URL" >/dev/null 2>&1
[ $? != 124 ] || exit 0
acknowledged=$(cat pgbench_log.* 2>/dev/null | wc -l)
rows=$(timeout 12 psql -XAtc 'select count(*) from pgbench_history' "$DATABASE_URL" 2>/dev/null) || exit 0
echo "$acknowledged" >checked
[ "$rows" -ge "$acknowledged" ]
"""


def drill_text(round_trips: tuple[int, int, int]) -> str:
    """The leader goes to each region before that region is lost."""
    parts = [
        f"hosts = {json.dumps([f'{region}/z' for region in REGIONS])}",
        'cluster.survive = "region"',
        "load.clients = 6",
    ]
    for pair, rtt_ms in zip(PAIRS, round_trips, strict=True):
        parts.append(f'[[line]]\nbetween = {json.dumps(pair)}\nrtt = "{rtt_ms}ms"')
    for region in REGIONS:
        parts.append(f'[[fault]]\ndo = "switchover"\nto = "{region}"')
        parts.append('[[fault]]\ndo = "freeze-host"\non = "leader-region"')
    parts.append('[[fault]]\ndo = "switchover"\nto = "c"')
    parts.append('[[fault]]\ndo = "switchover"\nto = "a"')
    parts.append('[[fault]]\ndo = "kill-host"\non = "leader"')
    parts.append('[expect]\nwrite_gap = "30s"')
    return "\n".join(parts) + "\n"


def run_drill(binary: str, round_trips: tuple[int, int, int], reports: Path) -> tuple[dict[str, Any], int]:
    """Returns the drill's verdict and the number of checked pgbench transactions. Exits if the drill did not pass."""
    name = "regions-" + "-".join(map(str, round_trips))
    with tempfile.TemporaryDirectory() as scratch:
        # Under sudo, the command runs as the caller.
        os.chown(scratch, int(os.environ.get("SUDO_UID", "-1")), -1)
        drill, checked = Path(scratch, f"{name}.toml"), Path(scratch, "checked")
        drill.write_text(drill_text(round_trips))
        words = [
            binary,
            "drill",
            "run",
            str(drill),
            "--report",
            str(reports / name),
            "--setup",
            SETUP,
            "--command",
            COMMAND,
            "--repeat",
        ]
        if subprocess.run(words, env={**os.environ, "BENCH_LOGS": scratch}, check=False).returncode:
            sys.exit(f"{name} did not pass; see {reports / name}")
        transactions = int(checked.read_text()) if checked.exists() else 0
    if not transactions:
        sys.exit(f"{name}: pgbench had no transaction acknowledged")
    verdict: dict[str, Any] = json.loads((reports / name / "drill.json").read_text())["drills"][0]
    return verdict, transactions


def write_gaps_ms(verdict: dict[str, Any]) -> dict[str, int]:
    """A drill ends a fault of the leader's host only after another member leads."""
    faults = verdict["timeline"]["faults"]
    lost = [fault for fault in faults if fault["action"] == "freeze-host"]
    if [fault["nodes"] for fault in lost] != [["n1"], ["n2"], ["n3"]]:
        sys.exit(f"{verdict['name']} did not lose each region in turn: {lost}")
    gaps = {f"region {region} lost": fault["write_gap_ms"] for region, fault in zip(REGIONS, lost, strict=True)}
    return {**gaps, "host in a lost": faults[-1]["write_gap_ms"], "switchover c to a": faults[-2]["write_gap_ms"]}


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    runs = [run_drill(sys.argv[1], round_trips, Path(sys.argv[2])) for round_trips in DISTANCES]
    gaps = [write_gaps_ms(verdict) for verdict, _ in runs]
    # The line that each event waits for, as an index of PAIRS: between the survivors, or the two leaders.
    lines = {"region a lost": 2, "region b lost": 1, "region c lost": 0, "host in a lost": 2, "switchover c to a": 1}
    print("\n| write gap | " + " | ".join("/".join(map(str, round_trips)) + " ms" for round_trips in DISTANCES) + " |")
    print("|---|" + "--:|" * len(DISTANCES))
    for event, line in lines.items():
        base_ms = gaps[0][event]
        cells = [f"{base_ms / 1000:.2f} s"]
        for round_trips, measured in zip(DISTANCES[1:], gaps[1:], strict=True):
            cells.append(
                f"{measured[event] / 1000:.2f} s = base {(measured[event] - base_ms) / round_trips[line]:+.0f} RTT"
            )
        print(f"| {event} | " + " | ".join(cells) + " |")
    print(
        "| rows acknowledged, none lost | "
        + " | ".join(str(verdict["rows_acknowledged"]) for verdict, _ in runs)
        + " |"
    )
    print("| pgbench transactions, none lost | " + " | ".join(str(transactions) for _, transactions in runs) + " |")
    print(
        "\nThe columns are the round trips a-b, a-c and b-c. "
        "RTT is the one between the two surviving regions, or a-c for the switchover."
    )


if __name__ == "__main__":
    main()
