#!/usr/bin/env python3
"""Makes the OCI archives for the tests in target/test-images, from Debian's packages and without Docker.

Usage: test-images.py [--long] [--have]     (--have only says whether everything is there, by the exit status)

  official.tar    this machine's Postgres, laid out like the official `postgres` image
  cron.tar        the same with pg_cron, laid out like CloudNativePG's image
  broken.tar      like official.tar, but `postgres` exits when it is started as a server
  other-libc.tar  like official.tar, but `getconf` reports another version of libc
With --long:
  pg17.tar        Postgres 17 of scripts/newer-postgres.sh, with the libc and ICU of its own Debian release
  minor-old.tar, minor-new.tar
                  the oldest and the newest minor version that apt offers; the third layer is the whole server package

It also unpacks Debian's docker-registry into target/docker-registry. Nothing is installed, and root is not needed.
The same packages always give the same digests. A second run does nothing.
"""
import argparse
import fcntl
import functools
import gzip
import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

TARGET = (Path(__file__).resolve().parent.parent / "target").resolve()
IMAGES = TARGET / "test-images"
REGISTRY = TARGET / "docker-registry/docker-registry"
HOST = Path("/")
NEWER_MAJOR = 17
NEWER = TARGET / f"postgres-{NEWER_MAJOR}"
QUICK = ["official", "cron", "broken", "other-libc"]
MINORS = ["minor-old", "minor-new"]

# Postgres' programs run commands through a shell. The other tools are for those commands, and for tests.
TOOLS = ["sh", "dash", "cat", "cp", "env", "false", "id", "ls", "mkdir", "mv", "rm", "sleep", "test", "true"]
LIBC_TOOLS = ["getconf", "locale"]
# Debug builds unpack an image on three nodes in each test, so images have no JIT, documents or translations.
LEFT_OUT = re.compile(r"/(bitcode|pgxs|man|doc|locale|lintian)(/|$)|/llvmjit")
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PASSWD = "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/nonexistent:/bin/false\n"
GROUP = "root:x:0:\nnogroup:x:65534:\n"
# Any fixed time keeps the digests stable. Some programs treat 0 as a missing time.
MODIFIED_AT_S = 1_700_000_000
OCI = "application/vnd.oci.image"

ENTRYPOINT = """#!/bin/sh
echo "the entry point of the test image must not run" >&2
exit 1
"""
BROKEN_POSTGRES = """#!/bin/sh
for word in "$@"; do
    case "$word" in
    --version | -V | --help | --boot | --single | --check | -C* | --describe-config) exec {real} "$@" ;;
    esac
done
echo "FATAL:  the postgres of this test image is broken on purpose" >&2
exit 1
"""
OTHER_GETCONF = """#!/bin/sh
if [ "$*" = GNU_LIBC_VERSION ]; then echo "glibc 2.99"; else exec /usr/bin/getconf.real "$@"; fi
"""


def say(text: str) -> None:
    print(f"setup: {text}", flush=True)


def run(*command: str | Path, cwd: Path | None = None) -> str:
    environment = {**os.environ, "LC_ALL": "C"}
    return subprocess.run(command, cwd=cwd, env=environment, check=True, capture_output=True, text=True).stdout


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@dataclass(frozen=True)
class Layer:
    compressed: bytes
    diff_id: str


class Tree:
    """The entries of one tar file, by relative path. Missing parent directories are added."""

    def __init__(self) -> None:
        self.entries: dict[str, tuple[tarfile.TarInfo, bytes]] = {}

    def _add(self, name: str, kind: bytes, mode: int, content: bytes = b"") -> tarfile.TarInfo:
        parent = os.path.dirname(name)
        if parent and parent not in self.entries:
            self.directory(parent)
        entry = tarfile.TarInfo(name)
        entry.type, entry.mode, entry.size, entry.mtime = kind, mode, len(content), MODIFIED_AT_S
        self.entries[name] = (entry, content)
        return entry

    def directory(self, name: str, mode: int = 0o755, owner: int = 0) -> None:
        entry = self._add(name, tarfile.DIRTYPE, mode)
        entry.uid = entry.gid = owner

    def file(self, name: str, content: str | bytes, mode: int = 0o644) -> None:
        self._add(name, tarfile.REGTYPE, mode, content.encode() if isinstance(content, str) else content)

    def link(self, name: str, target: str) -> None:
        self._add(name, tarfile.SYMTYPE, 0o777).linkname = target

    def copy(self, name: str, source: Path) -> None:
        if source.is_symlink():
            self.link(name, os.readlink(source))
        elif source.is_file():
            self.file(name, source.read_bytes(), 0o755 if source.stat().st_mode & 0o100 else 0o644)

    def copy_all(self, root: Path, sources: Iterable[Path]) -> None:
        for source in sources:
            self.copy(str(source.relative_to(root)), source)

    def tar(self) -> bytes:
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w") as archive:
            for name in sorted(self.entries):
                entry, content = self.entries[name]
                archive.addfile(entry, io.BytesIO(content))
        return out.getvalue()

    def layer(self, level: int = 1) -> Layer:
        plain = self.tar()
        return Layer(gzip.compress(plain, level, mtime=0), digest(plain))


