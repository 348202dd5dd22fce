#!/usr/bin/env bash
# Fails if a binary needs a newer glibc than 2.34, which Red Hat Enterprise Linux 9 has.
# The linker takes the newest form of each function. So on a system that is newer than Debian 12, this only says what the binary needs.
#
# Usage: scripts/check-glibc.sh BINARY [VERSION in place of 2.34]
set -euo pipefail
binary=${1:?expected the path of a binary}
allowed=GLIBC_${2:-2.34}

needs=$(LC_ALL=C readelf --version-info --wide "$binary" | sed -n '/^Version needs/,$s/.*Name: \(GLIBC_[^ ]*\).*/\1/p')
if [ -z "$needs" ]; then
    echo "glibc: $binary names no version of glibc; expected a dynamically linked program" >&2
    exit 1
fi
# A need without a number, such as GLIBC_ABI_DT_RELR, sorts last and is refused too.
newest=$(printf '%s\n' "$allowed" "$needs" | sort -V | tail -n 1)
if [ "$newest" != "$allowed" ] && [ -z "${2-}" ] && [[ $(getconf GNU_LIBC_VERSION) > "glibc 2.36" ]]; then
    echo "glibc: $binary needs $newest, so it does not start on older systems; a build on Debian 12 does" >&2
elif [ "$newest" != "$allowed" ]; then
    echo "glibc: $binary needs $newest, expected at most $allowed; 'objdump -T' names the function to avoid" >&2
    exit 1
fi
