#!/usr/bin/python3
"""Prints the steps of a CI template as a bash script, for scripts/try-ci.sh.

Usage: ci-steps.py github|gitlab [INPUT=VALUE]...
It knows only the syntax that the templates use, and fails on any other. Uploads become copies into $ARTIFACTS. Caches are left out.
"""

import re
import sys
from pathlib import Path
from shlex import join, quote

import yaml

CI = Path(__file__).resolve().parent.parent / "ci"
BASH = ["bash", "--noprofile", "--norc", "-eo", "pipefail", "-c"]


def github(given):
    action = yaml.safe_load((CI / "github/action.yml").read_text())
    values = {f"inputs.{name}": given.pop(name, about.get("default", "")) for name, about in action["inputs"].items()}
    values["runner.temp"] = "/tmp"
    if given:
        sys.exit(f"the action has no inputs {list(given)}")

    def expand(text):
        return re.sub(r"\$\{\{ (\S+) \}\}", lambda found: values[found[1]], text)

    def holds(condition):
        name, operator = re.fullmatch(r"(\S+) (==|!=) ''", condition).groups()
        return (values[name] == "") == (operator == "==")

    for step in action["runs"]["steps"]:
        if step.get("uses", "").startswith("actions/cache/"):
            continue
        conditions = step["if"].split(" && ") if "if" in step else []
        if not all(condition == "always()" or holds(condition) for condition in conditions):
            continue
        guard = "" if "always()" in conditions else '[ "$status" -ne 0 ] || '
        if "run" in step:
            if "${{" in step["run"]:
                sys.exit(f"step {step['name']!r} puts an expression into code; pass it by env")
            env = [f"{name}={expand(value)}" for name, value in step.get("env", {}).items()]
            yield f"{guard}{join(['env', *env, *BASH, step['run']])} || status=$?"
        elif step["uses"].startswith("actions/upload-artifact@"):
            yield f'{guard}cp -rT {quote(expand(step["with"]["path"]))} "$ARTIFACTS"'
        else:
            sys.exit(f"unknown action {step['uses']}")


def gitlab(given):
    job = yaml.safe_load((CI / "gitlab.yml").read_text())[".pgstead-drill"]
    for name, value in (job["variables"] | given).items():
        yield f"export {name}={quote(value)}"
    yield join([*BASH, "\n".join(job["script"])]) + " || status=$?"
    artifacts = job["artifacts"]
    guard = "" if artifacts["when"] == "always" else '[ "$status" -ne 0 ] || '
    for path in artifacts["paths"]:
        yield f'{guard}cp -rT "{path}" "$ARTIFACTS"'
    yield f'cp "{artifacts["reports"]["junit"]}" "$ARTIFACTS/test-report.xml"'


steps = {"github": github, "gitlab": gitlab}[sys.argv[1]](dict(pair.split("=", 1) for pair in sys.argv[2:]))
print("status=0", *steps, 'exit "$status"', sep="\n")
