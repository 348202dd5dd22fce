#!/usr/bin/env bash
# Runs the S3 store of compose.yaml. The first start creates a random access key.
set -euo pipefail
umask 077

key=/var/lib/s3-key/secret
[ -s "$key" ] || od -An -N16 -tx1 /dev/urandom | tr -d ' ' >"$key"

# Only S3 listens on the network. The other parts ask for no key.
AWS_ACCESS_KEY_ID=pgstead AWS_SECRET_ACCESS_KEY=$(<"$key") exec weed server -dir=/var/lib/s3 -ip=127.0.0.1 \
    -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=1000 -volume.preStopSeconds=0 \
    -s3 -s3.ip.bind=0.0.0.0 -s3.iam=false -s3.port.iceberg=0
