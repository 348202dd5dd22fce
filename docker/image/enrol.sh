#!/usr/bin/env bash
# Writes node.toml from the environment. On an empty volume it also creates the deployment or joins it.
set -euo pipefail
secrets=/var/lib/pgstead/secrets

fail() {
    echo "container: $*" >&2
    exit 1
}

{
    jq -nr '{name: env.PGSTEAD_NAME, host: env.PGSTEAD_HOST, region: env.PGSTEAD_REGION, zone: env.PGSTEAD_ZONE,
             data_dir: "/var/lib/pgstead"} | to_entries[] | select(.value) | "\(.key) = \(.value | tojson)"'
    [ ! -e /etc/pgstead/extra.toml ] || cat /etc/pgstead/extra.toml
    # A table comes last, because extra.toml may have keys outside of any table.
    jq -nr 'env.PGSTEAD_DNS // empty | select(. != "") | "\n[dns]\nlisten = \(tojson)"'
} >/etc/pgstead/node.toml

if [ ! -e "$secrets/node.json" ] && [ ! -e "$secrets/edge.json" ]; then
    if [ -n "${PGSTEAD_JOIN_TOKEN-}" ]; then
        pgstead node join >/dev/null
    # A profile shows that the deployment exists. A first node that lost its volume must not create a second one.
    elif [ "${PGSTEAD_INIT-}" = true ] && [ ! -e "$PGSTEAD_PROFILE" ]; then
        pgstead init >/dev/null
    else
        echo "container: joining the deployment of $PGSTEAD_PROFILE" >&2
        until seen=$(pgstead token create --ttl 1m --output json 2>&1); do
            [ "$SECONDS" -lt 120 ] || fail "found no deployment; set PGSTEAD_INIT=true or PGSTEAD_JOIN_TOKEN. Last error: $seen"
            sleep 1
        done
        jq -r .token <<<"$seen" | pgstead node join --token - >/dev/null
    fi
fi

if [ -e "$secrets/admin.json" ] && [ ! -e "$PGSTEAD_PROFILE" ]; then
    install -m 600 "$secrets/admin.json" "$PGSTEAD_PROFILE.new"
    mv "$PGSTEAD_PROFILE.new" "$PGSTEAD_PROFILE"
fi
