"""The hosts of a course: their disks, daemons and faults. Its namespaces hide all other processes."""

import contextlib
import math
import os
import pwd
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

USER = pwd.getpwnam("postgres")
AS_USER: dict[str, Any] = {"user": USER.pw_uid, "group": USER.pw_gid, "extra_groups": []}
PORT = 7480
# A pool admits no new volume with less than 1 GiB free. The memory is only taken as it is used.
DISK_BYTES = 4 << 30
EXIT_REMOVED = 78
# A daemon that has failed to write may take this long to end.
ENDING_S = 15


class Defect(Exception):
    """pgstead has broken a promise."""


def give(path: Path) -> Path:
    os.chown(path, USER.pw_uid, USER.pw_gid)
    return path


def make_folder(path: Path) -> Path:
    path.mkdir(mode=0o755)
    return give(path)


def write_private(path: Path, text: str) -> Path:
    new = path.with_name(f"{path.name}.{threading.get_ident()}")
    new.touch(mode=0o600)
    new.write_text(text)
    return give(new).replace(path)


def processes_below(folder: Path) -> dict[int, str]:
    """The live processes whose directory or arguments are below the folder, each with its command line."""
    found = {}
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (entry / "cmdline").read_bytes().decode(errors="replace").split("\0")
            line = " ".join([Path(words[0]).name, *words[1:]]).strip()
            is_client = line.startswith(("psql", "mount", "umount", "pgstead --output"))
            if f"{folder}/" in f"{line} {os.readlink(entry / 'cwd')}/" and not is_client:
                found[int(entry.name)] = line
    return found


def signal_below(folder: Path, number: int, chosen: Callable[[str], bool] = lambda _: True) -> None:
    """Repeats until no new process has appeared."""
    told: set[int] = set()
    while new := {pid for pid, line in processes_below(folder).items() if chosen(line)} - told:
        for pid in new:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        told |= new
        if number == signal.SIGKILL:
            return


def kill_below(folder: Path) -> None:
    while processes_below(folder):
        signal_below(folder, signal.SIGSTOP)
        signal_below(folder, signal.SIGKILL)


class Host:
    """A host with two small disks: `d` has the node's state, and `pool` has the volumes."""

    def __init__(self, root: Path, number: int, kind: str, binary: Path, postgres_bins: list[Path]) -> None:
        self.name, self.address, self.kind, self.binary = f"n{number}", f"127.0.{number}.1", kind, binary
        self.folder = make_folder(root / self.name)
        self.config, self.log = self.folder / "node.toml", self.folder / "daemon.log"
        self.daemon: subprocess.Popen[bytes] | None = None
        self.fault: str | None = None
        self.full_until = -math.inf
        # The host runs on after its removal, but the operator and the clients no longer use it.
        self.is_removed = False
        for disk in ("d", "pool"):
            options = f"size={DISK_BYTES},mode=0711,uid={USER.pw_uid},gid={USER.pw_gid}"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "disk", make_folder(self.folder / disk)], check=True)
        self.config.write_text(
            f'name = "{self.name}"\nhost = "{self.address}"\nzone = "z{number}"\ndata_dir = "{self.folder}/d"\n'
            f"postgres_bin = {[str(path) for path in postgres_bins]}\ncpu_overcommit = 100\n"
            f'[[pool]]\nname = "default"\ndriver = "dir"\npath = "{self.folder}/pool"\n'
        )

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.daemon = subprocess.Popen(
                [self.binary, "node", "run", "--config", self.config],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env={"PATH": os.environ["PATH"], "PGSTEAD_TEST_SHORT_WAITS": "1"},
                **AS_USER,
            )

    def supervise(self) -> None:
        """A daemon may end by itself only if its node was removed, or if it cannot write its state."""
        daemon = self.daemon
        if daemon is None or daemon.poll() is None or daemon is not self.daemon or self.fault:
            return
        self.daemon = None
        if daemon.returncode == EXIT_REMOVED:
            return
        if time.monotonic() < self.full_until + ENDING_S:
            self.start()
        else:
            raise Defect(f"the daemon of {self.name} ended with {daemon.returncode}: {self.log.read_text()[-1500:]}")

    def begin(self, fault: str) -> None:
        self.fault = fault
        match fault:
            case "kill-host":
                kill_below(self.folder)
            case "kill-daemon":
                signal_below(self.folder, signal.SIGKILL, lambda line: line.startswith("pgstead node run"))
            case "kill-gateway" | "kill-guard":
                signal_below(self.folder, signal.SIGKILL, lambda line: line.startswith(f"pgstead {fault[5:]}"))
            case "kill-postgres":
                signal_below(self.folder, signal.SIGKILL, lambda line: line.startswith("postgres -D"))
            case "freeze-host":
                signal_below(self.folder, signal.SIGSTOP)
            case "freeze-daemon":
                signal_below(self.folder, signal.SIGSTOP, lambda line: line.startswith("pgstead node run"))
            case "fill-pool":
                self.fill("pool")
            case "fill-disks":
                self.fill("pool")
                self.fill("d")
            case _:
                raise ValueError(f"there is no fault {fault}")

    def end_fault(self) -> None:
        signal_below(self.folder, signal.SIGCONT)
        if self.fault in ("fill-pool", "fill-disks"):
            self.resize("pool", DISK_BYTES)
            self.resize("d", DISK_BYTES)
        if self.fault == "fill-disks":
            self.full_until = time.monotonic()
        if self.daemon and self.fault in ("kill-host", "kill-daemon"):
            self.daemon.wait()
            self.start()
        self.fault = None

    def fill(self, disk: str) -> None:
        """Shrinks the disk to its contents. That fails if they have grown meanwhile."""
        while not self.resize(disk, max(shutil.disk_usage(self.folder / disk).used, 4096)):
            time.sleep(0.05)

    def resize(self, disk: str, size_bytes: int) -> bool:
        words = ["mount", "-o", f"remount,size={size_bytes}", str(self.folder / disk)]
        return subprocess.run(words, capture_output=True).returncode == 0

    def keep_logs(self) -> None:
        """Copies the logs off the disks, which end with the course."""
        for log in [*self.folder.glob("d/gateway/*.log"), *self.folder.glob("d/run/*/*.log")]:
            with contextlib.suppress(FileNotFoundError):
                shutil.copy(log, self.folder / "-".join(log.parts[-2:]))

    def discard(self) -> None:
        self.daemon = None
        kill_below(self.folder)
        self.keep_logs()
        for disk in ("d", "pool"):
            subprocess.run(["umount", "--lazy", self.folder / disk], check=True)
