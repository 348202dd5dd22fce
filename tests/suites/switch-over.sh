#!/usr/bin/env bash
# Switches $CLUSTER over if the dry run promises that every session goes on, and adds a line to the file $SWITCHOVERS. It prints nothing.
set -euo pipefail

[ -n "${SWITCHOVERS-}" ] || exit 0
plan=$(pgstead cluster switchover "$CLUSTER" --dry-run 2>&1) || exit 0
[[ $plan != *"These sessions would end"* ]] || exit 0
if pgstead cluster switchover "$CLUSTER" >/dev/null 2>&1; then echo >>"$SWITCHOVERS"; fi
