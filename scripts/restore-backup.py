#!/usr/bin/env python3
"""Restores the newest state of a cluster from a pgstead repository, without pgstead. docs/backup-format.md has the format.

Usage: restore-backup.py REPOSITORY CLUSTER_ID INTO [BACKUP_ID] < recovery-key

REPOSITORY is a folder; copy a bucket into one first. Its folder `names` shows the ids of the clusters.
With BACKUP_ID the restore ends with that backup. It needs the Python packages cryptography and zstandard.
"""
import base64
import hmac
import json
import os
import sys
from pathlib import Path

import zstandard
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

PAGE, EXTENT = 8192, 1 << 20
if len(sys.argv) not in (4, 5):
    sys.exit(__doc__)
repository, cluster, into = Path(sys.argv[1]), f"clusters/{sys.argv[2]}", Path(sys.argv[3])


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
    with open(os.open(into / name, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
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


about = json.loads((repository / "FORMAT").read_text())
if about["reads"] > 1:
    sys.exit("the repository has a newer format; take this script from a newer pgstead")
key = base64.b64decode(about["key"])
if about["encrypted"]:
    key = unseal(bytes.fromhex(sys.stdin.read().lstrip("\ufeff").replace("-", ""))[:20], "FORMAT", key)
chain = json.loads(read("chain/" + names("chain")[-1]))
size = chain["segment_size"]
backups = [json.loads(read("backups/" + name)) for name in sys.argv[4:] or names("backups")]
backups = [one for one in backups if timeline_at(lsn(one["end"]["lsn"]) - 1)[0] == one["end"]["timeline"]]
backup = max(backups, key=lambda one: lsn(one["end"]["lsn"]), default=None) or sys.exit("there is no usable backup")

# The WAL: from the beginning of the backup's first segment on, along the chain, without a gap.
pieces = sorted((int(name.split("-")[1], 16), int(name[:16], 16), int(name.split("-")[2], 16), name) for name in names("wal"))
pieces = [(begin, min(end, timeline_at(begin)[1]), name) for begin, end, line, name in pieces if timeline_at(begin)[0] == line]
stop = max([lsn(backup["end"]["lsn"])] + ([] if sys.argv[4:] else [end for _, end, _ in pieces]))
into.mkdir(0o700)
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
prepared = int(backup["spec"]["settings"].get("max_prepared_transactions", 0))
(into / "postgresql.conf").write_text(
    f"restore_command = 'exit 1'\nrecovery_target_timeline = '{timeline}'\nhot_standby = off\nlisten_addresses = ''\n"
    f"max_logical_replication_workers = 0\nmax_prepared_transactions = {prepared}\ninclude_if_exists = 'pgstead.defaults.conf'\n"
)
write("global/pg_control", base64.b64decode(backup["control"]))
print(f"Start Postgres {backup['postgres_major']} on {into}. Replay ends at {stop >> 32:X}/{stop % (1 << 32):X}.")
