#!/usr/bin/env python3
"""Measures backups and restores of pgstead beside pgBackRest and pg_basebackup, in turns, and prints medians. Run it as root.

  backups   full and incremental backups, and restores
  s3        the same with both repositories in a bucket of SeaweedFS, over TLS on loopback
  undo      a dropped table of 10 MB and a restore from a snapshot, at GIGABYTES and at a tenth; a search of GIGABYTES of WAL
  accident  10,000 deleted rows back in place, at GIGABYTES and at a tenth, and the longest wait of a writer to their table
  shipping  the daemon's CPU time for sending WAL

pgstead and the others each have a Postgres with the same tables. Repositories are on the same disk.
Times are those of whole commands. CPU time is that of the whole machine.
"""
import argparse
import contextlib
import json
import math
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

PARTS = ["backups", "s3", "undo", "accident", "shipping"]
ORDERS = 78_000  # 10 MB with the index

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("pgstead", type=Path)
parser.add_argument("gigabytes", type=float)
parser.add_argument("rounds", type=int)
parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
parser.add_argument("--beside", type=Path, metavar="PGSTEAD", help="an earlier build, to compare the shipping with")
parser.add_argument("--folder", default="/var/tmp", help="a snapshot is restored without a copy only on a file system with reflinks")
options = parser.parse_args()
binary, gigabytes, rounds = options.pgstead.resolve(), options.gigabytes, options.rounds
scale = max(1, round(65 * gigabytes))
folder = Path(tempfile.mkdtemp(prefix="pgstead-bench-", dir=options.folder))
postgres = max(Path("/usr/lib/postgresql").glob("*/bin"))
os.environ.update(PATH=f"{folder}:{postgres}:{os.environ['PATH']}", PGSTEAD_CONFIG=f"{folder}/node.toml",
                  PGSTEAD_PROFILE=f"{folder}/node/secrets/admin.json", PGBACKREST_CONFIG=f"{folder}/peer.conf", PGBACKREST_STANZA="peer")
figures = {}
s3_port: int | None = None


def repository() -> str:
    bucket = f"s3://backups/near --endpoint https://127.0.0.1:{s3_port} --credentials-file s3.toml --ca-file s3.crt"
    return f"--url {bucket if s3_port else folder / 'near'} --recovery-key-file key"


def peer_repository() -> str:
    bucket = ("repo1-type=s3\nrepo1-path=/peer\nrepo1-s3-bucket=backups\nrepo1-s3-endpoint=127.0.0.1\nrepo1-s3-region=us-east-1\n"
              f"repo1-s3-uri-style=path\nrepo1-s3-key=deleter\nrepo1-s3-key-secret=secret\nrepo1-storage-port={s3_port}\nrepo1-storage-verify-tls=n")
    return bucket if s3_port else f"repo1-path={folder}/peer-repo"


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


def flushed(own):
    return int(sql(own, "SELECT pg_current_wal_flush_lsn() - '0/0'"))


def await_shipped(own):
    end = flushed(own)
    until(lambda: any(int(piece.name[:16], 16) >= end for piece in folder.glob("near/clusters/*/wal/*") if "#" not in piece.name))


def backup_size():
    return json.loads(run("pgstead backup list app --output json"))[0]["backups"][-1]["size_bytes"] / 1e9


def print_figures():
    print("| point | program | s | CPU s | MB written |")
    for (point, who), values in sorted(figures.items()):
        print(f"| {point} | {who} |", *(f"{statistics.median(column):.2f} |" for column in zip(*values)))
    figures.clear()


def start_node(program):
    shutil.chown(folder, "postgres", "postgres")
    shutil.copy(program, folder / "pgstead")
    with socket.create_server(("127.0.77.1", 0)) as free:
        (folder / "node.toml").write_text(f'name = "bench"\nhost = "127.0.77.1"\nport = {free.getsockname()[1]}\ndata_dir = "{folder}/node"\n')
    run("pgstead init && pgstead repository new-key >key && (pgstead node run >node.log 2>&1 & echo $! >node.pid)")
    until(lambda: run(f"pgstead repository add near {repository()}"))
    run("pgstead cluster create app --members 1 --set shared_buffers=128MB")
    own = next(folder.glob("node/run/*/.s.PGSQL.*[0-9]"))
    return f"host={own.parent} port={own.suffix[1:]} dbname=app"


