#!/usr/bin/env bash
# Runs each driver against cluster `app`, whose nodes `with-cluster` has started; `run.sh` calls it with the folder of the drivers.
#
# A driver must get its answer from the leader, also when the first host of its string refuses connections or is switched off, and must
# refuse a server whose certificate another CA has signed.
set -euo pipefail
cd "$(dirname "$0")"

export drivers=$1 here=$PWD work bouncer_port=26432
work=$(mktemp -d)
cleanup() {
    [ ! -e "$work/bouncer/pid" ] || kill "$(cat "$work/bouncer/pid")" || true
    rm -rf "$work"
}
trap cleanup EXIT
# A relative path in a string would lead nowhere from here.
cd "$work"
chmod 711 "$work"

export QUERY="select current_user || case when pg_is_in_recovery() then ' on a standby' else ' on the leader' end"
LD_LIBRARY_PATH=$drivers/packages/usr/lib/$(uname -m)-linux-gnu
java_path=$(printf '%s:' "$drivers"/packages/usr/share/java/{HikariCP,postgresql,slf4j-api,slf4j-nop}.jar)
export LD_LIBRARY_PATH java_path

# How each is started, with the file that has its string. ----------------------------------------------------------------

psql_uri() { psql -XAtc "$QUERY" "$(cat "$1")"; }
psql_env() { (set -a && . "$1" && psql -XAtc "$QUERY"); }
python() { "$drivers/python/bin/python" "$here/drivers.py" "$@"; }
psycopg() { python psycopg "$1"; }
asyncpg() { python asyncpg "$1"; }
sqlalchemy() { python sqlalchemy "$1"; }
django() { python django "$1"; }
dj_database_url() { python dj_database_url "$1"; }
node_postgres() { NODE_PATH=$drivers/node/node_modules node "$here/drivers.js" pg "$1"; }
postgres_js() { NODE_PATH=$drivers/node/node_modules node "$here/drivers.js" postgres "$1"; }
hikari() { java -cp "$java_path" "$here/Hikari.java" "$1"; }
pgbouncer() {
    local status=0 as=() pid
    {
        cat "$1"
        printf '%s\n' "listen_addr = 127.0.0.1" "listen_port = $bouncer_port" "unix_socket_dir =" "auth_type = any" \
            "logfile = $work/bouncer/log" "pidfile = $work/bouncer/pid" "query_wait_timeout = 15"
    } >"$work/bouncer/ini"
    # It refuses to run as root, and reads its files as whom it runs.
    if [ "$(id -u)" -eq 0 ]; then
        as=(-u nobody)
        chown -R nobody "$work/bouncer" "$(dirname "$1")"
    fi
    "$drivers/packages/usr/sbin/pgbouncer" -q -d "${as[@]}" "$work/bouncer/ini"
    psql -XAtc "$QUERY" "host=127.0.0.1 port=$bouncer_port dbname=app user=anybody" || status=$?
    [ "$status" -eq 0 ] || cat "$work/bouncer/log" >&2
    pid=$(cat "$work/bouncer/pid")
    kill "$pid"
    while kill -0 "$pid" 2>/dev/null; do sleep 0.1; done
    return "$status"
}
export -f psql_uri psql_env python psycopg asyncpg sqlalchemy django dj_database_url node_postgres postgres_js hikari pgbouncer

# What is expected of each. ----------------------------------------------------------------------------------------------

passed=0 failed=0 tried=()
expect() { # answer|refusal NAME DRIVER FILE
    local wanted=$1 name=$2 said got=nothing
    said=$(timeout 60 bash -c '"$@"' - "$3" "$4" 2>&1) || true
    if [ "$(tail -n 1 <<<"$said")" = "app on the leader" ]; then
        got=answer
    elif grep -qiE 'certificate|certification' <<<"$said"; then
        got=refusal
    fi
    if [ "$got" = "$wanted" ]; then
        passed=$((passed + 1))
        echo "ok      $name"
    else
        failed=$((failed + 1))
        printf 'FAILED  %s: expected %s, got %s\n%s\n' "$name" "$wanted" "$got" "$said"
    fi
}

instead_of() { # HOST ADDRESS FILE
    sed "s/${1//./\\.}/$2/g" "$3" >"$3.changed"
    echo "$3.changed"
}

# With `several` hosts a driver passes over those that are gone. One with a time limit for all of them passes over `refusing` ones alone.
try() { # DRIVER FORMAT [several|refusing]
    local driver=$1 format=$2 folder=$work/$1-$2 file
    tried+=("$driver-$format")
    pgstead cluster connection app --format "$format" --save "$folder" >/dev/null 2>&1
    file=$(ls "$folder"/read_write.*)
    expect answer "$driver takes --format $format" "$driver" "$file"
    if [ -n "${3:-}" ]; then
        expect answer "$driver goes on to the next host when one refuses" "$driver" "$(instead_of "$first" 127.0.8.1 "$file")"
    fi
    if [ "${3:-}" = several ]; then
        expect answer "$driver goes on to the next host when one is switched off" "$driver" "$(instead_of "$first" 127.0.9.1 "$file")"
    fi
    cp strangers.pem "$folder/ca.pem"
    expect refusal "$driver refuses a stranger's certificate" "$driver" "$file"
}

mkdir -m 700 bouncer
pgstead cluster create other --members 1 >/dev/null 2>&1
pgstead cluster connection other --ca >strangers.pem
string=$(pgstead cluster connection app --format keyword 2>/dev/null)
first=$(sed -E 's/^host=([^,]*),.*/\1/' <<<"$string")
port=$(sed -E 's/.* port=([0-9]*) .*/\1/' <<<"$string")
coproc python3 "$here/silent.py" 127.0.9.1 "$port"
read -r _ <&"${COPROC[0]}"

try psql_uri uri several
try psql_uri keyword several
try psql_env env several
try psycopg uri several
try sqlalchemy sqlalchemy several
try django django several
try dj_database_url env
try asyncpg asyncpg refusing
try node_postgres node
try postgres_js uri several
try hikari jdbc several
try pgbouncer pgbouncer

# shellcheck source=tests/drivers/certificates.sh
. "$here/certificates.sh"

echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
