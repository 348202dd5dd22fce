"""Adds to the text of a failed test why a gateway ended a session while that test ran. It is also a plugin of pytest.

A driver often reports only that its connection is gone, and `differences.txt` needs the cause.
"""

import os
from collections.abc import Callable, Generator
from pathlib import Path

import pytest

MESSAGES = ["cut a session", "ended a session", "withheld a success response"]
ENDS = pytest.StashKey[Callable[[], str]]()


def read_ends() -> set[str]:
    logs = list(Path(os.environ["PGSTEAD_PROFILE"]).parent.glob("*/d/gateway/gateway.log"))
    if not logs:
        pytest.exit("the nodes beside PGSTEAD_PROFILE have no gateway.log; adapt tests/suites/session_ends.py")
    lines = (line for log in logs for line in log.read_text(errors="replace").splitlines())
    return {line for line in lines if any(message in line for message in MESSAGES)}


def watch_ends() -> Callable[[], str]:
    """Returns a function that gives the ends from now on. A gateway logs an end before it tells the client."""
    earlier = read_ends()
    return lambda: "".join(f"\n{line}" for line in sorted(read_ends() - earlier))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.stash[ENDS] = watch_ends()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        report.longrepr = f"{report.longrepr}{item.stash[ENDS]()}"
    return report
