"""Runs one outside suite against the server that the environment names, and returns each test's outcome."""

import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
import xml.etree.ElementTree as xml
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from session_ends import watch_ends

TEST_SECONDS_MAX = 120
SWITCH_OVER = Path(__file__).with_name("switch-over.sh")
# Two transactions at once need two backends. Both clients stay until the input ends, and so a pool keeps its backends.
KEEP_BACKENDS = """
const clients = [1, 2].map(() => new (require('./').Client)())
for (const client of clients) await client.connect().then(() => client.query('BEGIN'))
for (const client of clients) await client.query('COMMIT')
process.stdin.resume().on('end', () => process.exit())
console.log('ready')
"""


@dataclass
class Outcome:
    #: It must be equal in every mode.
    result: str
    #: The text of a failure. It may have addresses and times.
    detail: str = field(default="", compare=False)


def run(command, directory, env, **options):
    return subprocess.run(
        command,
        cwd=directory,
        env=env,
        check=False,
        text=True,
        errors="replace",
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        **options,
    )


@contextlib.contextmanager
def switchovers_beside(env):
    """Switches over again and again while the body runs, if the mode has switchovers."""
    if "SWITCHOVERS" not in env:
        yield
        return
    with tempfile.NamedTemporaryFile() as running:
        loop = subprocess.Popen(
            ["bash", "-c", 'while [ -e "$1" ]; do "$0"; sleep 3; done', SWITCH_OVER, running.name], env=env
        )
        yield
    loop.wait()


def pytest(directory, env, arguments):
    with tempfile.TemporaryDirectory() as work, switchovers_beside(env):
        report = f"{work}/report.xml"
        command = [sys.executable, "-m", "pytest", "-q", "-o", f"cache_dir={work}", f"--timeout={TEST_SECONDS_MAX}"]
        env = env | {"PYTHONPATH": str(Path(__file__).parent), "PYTHONDONTWRITEBYTECODE": "1"}
        ended = run([*command, "-p", "session_ends", f"--junitxml={report}", *arguments], directory, env)
        if ended.returncode > 1:
            sys.exit(f"suites: pytest did not run in {directory}:\n{ended.stdout}")
        cases = list(xml.parse(report).iter("testcase"))
    outcomes = {}
    for case in cases:
        failures = [part.text or "" for part in case if part.tag in ("failure", "error")]
        result = "failed" if failures else "passed" if case.find("skipped") is None else "skipped"
        name = f"{case.get('classname').removeprefix('tests.')}.{case.get('name')}"
        outcomes[name] = Outcome(result, "\n".join(failures))
    return outcomes


def asyncpg(fetched, env):
    # These test the driver's sources, or its timers of 0.2 s, which a busy machine misses.
    # The last one fails on a direct connection too, and leaves a task whose error fails some later test.
    chosen = "not test__sourcecode and not test__environment and not max_inactive_time and not pool_remote_close"
    return pytest(fetched / "asyncpg", env | {"PGDATABASE": "postgres"}, ["tests", "-k", chosen])


def psycopg(fetched, env):
    # The asynchronous tests send what their synchronous twins send. The others need no server, or further programs.
    left_out = ["*_async.py", "*/crdb/*", "*/pool/*", "*/test_typing.py", "*/test_dns*", "*/test_gevent.py"]
    marks = "not slow and not timing and not flakey and not proxy and not mypy and not subprocess"
    arguments = ["tests", "-m", marks, *(f"--ignore-glob={pattern}" for pattern in left_out)]
    return pytest(fetched / "psycopg3", env | {"PSYCOPG_TEST_DSN": f"dbname={env['PGDATABASE']}"}, arguments)


@contextlib.contextmanager
def backends_at_hand(package: Path, env: dict[str, str]) -> Iterator[None]:
    """While the body runs, a request to a pool need not wait for the login of a new backend."""
    command = ["node", "-e", f"(async () => {{{KEEP_BACKENDS}}})()"]
    with subprocess.Popen(command, cwd=package, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
        if not clients.stdout or clients.stdout.readline() != b"ready\n":
            sys.exit("suites: two clients could not run a transaction each; their error is above")
        yield


def node_postgres(fetched, env):
    package = fetched / "node-postgres/packages/pg"
    # The tests of the protocol use no TLS, which only the gateway allows.
    env = env | {"PGSSLMODE": "disable"} if "IS_DIRECT" not in env else env | {"PGSSLMODE": "no-verify"}
    run(["node", "script/create-test-tables.js"], package, env)
    outcomes = {}
    with switchovers_beside(env):
        for file in sorted((package / "test/integration").rglob("*-tests.js")):
            name = f"{file.parent.name}/{file.stem}"
            # This test gives its first query 50 ms, which a login can exceed. The test before it ends backends.
            is_hurried = name == "connection-pool/idle-timeout-tests"
            ends = watch_ends()
            with backends_at_hand(package, env) if is_hurried else contextlib.nullcontext():
                ended = run(["timeout", str(TEST_SECONDS_MAX), "node", file], package, env)
            outcomes[name] = Outcome("failed" if ended.returncode else "passed", ended.stdout + ends())
    return outcomes


def with_switchover(script):
    """Adds a line that may switch over, between the two statements that are nearest to the script's middle."""
    ends = [found.end() for found in re.finditer(r";\n\n", script)]
    for end in sorted(ends, key=lambda end: abs(end - len(script) // 2)):
        before = script[:end]
        is_quoted = len(re.findall(r"\$\w*\$", before)) % 2 or before.count("/*") > before.count("*/")
        if not is_quoted:
            return f"{before}\\! {SWITCH_OVER}\n{script[end:]}"
    return script


def regress(fetched, env):
    """Postgres' own tests. A result is the whole output, so the C functions that every run lacks make no difference."""
    source = fetched / "postgresql-15/src/test/regress"
    schedule = re.findall(r"^test: (.*)", (source / "parallel_schedule").read_text(), re.MULTILINE)
    outcomes = {}
    # The server reads and writes files here.
    with tempfile.TemporaryDirectory() as work:
        shutil.copytree(source / "data", Path(work, "data"))
        Path(work, "results").mkdir()
        for directory in (work, f"{work}/results"):
            Path(directory).chmod(0o777)
        env = env | {
            "PG_ABS_SRCDIR": work,
            "PG_ABS_BUILDDIR": work,
            "PG_LIBDIR": work,
            "PG_DLSUFFIX": ".so",
            "PGAPPNAME": "pg_regress",
            "PGTZ": "America/Los_Angeles",
            "PGDATESTYLE": "Postgres, MDY",
            "PGOPTIONS": "-c intervalstyle=postgres_verbose",
        }
        for name in " ".join(schedule).split():
            script = with_switchover((source / f"sql/{name}.sql").read_text(errors="replace"))
            psql = ["psql", "-X", "-a", "-q", "-v", "HIDE_TABLEAM=on", "-v", "HIDE_TOAST_COMPRESSION=on"]
            ended = run(["timeout", str(5 * TEST_SECONDS_MAX), *psql], work, env, input=script)
            outcomes[name] = Outcome(ended.stdout.replace(work, "WORK"))
    return outcomes


SUITES = {"asyncpg": asyncpg, "psycopg": psycopg, "node-postgres": node_postgres, "regress": regress}
