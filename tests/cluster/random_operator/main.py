"""A random operator: runs every command that changes something on real nodes, often several at once, among faults.

It needs root. Each course has its own deployment, in namespaces that end with it. PGSTEAD_BIN names the binary.
A seed fixes the order of the commands and their choices, but not the timing of the nodes.
"""

import argparse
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

from course import Course
from deployment import Deployment
from hosts import give
from vocabulary import deal, read_course

# The shell stays, as the process that reaps orphans.
NAMESPACES = [
    *["unshare", "--net", "--ipc", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"],
    'ip link set lo up; mount -t tmpfs shm /dev/shm; "$@"; exit $?',
    "sh",
]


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
    counts: Counter[tuple[str, str]] = Counter()
    course = Course(deployment, counts)
    steps, seconds = (read_course(args.replay), math.inf) if args.replay else (deal(args.seed), 60 * args.minutes)
    course.guarded(lambda: course.run(steps, seconds))
    logs = [log for host in deployment.hosts.values() for log in host.logs()]
    for log in {*logs, *folder.glob("n*/daemon.log")}:
        if panic := re.search(r".*panicked.*\n.*", log.read_text(errors="replace")):
            course.defects.append(f"{log}: {panic[0]}")
    (folder / "counts.json").write_text(json.dumps(list(counts.items())))
    if not course.defects:
        print(
            f"seed {args.seed} passed: {len(course.played)} steps, {len(course.rows.acknowledged)} rows written,",
            f"{course.rows.checked} checked",
        )
        return 0
    for log in logs:
        shutil.copy(log, folder / "-".join(log.relative_to(folder).parts))
    (folder / "clusters.json").write_text(json.dumps(course.rows.views, indent=1))
    text = "".join(" || ".join(map(str, step)) + "\n" for step in course.played)
    (folder / "course.txt").write_text(text)
    print(
        f"--- the course, for --replay {folder}/course.txt\n{text}--- seed {args.seed} FAILED; the logs are in {folder}"
    )
    print("\n".join(course.defects))
    while args.hold:
        time.sleep(60)
    return 1


def main() -> int:
    assert isinstance(sys.stdout, io.TextIOWrapper)
    sys.stdout.reconfigure(line_buffering=True)
    args = arguments()
    if args.inside:
        return play(args)
    courses = 1 if args.replay else max(1, round(args.minutes / args.course_minutes))
    counts: Counter[tuple[str, str]] = Counter()
    failed = []
    for seed in range(args.seed, args.seed + courses):
        folder = give(Path(tempfile.mkdtemp(prefix="op")))
        one = ["--inside", str(folder), "--seed", str(seed), "--minutes", str(args.minutes / courses)]
        done = subprocess.run([*NAMESPACES, sys.executable, "-B", *sys.argv, *one])
        if (folder / "counts.json").exists():
            counts.update({tuple(key): count for key, count in json.loads((folder / "counts.json").read_text())})
        if done.returncode:
            failed.append(seed)
        else:
            shutil.rmtree(folder)
    print("accepted  refused  command")
    for name in sorted({name for name, _ in counts}):
        print(f"{counts[name, 'accepted']:8} {counts[name, 'refused']:8}  {name}")
    commands = Counter(verdict for name, verdict in counts.elements() if not name.startswith("!"))
    print(
        f"{courses} courses, {commands['accepted']} commands accepted, {commands['refused']} refused;",
        f"failed seeds: {failed or 'none'}",
    )
    return 1 if failed or not commands["accepted"] else 0


if __name__ == "__main__":
    sys.exit(main())
