#!/usr/bin/env bash
# Makes a minimal root of a Debian release in an empty directory, as root. The mirror and local certificate authorities are this machine's.
#
# Usage: scripts/debian-root.sh SUITE DIRECTORY [PACKAGE,PACKAGE]
set -euo pipefail
suite=${1:?expected a release of Debian, such as trixie}
root=${2:?expected a directory}

# shellcheck disable=SC2016 # apt expands it.
mirror_of() { apt-get indextargets --format '$(REPO_URI)' "Label: $1" | sed -n 1p; }
mirror=$(mirror_of Debian)
security=$(mirror_of Debian-Security)

mkdir -p "$root/usr/local/share"
chmod 755 "$root"
[ ! -d /usr/local/share/ca-certificates ] || cp -rL /usr/local/share/ca-certificates "$root/usr/local/share/"
# In a mount namespace, so that a failure leaves nothing mounted.
PATH=$PATH:/usr/sbin unshare --mount debootstrap --force-check-gpg --variant=minbase --include="ca-certificates${3:+,$3}" \
    "$suite" "$root" ${mirror:+"$mirror"} | sed '/^I: /d' >&2
rm -rf "$root"/var/cache/apt/archives/*.deb "$root"/var/lib/apt/lists/* "$root"/usr/share/{locale,info}/*
# Current releases of Postgres and Rust come from there.
echo "deb ${security:-http://deb.debian.org/debian-security} $suite-security main" >>"$root/etc/apt/sources.list"
# As in Debian's own images: a package does not start its service.
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
