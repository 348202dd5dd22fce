#!/usr/bin/env bash
# The health check: succeeds when the daemon answers and reaches a quorum.
set -euo pipefail

host=${PGSTEAD_HOST:-$HOSTNAME}
[[ $host != *:* ]] || host="[$host]"
jq -r .ca_pem /var/lib/pgstead/secrets/node.json |
    curl --silent --show-error --fail-with-body --max-time 3 --noproxy '*' --cacert /dev/stdin "https://$host:7480/readyz" || exit 1
