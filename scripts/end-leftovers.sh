#!/usr/bin/env bash
# Kills the processes of a run of tests. The nodes of a test have sessions of their own, so Ctrl-C does not reach them.
#
# Usage: scripts/end-leftovers.sh DIRECTORY...
#   DIRECTORY  a temporary directory of that run
set -euo pipefail

list_processes() {
    local directory
    for directory in "$@"; do
        grep -lszxF "TMPDIR=$directory" /proc/[0-9]*/environ || true
        # A guard does not inherit the environment. Its Postgres ends with it.
        LC_ALL=C grep -lsaP "guard\x00--run-dir\x00\Q$directory\E/" /proc/[0-9]*/cmdline || true
    done | cut -d / -f 3
}

# A daemon may start another process while it is being listed.
for _ in {1..100}; do
    mapfile -t left < <(list_processes "$@")
    [ ${#left[@]} -gt 0 ] || exit 0
    kill -KILL "${left[@]}" 2>/dev/null || true
done
echo "test: these processes of the tests do not end: ${left[*]}" >&2
