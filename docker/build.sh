#!/usr/bin/env bash
# Builds the three images of compose.yaml without a registry, from PGSTEAD_BIN or from a build on this machine.
set -euo pipefail
here=$(dirname "$0")
project=${COMPOSE_PROJECT_NAME:-pgstead}

binary=$("$here/../scripts/binary.sh")
base=$("$here/../scripts/base-image.sh")
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
cp -r "$here/." "$context/docker"
chmod -R a+rX "$context/docker"
install --strip "$binary" "$context/pgstead"

build() { docker build --quiet --force-rm --network host --build-arg "BASE=$base" "$@" >/dev/null; }
build --tag "$project-node:local" --file "$context/docker/Dockerfile" --build-arg BINARY=pgstead "$context"
build --tag "$project-s3:local" --file "$context/docker/s3.Dockerfile" "$context/docker"
build --tag "$project-dns:local" --file "$context/docker/dns.Dockerfile" "$context/docker"
for image in node s3 dns; do docker images --format '{{.Repository}}:{{.Tag}} {{.Size}}' "$project-$image:local"; done
