#!/usr/bin/env bash
# Runs `pgstead drill run ARGS` in a pipeline, with its output and exit status. Installs and builds only what is missing.
#
# Usage: ci/drill.sh ARGS     (from your own project's directory; docs/operate/drills-in-ci.md)
#   PGSTEAD_BIN        a built binary; without it, this checkout is built
#   PGSTEAD_CACHE      a directory that keeps that build for later runs
#   PGSTEAD_REPORT     the directory for the reports; default: drill-report
#   PGSTEAD_BASELINE   an earlier report; a regression from it fails the run
#   PGSTEAD_SUDO=true  run the drills with sudo; the build stays with this user
set -euo pipefail
checkout=$(realpath "$(dirname "$0")/..")
report=${PGSTEAD_REPORT:-drill-report}
baseline=${PGSTEAD_BASELINE-}

refuse() {
    echo "drill.sh: $*" >&2
    exit 2
}

if [ -n "$baseline" ]; then
    [ ! -d "$baseline" ] || baseline+=/drill.json
    [ -f "$baseline" ] || refuse "there is no baseline $baseline; expected the report of an earlier run"
    [ ! "$baseline" -ef "$report/drill.json" ] || refuse "this run would overwrite its baseline; choose another report directory"
fi
# A run that does not start must not leave the last run's verdict for the pipeline to publish.
rm -f -- "$report"/{drill.json,junit.xml,summary.md,report.html,comparison.txt}

if [ -z "${PGSTEAD_BIN-}" ] && [ -n "${PGSTEAD_CACHE-}" ]; then
    binary=$(realpath -m -- "$PGSTEAD_CACHE")/$("$checkout/ci/build-id.sh")/pgstead
    if [ ! -x "$binary" ]; then
        built=$("$checkout/scripts/binary.sh")
        install -D --strip "$built" "$binary.$$"
        mv "$binary.$$" "$binary"
    fi
else
    binary=$("$checkout/scripts/binary.sh")
fi

if [ "${PGSTEAD_SUDO-}" = true ] && [ "$EUID" -ne 0 ]; then
    # sudo replaces PATH, and the application's command needs it.
    exec sudo --non-interactive --preserve-env env "PATH=$PATH:/usr/sbin:/sbin" "PGSTEAD_BIN=$binary" "$0" "$@"
fi

if [ "$EUID" -ne 0 ]; then
    "$checkout/scripts/setup.sh" postgres >&2
else
    "$checkout/scripts/setup.sh" postgres faults >&2
fi

drill=("$binary" drill run --report "$report" "$@")
[ -n "$baseline" ] || exec "${drill[@]}"

# There is work left after the drill. A cancelled job must still reach the runner, which then takes its faults back.
"${drill[@]}" <&0 &
runner=$!
trap 'kill "$runner" || true; wait "$runner" || true; exit 130' INT TERM
wait "$runner"
trap - INT TERM

# The next step may run as another user.
umask 022
"$binary" drill compare "$baseline" "$report" | tee "$report/comparison.txt"
