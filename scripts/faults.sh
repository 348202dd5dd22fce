#!/usr/bin/env bash
# Runs the tests with real faults in their long form: each course several times, faults that outlast every lease. Options go
# to cargo; ONLY chooses some of them by the beginning of their name, such as ONLY=network_partitions.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --workspace --bin pgstead --test nodes "$@"
# Not with cargo-nextest: it would end what takes its time. Here nothing may be left out for want of rights.
CI=true PGSTEAD_DRILL=1 exec cargo test --workspace --test nodes "$@" -- --test-threads 1 --nocapture "faults::${ONLY-}"
