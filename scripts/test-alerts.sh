#!/usr/bin/env bash
# Checks the alert rules with Prometheus' own promtool. Without one in the path, Debian's is unpacked into target/promtool.
set -euo pipefail
cd "$(dirname "$0")/.."

home=$PWD/target/promtool
export PATH=$PATH:$home/usr/bin
if ! command -v promtool >/dev/null; then
    # Installing the package would start a server. Debian 13 has the program in a package of its own.
    package=prometheus
    ! apt-cache show promtool >/dev/null 2>&1 || package=promtool
    echo "setup: will unpack Debian's $package into target/promtool; nothing is installed"
    mkdir -p "$home"
    (cd "$home" && apt-get -qq -o APT::Sandbox::User=root download "$package" && dpkg-deb -x ./*.deb . && rm ./*.deb)
fi
promtool check rules packaging/prometheus/pgstead.rules.yml
promtool test rules packaging/prometheus/pgstead.rules.test.yml
