#!/usr/bin/env bash
# Upgrades a deployment of an earlier commit to this build, host by host, while clients write. The earlier commit is built once, under
# target/earlier.
set -euo pipefail
cd "$(dirname "$0")/.."
from=$(git rev-parse --verify --quiet "${FROM:?expected FROM=commit}^{commit}") || {
    echo "upgrade: there is no commit $FROM here; fetch it, or name another one: make upgrade FROM=commit" >&2
    exit 1
}
earlier=target/earlier/$from
if [ ! -x "$earlier/pgstead" ]; then
    echo "upgrade: building $from; this takes some minutes, once"
    rm -rf target/earlier/source
    mkdir -p "$earlier"
    git worktree prune
    git worktree add --quiet --detach target/earlier/source "$from"
    trap 'git worktree remove --force target/earlier/source' EXIT
    (cd target/earlier/source && CARGO_TARGET_DIR=../build cargo build --quiet --locked -p pgstead)
    cp target/earlier/build/debug/pgstead "$earlier/pgstead"
fi
cargo build --quiet "$@" --workspace --bin pgstead --bin upgrade --example features-of-tests
target/debug/upgrade "$earlier/pgstead"
