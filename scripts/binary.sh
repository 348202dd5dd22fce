#!/usr/bin/env bash
# Prints the absolute path of the pgstead binary to use: PGSTEAD_BIN, or else this checkout, built as for a package.
#
# Usage: scripts/binary.sh [ARCH]     (arm64 builds for that processor on an amd64 machine)
set -euo pipefail

if [ -n "${PGSTEAD_BIN-}" ]; then
    if [ ! -f "$PGSTEAD_BIN" ] || [ ! -x "$PGSTEAD_BIN" ]; then
        echo "PGSTEAD_BIN is $PGSTEAD_BIN, expected the path of an executable file" >&2
        exit 2
    fi
    exec realpath -- "$PGSTEAD_BIN"
fi

cd "$(dirname "$0")/.."
scripts/setup.sh build >&2
target=
if [ "${1-}" = arm64 ] && [ "$(uname -m)" != aarch64 ]; then
    scripts/setup.sh arm64 >&2
    target=aarch64-unknown-linux-gnu
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=${CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER:-aarch64-linux-gnu-gcc}
fi
cargo_home=${CARGO_HOME:-$HOME/.cargo}
export PATH=$PATH:$cargo_home/bin
# CI compiles through clippy. A package that is tested must be the one that `make release` builds.
unset RUSTC_WORKSPACE_WRAPPER

# Panic messages hold the paths of source files. With these names in their place, the binary is the same wherever it is built.
# Cargo gives the workspace's own files by relative paths.
read -ra flags <<<"${RUSTFLAGS-}"
flags+=(
    "--remap-path-prefix=$(realpath --canonicalize-missing --no-symlinks "${CARGO_TARGET_DIR:-target}")=target"
    # A machine with the component rust-src would name its own copy of the standard library.
    "--remap-path-prefix=$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rustc -vV | sed -n 's/^commit-hash: //p')"
    "--remap-path-prefix=$cargo_home/registry/src=/cargo"
)
# Unlike RUSTFLAGS, this variable allows spaces in a path.
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") cargo build --profile dist ${CI:+--locked} ${target:+--target "$target"} -p pgstead >&2
realpath -- "${CARGO_TARGET_DIR:-target}/$target/dist/pgstead"
