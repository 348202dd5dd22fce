#!/usr/bin/env bash
# Runs `pgstead drill run ARGS` on the containers of compose.yaml. The reports go to PGSTEAD_REPORT, by default drill-report.
#
# Usage: docker/drill.sh host-lost --cluster app --confirm app
# The runner is a container, because only containers resolve the nodes' names. It gets this machine's docker command and socket.
set -euo pipefail
project=${COMPOSE_PROJECT_NAME:-pgstead}
report=${PGSTEAD_REPORT:-drill-report}

socket=${DOCKER_HOST:-$(docker context inspect --format '{{.Endpoints.docker.Host}}')}
socket=${socket#unix://}
if [ ! -S "$socket" ]; then
    echo "$0: the Docker engine is at $socket, expected a socket on this machine" >&2
    exit 2
fi

# A run that does not start must not leave the last run's verdict.
rm -f -- "$report"/{drill.json,junit.xml,summary.md,report.html}

runner=$(docker create --network "${project}_default" --no-healthcheck --group-add "$(stat -Lc %g "$socket")" \
    --volume "$socket:/var/run/docker.sock" --volume "$(realpath "$(command -v docker)"):/usr/local/bin/docker:ro" \
    --volume "${project}_admin:/var/lib/pgstead-admin" --volume "$PWD:/drills:ro" --workdir /drills \
    "$project-node:local" pgstead drill run --via "docker exec -i $project-{node} pgstead" --report /tmp/report "$@")
trap 'docker rm --force --volumes "$runner" >/dev/null' EXIT

status=0
docker start --attach "$runner" || status=$?
# Only a run with a verdict has reports.
if [ "$status" -le 1 ] || [ "$status" -eq 130 ]; then
    mkdir -p -- "$report"
    docker cp "$runner:/tmp/report/." "$(realpath -- "$report")"
fi
exit "$status"