def start_peer():
    (folder / "peer.conf").write_text(
        f"[global]\n{peer_repository()}\nlock-path={folder}\nspool-path={folder}\nlog-level-file=off\nprocess-max={os.cpu_count()}\n"
        f"compress-type=zst\ncompress-level=1\nrepo1-bundle=y\nstart-fast=y\n[peer]\npg1-path={folder}/peer\npg1-socket-path={folder}\n")
    run("initdb -k peer")
    with open(folder / "peer/postgresql.conf", "a") as settings:
        settings.write(f"listen_addresses = ''\nunix_socket_directories = '{folder}'\narchive_mode = on\narchive_command = 'pgbackrest archive-push %p'\n")
    run("pg_ctl -D peer -l peer.log start && pgbackrest stanza-create")
    return f"host={folder} dbname=postgres"


def start():
    servers = start_node(binary), start_peer()
    for server in servers:
        # pgbench's own rows are mostly blanks, which compress twentyfold.
        run(f'pgbench -i -I dt "{server}"')
        sql(server, f"INSERT INTO pgbench_branches SELECT generate_series(1, {scale}), 0; "
                    f"INSERT INTO pgbench_tellers SELECT id, (id + 9) / 10, 0 FROM generate_series(1, {scale * 10}) id; "
                    "INSERT INTO pgbench_accounts SELECT id, (id + 99999) / 100000, 0, encode(sha512(int4send(id)), 'hex')::char(84) "
                    f"FROM (SELECT generate_series(1, {scale * 100_000}) AS id) ids")
        run(f'pgbench -i -I vp "{server}"')
        sql(server, "CHECKPOINT")
    run("pgstead cluster update app --repository near && pgstead backup create app && pgbackrest --archive-timeout=600 check")
    return servers


