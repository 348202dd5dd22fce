#!/usr/bin/env bash
# The health check: succeeds when the daemon answers and reaches a quorum, or when an edge can serve clients.
set -euo pipefail

host=${PGSTEAD_HOST:-$HOSTNAME}
[[ $host != *:* ]] || host="[$host]"
if [ -e /var/lib/pgstead/secrets/edge.json ]; then
    # An edge signs its own certificate.
    curl --silent --show-error --fail-with-body --max-time 3 --noproxy '*' --insecure "https://$host:7480/readyz" || exit 1
    exit 0
fi
jq -r .ca_pem /var/lib/pgstead/secrets/node.json |
    curl --silent --show-error --fail-with-body --max-time 3 --noproxy '*' --cacert /dev/stdin "https://$host:7480/readyz" || exit 1
