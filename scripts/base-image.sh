#!/usr/bin/env bash
# Prints the name of a minimal Debian 12 image: BASE, or else one that debootstrap makes once, as root. That needs no registry.
# The mirror and local certificate authorities are this machine's.
set -euo pipefail

# shellcheck disable=SC2016 # apt expands it.
mirror_of() { apt-get indextargets --format '$(REPO_URI)' "Label: $1" | sed -n 1p; }

image=${BASE:-pgstead-base:bookworm}
if [ -z "${BASE-}" ] && ! docker image inspect "$image" >/dev/null 2>&1; then
    if [ "$EUID" -ne 0 ]; then
        echo "$0: debootstrap needs root; or name an image, such as BASE=debian:bookworm-slim" >&2
        exit 1
    fi
    mirror=$(mirror_of Debian)
    security=$(mirror_of Debian-Security)
    echo "making $image with debootstrap" >&2
    root=$(mktemp -d /var/tmp/pgstead-base.XXXXXX)
    trap 'rm -rf --one-file-system "$root"' EXIT
    chmod 755 "$root"
    mkdir -p "$root/usr/local/share"
    [ ! -d /usr/local/share/ca-certificates ] || cp -rL /usr/local/share/ca-certificates "$root/usr/local/share/"
    # In a mount namespace, so that a failure leaves nothing mounted.
    PATH=$PATH:/usr/sbin unshare --mount debootstrap --force-check-gpg --variant=minbase --include=ca-certificates \
        bookworm "$root" ${mirror:+"$mirror"} | sed '/^I: /d' >&2
    rm -rf "$root"/var/cache/apt/archives/*.deb "$root"/var/lib/apt/lists/* "$root"/usr/share/{locale,info}/*
    # Current releases of Postgres and Rust come from there.
    echo "deb ${security:-http://deb.debian.org/debian-security} bookworm-security main" >>"$root/etc/apt/sources.list"
    # As in Debian's own images: a package does not start its service.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
    tar -C "$root" -c . | docker import - "$image" >/dev/null
fi
echo "$image"
