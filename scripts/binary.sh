#!/usr/bin/env bash
# Prints the absolute path of the pgstead binary to use: PGSTEAD_BIN, or else this checkout, built as for a package.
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
PATH="$PATH:${CARGO_HOME:-$HOME/.cargo}/bin" cargo build --profile dist ${CI:+--locked} -p pgstead >&2
realpath -- "${CARGO_TARGET_DIR:-target}/dist/pgstead"
