"""A random operator: runs every command that changes something on real nodes, often several at once, among faults.

It needs root. Each course has its own deployment, in namespaces that end with it. PGSTEAD_BIN names the binary.
A seed fixes the order of the commands and their choices, but not the timing of the nodes.
"""

import argparse
import contextlib
import io
import json
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import TextIO

from course import ADVISED, Course
from deployment import Deployment, Unavailable
from hosts import Defect, give
from vocabulary import deal, read_course

# The shell stays, as the process that reaps orphans.
NAMESPACES = [
    *["unshare", "--net", "--ipc", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"],
    'ip link set lo up; mount -t tmpfs shm /dev/shm; "$@"; exit $?',
    "sh",
]
KEPT_READS = ["nodes", "findings", "operations", "links", "volumes", "events?last=1000"]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="of the first course; each further course takes the next")
    parser.add_argument(
        "--minutes", type=float, default=10, help="of all courses together, without set-up and judgement"
    )
    parser.add_argument("--course-minutes", type=float, default=5)
    parser.add_argument("--replay", type=Path, help="play the steps in this file, as a failed course has printed them")
    parser.add_argument(
        "--postgres-bin", type=Path, action="append", help="oldest first; a second one allows major upgrades"
    )
    parser.add_argument("--keep-going", action="store_true", help="go on to the next seed after a failed course")
    parser.add_argument("--hold", action="store_true", help="leave the nodes of a failed course running until Ctrl-C")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def play(args: argparse.Namespace) -> int:
    """Plays one course, inside the namespaces."""
    folder: Path = args.inside
    # psql looks for certificates there.
    os.environ["HOME"] = str(folder)
    installed = sorted(Path("/usr/lib/postgresql").glob("*/bin"))[-1:]
    bins = [path.resolve() for path in args.postgres_bin or installed]
    deployment = Deployment(folder, Path(os.environ["PGSTEAD_BIN"]).resolve(), bins)
    course = Course(deployment)
    steps, seconds = (read_course(args.replay), math.inf) if args.replay else (deal(args.seed), 60 * args.minutes)
    course.guarded(lambda: course.run(steps, seconds))
    for host in list(deployment.hosts.values()):
        host.keep_logs()
    for log in folder.glob("n*/*.log"):
        if panic := re.search(r".*panicked.*\n.*", log.read_text(errors="replace")):
            course.defects.append(f"{log}: {panic[0]}")
    totals = {
        "faults": course.faults_begun,
        "written": len(course.rows.acknowledged),
        "checked": course.rows.checked,
        "seconds": round(course.seconds_played),
    }
    (folder / "counts.json").write_text(json.dumps([list(course.counts.items()), totals]))
    if not (defects := course.defects + course.advice.wrong):
        print(f"seed {args.seed} passed: {len(course.played)} steps")
        return 0
    for path in KEPT_READS:
        with contextlib.suppress(Unavailable, Defect):
            read = deployment.get(path)
            (folder / f"{path.partition('?')[0]}.json").write_text(json.dumps(read, indent=1))
    (folder / "clusters.json").write_text(json.dumps(dict(course.rows.views), indent=1))
    text = "".join(" || ".join(map(str, step)) + "\n" for step in course.played)
    (folder / "course.txt").write_text(text)
    print(
        f"--- the course, for --replay {folder}/course.txt\n{text}--- seed {args.seed} FAILED; the logs are in {folder}"
    )
    print("\n".join(defects))
    while args.hold:
        time.sleep(60)
    return 1


def play_in_namespaces(folder: Path, seed: int, minutes: float, transcript: TextIO) -> bool:
    """Whether the course has passed."""
    one = ["--inside", str(folder), "--seed", str(seed), "--minutes", str(minutes)]
    words = [*NAMESPACES, sys.executable, "-B", *sys.argv, *one]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as course:
        assert course.stdout
        for line in course.stdout:
            sys.stdout.write(line)
            transcript.write(line)
    return course.returncode == 0


def main() -> int:
    assert isinstance(sys.stdout, io.TextIOWrapper)
    sys.stdout.reconfigure(line_buffering=True)
    args = arguments()
    if args.inside:
        return play(args)
    courses = 1 if args.replay else max(1, round(args.minutes / args.course_minutes))
    counts: Counter[tuple[str, str]] = Counter()
    totals: Counter[str] = Counter()
    failed, begun = [], time.monotonic()
    for seed in range(args.seed, args.seed + courses):
        folder = give(Path(tempfile.mkdtemp(prefix="op")))
        with (folder / "transcript.txt").open("w", buffering=1) as transcript:
            has_passed = play_in_namespaces(folder, seed, args.minutes / courses, transcript)
        totals["courses"] += 1
        if (folder / "counts.json").exists():
            verdicts, figures = json.loads((folder / "counts.json").read_text())
            counts.update({tuple(key): count for key, count in verdicts})
            totals.update(figures)
        if has_passed:
            shutil.rmtree(folder)
            continue
        failed.append(f"seed {seed} FAILED; the logs are in {folder}")
        if not args.keep_going:
            break
    print("accepted  refused  command")
    for name in sorted({name for name, _ in counts}):
        print(f"{counts[name, 'accepted']:8} {counts[name, 'refused']:8}  {name}")
    commands = Counter(verdict for name, verdict in counts.elements() if not name.startswith("!"))
    advised = sum(name.startswith(ADVISED) for name, _ in counts.elements())
    print(
        f"courses: {totals['courses']}, failed: {len(failed)}",
        f"commands: {commands.total()}, accepted: {commands['accepted']}, run on advice: {advised}",
        f"faults: {totals['faults']}",
        f"rows written: {totals['written']}, checked: {totals['checked']}",
        f"minutes: {(time.monotonic() - begun) / 60:.1f}, of commands and faults: {totals['seconds'] / 60:.1f}",
        *failed,
        sep="\n",
    )
    return 1 if failed or not commands["accepted"] else 0


if __name__ == "__main__":
    sys.exit(main())
