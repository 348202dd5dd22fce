#!/usr/bin/env bash
# Passes on what a test runner prints (standard input) and puts a table of where the time went before its closing lines.
#
# Usage: runner 2>&1 | scripts/time-table.sh JUNIT [SECONDS STAGE]...
#   JUNIT     the report that cargo-nextest writes with the time of each test
#   SECONDS   how long something before the tests took, and what
set -euo pipefail

junit=$1
shift
begun=$SECONDS
shown=20    # Of the slowest tests.
held=()     # What may be the closing lines.

release() {
    [ ${#held[@]} -eq 0 ] || printf '%s\n' "${held[@]}"
    held=()
}

while IFS= read -r line || [ -n "$line" ]; do
    case "$line" in
    # cargo-nextest draws a line before its summary, and others before the output of a test.
    *────────────*) release && held=("$line") ;;
    *"Summary ["*) held+=("$line") ;;
    *)
        # After a summary come the names of tests that failed.
        if [[ ${held[*]-} == *"Summary ["* ]]; then
            held+=("$line")
        else
            release
            printf '%s\n' "$line"
        fi
        ;;
    esac
done
tests=$((SECONDS - begun))

row() { printf '%8.0f s  %s\n' "$1" "$2"; }
echo
echo "Where the time went:"
while [ $# -gt 1 ]; do
    row "$1" "$2"
    shift 2
done
row "$tests" "the tests"
if grep -qs "<testcase" "$junit"; then
    # One line per test: seconds, program, name.
    each=$(sed -n 's/.*<testcase name="\([^"]*\)" classname="\([^"]*\)".* time="\([0-9.]*\)".*/\3 \2 \1/p' "$junit")
    echo "By program, each test's time added up:"
    awk '{ sum[$2] += $1; count[$2]++ } END { for (name in sum) print sum[name], count[name], name }' <<<"$each" |
        sort -rn | head -n "$shown" | while read -r sum count name; do row "$sum" "$name ($count tests)"; done || true
    echo "The slowest tests:"
    sort -rn <<<"$each" | head -n "$shown" | while read -r took name; do row "$took" "$name"; done || true
fi
echo
release
