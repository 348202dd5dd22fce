#!/usr/bin/env python3
"""Restores a cluster from a pgstead repository, without pgstead. docs/reference/backup-format.md has the format.

It reads the recovery key from standard input. Without a target it restores the newest state.
It needs the Python packages cryptography and zstandard.
"""
from __future__ import annotations

import argparse
import atexit
import base64
import hmac
import json
import os
import struct
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from types import TracebackType

import zstandard
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

PAGE, EXTENT = 8192, 1 << 20
POSTGRES_EPOCH_US = 946_684_800_000_000
# Replay or the results of queries depend on these settings, and the size of the host does not matter to them.
PORTABLE = {
    "shared_preload_libraries", "max_active_replication_origins", "timezone", "datestyle", "intervalstyle", "search_path",
    "default_text_search_config", "default_transaction_isolation",
}


def unseal(secret, name, sealed):
    cipher = AESGCM(hmac.digest(secret, sealed[:16] + name.encode(), "sha256"))
    try:
        return zstandard.decompress(cipher.decrypt(bytes(12), sealed[16:], None))
    except InvalidTag:
        sys.exit(f"{name} is damaged, or the recovery key is wrong")


def read(name):
    return unseal(key, f"{cluster}/{name}", (repository / cluster / name).read_bytes())


def read_frame(frame):
    name = f"{cluster}/packs/{frame['pack']:016X}"
    with open(repository / name, "rb") as pack:
        pack.seek(frame["from"])
        return unseal(key, f"{name}@{frame['from']}", pack.read(frame["to"] - frame["from"]))


def names(folder):
    return sorted(name for name in os.listdir(repository / cluster / folder) if name.replace("-", "").isalnum())


def write(name, data, offset=0):
    with open(os.open(into / name, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600), "wb") as file:
        file.seek(offset)
        file.write(data)


def lsn(text):
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def timeline_at(position):
    """The timeline of the byte at a position, and where that timeline ends."""
    timeline, end = chain["timeline"], 1 << 64
    for fork in reversed(chain["forks"]):
        if position >= lsn(fork["lsn"]):
            break
        timeline, end = fork["timeline"], min(end, lsn(fork["lsn"]))
    return timeline, end


def lsn_text(position: int) -> str:
    return f"{position >> 32:X}/{position % (1 << 32):X}"


def moment(text: str) -> int:
    """Microseconds since 1970. A time without an offset is local."""
    time = datetime.fromisoformat(text)
    return int(time.replace(microsecond=0).timestamp()) * 1_000_000 + time.microsecond


def find_cluster(asked: str) -> str:
    known = [path.name.split(".", 1) for path in (repository / "names").glob("[!.]*.*")]
    ids = sorted({one for one, name in known if asked in (one, name)})
    if len(ids) > 1:
        sys.exit(f"several clusters were called {asked}; name one by its id (oldest first): {', '.join(ids)}")
    if not ids and not (repository / "clusters" / asked).is_dir():
        sys.exit(f"the repository has no cluster {asked}; it has {sorted({name for _, name in known})}")
    return ids[0] if ids else asked


def records(data: bytes, base: int) -> Iterator[tuple[int, int, bytearray]]:
    """The beginning, the end and the bytes of each WAL record in a piece (xlog_internal.h, xlogrecord.h)."""
    at = base
    while at < base + len(data):
        begin, record, length = at, bytearray(), 4
        while len(record) < length and at < base + len(data):
            if at % PAGE == 0:
                flags, rest = struct.unpack_from("<2xH12xI", data, at - base)
                at += 40 if at % size == 0 else 24
                if flags & 8:  # A crash has lost the rest of the record before.
                    record, length = bytearray(), 4
                elif flags & 1 and not record:  # The record began before the piece.
                    record, length = bytearray(24), 24 + rest
            count = min(length - len(record), PAGE - at % PAGE)
            record += data[at - base : at - base + count]
            at += count
            if length == 4:
                length = int.from_bytes(record, "little")
        is_switch = (record[17], record[16] & 0xF0) == (0, 0x40)
        at += -at % (size if is_switch else 8)
        yield begin, at, record


def main_data(record: bytearray) -> bytearray:
    """Of a record without blocks. A replication origin and a top-level transaction may stand before its length."""
    at = 24
    while record[at] < 254:
        at += 3 if record[at] == 253 else 5
    return record[at + (2 if record[at] == 255 else 5) :]


def time_of(record: bytearray) -> int | None:
    """The time stamp of a commit, a step of a two-phase commit, or a restore point."""
    kind = (record[17], record[16] & (0x70 if record[17] == 1 else 0xF0))
    offset = {(1, 0x00): 0, (1, 0x10): 16, (1, 0x30): 0, (1, 0x40): 0, (0, 0x70): 0}.get(kind)
    return None if offset is None else struct.unpack_from("<q", main_data(record), offset)[0] + POSTGRES_EPOCH_US


def replayed_records() -> Iterator[tuple[int, int, bytearray]]:
    """From the backup's start to the first gap."""
    at = lsn(backup["start"])
    for begin, end, name in pieces:
        if begin <= at < end:
            yield from (one for one in records(read("wal/" + name), begin) if at < one[1] <= end)
            at = end


