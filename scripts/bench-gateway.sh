#!/usr/bin/env bash
# Runs the program that is named first, with Debian's PgBouncer and HAProxy on its path.
# The packages are only unpacked, because installing them would start two servers. Postgres' user runs them, so they go into a
# directory that it can read.
set -euo pipefail

proxies=$(mktemp -d)
trap 'rm -rf "$proxies"' EXIT
chmod 755 "$proxies"
(
    cd "$proxies"
    if ! apt-get download -qq pgbouncer libc-ares2 libevent-2.1-7 haproxy liblua5.3-0 libopentracing-c-wrapper0 libopentracing1 2>/dev/null; then
        echo "bench-gateway: apt-get cannot fetch PgBouncer and HAProxy; run as root: apt-get update" >&2
        exit 1
    fi
    for package in *.deb; do dpkg-deb -x "$package" .; done
)
LD_LIBRARY_PATH=$proxies/usr/lib/$(uname -m)-linux-gnu
export LD_LIBRARY_PATH PATH=$proxies/usr/sbin:$PATH
pgbouncer --version | sed -n 1p
haproxy -v | sed -n 1p
"$@"
