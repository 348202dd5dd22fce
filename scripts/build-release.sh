#!/usr/bin/env bash
# `cargo build --release`, with the flags of the program that is packaged and measured. Cargo has no stable way to give flags to one
# profile. docs/decisions/0124-compiled-for-size.md has the reasons.
#
# Usage: scripts/build-release.sh [options for cargo]
set -euo pipefail
cd "$(dirname "$0")/.."

# With "full", rustc calls each function of another crate through a table, which every process relocates into its own memory. With
# `-z now`, the remaining tables are read-only all the same.
flags="-Crelro-level=partial -Clink-arg=-Wl,-z,now"
# Generic code yields many equal functions. rustup's linker for this target folds them, and GNU ld cannot.
host=$(rustc --print host-tuple)
if [ "$host" = x86_64-unknown-linux-gnu ] && [ -e "$(rustc --print sysroot)/lib/rustlib/$host/bin/gcc-ld/ld.lld" ] &&
    [[ $(rustc --version) != *"built from a source tarball"* ]]; then
    flags+=" -Clink-arg=-Wl,--icf=all"
fi
RUSTFLAGS="$flags${RUSTFLAGS:+ $RUSTFLAGS}" exec cargo build --release "$@"
