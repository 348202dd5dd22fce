#!/usr/bin/env bash
# Puts Postgres 15 and 17 with pgvector, PostGIS, pg_cron and pgaudit under target/extensions, for the test of extensions. Nothing is
# installed. The servers are copies of this machine's and of scripts/newer-postgres.sh's, because other tests need those without
# extensions. The extensions are Debian's, except pgvector for 15, which only conda-forge has.
#
# Usage: scripts/extensions.sh [--have]     (--have only says whether they are there, by the exit status)
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
    echo "setup: $*" >&2
    exit 1
}
target=$(realpath -m target)
home="$target/extensions"
newer="$target/postgres-17"
keys=/usr/share/keyrings/debian-archive-keyring.gpg

# The libraries contain the path, so a folder that was moved must be made again.
if grep -qsxF "$home" "$home/installed-in"; then exit 0; fi
if [ "${1-}" = --have ]; then exit 1; fi
command -v micromamba >/dev/null || fail "pgvector for Postgres 15 comes from conda-forge; install micromamba and try again"
[ -x /usr/lib/postgresql/15/bin/postgres ] || fail "the extensions need Debian 12 with Postgres 15; run scripts/setup.sh postgres"
scripts/newer-postgres.sh

echo "setup: will fetch four extensions for Postgres 15 and 17 into target/extensions (about 60 MB; nothing is installed)"
work="$home.work"
rm -rf "$work" "$home"
mkdir -p "$work/lists/partial" "$work/cache/archives/partial" "$home"
trap 'rm -rf "$work"' EXIT

# Usage: unpack MAJOR SUITE SERVER_ROOT GEOS_PACKAGE EXTENSION...
unpack() {
    local major=$1 suite=$2 server=$3 geos=$4 root="$home/$1" part deb libraries extensions=("${@:5}")
    for part in lib share; do
        mkdir -p "$root/usr/$part/postgresql"
        cp -a "$server/usr/$part/postgresql/$major" "$root/usr/$part/postgresql/"
    done
    echo "deb [signed-by=$keys] http://deb.debian.org/debian $suite main" >"$work/sources.list"
    local apt=(-qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null -o "Dir::State::Lists=$work/lists"
        -o "Dir::Cache=$work/cache" -o Dir::State::Status=/dev/null -o APT::Sandbox::User=root -o Acquire::Languages=none
        -o Acquire::Retries=3 -o APT::Update::Error-Mode=any)
    apt-get "${apt[@]}" update || fail "apt-get could not fetch the lists of $suite; see its own words above"
    # The libraries of PostGIS without rasters and 3D, which would need ten times as much. The server has loaded those that are left out.
    mapfile -t libraries < <(apt-cache "${apt[@]}" depends --recurse --no-pre-depends --no-recommends --no-suggests --no-conflicts \
        --no-breaks --no-replaces --no-enhances "$geos" libproj25 libprotobuf-c1 libjson-c5 |
        grep -E '^lib' | grep -vE '^lib(c6|gcc|stdc|ssl)' | sort -u)
    mkdir "$work/$major"
    (cd "$work/$major" && apt-get "${apt[@]}" download "${extensions[@]/#/postgresql-$major-}" "${libraries[@]}") ||
        fail "apt-get could not fetch the extensions of Postgres $major; see its own words above"
    for deb in "$work/$major"/*.deb; do dpkg-deb -x "$deb" "$root"; done
    rm -rf "$root/usr/share/"{doc,man,locale} "$root/usr/lib/postgresql/$major/lib/"{bitcode,llvmjit.so}
    # An installation would make this link with update-alternatives.
    ln -s postgis-3.control "$root/usr/share/postgresql/$major/extension/postgis.control"
    "$loader" --library-path "$(dirname "$loader")" "$newer/usr/bin/patchelf" --force-rpath \
        --set-rpath "$(find "$root" -maxdepth 3 -type d -path '*/lib/*-linux-gnu*' | paste -s -d :)" \
        "$root/usr/lib/postgresql/$major/lib/postgis-3.so"
}

loader=$(find "$newer/usr/lib/"*-linux-gnu* -name 'ld-linux*.so.*' | head -n 1)
unpack 15 bookworm "" libgeos-c1v5 cron pgaudit postgis-3 postgis-3-scripts
unpack 17 trixie "$newer" libgeos-c1t64 cron pgaudit postgis-3 postgis-3-scripts pgvector

# This is the last version that conda-forge has built for 15.
micromamba create --quiet --yes --prefix "$work/vector" --override-channels --channel conda-forge --no-deps pgvector==0.5.1 ||
    fail "micromamba could not install pgvector; see above"
cp "$work/vector/lib/vector.so" "$home/15/usr/lib/postgresql/15/lib/"
cp "$work/vector/share/extension/"vector* "$home/15/usr/share/postgresql/15/extension/"
echo "$home" >"$home/installed-in"
