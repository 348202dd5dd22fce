#!/usr/bin/env bash
# Runs one tier of the workspace's tests. Nothing is printed after the runner's own closing line.
#
# Usage: scripts/test.sh quick|slow|wide|long|isolated|microvm [options for cargo]
#   quick  every test that the other tiers do not take
#   slow   tests whose path contains one of slow_names below, and no line of tests/wide.txt; with PART=2/4, only the second virtual machine
#   wide   tests whose path contains a line of tests/wide.txt; with PART=2/4, every fourth line from the second on
#   long   tests in a module called long; they are marked as ignored, so that a plain `cargo test` leaves them out
#   isolated  the tests of guards, leases, kill points and the drill library again, with every member in a container; as root
#   microvm   those of leases, kill points and the drill library, with every member in a microVM; as root
#
# cargo-nextest is used where it is installed: it runs the tests of all crates side by side. It is never installed for
# this, since building it takes longer than it saves once. It knows no documentation tests, so those come first.
set -euo pipefail
cd "$(dirname "$0")/.."

# A killed Postgres leaves its shared memory behind. As root, the run gets a /dev/shm and System V memory of its own, which end with it.
if [ -z "${PGSTEAD_KEEP-}${PGSTEAD_HAS_OWN_MEMORY-}" ] && unshare --mount --ipc mount -t tmpfs tmpfs /dev/shm 2>/dev/null; then
    export PGSTEAD_HAS_OWN_MEMORY=1
    exec unshare --mount --ipc --propagation slave sh -c 'mount -t tmpfs tmpfs /dev/shm && exec scripts/test.sh "$@"' sh "$@"
fi

slow_names=(slow:: drills::library:: newer_postgres)
mapfile -t wide_names < <(grep -v -e '^#' -e '^$' tests/wide.txt)
# Each of these boots a virtual machine, and takes minutes.
machine_names=(a_cluster_on_lvm_outlives every_promise_of_a_volume_driver_is_kept_on_real_lvm pools_and_volumes_on_real_lvm)
if ! [[ ${PART:-1/1} =~ ^([1-9][0-9]?)/([1-9][0-9]?)$ ]] || ((BASH_REMATCH[1] > BASH_REMATCH[2])); then
    echo "test: PART is \"$PART\"; expected a part and the number of parts, such as 2/4" >&2
    exit 2
fi
part=${BASH_REMATCH[1]}
parts=${BASH_REMATCH[2]}
tier=${1-}
chosen=()
threads=$((2 * $(nproc)))
case "$tier" in
quick) for name in "${slow_names[@]}" "${wide_names[@]}"; do chosen+=(--skip "$name"); done ;;
slow)
    chosen=("${slow_names[@]}")
    for name in "${wide_names[@]}"; do chosen+=(--skip "$name"); done
    for line in "${!machine_names[@]}"; do
        ((line % parts == (part - 1) % ${#machine_names[@]})) || chosen+=(--skip "${machine_names[line]}")
    done
    ;;
wide)
    for ((line = part - 1; line < ${#wide_names[@]}; line += parts)); do chosen+=("${wide_names[line]}"); done
    ;;
long) chosen=(--ignored long::) ;;
isolated)
    chosen=(guard:: lease:: leases:: kill_points:: drills::library:: --skip data_of_releases::)
    export PGSTEAD_TEST_RUNTIME=container
    ;;
microvm)
    # A microVM can neither import nor upgrade.
    chosen=(leases:: kill_points:: drills::library:: --skip data_of_releases:: --skip library::import --skip library::major_upgrade)
    export PGSTEAD_TEST_RUNTIME=vm
    threads=1
    ;;
*)
    echo "test: there is no tier \"$tier\"; expected quick, slow, wide, long, isolated or microvm" >&2
    exit 2
    ;;
esac
shift

# The tests of real nodes run this very binary; no test target depends on it by itself. All in one build: the tests want more
# features of some libraries, and apart, whatever uses those would be built twice.
cargo build --workspace --bin pgstead --tests "$@"
build=$SECONDS

# The tests get temporary directories of their own, with short names for the sake of socket paths. They are removed in the end.
# A file that a test has left there is named, and fails the quick tier.
own=()
make_own() {
    own+=("$(mktemp -d "$1/pgtXXXX")")
    chmod 1777 "${own[-1]}"
}
remove_own() {
    local status=$? left
    [ -z "${PGSTEAD_KEEP-}" ] || exit "$status"
    left=$(find "${own[@]}" -mindepth 1 -maxdepth 3)
    rm -rf --one-file-system "${own[@]}"
    if [ -n "$left" ] && [ "$status" -eq 0 ]; then
        printf 'test: the tests passed, but did not remove these files; PGSTEAD_KEEP=1 keeps them:\n%s\n' "$left" >&2
        [ "$tier" != quick ] || exit 1
    fi
}
make_own /tmp
trap remove_own EXIT
export TMPDIR=${own[-1]}

# A Postgres waits for its disk more than for anything else, and these kill processes, whose writes the kernel keeps wherever
# they went. Where power cuts are tested, a virtual machine has the disks.
if [ -w /dev/shm ] && [ "$(df --output=avail -k /dev/shm | tail -n 1)" -gt $((8 << 20)) ] &&
    [ "$(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo)" -gt $((12 << 20)) ]; then
    make_own /dev/shm
    export PGSTEAD_NODES_IN=${own[-1]}
fi

# With the time of each test; on a terminal each is named when it has passed.
table() { scripts/time-table.sh "$junit" "$build" "the build" "$@"; }
junit=target/nextest/default/junit.xml
rm -f "$junit"

if ! cargo nextest --version >/dev/null 2>&1; then
    cargo test --workspace --no-fail-fast "$@" -- "${chosen[@]}" 2>&1 | table
    exit
fi

docs=0
# Looking for examples costs rustdoc seconds for each crate, so it runs only if a comment has a code block that is not marked as text.
has_examples() {
    find . -name target -prune -o -name '*.rs' -exec awk '/^ *\/\/[\/!] *```/ { if (!open && $0 !~ /```text$/) print FILENAME; open = !open }' {} + |
        grep . >/dev/null
}
[ "$tier" != quick ] || ! has_examples || cargo test --workspace --doc --quiet "$@" || docs=$?
[ "$docs" -eq 0 ] || echo "test: documentation tests failed, see above; going on with the others" >&2
shown=fail
[ ! -t 1 ] || shown=pass
# Tests with real nodes wait more than they compute.
cargo nextest run --workspace --tests --no-fail-fast --test-threads "$threads" --status-level "$shown" "$@" -- "${chosen[@]}" 2>&1 |
    table $((SECONDS - build)) "documentation tests" || exit
exit "$docs"
