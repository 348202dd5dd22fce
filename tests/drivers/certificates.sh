# shellcheck shell=bash disable=SC2154
# The second part of `try.sh`, which sources it: every driver keeps working while certificates are renewed and the cluster's CA is rotated.
#
# "Old" strings list the nodes, and were saved before any change. "New" strings use a server name, behind a load balancer.
# All the while one session stays open, and psql logs in again and again with both strings.

save_all() { # KIND
    local pair
    # `--save` makes directories for their owner only, but PgBouncer runs as another user.
    mkdir -m 755 "$work/$1"
    for pair in "${tried[@]}"; do
        pgstead cluster connection app --format "${pair#*-}" --save "$work/$1/$pair" >/dev/null 2>&1
    done
}

expect_all() { # WHEN KIND...
    local when=$1 kind pair
    for kind in "${@:2}"; do
        for pair in "${tried[@]}"; do
            expect answer "${pair%-*} with the $kind ${pair#*-} string $when" "${pair%-*}" "$(ls "$work/$kind/$pair"/read_write.*)"
        done
    done
}

# Replaces each file in one step, because psql reads it meanwhile.
hand_out() { # KIND FILE
    local pair
    for pair in "${tried[@]}"; do
        cp "$2" "$work/$1/$pair/ca.new"
        mv "$work/$1/$pair/ca.new" "$work/$1/$pair/ca.pem"
    done
}

hand_out_bundle() {
    pgstead cluster connection app --hosts --ca >old.pem
    pgstead cluster connection app --ca >new.pem
    hand_out old old.pem
    hand_out new new.pem
}

presented() { # SERVER_NAME
    openssl s_client -starttls postgres -connect "$first:$port" -servername "$1" </dev/null 2>/dev/null | openssl x509 -noout -fingerprint
}

# Runs a command, and waits until the gateway presents another certificate for the name.
replacing() { # SERVER_NAME COMMAND...
    local before tries=0
    before=$(presented "$1")
    "${@:2}" >/dev/null
    while [ "$(presented "$1")" = "$before" ]; do
        ((++tries < 300)) || { echo "FAILED  the certificate for $1 was not replaced" && exit 1; }
        sleep 0.1
    done
}

set_own_certificate() {
    openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=localhost -CA corp.pem -CAkey corp.key -keyout own.key -out own.pem \
        -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE 2>/dev/null
    cat corp.pem >>own.pem
    pgstead cluster certificate set app --cert own.pem --key own.key
}

age_by_two_days() { echo $((2 * 24 * 3600)) >"$PGSTEAD_TEST_CLOCK"; }

# The loops end when `stop` appears, or when the directory is removed.
goes_on() { [ -d "$work" ] && [ ! -e "$work/stop" ]; }

log_in_repeatedly() { # KIND
    while goes_on; do
        psql_uri "$work/$1/psql_uri-uri/read_write.uri" || echo "the login failed"
        sleep 0.1
    done
}

hold_session() {
    while goes_on; do
        echo "$QUERY;"
        sleep 0.2
    done | psql -XAt -v ON_ERROR_STOP=1 "$(cat "$work/old/psql_uri-uri/read_write.uri")" || echo "the session ended"
}

save_all old
exec {balancer}> >(python3 "$here/balancer.py" "$first" "$port" >"$work/balancer")
tries=0
until [ -s "$work/balancer" ]; do
    ((++tries < 100)) || { echo "FAILED  the load balancer did not start" && exit 1; }
    sleep 0.1
done
replacing localhost pgstead cluster update app --server-name localhost
save_all named
expect_all "and the cluster's CA" named

openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=corp -keyout corp.key -out corp.pem \
    -addext keyUsage=critical,keyCertSign 2>/dev/null
replacing localhost set_own_certificate
save_all new
log_in_repeatedly old >logins-old 2>&1 &
loops=($!)
log_in_repeatedly new >logins-new 2>&1 &
loops+=($!)
hold_session >session 2>&1 &
loops+=($!)

replacing elsewhere age_by_two_days
replacing localhost set_own_certificate
pgstead ca rotate --cluster app >/dev/null
expect_all "after a renewal and an announcement" old new
hand_out_bundle
replacing elsewhere pgstead ca switch --cluster app
expect_all "after the switch" old new
pgstead ca retire --cluster app >/dev/null
hand_out_bundle
expect_all "after the old CA is retired" old new

touch stop
wait "${loops[@]}"
exec {balancer}>&-
for file in logins-old logins-new session; do
    errors=$(grep -cvx "app on the leader" "$file") || true
    if [ -s "$file" ] && [ "$errors" -eq 0 ]; then
        passed=$((passed + 1))
        echo "ok      $file: $(wc -l <"$file") answers, 0 errors"
    else
        failed=$((failed + 1))
        printf 'FAILED  %s: %s errors\n%s\n' "$file" "$errors" "$(grep -vx "app on the leader" "$file" | head -n 20)"
    fi
done
