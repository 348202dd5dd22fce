#!/usr/bin/env bash
# Keeps the daemon running, as the systemd unit does on a host. On SIGTERM it hands leaders over and shuts Postgres down.
set -euo pipefail
here=$(dirname "$0")
export PGSTEAD_NAME=${PGSTEAD_NAME:-$HOSTNAME} PGSTEAD_HOST=${PGSTEAD_HOST:-$HOSTNAME}

# A fast shutdown of every member. Postmasters are found among the processes: a pid file may be from an earlier container.
stop_postgres() {
    local process pid
    for process in /proc/[0-9]*; do
        read -r pid 2>/dev/null <"$process/cwd/postmaster.pid" || continue
        if [ "$process" = "/proc/$pid" ] && kill -INT "$pid"; then
            tail --pid="$pid" --sleep-interval=0.1 -f /dev/null &
        fi
    done
    wait
}

stop() {
    trap : TERM INT
    pgstead node shutdown --timeout 25s || echo "container: stopping without a handover" >&2
    # The daemon now stops Postgres too, unless it was not running to hear of the shutdown.
    for daemon in $(jobs -p); do kill "$daemon" || true; done
    wait
    stop_postgres
    exit 0
}

"$here/enrol.sh"
unset PGSTEAD_JOIN_TOKEN
trap stop TERM INT
while true; do
    pgstead node run &
    status=0
    wait $! || status=$?
    # The node was removed from the deployment.
    [ "$status" -ne 78 ] || exit 78
    echo "container: the daemon ended with status $status; it starts again in a second" >&2
    sleep 1
done
