#!/usr/bin/env bash
# Counts the instructions and the system calls that the gateway and HAProxy need for one select of one client. Unlike times, these counts
# hardly depend on the machine's load. It needs root, valgrind and strace. PGSTEAD_KEEP=1 keeps the profiles for callgrind_annotate.
#
# Usage: scripts/bench-gateway.sh scripts/count-gateway.sh PGSTEAD
set -euo pipefail
# shellcheck source=scripts/checks.bash
source "$(dirname "$0")/checks.bash"
SELECTS=5000
HOST=127.0.78.1
HAPROXY_PORT=25432
hash valgrind strace || fail "a program is missing; run: apt-get install valgrind strace"

scripts=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
chmod 755 "$work"
cp "${1:?expected the path of a pgstead binary}" "$work/pgstead"
cd "$work"
export TMPDIR=$work PATH=$work:$PATH PGSTEAD_CONFIG=$work/node.toml PGSTEAD_PROFILE=$work/node/secrets/admin.json

clean_up() {
    set +e
    {
        jobs -p | xargs -r kill -KILL
        env -u TMPDIR "$scripts/end-leftovers.sh" "$work"
        wait
    } 2>/dev/null
    if [ -n "${PGSTEAD_KEEP-}" ]; then echo "the profiles are in $work"; else rm -rf "$work"; fi
}
trap clean_up EXIT

# totals SELECTS PROXY...: prints the instructions and the system calls of a proxy's whole life.
# valgrind unmaps the vDSO, but the kernel still names it in its answer to prctl. Without that answer, rustix asks valgrind.
totals() {
    strace -D -f --seccomp-bpf -o /dev/null -e trace=prctl -e inject=prctl:error=EINVAL \
        valgrind --quiet --tool=callgrind --collect-systime=yes --callgrind-out-file="profile.%p" "${@:2}" >>proxies.log 2>&1 &
    local proxy=$!
    wait_for 30 "$2" pg_isready
    pgbench -n -S -t "$1" >/dev/null
    kill "$proxy"
    wait "$proxy" || true
    # Outside valgrind, a reading of the clock is no system call.
    callgrind_annotate --auto=no --show=Ir,sysCount --show-percs=no --threshold=100 "profile.$proxy" | tr -d , |
        awk '/PROGRAM TOTALS/ { instructions = $1; calls += $2 } /clock_gettime|gettimeofday/ { calls -= $2 } END { print instructions, calls }'
}

# A short run is subtracted, so that the start and the login do not count.
print_row() {
    { totals 100 "${@:2}" && totals $((SELECTS + 100)) "${@:2}"; } | awk -v name="$1" -v selects=$SELECTS '
        NR == 1 { instructions = $1; calls = $2 }
        NR == 2 { printf "| %s | %.0f | %.1f |\n", name, ($1 - instructions) / selects, ($2 - calls) / selects }'
}

printf 'name = "count"\nhost = "%s"\ndata_dir = "%s/node"\nrun_as = "postgres"\n' $HOST "$work" >node.toml
pgstead init >/dev/null
pgstead node run >node.log 2>&1 &
daemon=$!
wait_for 60 "the daemon" pgstead status
pgstead cluster create app --members 1 >/dev/null
set -a
# shellcheck source=/dev/null
source <(pgstead cluster connection app --format env --save saved)
set +a
members_port=$(pgstead cluster connection app --format env --save saved --endpoint direct | sed -n "s/^PGPORT=[\"']*\([0-9]*\).*/\1/p")
pgbench -i -q 2>/dev/null

# The daemon would replace a gateway that runs under valgrind.
kill -STOP "$daemon"
gateway=$(pgrep --full "^$work/pgstead gateway ")
mapfile -d '' command <"/proc/$gateway/cmdline"
kill "$gateway"
wait_for 20 "the gateway's end" flock --nonblock node/gateway/gateway.lock true

printf '\n| for one select | instructions | system calls |\n|---|--:|--:|\n'
print_row gateway "${command[@]}"
PGOPTIONS='-c pgstead.pool=transaction' print_row "gateway, pooled" "${command[@]}"

cat >haproxy.cfg <<END
global
  maxconn 100
  nbthread 1
listen postgres
  mode tcp
  bind $HOST:$HAPROXY_PORT
  server member $HOST:$members_port
END
PGPORT=$HAPROXY_PORT print_row HAProxy haproxy -db -f haproxy.cfg
