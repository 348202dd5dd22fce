#!/usr/bin/env bash
# Runs a command with a Docker engine: the one that is running, or else a private one that ends with the command.
#
# Usage: scripts/with-docker.sh COMMAND...
# The private engine needs root and keeps its images in target/docker-engine. It does not change this machine's firewall, so only
# containers with `--network host` reach other machines.
set -euo pipefail
# shellcheck source=scripts/checks.bash
source "$(dirname "$0")/checks.bash"

if docker info >/dev/null 2>&1; then exec "$@"; fi
[ -z "${DOCKER_HOST-}" ] || fail "the engine that DOCKER_HOST names does not answer"
[ "$EUID" -eq 0 ] || fail "no Docker engine answers this user; start one, or run this as root"

home=$(realpath -m "$(dirname "$0")/../target/docker-engine")
mkdir -p "$home"
exec {lock}>"$home/lock"
flock --nonblock "$lock" || fail "another command uses the engine in $home; wait for it to end"
# Not under target/: the path of a socket must be short.
run=$(mktemp -d /run/pgstead-docker.XXXXXX)
echo '{}' >"$run/daemon.json"
export DOCKER_HOST=unix://$run/socket PATH=$PATH:/usr/sbin:/sbin

# In a session of its own: after Ctrl-C the command needs the engine to remove its containers.
setsid dockerd --config-file "$run/daemon.json" --host "$DOCKER_HOST" --data-root "$home/data" --exec-root "$run" \
    --pidfile "$run/pid" --bridge none --iptables=false --ip-forward=false >"$home/log" 2>&1 {lock}>&- &
engine=$!
stop_engine() {
    kill "$engine" || true
    wait "$engine" || true
    umount "$run/netns/default" 2>/dev/null || true
    rm -rf "$run"
}
trap stop_engine EXIT

wait_for 60 "the Docker engine (see $home/log)" docker info
"$@" {lock}>&-
