#!/usr/bin/env bash
# Switches over every cluster whose leader is on this node. Fails if a leader remains.
set -euo pipefail

leaders() {
    timeout 3 pgstead member list --output json |
        jq -r '.[] | select(.node.name == env.PGSTEAD_NAME and .role == "leader") | .cluster.name'
}

clusters=$(leaders)
[ -n "$clusters" ] || exit 0
stop_waiting() { for job in $(jobs -pr); do kill "$job"; done; }
trap stop_waiting EXIT
for cluster in $clusters; do
    # Long transactions end with the container anyway.
    pgstead cluster switchover "$cluster" --overrule --timeout 20s &
done
# When all nodes stop at once, the quorum goes. Postgres must then shut down before its lease ends, or its guard stops it uncleanly.
while [ -n "$(jobs -pr)" ]; do
    [ "$SECONDS" -lt 25 ] || exit 1
    "$(dirname "$0")/ready.sh" >/dev/null
    sleep 0.3
done
clusters=$(leaders)
[ -z "$clusters" ]
