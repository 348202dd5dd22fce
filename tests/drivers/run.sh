#!/usr/bin/env bash
# Tries what `pgstead cluster connection --format` prints on the real drivers, against three real nodes. The last line counts.
#
# The drivers come from their registries, in the versions that are named here, and stay in target/drivers. TRY names another script
# to run with them.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() {
    echo "drivers: $*" >&2
    exit 1
}
for program in python3 java javac openssl dpkg-deb apt-get; do
    command -v "$program" >/dev/null || fail "$program is not installed; Debian has it in python3 or default-jdk-headless"
done

scripts/setup.sh build postgres node
cargo build "$@" --workspace --bin pgstead --bin with-cluster --example features-of-tests

here=$PWD/target/drivers
wanted=$(cat tests/drivers/requirements.txt tests/drivers/package.json tests/drivers/run.sh | sha256sum)
if [ "$(cat "$here/installed" 2>/dev/null)" != "$wanted" ]; then
    echo "drivers: fetching them into target/drivers"
    rm -rf "$here"
    mkdir -p "$here/node" "$here/packages"
    python3 -m venv "$here/python"
    "$here/python/bin/pip" install --quiet --disable-pip-version-check --requirement tests/drivers/requirements.txt
    cp tests/drivers/package.json "$here/node/"
    npm install --prefix "$here/node" --silent --no-audit --no-fund --no-package-lock
    # Unpacked and not installed: a package would start a pgbouncer of its own.
    (
        cd "$here/packages"
        apt-get download -qq pgbouncer libc-ares2 libevent-2.1-7 libpostgresql-jdbc-java libhikaricp-java libslf4j-java 2>/dev/null ||
            fail "apt-get has no lists of packages; run as root: apt-get update"
        for package in *.deb; do dpkg-deb -x "$package" .; done
        rm ./*.deb
    )
    echo "$wanted" >"$here/installed"
fi
exec target/debug/with-cluster "${TRY:-tests/drivers/try.sh}" "$here"
