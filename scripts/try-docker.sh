#!/usr/bin/env bash
# Builds the images and tries docker/compose.yaml: names, drills, backups in S3, a graceful stop, and new containers with new addresses.
set -euo pipefail
PGSTEAD_BIN=$("$(dirname "$0")/binary.sh")
cd "$(dirname "$0")/.."
source scripts/checks.bash
# A project of its own: the end of this script deletes its volumes.
project=pgstead-try
export PGSTEAD_BIN COMPOSE_PROJECT_NAME=$project COMPOSE_FILE=docker/compose.yaml
# A subnet of its own too, so that the test can run beside the usual project.
export PGSTEAD_SUBNET=172.29.54
nodes=(db1 db2 db3)
out=target/try-docker

compose() { if docker compose version >/dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi >>"$out/compose.log" 2>&1; }
pgstead() { docker exec "$project-admin" pgstead "$@"; }
sql() { pgstead psql "$1" -- -qAtc "$2"; }
inspect() { docker inspect --format "$2" "$project-$1"; }
address() { inspect "$1" '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'; }
leader() { pgstead cluster show app --output json | jq -r '.members[] | select(.role == "leader") | .node.name'; }

healthy() {
    local service
    for service in "${nodes[@]}" admin; do same "$service" healthy "$(inspect "$service" '{{.State.Health.Status}}')"; done
    same "the cluster" healthy "$(pgstead cluster show app --output json | jq -r .health)"
}

# The saved string has verify-full. Each region has one node, so the name stands for the leader's host.
name_leads_to_leader() {
    local found
    found=$(docker exec "$project-admin" getent ahostsv4 app.pg.internal | awk '{print $1}' | sort -u)
    same "app.pg.internal" "$(address "$(leader)")" "$found"
    same "in recovery" f "$(docker exec "$project-admin" bash -c \
        'psql -XAtc "SELECT pg_is_in_recovery()" "$(cat /var/lib/pgstead-app/by-name/read_write.uri)"')"
}

check_stopped_cleanly() {
    local state
    same "exit status of $1" 0 "$(inspect "$1" '{{.State.ExitCode}}')"
    state=$(docker run --rm --network none --volumes-from "$project-$1:ro" "$project-node:local" bash -c \
        'find /var/lib/pgstead -name pg_control -execdir /usr/lib/postgresql/*/bin/pg_controldata .. \;' | grep 'cluster state')
    [[ $state == *"shut down"* ]] || fail "Postgres on $1 did not shut down cleanly: $state"
}

# Docker gives out the lowest free address. This container takes it, so that the next one cannot get its old address back.
occupy_address() {
    docker run --detach --no-healthcheck --label "$project-spacer" --network "${project}_default" \
        "$project-node:local" sleep infinity >/dev/null
}

remove_containers() {
    compose logs --no-color
    docker ps --all --quiet --filter "label=$project-spacer" | xargs -r docker rm --force --volumes >/dev/null
    compose down --timeout 0 "$@"
}

rm -rf "$out"
mkdir -p "$out"
step "build the images"
docker/build.sh
remove_containers --volumes
trap '[ $? -eq 0 ] || echo "the logs are in $out/compose.log" >&2; remove_containers --volumes' EXIT

step "start three nodes, the resolver and the store"
compose up --detach --no-build
wait_for 240 "a healthy cluster" healthy
same "the user" postgres "$(docker exec "$project-db1" id -un)"
sql app 'CREATE TABLE kept AS SELECT generate_series(1, 10000) AS id'
same "the DNS servers" "ap eu us" "$(pgstead dns show --output json | jq -r '[.servers[].region] | sort | join(" ")')"
wait_for 60 "the cluster's name" name_leads_to_leader

step "drills"
PGSTEAD_REPORT=$out docker/drill.sh "${patient[@]}" --cluster app --confirm app \
    postmaster-killed host-lost host-frozen zone-lost region-lost rolling-restart ten-switchovers
wait_for 120 "a healthy cluster" healthy

step "back up to S3, and try a restore"
pgstead backup create app
pgstead backup mark app before-stop
pgstead backup drill app

step "stop the leader's container, and start it with another address"
node=$(leader)
before=$(address "$node")
compose stop "$node"
check_stopped_cleanly "$node"
[[ $(docker logs "$project-$node" 2>&1) != *"without a handover"* && $(leader) != "$node" ]] || fail "$node did not hand over"
sql app 'INSERT INTO kept VALUES (10001)'
wait_for 60 "the name of the new leader" name_leads_to_leader
occupy_address
compose start "$node"
[ "$(address "$node")" != "$before" ] || fail "$node still has the address $before"
wait_for 120 "a healthy cluster" healthy

step "stop all containers, and create them again with other addresses"
old=$(for service in "${nodes[@]}" s3; do echo "$(address "$service") $service"; done | sort -V)
compose stop
for node in "${nodes[@]}"; do check_stopped_cleanly "$node"; done
remove_containers
compose up --no-start --no-build
while read -r before service; do
    compose start "$service"
    if [ "$(address "$service")" = "$before" ]; then
        compose kill "$service"
        occupy_address
        compose start "$service"
    fi
    echo "$service: $before -> $(address "$service")"
    [ "$(address "$service")" != "$before" ] || fail "$service has kept its address"
done <<<"$old"
compose start dns admin
wait_for 120 "a healthy cluster" healthy
wait_for 60 "the name with the new address" name_leads_to_leader
sql app 'INSERT INTO kept VALUES (10002)'
same "rows" 10002 "$(sql app 'SELECT count(*) FROM kept')"

step "restore from S3 what the old containers backed up"
wait_for 120 "the store" pgstead repository check s3
pgstead cluster restore app app-copy --named before-stop --timeout 3m
same "restored rows" 10000 "$(sql app-copy 'SELECT count(*) FROM kept')"
step "passed; the report is $out/report.html"