def find_stop(limit: int) -> tuple[int, list[tuple[int, ...]]]:
    """Where replay ends, at `limit` or at the wanted time, and each xl_parameter_change up to there."""
    consistent = lsn(backup["end"]["lsn"])
    reached, last_commit, last_time, changes = lsn(backup["start"]), consistent, backup["finished"], []
    tablespace, is_found = None, False
    for begin, end, record in replayed_records():
        kind, time = (record[17], record[16] & 0xF0), time_of(record) if end > consistent else None
        is_found = end > limit or (args.at is not None and time is not None and time > args.at)
        if is_found:
            break
        if kind == (5, 0x00) and main_data(record)[4] != 0 and tablespace is None:
            tablespace = begin
        if kind == (0, 0x60):
            changes.append((end, struct.unpack_from("<6ixB", main_data(record))))
        reached = end
        if time is not None:
            last_commit, last_time = end, time
        if end == limit and args.at is None:
            is_found = True
            break
    if args.at is not None and not is_found:
        signs = [[int(part, 16) for part in name.split("-")] for name in names("alive")]
        idle = [time for line, end, time in signs if consistent <= end <= reached and timeline_at(end)[0] == line]
        is_found = args.at <= max([last_time, *idle])
    # Not just before the next commit: DROP DATABASE removes its files before it commits.
    stop = reached if args.at is None else last_commit
    if tablespace is not None and tablespace < stop:
        sys.exit(
            f"the WAL creates a tablespace at {lsn_text(tablespace)}, and a replay would overwrite that tablespace's files; "
            f"choose --position {lsn_text(tablespace)}, an earlier target, or a backup from after the DROP TABLESPACE"
        )
    if not is_found or reached < consistent:
        sys.exit(f"the WAL ends or has a gap at {lsn_text(reached)}; choose that --position, an earlier target, or a backup")
    return stop, [parameters for end, parameters in changes if end <= stop]


def split_settings(changes: list[tuple[int, ...]]) -> tuple[dict[str, str], dict[str, str]]:
    """The settings that postgresql.conf applies, and those that it has as comments."""
    control = base64.b64decode(backup["control"])
    wal_level, *limits, timestamps = struct.unpack_from("<i4x5iB", control, 172)
    history = [(*limits, wal_level, timestamps), *changes]
    asked = {name.lower(): value for name, value in backup["spec"].get("settings", {}).items()}
    applied = {"timezone": "UTC"} | {name: value for name, value in asked.items() if name in PORTABLE or "." in name}
    for name, column in ("max_connections", 0), ("max_prepared_transactions", 3), ("max_locks_per_transaction", 4):
        applied[name] = str(max(parameters[column] for parameters in history))
    applied["wal_level"] = "logical" if history[-1][5] == 2 else "replica"
    applied["track_commit_timestamp"] = "on" if history[-1][6] else "off"
    # Before Postgres 18 it also limits the replication origins, of which members have room for 64.
    slots = asked.get("max_replication_slots", "")
    applied["max_replication_slots"] = str(max(64, int(slots) if slots.isdigit() else 0))
    if backup["postgres_major"] >= 18:
        applied.setdefault("max_active_replication_origins", "64")
    return applied, {name: value for name, value in asked.items() if name not in applied}


def setting_lines(settings: dict[str, str], prefix: str) -> str:
    escapes = str.maketrans({"\\": "\\\\", "'": "''", "\n": "\\n"})
    return "".join(f"{prefix}{name} = '{value.translate(escapes)}'\n" for name, value in sorted(settings.items()))


