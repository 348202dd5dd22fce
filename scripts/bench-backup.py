#!/usr/bin/env python3
"""Measures backups and restores of pgstead beside pgBackRest and pg_basebackup, in turns, and prints medians. Run it as root.

Usage: bench-backup.py PGSTEAD GIGABYTES ROUNDS

pgstead and the others each have a Postgres with the same pgbench tables. Repositories are folders on the same disk.
Times are those of whole commands. CPU time is that of the whole machine.
"""
import contextlib
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

binary, gigabytes, rounds = Path(sys.argv[1]).resolve(), float(sys.argv[2]), int(sys.argv[3])
scale = max(1, round(65 * gigabytes))
folder = Path(tempfile.mkdtemp(prefix="pgstead-bench-", dir="/var/tmp"))
postgres = max(Path("/usr/lib/postgresql").glob("*/bin"))
os.environ.update(PATH=f"{folder}:{postgres}:{os.environ['PATH']}", PGSTEAD_CONFIG=f"{folder}/node.toml",
                  PGSTEAD_PROFILE=f"{folder}/node/secrets/admin.json", PGBACKREST_CONFIG=f"{folder}/peer.conf", PGBACKREST_STANZA="peer")
figures = {}


def run(command):
    done = subprocess.run(command, shell=True, cwd=folder, user="postgres", group="postgres", text=True, capture_output=True,
                          env={**os.environ, "HOME": str(folder)})
    if done.returncode:
        raise RuntimeError(f"{command}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def until(condition):
    end = time.monotonic() + 600
    while time.monotonic() < end:
        with contextlib.suppress(RuntimeError):
            if condition():
                return
        time.sleep(0.05)
    raise RuntimeError("waited 10 minutes in vain")


def note(point, who, *values):
    figures.setdefault((point, who), []).append(values)
    print(point, who, *(f"{value:.2f}" for value in values), file=sys.stderr)


def measure(point, who, command, into=None, then=lambda: True):
    def counters():
        ticks = [int(count) for count in Path("/proc/stat").read_text().split()[1:8]]
        return time.monotonic(), (sum(ticks) - ticks[3] - ticks[4]) / os.sysconf("SC_CLK_TCK")

    def megabytes():
        return sum(file.stat().st_size for file in folder.glob(into) if file.is_file()) / 1e6 if into else 0

    os.sync()
    size, before = megabytes(), counters()
    run(command)
    until(then)
    note(point, who, *(after - first for after, first in zip(counters(), before)), megabytes() - size)


def sql(server, text):
    return run(f'psql -XAtq "{server}" -c "{text}"')


def start():
    shutil.chown(folder, "postgres", "postgres")
    shutil.copy(binary, folder)
    with socket.create_server(("127.0.77.1", 0)) as free:
        (folder / "node.toml").write_text(f'name = "bench"\nhost = "127.0.77.1"\nport = {free.getsockname()[1]}\ndata_dir = "{folder}/node"\n')
    (folder / "peer.conf").write_text(
        f"[global]\nrepo1-path={folder}/peer-repo\nlock-path={folder}\nspool-path={folder}\nlog-level-file=off\nprocess-max={os.cpu_count()}\n"
        f"compress-type=zst\ncompress-level=1\nrepo1-bundle=y\nstart-fast=y\n[peer]\npg1-path={folder}/peer\npg1-socket-path={folder}\n")
    run("pgstead init && pgstead repository new-key >key && (pgstead node run >node.log 2>&1 &)")
    until(lambda: run(f"pgstead repository add near --url {folder}/near --recovery-key-file key"))
    run("pgstead cluster create app --members 1 --set shared_buffers=128MB")
    run("initdb -k peer")
    with open(folder / "peer/postgresql.conf", "a") as settings:
        settings.write(f"listen_addresses = ''\nunix_socket_directories = '{folder}'\narchive_mode = on\narchive_command = 'pgbackrest archive-push %p'\n")
    run("pg_ctl -D peer -l peer.log start && pgbackrest stanza-create")
    own = next(folder.glob("node/run/*/.s.PGSQL.*[0-9]"))
    servers = f"host={own.parent} port={own.suffix[1:]} dbname=app", f"host={folder} dbname=postgres"
    for server in servers:
        run(f'pgbench -i -q -s {scale} "{server}"')
        sql(server, "CHECKPOINT")
    run("pgstead cluster update app --repository near && pgstead backup create app && pgbackrest --archive-timeout=600 check")
    return servers


def one_round(number, own, peer):
    packs, sets = "near/clusters/*/packs/*", "peer-repo/backup/peer/2*/**/*"
    for point, ours, theirs in ("full", "--full", "full"), ("incremental", "", "incr"):
        for server, data, who, command, into in ((own, "node", "pgstead", f"pgstead backup create app {ours}", packs),
                                                 (peer, "peer", "pgBackRest", f"pgbackrest backup --type={theirs}", sets)):
            if point == "incremental":
                # Each row changes a page of the table and one of the index: 1 % of all pages together.
                sql(server, f"UPDATE pgbench_accounts SET abalance = 1 WHERE aid IN (SELECT generate_series({number * 61 + 1}, {scale * 100_000}, 10400))")
            sql(server, "CHECKPOINT")
            run(f"find {data} -path '*/base/*' -type f -exec cat {{}} + >/dev/null")
            measure(point, who, command, into)
    measure("full", "pg_basebackup", f'pg_basebackup -d "{peer}" -D copy -c fast -Ft -Z client-zstd:1', "copy/base*")
    for who, command in (("pgstead", f"pgstead backup fetch app --url {folder}/near --recovery-key-file key --into copy"),
                         ("pgBackRest", f"pgbackrest restore --pg1-path={folder}/copy")):
        run("rm -r copy")
        measure("restore of the files", who, command)
    run("rm -r copy")

    for server in own, peer:
        run(f'pgbench -n -c 2 -t 1000 "{server}"')
    moment = sql(own, "SELECT now()")
    for server in own, peer:
        run(f'pgbench -n -t 1 "{server}"')
    run("pgbackrest check")
    point, write = "restore to a time until it takes writes", "CREATE TABLE written AS SELECT 1"
    measure(point, "pgstead", f"pgstead cluster restore app copy --at '{moment}' && pgstead psql copy -- -c '{write}'")
    run("pgstead cluster delete copy --now --yes")
    measure(point, "pgBackRest", f"pgbackrest restore --pg1-path={folder}/copy --type=time --target='{moment}' --target-action=promote "
            "--archive-mode=off && pg_ctl -D copy -l copy.log -o '-p 5433' start", then=lambda: not sql(f"{peer} port=5433", write))
    run("pg_ctl -D copy -m immediate stop && rm -r copy")


def lone_rows(own):
    for _ in range(10):
        sql(own, "INSERT INTO pgbench_history (tid) VALUES (1)")
        begun, end = time.monotonic(), int(sql(own, "SELECT pg_current_wal_flush_lsn() - '0/0'"))
        until(lambda: any(int(piece.name[:16], 16) >= end for piece in folder.glob("near/clusters/*/wal/*") if "#" not in piece.name))
        yield time.monotonic() - begun


def slowdown(server, backup):
    """In percent, while full backups run one after the other."""
    load = f'pgbench -n -c 4 -T 10 "{server}"'
    beside = f"({load}; touch over) & while [ ! -e over ]; do {backup} >/dev/null || exit; done; rm over"
    checkpoint = f'psql -Xq "{server}" -c CHECKPOINT; '
    alone, during = (float(run(checkpoint + command).split("tps = ")[1].split()[0]) for command in (load, beside))
    return 100 * (1 - during / alone)


def clean_up():
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            is_ours = any((process / link).readlink().is_relative_to(folder) for link in ("exe", "cwd"))
            if is_ours and process.owner() == "postgres":
                os.kill(int(process.name), signal.SIGKILL)
    shutil.rmtree(folder, ignore_errors=True)


try:
    own, peer = start()
    for number in range(rounds):
        one_round(number, own, peer)
    size = json.loads(run("pgstead backup list app --output json"))[0]["backups"][-1]["size_bytes"]
    print(f"{size / 1e9:.2f} GB, medians of {rounds} rounds, {run('pgbackrest version')}\n| point | program | s | CPU s | MB written |")
    for (point, who), values in sorted(figures.items()):
        print(f"| {point} | {who} |", *(f"{statistics.median(column):.2f} |" for column in zip(*values)))
    print(f"a lone row is in the repository after {max(lone_rows(own)):.1f} s at most")
    for who, server, backup in ("pgstead", own, "pgstead backup create app --full"), ("pgBackRest", peer, "pgbackrest backup --type=full"):
        print(f"pgbench is {statistics.median(slowdown(server, backup) for _ in range(rounds)):.0f} % slower during backups by {who}")
finally:
    clean_up()
