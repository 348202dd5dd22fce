"""Things that pgstead does not manage: servers to import, a receiver of webhooks, a certificate, an archive."""

import http.server
import subprocess
import tarfile
import threading
from pathlib import Path

from deployment import SOURCE_PASSWORD, Deployment, Unavailable
from hosts import AS_USER, give, kill_below, make_folder, write_private
from rows import TABLE

SOURCE_SETTINGS = "shared_buffers = 16MB\nwal_level = logical\nfsync = off\nunix_socket_directories = ''\n"


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


def prepare(deployment: Deployment) -> None:
    files = deployment.files
    threading.Thread(
        target=http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Receiver).serve_forever, daemon=True
    ).start()
    openssl = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout db.key -out db.pem"
    extensions = [
        "-subj",
        "/CN=db.test",
        "-addext",
        "subjectAltName=DNS:db.test",
        "-addext",
        "basicConstraints=CA:FALSE",
    ]
    subprocess.run([*openssl.split(), *extensions], cwd=files, capture_output=True, check=True, **AS_USER)
    with tarfile.open(files / "image.tar", "w") as archive:
        archive.add(files / "db.pem", "index.json")
    give(files / "image.tar")
    make_folder(deployment.folder / "repositories")
    key = subprocess.run([deployment.binary, "repository", "new-key"], capture_output=True, text=True, check=True)
    write_private(files / "recovery.key", key.stdout)


class Source:
    """A plain Postgres, as the source of the import with this name. `NAME.uri` has its address."""

    def __init__(self, deployment: Deployment, name: str, port: int) -> None:
        self.deployment, self.folder = deployment, make_folder(deployment.folder / f"source-{name}")
        self.target = f"host=127.0.0.1 port={port} dbname=app user=app password={SOURCE_PASSWORD}"
        self.superuser = f"host=127.0.0.1 port={port} dbname=postgres user=admin password=secret"
        self.program("initdb", "-U", "admin", "--locale=C.UTF-8", "--no-sync", "-A", "trust")
        with (self.folder / "data/postgresql.conf").open("a") as settings:
            settings.write(f"{SOURCE_SETTINGS}port = {port}\ncluster_name = '{name}_0'\n")
        (self.folder / "data/pg_hba.conf").write_text("host all,replication all 127.0.0.0/8 trust\n")
        self.program("pg_ctl", "start", "-l", "log")
        deployment.sql(self.superuser, f"create role app login password '{SOURCE_PASSWORD}'")
        deployment.sql(self.superuser, "create database app owner app")
        deployment.sql(self.target, TABLE)
        write_private(deployment.files / f"{name}.uri", f"postgresql://admin:secret@127.0.0.1:{port}/app")

    def program(self, name: str, *words: str) -> None:
        program: Path = self.deployment.postgres_bins[0] / name
        done = subprocess.run(
            [program, "-D", self.folder / "data", *words], cwd=self.folder, capture_output=True, **AS_USER
        )
        if done.returncode:
            raise Unavailable(f"{name}: {done.stderr!r}")

    def discard(self) -> None:
        kill_below(self.folder)
