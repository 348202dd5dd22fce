#!/usr/bin/env bash
# Runs clippy on every target of the workspace, and fails on any warning.
#
# Usage: scripts/lint-rust.sh [options for cargo]
#
# CI makes clippy the compiler of the workspace's crates. The build for the tests then reports the lints, and no crate is analysed twice.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ "${RUSTC_WORKSPACE_WRAPPER-}" != clippy-driver ]; then
    exec cargo clippy "$@" --workspace --all-targets -- -D warnings
fi

# Cargo repeats the warnings of a crate that is built already.
cargo build "$@" --workspace --bins --tests --examples --keep-going --color never 2>&1 |
    awk '{ print; fflush() } /^warning: .* generated [0-9]+ warning/ { warned = 1 } END { exit warned }' || {
    echo "lint: the build has warnings or errors, see above" >&2
    exit 1
}
