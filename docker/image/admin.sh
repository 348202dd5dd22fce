#!/usr/bin/env bash
# The service `admin` of compose.yaml: creates the repository, the cluster and its names once, then stays for `docker compose exec`.
set -euo pipefail
umask 077
cd /var/lib/pgstead-admin

# The other containers start at the same time as this one.
retry() {
    local deadline=$((SECONDS + 180)) seen
    until seen=$("$@" 2>&1); do
        if [ "$SECONDS" -ge "$deadline" ]; then
            echo "admin: $* still fails after 3 minutes: $seen" >&2
            exit 1
        fi
        sleep 1
    done
}

three_nodes() { pgstead node list --output json | jq -en '[input | .[] | select(.observed.reachable)] | length >= 3'; }

add_repository() {
    local secret
    secret=$(cat /var/lib/s3-key/secret) || return
    # Creates the bucket. The store refuses that if it exists, which is as good.
    curl --silent --show-error --max-time 10 --noproxy '*' --config - --aws-sigv4 aws:amz:us-east-1:s3 -X PUT \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://s3:8333/backups <<<"user = pgstead:$secret" || return
    printf 'access_key_id = "pgstead"\nsecret_access_key = "%s"\n' "$secret" |
        pgstead repository add s3 --url s3://backups/pgstead --endpoint http://s3:8333 --credentials-file - --recovery-key-file recovery.key
}

create_cluster() { pgstead cluster show app || pgstead cluster create app --memory 512MB --survive region --repository s3; }
healthy() { pgstead cluster show app --output json | jq -en 'input.health == "healthy"'; }

if [ ! -e created ]; then
    [ -s recovery.key ] || pgstead repository new-key >recovery.key 2>/dev/null
    retry three_nodes
    retry add_repository
    retry create_cluster
    retry healthy
    retry pgstead dns enable --domain pg.internal
    retry pgstead cluster connection app --hosts --save /var/lib/pgstead-app
    retry pgstead cluster connection app --save /var/lib/pgstead-app/by-name
    touch created
    echo "admin: cluster app is ready"
fi
trap 'exit 0' TERM INT
sleep infinity &
wait
