#!/usr/bin/env bash
# Installs exact minor versions of Postgres from conda-forge into target/postgres/VERSION, for the tests of upgrades. The machine's own
# packages change over time, and pg_upgrade can refuse to go from a new minor version of 15 to an older one of 17.
#
# Usage: scripts/pinned-postgres.sh [--have] VERSION...     (--have only says whether they are there, by the exit status)
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
    echo "setup: $*" >&2
    exit 1
}
root=$(realpath -m target)
# An installation contains its own path, so one that was moved must be installed again.
have() { grep -qsxF "$root" "target/postgres/$1/installed-in"; }

only_asks=no
if [ "${1-}" = --have ]; then only_asks=yes && shift; fi
for version in "$@"; do
    if have "$version"; then continue; fi
    [ "$only_asks" = no ] || exit 1
    command -v micromamba >/dev/null || fail "Postgres $version comes from conda-forge; install micromamba and try again"
    echo "setup: will install Postgres $version from conda-forge into target/postgres/$version"
    home="$root/postgres/$version"
    rm -rf "$home"
    micromamba create --quiet --yes --prefix "$home" --override-channels --channel conda-forge "postgresql==$version" ||
        fail "micromamba could not install Postgres $version; see above"
    echo "$root" >"$home/installed-in"
done