def explain_file_error(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    if isinstance(error, OSError):
        print(f"{error.filename or into}: {error.strerror}", file=sys.stderr)
    else:
        sys.__excepthook__(kind, error, trace)


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("repository", type=Path, help="a directory; copy a bucket into one first")
parser.add_argument("cluster", help="name or id")
parser.add_argument("into", type=Path, help="an empty or new directory; its owner becomes the owner of the files")
target = parser.add_mutually_exclusive_group()
target.add_argument("backup", nargs="?", help="stop at the end of the backup with this id")
target.add_argument("--at", type=moment, metavar="TIME", help='stop at this time, such as "2026-12-15 14:03:20+01:00"')
target.add_argument("--position", type=lsn, metavar="LSN", help="stop at this WAL position, such as 16/B374D848")
parser.add_argument("--from-backup", metavar="ID", help="begin with this backup, for example if a newer one is damaged")
parser.add_argument("--format-copy", action="store_true", help="read FORMAT.copy, if FORMAT is damaged or missing")
args = parser.parse_args()
repository, into, sys.excepthook = args.repository, args.into, explain_file_error
if into.exists() and any(into.iterdir()):
    sys.exit(f"{into} is not empty; choose an empty directory")

try:
    about = json.loads((repository / ("FORMAT.copy" if args.format_copy else "FORMAT")).read_text())
except (FileNotFoundError, ValueError):
    sys.exit(f"{repository} has no valid file FORMAT; expected the directory of a repository, or try --format-copy")
cluster = f"clusters/{find_cluster(args.cluster)}"
if about["reads"] > 1:
    sys.exit("the repository has a newer format; take this script from a newer pgstead")
key = base64.b64decode(about["key"])
if about["encrypted"]:
    try:
        recovery_key = bytes.fromhex(sys.stdin.read().lstrip("\ufeff").replace("-", ""))
    except ValueError:
        sys.exit("standard input has no recovery key; expected hexadecimal digits and dashes")
    key = unseal(recovery_key[:20], "FORMAT", key)
chain = json.loads(read("chain/" + names("chain")[-1]))
size = chain["segment_size"]
chosen = args.backup or args.from_backup
backups = [json.loads(read("backups/" + name)) for name in ([chosen] if chosen else names("backups"))]
backups = [one for one in backups if args.at is None or one["finished"] <= args.at]
backups = [one for one in backups if args.position is None or lsn(one["end"]["lsn"]) <= args.position]
backups = [one for one in backups if timeline_at(lsn(one["end"]["lsn"]) - 1)[0] == one["end"]["timeline"]]
backup = max(backups, key=lambda one: lsn(one["end"]["lsn"]), default=None) or sys.exit("no usable backup ends before the target")

# The WAL: from the beginning of the backup's first segment on, along the chain, without a gap.
pieces = sorted((int(name.split("-")[1], 16), int(name[:16], 16), int(name.split("-")[2], 16), name) for name in names("wal"))
pieces = [(begin, min(end, timeline_at(begin)[1]), name) for begin, end, line, name in pieces if timeline_at(begin)[0] == line]
last = max([lsn(backup["end"]["lsn"])] + ([] if args.backup else [end for _, end, _ in pieces]))
stop, parameter_changes = find_stop(last if args.position is None else args.position)
into.mkdir(exist_ok=True)
owner = into.stat()
# The owner has no access until the end, and so cannot lead root elsewhere with a link.
os.chown(into, os.geteuid(), -1)
atexit.register(os.chown, into, owner.st_uid, -1)
into.chmod(0o700)
(into / "pg_wal").mkdir()
(into / "pg_wal/archive_status").mkdir(parents=True)
at = lsn(backup["start"]) // size * size
for begin, end, name in pieces:
    data = begin <= at < min(end, stop) and read("wal/" + name)
    while begin <= at < min(end, stop):
        segment_end = min(stop, (at // size + 1) * size)
        segment = f"pg_wal/{timeline_at(segment_end - 1)[0]:08X}{at >> 32:08X}{at % (1 << 32) // size:08X}"
        write(segment, data[at - begin : min(end, segment_end) - begin], at % size)
        os.truncate(into / segment, size)
        at = min(end, segment_end)
if at != stop:
    sys.exit("the WAL has a gap; name a backup to restore only that")
timeline = timeline_at(stop - 1)[0]
forks = [f"{fork['timeline']}\t{fork['lsn']}\trestored\n" for fork in chain["forks"] if fork["timeline"] < timeline]
write(f"pg_wal/{timeline:08X}.history", "".join(forks).encode())

# The files: later layers of an extent replace pages of earlier ones.
index = json.loads(read_frame(backup["contents"]["index"]))
for folder in index["folders"]:
    (into / folder).mkdir(0o700)
for part in index["slices"]:
    data = bytearray(len(part["extents"]) * EXTENT)
    for number, layers in enumerate(part["extents"]):
        for layer in layers:
            pages = read_frame(layer["frame"])
            for rank, bit in enumerate(bit for bit in range(128) if layer["pages"] >> bit & 1):
                page, offset = pages[rank * PAGE : (rank + 1) * PAGE], number * EXTENT + bit * PAGE
                data[offset : offset + len(page)] = page
    write(part["path"], data[: part["length"]], part["offset"])

write("backup_label", backup["label"].encode())
write("recovery.signal", b"")
applied, commented_out = split_settings(parameter_changes)
settings = (
    f"restore_command = 'exit 1'\nrecovery_target_timeline = '{timeline}'\nhot_standby = off\nlisten_addresses = ''\n"
    "allow_in_place_tablespaces = on\n"
    f"max_logical_replication_workers = 0\ninclude_if_exists = 'pgstead.defaults.conf'\n{setting_lines(applied, '')}"
    f"# The cluster's other settings. They may need the old host's memory or files.\n{setting_lines(commented_out, '#')}"
)
(into / "postgresql.conf").unlink(missing_ok=True)
write("postgresql.conf", settings.encode())
# The control file comes last: without it Postgres does not start on a restore that was cut short.
write("global/pg_control", base64.b64decode(backup["control"]))
for path in into.rglob("*"):
    os.lchown(path, owner.st_uid, owner.st_gid)
if commented_out:
    print(f"These settings of the cluster are only comments in postgresql.conf: {', '.join(sorted(commented_out))}.")
print(f"The data needs a host with the processor {backup.get('processor', 'x86_64')}.")
print(f"Start Postgres {backup['postgres_major']} on {into}. Replay ends at {lsn_text(stop)}.")
