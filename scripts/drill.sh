#!/usr/bin/env bash
# Runs the library of drills with a release build, and prints each write gap. Options go to cargo. The reports go to target/drill.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --release -p pgstead "$@"
PGSTEAD_BIN=target/release/pgstead PGSTEAD_REPORT=target/drill exec ci/drill.sh --all
