#!/usr/bin/env bash
# Prints the cache key of a build: a hash of the sources, the processor and the C library. It needs no git: actions come without it.
set -euo pipefail
cd "$(dirname "$0")/.."

{
    uname -m
    getconf GNU_LIBC_VERSION
    find . \( -path ./target -o -name '.?*' \) -prune -o -type f -print0 | LC_ALL=C sort -z | xargs -0 sha256sum
} | sha256sum | cut -c 1-16
