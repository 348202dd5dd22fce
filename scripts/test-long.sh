#!/usr/bin/env bash
# Runs the tests that are too long for CI, one part after the other. A part that fails does not stop the next one.
# PARTS names some of them, such as PARTS="drivers upgrade". The last line counts the parts.
set -euo pipefail
cd "$(dirname "$0")/.."

all="test-wide alerts ignored isolated microvm drivers switchovers upgrade try-package try-ansible try-readme try-reboot docker try-ci faults vm"
read -ra parts <<<"${PARTS:-$all}"
for part in "${parts[@]}"; do
    if [[ " $all " != *" $part "* ]]; then
        echo "test-long: there is no part $part; expected some of: $all" >&2
        exit 2
    fi
done

run() {
    case "$1" in
    alerts) scripts/test-alerts.sh ;;
    ignored) scripts/setup.sh build postgres test seaweedfs azurite pinned pinned-16 pinned-18 images vm && PATH=$PATH:$PWD/target/seaweedfs/bin scripts/test.sh long ;;
    isolated) scripts/setup.sh build postgres test pinned && scripts/test.sh isolated ;;
    microvm) scripts/setup.sh build postgres test faults vm && scripts/test.sh microvm ;;
    vm) make --no-print-directory vm BODIES=all ;;
    *) make --no-print-directory "$1" ;;
    esac
}

verdicts=()
failed=0
for part in "${parts[@]}"; do
    echo "test-long: $part"
    began_s=$SECONDS
    if run "$part"; then
        verdict=passed
    else
        verdict=FAILED
        failed=$((failed + 1))
    fi
    verdicts+=("$(printf '%-12s %s after %d s' "$part" "$verdict" $((SECONDS - began_s)))")
done
printf '%s\n' "${verdicts[@]}"
echo "$((${#parts[@]} - failed)) passed, $failed failed"
[ "$failed" -eq 0 ]
