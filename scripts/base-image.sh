#!/usr/bin/env bash
# Prints the name of a minimal Debian 12 image: BASE, or else one that debootstrap makes once, as root. That needs no registry.
set -euo pipefail

image=${BASE:-pgstead-base:bookworm}
if [ -z "${BASE-}" ] && ! docker image inspect "$image" >/dev/null 2>&1; then
    if [ "$EUID" -ne 0 ]; then
        echo "$0: debootstrap needs root; or name an image, such as BASE=debian:bookworm-slim" >&2
        exit 1
    fi
    echo "making $image with debootstrap" >&2
    root=$(mktemp -d /var/tmp/pgstead-base.XXXXXX)
    trap 'rm -rf --one-file-system "$root"' EXIT
    "$(dirname "$0")/debian-root.sh" bookworm "$root"
    tar -C "$root" -c . | docker import - "$image" >/dev/null
fi
echo "$image"
