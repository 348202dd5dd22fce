#!/usr/bin/env bash
# Runs one tier of the workspace's tests with cargo-nextest. Nothing is printed after the runner's own closing line.
#
# Usage: scripts/test.sh [--list] TIER [FILTER]
#   TIER    a profile of .config/nextest.toml, which says what belongs to it:
#           quick, postgres, wide, slow or long; isolated and microvm repeat some tests with every member in a container or a microVM
#   FILTER  a part of the names of some tests, or a filterset of cargo-nextest, such as 'test(backups::) - test(s3)'
#   --list  prints the tests as JSON instead
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH=$PWD/target/runner/bin:$PATH:$PWD/target/seaweedfs/bin

# A killed Postgres leaves its shared memory behind. As root, the run gets a /dev/shm and System V memory of its own, which end with it.
if [ -z "${PGSTEAD_KEEP-}${PGSTEAD_HAS_OWN_MEMORY-}" ] && unshare --mount --ipc mount -t tmpfs tmpfs /dev/shm 2>/dev/null; then
    export PGSTEAD_HAS_OWN_MEMORY=1
    exec unshare --mount --ipc --propagation slave sh -c 'mount -t tmpfs tmpfs /dev/shm && exec scripts/test.sh "$@"' sh "$@"
fi

lists=no
[ "${1-}" != --list ] || { lists=yes && shift; }
tier=${1-}
cargo_options=(--workspace ${CI:+--locked})
filter=${2-}
[[ ! $filter =~ ^[[:alnum:]_:]+$ ]] || filter="test($filter)"
if [[ $tier = quick || $tier = wide ]]; then
    # The real deployments are an ordinary site, on the newest Postgres that this machine has and that pgstead knows.
    # The pinned builds before 17 have no ICU.
    known=$(sed -n 's/^pub const NEWEST: u16 = \(.*\);$/\1/p' manager/types/src/majors.rs)
    newest=$(printf '%s\n' /usr/lib/postgresql/*/bin/postgres target/postgres/1[7-9]*/bin/postgres |
        sed -n 's|.*/\([0-9][0-9]\)[.0-9]*/bin/postgres$|\1|p' | sort -n | while read -r major; do ((major > known)) || echo "$major"; done | tail -n 1)
    export PGSTEAD_TEST_SITE=${PGSTEAD_TEST_SITE:-ordinary} PGSTEAD_TEST_MAJOR=${PGSTEAD_TEST_MAJOR:-$newest}
    echo "test: the testbeds run Postgres $PGSTEAD_TEST_MAJOR" >&2
fi
if [ "$tier" = quick ] && [ ! -x /usr/lib/postgresql/15/bin/postgres ]; then
    echo "test: the data of earlier releases is NOT opened, because that needs Debian's Postgres 15" >&2
    filter="(${filter:-all()}) - test(data_of_releases::quick::)"
fi
chosen=(--profile "$tier" ${filter:+--filterset "$filter"})
# Tests with real processes wait more than they compute.
threads=$((2 * $(nproc)))
# The unit tests of the daemon take as long to build as the daemon, so a tier that has only real nodes leaves them out.
targets=(--tests)
case "$tier" in
quick | postgres | slow) ;;
wide) targets=(--test nodes) ;;
long) chosen+=(--run-ignored only) ;;
isolated) export PGSTEAD_TEST_RUNTIME=container ;;
microvm)
    export PGSTEAD_TEST_RUNTIME=vm
    threads=1
    ;;
*)
    echo "test: there is no tier \"$tier\"; expected quick, postgres, wide, slow, long, isolated or microvm" >&2
    exit 2
    ;;
esac
if ! cargo nextest --version >/dev/null 2>&1; then
    echo "test: cargo-nextest is missing; run scripts/setup.sh runner" >&2
    exit 2
fi

# The tests of real nodes run this very binary; no test target depends on it by itself. All in one build: the tests want more
# features of some libraries, and apart, whatever uses those would be built twice.
cargo build "${cargo_options[@]}" --bin pgstead "${targets[@]}"
build=$SECONDS
[ "$lists" = no ] || exec cargo nextest list "${cargo_options[@]}" "${targets[@]}" "${chosen[@]}" --message-format json

# The tests get temporary directories of their own, with short names for the sake of socket paths. They are removed in the end.
# A file that a test has left there is named, and fails the tiers quick and postgres.
own=()
make_own() {
    own+=("$(mktemp -d "$1/pgtXXXX")")
    chmod 1777 "${own[-1]}"
}
# shellcheck disable=SC2317 # The trap calls it.
remove_own() {
    local status=$? left
    env -u TMPDIR scripts/end-leftovers.sh "${own[@]}"
    [ -z "${PGSTEAD_KEEP-}" ] || exit "$status"
    left=$(find "${own[@]}" -mindepth 1 -maxdepth 3)
    rm -rf --one-file-system "${own[@]}"
    if [ -n "$left" ] && [ "$status" -eq 0 ]; then
        printf 'test: the tests passed, but did not remove these files; PGSTEAD_KEEP=1 keeps them:\n%s\n' "$left" >&2
        [[ $tier != quick && $tier != postgres ]] || exit 1
    fi
}
make_own /tmp
trap remove_own EXIT
trap 'exit 130' INT
export TMPDIR=${own[-1]}

# A Postgres waits for its disk more than for anything else, and these kill processes, whose writes the kernel keeps wherever
# they went. Where power cuts are tested, a virtual machine has the disks.
if [ -w /dev/shm ] && [ "$(df --output=avail -k /dev/shm | tail -n 1)" -gt $((8 << 20)) ] &&
    [ "$(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo)" -gt $((12 << 20)) ]; then
    make_own /dev/shm
    export PGSTEAD_NODES_IN=${own[-1]}
fi

docs=0
# The runner knows no documentation tests.
# Looking for examples costs rustdoc seconds for each crate, so it runs only if a comment has a code block that is not marked as text.
has_examples() {
    find . -name target -prune -o -name '*.rs' -exec awk '/^ *\/\/[\/!] *```/ { if (!open && $0 !~ /```text$/) print FILENAME; open = !open }' {} + |
        grep . >/dev/null
}
[ "$tier" != quick ] || ! has_examples || cargo test "${cargo_options[@]}" --doc --quiet || docs=$?
[ "$docs" -eq 0 ] || echo "test: documentation tests failed, see above; going on with the others" >&2

junit=target/nextest/$tier/junit.xml
rm -f "$junit"
# On a terminal, each test is named when it has passed.
shown=fail
status=0
[ ! -t 1 ] || shown=pass
cargo nextest run "${cargo_options[@]}" "${targets[@]}" "${chosen[@]}" --test-threads "$threads" --status-level "$shown" 2>&1 |
    scripts/time-table.sh "$junit" "$build" "the build" $((SECONDS - build)) "documentation tests" || status=$?
# The runner's status if it has found nothing to run.
if [ "$status" -eq 4 ]; then
    echo "test: no test of the tier $tier matches $filter; ARCHITECTURE.md says which tier has which tests" >&2
fi
exit $((status ? status : docs))
