#!/usr/bin/env bash
# Runs the test suites of three drivers and of Postgres, directly and through the gateway, and compares the results. It needs root.
#
# Usage: tests/suites/run.sh [options for cargo]      SUITE and MODE name some of those in compare.py
#
# The suites come from Debian's source packages, and stay in target/suites. The drivers have the versions that Debian 13 has.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() {
    echo "suites: $*" >&2
    exit 1
}
[ "$(id -u)" -eq 0 ] || fail "the suites run in a network namespace; run this as root"
for program in python3 apt-get ip; do
    command -v "$program" >/dev/null || fail "$program is not installed; Debian has it in python3 or iproute2"
done
scripts/setup.sh node

here=$PWD/target/suites
unpack() { # RELEASE PACKAGE
    local apt=(apt-get -qq -o "Dir::Etc::sourcelist=$here/apt/$1.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$here/apt/$1"
        -o "Dir::Cache=$here/apt" -o APT::Sandbox::User=root)
    mkdir -p "$here/apt/$1/partial" "$here/$2"
    echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $1 main" >"$here/apt/$1.list"
    (cd "$here/apt" && "${apt[@]}" update && "${apt[@]}" source --download-only "$2" >/dev/null)
    tar -xf "$here/apt/$2"_*.orig.tar.?z* -C "$here/$2" --strip-components=1 --no-same-owner
}

lengthen() { # FILE NAME OLD NEW
    sed -i "s/$2 = $3\$/$2 = $4/" "$here/$1"
    grep -q "$2 = $4\$" "$here/$1" || fail "$1 no longer has the time limit $2 = $3; adapt tests/suites/run.sh"
}

wanted=$(cat tests/suites/{requirements.txt,package.json,run.sh} | sha256sum)
if [ "$(cat "$here/installed" 2>/dev/null)" != "$wanted" ]; then
    echo "suites: fetching them into target/suites"
    rm -rf "$here"
    for package in asyncpg psycopg3 node-postgres; do unpack trixie "$package"; done
    unpack bookworm postgresql-15
    # The tests must import the built driver, and not its sources.
    rm -rf "$here/apt" "$here/asyncpg/asyncpg" "$here/psycopg3/psycopg"*
    # These limits would test the speed of a debug build: 5,000 statements in 5 s, and a login in 0.1 s.
    lengthen node-postgres/packages/pg/test/suite.js this.timeout 5000 60000
    lengthen asyncpg/tests/test_pool.py POOL_NOMINAL_TIMEOUT 0.1 60
    python3 -m venv "$here/python"
    "$here/python/bin/pip" install --quiet --disable-pip-version-check --requirement tests/suites/requirements.txt
    cp tests/suites/package.json "$here/"
    npm install --prefix "$here" --silent --no-audit --no-fund --no-package-lock
    echo "$wanted" >"$here/installed"
fi

scripts/setup.sh build postgres
[ -n "${PGSTEAD_BIN-}" ] || cargo build "$@" --workspace --bin pgstead --bin with-cluster --example features-of-tests

# Some tests name hosts that do not exist. In the namespace, only loopback is reachable.
# A test of asyncpg expects an error before it has sent 4 MB, and the driver reads only when a write would block.
# With Linux's send buffer of up to 4 MB, that test fails by chance, also on a direct connection.
# A small buffer needs small packets: with loopback's 64 kB, each one would wait for a delayed ACK.
export PGSTEAD_TEST_ROTATE_BACKENDS=1 PGSTEAD_TEST_MAJOR=15
exec unshare --net sh -c 'ip link set lo mtu 1500 up && echo 4096 16384 65536 >/proc/sys/net/ipv4/tcp_wmem && exec "$@"' sh \
    target/debug/with-cluster "$here/python/bin/python" -B -u "$PWD/tests/suites/compare.py" "$here"