def one_round(number, own, peer):
    packs, sets = ["store/*/*.dat"] * 2 if s3_port else ("near/clusters/*/packs/*", "peer-repo/backup/peer/2*/**/*")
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
    for who, command in (("pgstead", f"pgstead backup fetch app {repository()} --into copy"),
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
    run("pgstead cluster delete copy --purge --yes")
    measure(point, "pgBackRest", f"pgbackrest restore --pg1-path={folder}/copy --type=time --target='{moment}' --target-action=promote "
            "--archive-mode=off && pg_ctl -D copy -l copy.log -o '-p 5433' start", then=lambda: not sql(f"{peer} port=5433", write))
    run("pg_ctl -D copy -m immediate stop && rm -r copy")


def lone_rows(own):
    for _ in range(10):
        sql(own, "INSERT INTO pgbench_history (tid) VALUES (1)")
        begun = time.monotonic()
        await_shipped(own)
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


def backups():
    own, peer = start()
    for number in range(rounds):
        one_round(number, own, peer)
    print(f"{backup_size():.2f} GB, medians of {rounds} rounds, {run('pgbackrest version')}")
    print_figures()
    print(f"a lone row is in the repository after {max(lone_rows(own)):.1f} s at most")
    for who, server, backup in ("pgstead", own, "pgstead backup create app --full"), ("pgBackRest", peer, "pgbackrest backup --type=full"):
        print(f"pgbench is {statistics.median(slowdown(server, backup) for _ in range(rounds)):.0f} % slower during backups by {who}")


def s3() -> None:
    global s3_port
    shutil.chown(folder, "postgres", "postgres")
    run("mkdir store && openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=store -keyout s3.key -out s3.crt")
    (folder / "s3.toml").write_text('access_key_id = "deleter"\nsecret_access_key = "secret"\n')
    with socket.create_server(("127.0.0.1", 0)) as free:
        s3_port = free.getsockname()[1]
    tls = [f"-s3.port.https={s3_port}", f"-s3.cert.file={folder}/s3.crt", f"-s3.key.file={folder}/s3.key", "-volume.max=1024"]
    root = Path(__file__).resolve().parent.parent
    env = {**os.environ, "TMPDIR": f"{folder}/store", "PATH": f"{os.environ['PATH']}:{root}/target/seaweedfs/bin"}
    with subprocess.Popen([root / "target/python/bin/python", root / "tests/cluster/seaweedfs.py", *tls], env=env,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as store:
        if not store.stdout or not store.stdout.readline():
            raise RuntimeError("SeaweedFS has not started; run scripts/setup.sh test seaweedfs")
        own, peer = start()
        for number in range(rounds):
            one_round(number, own, peer)
        print(f"{backup_size():.2f} GB on S3, medians of {rounds} rounds, {run('pgbackrest version')}")
        print_figures()
    s3_port = None


def grow(own, peer, added):
    """Adds gigabytes of wide rows, which are cheap to write. The peer writes no WAL for them; pgstead ships as much as it gets data."""
    run("pg_ctl -D peer -l peer.log -o '-c wal_level=minimal -c archive_mode=off -c max_wal_senders=0' restart")
    parts = math.ceil(added * 4)
    for _ in range(parts):
        table, rows = f"ballast_{time.monotonic_ns()}", round(added / parts * 1e9 / 2048)
        for server in own, peer:
            sql(server, f"CREATE TABLE {table} WITH (autovacuum_enabled = off) AS "
                        f"SELECT id, repeat(md5(id::text), 61) AS filler FROM (SELECT generate_series(1, {rows}) AS id) ids")
        await_shipped(own)
    run("pg_ctl -D peer -l peer.log stop && pg_ctl -D peer -l peer.log start")
    run("pgstead backup create app && pgbackrest backup --type=full")


def undo_at(size, own, peer):
    def change_and_drop(server):
        sql(server, "UPDATE orders SET total = total + 1 WHERE id % 1000 = 0")
        moment = sql(server, "SELECT now()")
        sql(server, "DROP TABLE orders")
        return moment

    def check(server):
        if sql(server, "SELECT count(*) FROM orders") != str(ORDERS):
            raise RuntimeError("the table has lost rows")

    for _ in range(rounds):
        # Each round replays the same WAL.
        run("pgstead backup create app")
        point, moment = f"table back, {size}", change_and_drop(peer)
        change_and_drop(own)
        await_shipped(own)
        run("pgbackrest --archive-timeout=600 check")
        measure(point, "pgstead", "pgstead cluster recover app --table orders --before-drop")
        until(lambda: len(json.loads(run("pgstead cluster list --output json"))) == 1)
        measure(point, "pgBackRest", f"pgbackrest restore --pg1-path={folder}/copy --type=time --target='{moment}' --target-action=promote "
                "--archive-mode=off && pg_ctl -D copy -l copy.log -o '-p 5433 -c hot_standby=off' start",
                then=lambda: sql(f"{peer} port=5433", "SELECT 1")
                and not run(f'pg_dump -t orders "{peer} port=5433" | psql -Xq1 -v ON_ERROR_STOP=1 "{peer}" >/dev/null'))
        run("pg_ctl -D copy -m immediate stop && rm -r copy")
        check(own)
        check(peer)

    snapshot = json.loads(run("pgstead snapshot create app --output json"))["id"]
    for _ in range(rounds):
        sql(own, "UPDATE orders SET total = total + 1 WHERE id % 1000 = 0")
        moment = sql(own, "SELECT now()")
        sql(own, "UPDATE orders SET total = 0 WHERE id = 1")
        await_shipped(own)
        measure(f"restore from a snapshot, {size}", "pgstead", f"pgstead cluster restore app copy --at '{moment}' 2>&1 | grep {snapshot} "
                "&& pgstead psql copy -- -c 'CREATE TABLE written AS SELECT 1'")
        run("pgstead cluster delete copy --purge --yes")
    run(f"pgstead snapshot remove {snapshot}")
    if "begins again with the whole backup" in (log := (folder / "node.log").read_text()) or "cannot be used" in log:
        raise RuntimeError(f"a whole backup was fetched:\n{log}")


def undo():
    own, peer = start_node(binary), start_peer()
    run("pgstead cluster update app --repository near && pgstead backup create app")
    # The oldest loss, so that a search for it passes all WAL.
    sql(own, "CREATE TABLE first (id int)")
    sql(own, "DROP TABLE first")
    for server in own, peer:
        sql(server, "CREATE TABLE orders (id serial PRIMARY KEY, total int, note text); "
                    f"INSERT INTO orders (total, note) SELECT n, md5(n::text) || md5((-n)::text) FROM generate_series(1, {ORDERS}) n")
    small, large = f"{gigabytes / 10:g} GB", f"{gigabytes:g} GB"
    for size, added in (small, gigabytes / 10), (large, gigabytes * 0.9):
        grow(own, peer, added)
        undo_at(size, own, peer)
    for _ in range(rounds):
        measure("find, all losses", "pgstead", "pgstead backup find app --limit 1000 | grep -w first")
        measure("find, one table", "pgstead", "pgstead backup find app --table first | grep -w first")
    has_reflinks = run("cp --reflink=always key key.copy && echo yes || echo no")
    print(f"{backup_size():.2f} GB, {flushed(own) / 1e9:.2f} GB of WAL, reflinks: {has_reflinks}, medians of {rounds} rounds, {run('pgbackrest version')}")

    def ratio(one, other):
        seconds, other_seconds = (statistics.median(values[0] for values in figures[key]) for key in (one, other))
        return f"{seconds / other_seconds:.2f}"

    ratios = [f"{point}, {large} to {small}: {ratio((f'{point}, {large}', 'pgstead'), (f'{point}, {small}', 'pgstead'))}"
              for point in ("table back", "restore from a snapshot")]
    ratios.append(f"table back, {large}, to pgBackRest: {ratio((f'table back, {large}', 'pgstead'), (f'table back, {large}', 'pgBackRest'))}")
    print_figures()
    print(*ratios, sep="\n")


def accident_at(size: float) -> None:
    """The rest of the database is loaded before it has a repository, so that only one backup of it is sent."""
    own = start_node(binary)
    sql(own, f"CREATE TABLE ballast WITH (autovacuum_enabled = off) AS SELECT id, repeat(md5(id::text), 61) AS filler "
             f"FROM (SELECT generate_series(1, {round(size * 1e9 / 2048)}) AS id) ids")
    sql(own, "CREATE TABLE orders (id serial PRIMARY KEY, total int, note text); CREATE TABLE done (); "
             f"INSERT INTO orders (total, note) SELECT n, md5(n::text) || md5((-n)::text) FROM generate_series(1, {ORDERS}) n")
    sql(own, "CHECKPOINT")
    run("pgstead cluster update app --repository near && pgstead backup create app")
    (folder / "writer.sql").write_text(
        "DO $$ DECLARE began timestamptz; longest interval = '0'; BEGIN WHILE NOT EXISTS (TABLE done) LOOP began = clock_timestamp(); "
        "UPDATE orders SET total = total + 1 WHERE id = 1; COMMIT; longest = greatest(longest, clock_timestamp() - began); "
        "PERFORM pg_sleep(0.01); END LOOP; RAISE INFO 'longest %', extract(epoch FROM longest); END $$")
    for _ in range(rounds):
        xid = sql(own, "DELETE FROM done; DELETE FROM orders WHERE id % 7 = 0 AND id <= 70000; SELECT pg_current_xact_id()")
        await_shipped(own)
        run(f'rm -f writer.out; psql -Xq -f writer.sql "{own}" >writer.out 2>&1 &')
        measure(f"rows back, {size:g} GB", "pgstead", f"pgstead cluster recover app --undo {xid}")
        sql(own, "INSERT INTO done DEFAULT VALUES")
        until(lambda: run("grep longest writer.out") and len(json.loads(run("pgstead cluster list --output json"))) == 1)
        note(f"a writer's longest wait, {size:g} GB", "pgstead", float(run("cat writer.out").split()[-1]))
        if sql(own, "SELECT count(*) FROM orders") != str(ORDERS):
            raise RuntimeError("the table has lost rows")


def accident() -> None:
    for size in gigabytes / 10, gigabytes:
        in_empty_folder(accident_at, size)
    print_figures()


def shipping_cost(program):
    """CPU seconds of the daemon for a gigabyte of WAL. Short transactions of narrow rows have the most records for the index."""
    own = start_node(program)
    run("pgstead cluster update app --repository near && pgstead backup create app")
    sql(own, "CREATE TABLE narrow (id int PRIMARY KEY, total int)")
    (folder / "load.sql").write_text(
        f"SET synchronous_commit = off; DO $$ BEGIN FOR n IN 1..{max(1000, round(gigabytes * 750))} LOOP "
        "INSERT INTO narrow SELECT generate_series(n * 100, n * 100 + 99), 0; UPDATE narrow SET total = 1 WHERE id >= n * 100; "
        "DELETE FROM narrow WHERE id >= n * 100 + 50; COMMIT; END LOOP; END $$; SET synchronous_commit = on; INSERT INTO narrow VALUES (0, 0);")
    daemon = Path("/proc", (folder / "node.pid").read_text().strip(), "stat")

    def counters():
        await_shipped(own)
        return sum(map(int, daemon.read_text().rsplit(")", 1)[1].split()[11:13])) / os.sysconf("SC_CLK_TCK"), flushed(own) / 1e9

    before = counters()
    run(f'psql -Xq -v ON_ERROR_STOP=1 -f load.sql "{own}"')
    seconds, wal = (after - first for after, first in zip(counters(), before))
    print(f"shipping by {program}: {seconds:.2f} CPU s for {wal:.2f} GB", file=sys.stderr)
    return seconds / wal


def in_empty_folder(part, *arguments):
    folder.mkdir(exist_ok=True, mode=0o700)
    try:
        return part(*arguments)
    finally:
        clean_up()


def shipping():
    programs = [binary, *([options.beside.resolve()] if options.beside else [])]
    costs = [[in_empty_folder(shipping_cost, program) for program in programs] for _ in range(rounds)]
    own, *beside = (statistics.median(column) for column in zip(*costs))
    print(f"WAL shipping takes {own:.2f} CPU s per GB", *(f"{own / cost:.2f} of {options.beside}, which takes {cost:.2f}" for cost in beside), sep="; ")


if "backups" in options.only:
    in_empty_folder(backups)
if "s3" in options.only:
    in_empty_folder(s3)
if "undo" in options.only:
    in_empty_folder(undo)
if "accident" in options.only:
    accident()
if "shipping" in options.only:
    shipping()