class Apt:
    """Fetches packages into a directory. If the machine's package lists are missing or old, it fetches its own."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.options = ["-qq", "-o", "APT::Sandbox::User=root", "-o", "Acquire::Retries=3"]

    def fetch_lists(self) -> None:
        (self.work / "lists/partial").mkdir(parents=True, exist_ok=True)
        self.options += ["-o", f"Dir::State::Lists={self.work}/lists", "-o", f"Dir::Cache={self.work}"]
        run("apt-get", *self.options, "-o", "Acquire::Languages=none", "update")

    def versions(self, package: str) -> list[str]:
        """Returns the offered versions, newest first."""
        lines = run("apt-cache", *self.options, "madison", package).splitlines()
        return list(dict.fromkeys(line.split("|")[1].strip() for line in lines if line.endswith("Packages")))

    def unpack(self, *packages: str) -> list[Path]:
        """Returns a directory with the files of each package. A package is `name` or `name=version`."""
        debs = Path(tempfile.mkdtemp(dir=self.work))
        try:
            run("apt-get", *self.options, "download", *packages, cwd=debs)
        except subprocess.CalledProcessError:
            self.fetch_lists()
            run("apt-get", *self.options, "download", *packages, cwd=debs)
        roots = [debs / package.split("=")[0] for package in packages]
        for root in roots:
            run("dpkg-deb", "-x", next(debs.glob(f"{root.name}_*.deb")), root)
        return roots


@functools.cache
def host_major() -> int:
    """Returns the major version that the cluster tests run without an image: the newest that is installed."""
    servers = HOST.glob("usr/lib/postgresql/*/bin/postgres")
    return max((int(server.parent.parent.name) for server in servers), default=0)


def postgres_packages() -> list[str]:
    return [f"postgresql-client-{host_major()}", f"postgresql-{host_major()}"]


def trimmed(root: Path, paths: Iterable[Path]) -> list[Path]:
    return [path for path in paths if not LEFT_OUT.search(f"/{path.relative_to(root)}")]


def host_postgres_files() -> list[Path]:
    listed = run("dpkg", "-L", *postgres_packages()).splitlines()
    directories = ("/usr/lib/postgresql/", "/usr/share/postgresql/")
    return trimmed(HOST, (Path(line) for line in listed if line.startswith(directories)))


def is_elf(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(4) == b"\x7fELF"


def loader(root: Path) -> list[str | Path]:
    """Returns the prefix of a command that runs with the libraries of `root`. The host supplies missing ones."""
    program = next(root.glob(f"usr/lib/{os.uname().machine}-linux-gnu*/ld-linux*.so.*"))
    return [program, "--library-path", program.parent]


def base_layer(root: Path, postgres_files: list[Path], work: Path) -> Layer:
    """Returns the smallest system that runs `postgres_files`, with the libraries of `root`."""
    tree = Tree()
    for name in ["bin", "sbin", "lib", "lib64"]:
        tree.directory(f"usr/{name}")
        tree.link(name, f"usr/{name}")
    for name in ["dev", "proc", "sys", "run", "root"]:
        tree.directory(name)
    for name in ["tmp", "var/tmp"]:
        tree.directory(name, 0o1777)
    tree.link("var/run", "/run")
    tree.file("etc/passwd", PASSWD)
    tree.file("etc/group", GROUP)
    tree.file("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
    tree.link("etc/localtime", "/usr/share/zoneinfo/Etc/UTC")
    zones = HOST / "usr/share/zoneinfo"
    tree.copy_all(HOST, (path for path in zones.rglob("*") if not {"right", "posix"} & set(path.parts)))

    tree.copy_all(root, (root / "usr/lib/locale/C.utf8").rglob("*"))
    # The official image sets LANG to this locale.
    english = work / "en_US.utf8"
    if not english.exists():
        run("localedef", "--no-archive", "-i", "en_US", "-f", "UTF-8", english)
    for path in english.rglob("*"):
        tree.copy(f"usr/lib/locale/{path.relative_to(work)}", path)

    tools = [HOST / "usr/bin" / name for name in TOOLS] + [root / "usr/bin" / name for name in LIBC_TOOLS]
    for tool in tools:
        tree.copy(f"usr/bin/{tool.name}", tool)
    prefix = loader(root)
    libraries = {Path(prefix[0])}
    for program in filter(is_elf, tools + postgres_files):
        libraries.update(map(Path, re.findall(r"=> (/.*) \(0x", run(*prefix, "--list", program))))
    directory = Path(prefix[0]).parent.relative_to(root)
    for library in sorted(libraries):
        real = library.resolve()
        tree.copy(f"{directory}/{real.name}", real)
        if library.name != real.name:
            tree.link(f"{directory}/{library.name}", real.name)
    # Programs name the loader by one of these links.
    tree.copy_all(root, root.glob("usr/lib*/ld-linux*.so.*"))
    return tree.layer()


def tree_of(root: Path, files: Iterable[Path]) -> Tree:
    tree = Tree()
    tree.copy_all(root, files)
    return tree


def user_tree(uid: int) -> Tree:
    tree = Tree()
    tree.file("etc/passwd", f"{PASSWD}postgres:x:{uid}:{uid}::/var/lib/postgresql:/bin/sh\n")
    tree.file("etc/group", f"{GROUP}postgres:x:{uid}:\n")
    tree.directory("var/lib/postgresql", 0o1777, uid)
    tree.directory("run/postgresql", 0o3777, uid)
    return tree


def official_tree(root: Path, major: int) -> Tree:
    """Returns the files that the official image adds to the Postgres packages in `root`."""
    tree = user_tree(999)
    tree.directory("var/lib/postgresql/data", 0o1777, 999)
    tree.directory("docker-entrypoint-initdb.d")
    tree.file("usr/local/bin/docker-entrypoint.sh", ENTRYPOINT, 0o755)
    # There the sample is a link out of the share directory, and it makes every new server listen on all addresses.
    name = f"usr/share/postgresql/{major}/postgresql.conf.sample"
    sample = (root / name).read_text()
    listening = re.sub(r"(?m)^#listen_addresses\b.*", "listen_addresses = '*'", sample)
    tree.file("usr/share/postgresql/postgresql.conf.sample.dpkg", sample)
    tree.file("usr/share/postgresql/postgresql.conf.sample", listening)
    tree.link(name, "../postgresql.conf.sample")
    return tree


def path_variable(major: int) -> str:
    return f"PATH={SYSTEM_PATH}:/usr/lib/postgresql/{major}/bin"


def official_config(major: int) -> dict[str, object]:
    return {
        "Env": [path_variable(major), "LANG=en_US.utf8", f"PG_MAJOR={major}", "PGDATA=/var/lib/postgresql/data"],
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": ["postgres"],
        "Volumes": {"/var/lib/postgresql/data": {}},
        "ExposedPorts": {"5432/tcp": {}},
        "StopSignal": "SIGINT",
    }


def write_image(name: str, layers: list[Layer], config: dict[str, object], work: Path) -> None:
    tree = Tree()

    def blob(kind: str, content: bytes) -> dict[str, object]:
        address = digest(content)
        tree.file(f"blobs/{address.replace(':', '/')}", content)
        return {"mediaType": f"{OCI}.{kind}", "digest": address, "size": len(content)}

    platform = {"architecture": run("dpkg", "--print-architecture").strip(), "os": "linux"}
    image = {**platform, "config": config, "rootfs": {"type": "layers", "diff_ids": [one.diff_id for one in layers]}}
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{OCI}.manifest.v1+json",
        "config": blob("config.v1+json", json.dumps(image).encode()),
        "layers": [blob("layer.v1.tar+gzip", layer.compressed) for layer in layers],
    }
    entry = blob("manifest.v1+json", json.dumps(manifest).encode())
    entry |= {"platform": platform, "annotations": {"org.opencontainers.image.ref.name": name}}
    tree.file("index.json", json.dumps({"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": [entry]}))
    tree.file("oci-layout", json.dumps({"imageLayoutVersion": "1.0.0"}))
    # A running test must never read half an archive.
    (work / "image.tar").write_bytes(tree.tar())
    (work / "image.tar").replace(IMAGES / f"{name}.tar")


@functools.cache
def host_base_layer(work: Path) -> Layer:
    return base_layer(HOST, host_postgres_files(), work)


def make_quick(apt: Apt, work: Path) -> None:
    major = host_major()
    with ThreadPoolExecutor() as pool:
        fetched = pool.submit(apt.unpack, f"postgresql-{major}-cron", "docker-registry")
        shared = [host_base_layer(work), tree_of(HOST, host_postgres_files()).layer()]
        cron, registry = fetched.result()
    REGISTRY.parent.mkdir(exist_ok=True)
    (registry / "usr/bin/docker-registry").replace(REGISTRY)

    official = [*shared, official_tree(HOST, major).layer()]
    write_image("official", official, official_config(major), work)

    layers = [*shared, user_tree(26).layer(), tree_of(cron, trimmed(cron, cron.rglob("*"))).layer()]
    write_image("cron", layers, {"Env": [path_variable(major)], "User": "26", "Cmd": ["sh"]}, work)

    postgres = f"usr/lib/postgresql/{major}/bin/postgres"
    wrappers = {
        "broken": (postgres, BROKEN_POSTGRES.format(real=f"/{postgres}.real")),
        "other-libc": ("usr/bin/getconf", OTHER_GETCONF),
    }
    for name, (program, wrapper) in wrappers.items():
        top = Tree()
        top.copy(f"{program}.real", HOST / program)
        top.file(program, wrapper, 0o755)
        write_image(name, [*official, top.layer()], official_config(major), work)


def make_newer(work: Path) -> None:
    subprocess.run([Path(__file__).with_name("newer-postgres.sh")], check=True)
    files = trimmed(NEWER, NEWER.glob("usr/*/postgresql/**/*"))
    postgres = tree_of(NEWER, files)
    # newer-postgres.sh wrote its own directory into the programs. In the image they must use the usual paths again.
    patchelf = [*loader(NEWER), NEWER / "usr/bin/patchelf"]
    interpreter = run(*patchelf, "--print-interpreter", "/bin/sh").strip()
    for program in files:
        if program.parent.name == "bin" and is_elf(program):
            copy = Path(shutil.copy(program, work / "program"))
            run(*patchelf, "--set-interpreter", interpreter, "--remove-rpath", copy)
            postgres.copy(str(program.relative_to(NEWER)), copy)
    layers = [base_layer(NEWER, files, work), postgres.layer(), official_tree(NEWER, NEWER_MAJOR).layer()]
    write_image(f"pg{NEWER_MAJOR}", layers, official_config(NEWER_MAJOR), work)


def make_minors(apt: Apt, work: Path) -> None:
    major, packages = host_major(), postgres_packages()
    versions = apt.versions(packages[1])
    if len(versions) < 2:
        apt.fetch_lists()
        versions = apt.versions(packages[1])
    if len({version.split("-")[0] for version in versions}) < 2:
        say(f"minor-old.tar and minor-new.tar are NOT made: they need two minor versions of {packages[1]}")
        say(f"apt offers only: {', '.join(versions) or 'none'}")
        return
    for name, version in zip(MINORS, [versions[-1], versions[0]], strict=True):
        client, server = apt.unpack(*(f"{package}={version}" for package in packages))
        top = official_tree(server, major)
        # The base has no LLVM. Without this whiteout, every costly query would fail to load it.
        top.file(f"usr/lib/postgresql/{major}/lib/.wh.llvmjit.so", "")
        layers = [
            host_base_layer(work),
            tree_of(client, trimmed(client, client.rglob("*"))).layer(),
            # A benchmark compares deltas with this layer's size, so it is complete and has gzip's default level.
            tree_of(server, server.rglob("*")).layer(level=6),
            top.layer(),
        ]
        write_image(name, layers, official_config(major), work)
        say(f"{name}.tar has Postgres {version}")


def inputs() -> str:
    """Returns a text that changes when the images must be made again."""
    versions = run("dpkg-query", "--show", "libc-bin", *postgres_packages())
    return f"{digest(Path(__file__).read_bytes())}\n{versions}"


def is_current(group: str, names: list[str]) -> bool:
    stamp = IMAGES / f"{group}.inputs"
    return all((IMAGES / f"{name}.tar").exists() for name in names) and stamp.exists() and stamp.read_text() == inputs()


def missing_groups(arguments: argparse.Namespace) -> list[str]:
    groups = {"quick": QUICK} | ({"newer": [f"pg{NEWER_MAJOR}"], "minors": MINORS} if arguments.long else {})
    missing = [group for group, names in groups.items() if not is_current(group, names)]
    return missing if REGISTRY.exists() or "quick" in missing else ["quick", *missing]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--have", action="store_true")
    arguments = parser.parse_args()
    if arguments.have:
        sys.exit(1 if not host_major() or missing_groups(arguments) else 0)
    if not host_major():
        sys.exit("setup: there is no Postgres under /usr/lib/postgresql; run scripts/setup.sh postgres")
    os.umask(0o022)
    IMAGES.mkdir(parents=True, exist_ok=True)
    with (IMAGES / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        groups = missing_groups(arguments)
        if not groups:
            return
        say(f"will make test images in target/test-images from Debian's packages: {', '.join(groups)}")
        work = IMAGES / "unfinished"
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir()
        apt = Apt(work)
        for group in groups:
            if group == "quick":
                make_quick(apt, work)
            elif group == "newer":
                make_newer(work)
            else:
                make_minors(apt, work)
            (IMAGES / f"{group}.inputs").write_text(inputs())
        shutil.rmtree(work)


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"setup: {' '.join(map(str, error.cmd))} failed: {error.stderr or 'see above'}")
