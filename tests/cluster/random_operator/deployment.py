"""One deployment as its operator sees it: commands with their verdicts, and reads of the API."""

import http.client
import itertools
import json
import os
import ssl
import subprocess
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hosts import AS_USER, PORT, Defect, Host, make_folder, write_private

Json = Any
# No fault lasts a tenth as long, and no command is told to wait for more than a third.
HANG_S = 360
SOURCE_PASSWORD = "secret"
NEVER_CLEAN = {"internal", "malformed", "not_json", "no_such_route", "method_not_allowed", "key_reused", "other"}


class Unavailable(Exception):
    """No node has answered a read, or the thing does not exist now."""


class WrongUsage(Defect):
    """A command line is wrong in every state of the deployment."""


@dataclass
class Said:
    exit: int
    output: str
    detail: str

    @property
    def accepted(self) -> bool:
        """With 6, the work goes on."""
        return self.exit in (0, 6)

    @property
    def refused(self) -> bool:
        """With the other exit codes, the command has failed or found no server."""
        return self.exit in (2, 3, 4)


class Deployment:
    def __init__(self, folder: Path, binary: Path, postgres_bins: list[Path]) -> None:
        self.folder, self.binary, self.postgres_bins = folder, binary, postgres_bins
        self.files = make_folder(folder / "files")
        self.profile = self.files / "profile.json"
        self.hosts: dict[str, Host] = {}
        self.numbers = itertools.count(1)
        self.joining = threading.Lock()
        # These reads stay in the course's own network, and must outlast every rotation of the CA.
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE

    @property
    def token(self) -> str:
        """`access rotate` writes the new secret into the profile."""
        return str(json.loads(self.profile.read_text())["token"])

    def found(self) -> None:
        host = self.new_host("node")
        self.must("init", "--config", str(host.config))
        write_private(self.profile, (host.folder / "d/secrets/admin.json").read_text())
        host.start()
        self.hosts[host.name] = host

    def new_host(self, kind: str) -> Host:
        return Host(self.folder, next(self.numbers), kind, self.binary, self.postgres_bins)

    def add_host(self, kind: str) -> Said:
        made = self.run("token", "create", *(["--edge"] if kind == "edge" else []))
        if made.exit:
            return made
        host = self.new_host(kind)
        joined = self.run("node", "join", "--config", str(host.config), "--token", json.loads(made.output)["token"])
        if joined.exit:
            host.discard()
        else:
            host.start()
            self.hosts[host.name] = host
        return joined

    def running(self, kind: str = "node") -> list[Host]:
        return [host for host in list(self.hosts.values()) if host.kind == kind and host.daemon and not host.is_removed]

    def clusters(self) -> list[Json]:
        """The whole view of each cluster, the oldest first."""
        return [self.get(f"clusters/{key}") for key in sorted(listed["id"] for listed in self.get("clusters"))]

    def update_profile(self) -> None:
        """An operator keeps the profile's hosts and CAs current."""
        servers = [f"https://{host.address}:{PORT}" for host in self.running()]
        write_private(
            self.profile, json.dumps({"servers": servers, "ca_pem": self.get("ca")["ca_pem"], "token": self.token})
        )

    def get(self, path: str) -> Json:
        why = "no node runs"
        for host in sorted(self.running(), key=lambda host: host.fault is not None):
            connection = http.client.HTTPSConnection(host.address, PORT, timeout=15, context=self.tls)
            try:
                connection.request("GET", f"/v1/{path}", headers={"Authorization": f"Bearer {self.token}"})
                answer = connection.getresponse()
                body = json.load(answer)
            except (OSError, ValueError, http.client.HTTPException) as error:
                why = repr(error)
                continue
            finally:
                connection.close()
            if answer.status == 200:
                return body["items"] if isinstance(body, dict) and "items" in body else body
            why = body["detail"]
            if body["code"] == "internal":
                raise Defect(f"GET /v1/{path} on {host.name}: {why}")
            if answer.status in (404, 409):
                break
        raise Unavailable(f"GET /v1/{path}: {why}")

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        try:
            return subprocess.run(
                [self.binary, *words],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=HANG_S,
                cwd=self.files,
                env={"PATH": os.environ["PATH"], "PGSTEAD_PROFILE": str(self.profile)},
                **AS_USER,
            )
        except subprocess.TimeoutExpired as error:
            raise Defect(f"`{' '.join(words)}` hangs: {error.stderr!r}") from error

    def export(self, cluster: str) -> str:
        done = self.execute("export", cluster)
        if done.returncode:
            raise Unavailable(done.stderr)
        return done.stdout

    def run(self, *words: str) -> Said:
        """Runs a command, and raises `Defect` unless it has succeeded or failed cleanly."""
        done = self.execute("--output", "json", *words)
        if done.returncode == 0:
            if words[:2] == ("node", "remove") and "--dry-run" not in words and words[2] in self.hosts:
                self.hosts[words[2]].is_removed = True
            return Said(0, done.stdout, "")
        if done.returncode == 4 and "--dry-run" in words and done.stdout and not done.stderr:
            return Said(4, done.stdout, "the output lists the obstacles")
        ending = f"`{' '.join(words)}` ended with {done.returncode}: {done.stderr}"
        try:
            problem = json.loads(done.stderr.splitlines()[-1])["error"]
        except (ValueError, IndexError, KeyError) as error:
            raise (WrongUsage if done.returncode == 2 else Defect)(ending) from error
        if problem["code"] in NEVER_CLEAN:
            raise Defect(ending)
        # A change may not fit the present spec. The API calls that invalid, and `cluster update` checks it beforehand.
        if done.returncode == 2 and problem["code"] != "invalid" and words[:2] != ("cluster", "update"):
            raise WrongUsage(ending)
        return Said(done.returncode, done.stdout, problem["detail"])

    def must(self, *words: str) -> str:
        """Runs a command that has no reason to fail. It is repeated only for want of a controller."""
        end = time.monotonic() + HANG_S
        while (said := self.run(*words)).exit == 5 and time.monotonic() < end:
            time.sleep(1)
        if said.exit:
            raise Defect(f"`{' '.join(words)}` ended with {said.exit}: {said.detail}")
        return said.output

    def psql(self, target: str) -> list[str]:
        return [str(self.postgres_bins[-1] / "psql"), "-XqAt", "-v", "ON_ERROR_STOP=1", f"{target} connect_timeout=10"]

    def sql(self, target: str, text: str) -> list[str]:
        try:
            words = [*self.psql(target), "-c", text]
            done = subprocess.run(words, capture_output=True, text=True, timeout=60, cwd=self.files, **AS_USER)
        except subprocess.TimeoutExpired as error:
            raise Unavailable(f"{text}: no answer") from error
        if done.returncode:
            raise Unavailable(done.stderr.strip())
        return str(done.stdout).splitlines()

    def gateways(self, cluster: str, first: int = 0) -> str:
        view = self.get(f"clusters/{cluster}/connection")
        hosts = [host.address for host in self.running()]
        hosts = hosts[first:] + hosts[:first]
        # pgstead does not know the password of an imported role.
        password = view.get("password") or SOURCE_PASSWORD
        login = f"user={view['user']} password={password} dbname={view['database']} sslmode=require"
        return f"host={','.join(hosts)} port={view['read_write']['port']} {login}"

    def socket(self, cluster: Json, member: Json) -> str:
        """The superuser's way in, which is open also if the cluster admits no clients."""
        run = self.folder / member["node"]["name"] / "d/run" / member["id"][-8:]
        return f"host={run} port={cluster['ports']['postgres']} user=postgres dbname={cluster['spec']['database']}"
