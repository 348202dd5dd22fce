#!/usr/bin/env -S python3 -B
"""Prints the components of the pgstead binary as a software bill of materials (SBOM), in CycloneDX 1.5.

Usage: scripts/components.py TARGET     (a target of Rust, such as x86_64-unknown-linux-gnu)

The list has the crates that are linked in, and Rust's standard library. It leaves out macros and build scripts.
It asks `cargo tree`, because `cargo metadata` also turns on the features that only the tests use.
"""

import json
import os
import re
import subprocess
import sys
import time
import tomllib
import uuid
from pathlib import Path
from typing import Any
from urllib.parse import quote

Json = dict[str, Any]
TREE_LINE = re.compile(r"(?P<depth>\d+)\|(?P<name>\S+) v(?P<version>[^ |]+)[^|]*\|(?P<license>[^|]*)\|.*")


def ask(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def describe_crate(name: str, version: str, license: str, checksum: str | None) -> Json:
    crate: Json = {"type": "library", "bom-ref": f"{name}@{version}", "name": name, "version": version}
    if license:
        # Old crates write MIT/Apache-2.0, which is no expression of SPDX.
        crate["licenses"] = [{"expression": re.sub(" */ *", " OR ", license)}]
    # pgstead's own crates have no checksum. They get no package URL either, because no registry has them.
    if checksum:
        crate["purl"] = f"pkg:cargo/{name}@{quote(version)}"
        crate["hashes"] = [{"alg": "SHA-256", "content": checksum}]
    return crate


def read_tree(tree: str, lock: str) -> tuple[dict[str, Json], dict[str, set[str]]]:
    """The crates by their references, the root first, and the direct dependencies of each."""
    checksums = {(it["name"], it["version"]): it.get("checksum") for it in tomllib.loads(lock)["package"]}
    crates: dict[str, Json] = {}
    needs: dict[str, set[str]] = {}
    ancestors: list[str] = []
    for line in tree.splitlines():
        found = TREE_LINE.fullmatch(line)
        if not found:
            raise SystemExit(f"components: cargo tree printed {line!r}, expected a depth, a crate and a license")
        name, version = found["name"], found["version"]
        crate = describe_crate(name, version, found["license"], checksums[name, version])
        reference = crate["bom-ref"]
        crates[reference] = crate
        needs.setdefault(reference, set())
        del ancestors[int(found["depth"]) :]
        if ancestors:
            needs[ancestors[-1]].add(reference)
        ancestors.append(reference)
    return crates, needs


def list_tools(target: str) -> dict[str, str]:
    """The versions that a second build needs in order to give the same files."""
    compilers = ["gcc-12", "binutils", "libc6-dev"]
    if target.startswith("aarch64"):
        compilers = ["gcc-12-aarch64-linux-gnu", "binutils-aarch64-linux-gnu", "libc6-dev-arm64-cross"]
    packages = [*compilers, "dpkg", "rpm", "liblzma5", "tar", "gzip"]
    versions = {name: ask("dpkg-query", "--show", "--showformat=${Version}\n", name).split()[0] for name in packages}
    return {"rustc": ask("rustc", "--version").split()[1], **versions}


def make_bill(target: str) -> Json:
    options = ["--locked", "--package=pgstead", f"--target={target}", "--edges=normal,no-proc-macro"]
    tree = ask("cargo", "tree", *options, "--color=never", "--prefix=depth", "--format=|{p}|{l}|")
    crates, needs = read_tree(tree, Path("Cargo.lock").read_text())
    root, tools = crates.pop(next(iter(crates))), list_tools(target)
    library = describe_crate("rust-std", tools["rustc"], "MIT OR Apache-2.0", None)
    crates[library["bom-ref"]] = library
    needs[root["bom-ref"]].add(library["bom-ref"])
    commit, committed_at_s = ask("git", "log", "-1", "--no-show-signature", "--format=%H %ct").split()
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "serialNumber": uuid.uuid5(uuid.NAMESPACE_URL, f"pgstead:{commit}:{target}:{tools}").urn,
        "version": 1,
        "metadata": {
            "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(int(committed_at_s))),
            "tools": {"components": [{"type": "application", "name": it, "version": tools[it]} for it in tools]},
            "component": {**root, "type": "application"},
            "properties": [{"name": "pgstead:commit", "value": commit}, {"name": "pgstead:target", "value": target}],
        },
        "components": [crates[reference] for reference in sorted(crates)],
        "dependencies": [{"ref": reference, "dependsOn": sorted(needs[reference])} for reference in sorted(needs)],
    }


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("components: expected one target of Rust, such as x86_64-unknown-linux-gnu")
    os.chdir(Path(__file__).resolve().parents[1])
    try:
        print(json.dumps(make_bill(sys.argv[1]), indent=1))
    except subprocess.CalledProcessError as error:
        sys.exit(f"components: {error.cmd[0]} failed; see above")
