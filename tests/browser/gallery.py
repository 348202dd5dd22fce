"""Checks and photographs every page of the console on invented deployments: small and large, healthy and in trouble.

Usage: gallery.py SAMPLE_CONSOLE DIRECTORY [DEPLOYMENT...]

A deployment is written as CLUSTERS-HOSTS-STATE, such as 200-30-trouble.
"""

import subprocess
import sys
from pathlib import Path

from checks import LOOKS, Tab, chromium

DEPLOYMENTS = ["1-3-healthy", "5-6-trouble", "5-6-no-quorum", "200-30-healthy", "200-30-trouble"]
CLUSTER_PAGES = ["queries", "why", "charts", "backups", "logs", "settings", "events", "connect", "databases"]
FORMS = ["switchover", "restart", "backup", "restore", "drill"]
PAGES = ["", "findings", "clusters", "hosts", "hosts/db1", "hosts/db1/drain", "backups", "events", "access"]
FORMS += ["setting", "new-database", "new-role"]
PAGES += ["clusters/billing/backups?table=", "clusters/_new", "access/new-token"]
PAGES += ["clusters/billing", "clusters/orders", *(f"clusters/billing/{name}" for name in CLUSTER_PAGES + FORMS)]


def visit(browser, program, deployment, directory):
    """Returns the faults of the deployment's pages."""
    faults = []
    with subprocess.Popen([program, "0", *deployment.split("-", 2)], stdout=subprocess.PIPE, text=True) as server:
        try:
            site = server.stdout.readline().strip()
            for path in PAGES:
                tab = Tab(browser)
                status = tab.page.goto(f"{site}/{path}".rstrip("/")).status
                print(f"{deployment} /{path}: {status}, {tab.size_bytes()} bytes", flush=True)
                if status >= 500:
                    faults.append(f"{deployment} /{path}: {status}")
                try:
                    tab.check(LOOKS, directory / f"{deployment}-{path.replace('/', '-') or 'overview'}")
                except AssertionError as fault:
                    faults.append(f"{deployment} {fault}")
                tab.page.context.close()
        finally:
            server.terminate()
    return faults


def main(program, directory, *deployments):
    with chromium() as browser:
        faults = [visit(browser, program, each, Path(directory)) for each in deployments or DEPLOYMENTS]
    sys.exit("\n".join(fault for found in faults for fault in found) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
