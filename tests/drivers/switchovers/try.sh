#!/usr/bin/env bash
# Switches cluster `app` over again and again while every driver writes. `run.sh` calls it with the directory of the drivers.
#
# Each writer sets app.tenant_id once, and then inserts numbered rows whose tenant comes from that setting. It stops at its first error.
# Afterwards every row must be there once, with its tenant. A listener on another gateway must have heard numbered notifications without a gap.
# SWITCHOVERS is their number with a backend per session. A fifth as many follow with transaction pooling.
set -euo pipefail
cd "$(dirname "$0")"

drivers=$1 here=$PWD switchovers=${SWITCHOVERS:-100}
work=$(mktemp -d)
declare -A pids
cleanup() {
    jobs -p | xargs --no-run-if-empty kill 2>/dev/null || true
    rm -rf "$work"
}
trap cleanup EXIT
cd "$work"

export STOP_FILE=$work/stop NODE_PATH=$drivers/node/node_modules
java_path=$(printf '%s:' "$drivers"/packages/usr/share/java/{HikariCP,postgresql,slf4j-api,slf4j-nop}.jar)
for format in keyword asyncpg sqlalchemy django node jdbc; do
    pgstead cluster connection app --format "$format" --save "$format" >/dev/null 2>&1
done
string=$(cat keyword/read_write.*)
sql() { psql -XAtq -v ON_ERROR_STOP=1 "$string" -c "$1"; }

writers=(psycopg asyncpg sqlalchemy django node-postgres hikari pgbench-simple pgbench-extended pgbench-prepared)
start() { # NAME COMMAND...
    "${@:2}" >"$1.out" 2>&1 &
    pids[$1]=$!
}

start_all() {
    local mode python=("$drivers/python/bin/python" "$here/writers.py")
    start psycopg "${python[@]}" psycopg keyword/read_write.*
    start asyncpg "${python[@]}" asyncpg asyncpg/read_write.*
    start sqlalchemy "${python[@]}" sqlalchemy sqlalchemy/read_write.*
    start django "${python[@]}" django django/read_write.*
    start listener "${python[@]}" listener keyword/read_write.*
    start node-postgres node "$here/writer.js" node/read_write.*
    start hikari java -cp "$java_path" "$here/Writer.java" jdbc/read_write.*
    for mode in simple extended prepared; do
        sed "s/WRITER/pgbench-$mode/" "$here/writer.sql" >"$mode.sql"
        start "pgbench-$mode" pgbench -n -M "$mode" -f "$mode.sql" -D n=0 -R 30 -T 86400 "$string"
    done
}

# Returns when every writer has written again, so that each switchover meets all of them at work.
wait_for_rows() {
    local since name deadline_s=$((SECONDS + 120))
    since=$(sql "select coalesce(max(id), 0) from written")
    until [ "$(sql "select count(distinct writer) from written where id > $since")" -eq "$((${#writers[@]} + 1))" ]; do
        for name in "${!pids[@]}"; do kill -0 "${pids[$name]}" 2>/dev/null || return 1; done
        [ "$SECONDS" -lt "$deadline_s" ] || return 1
    done
}

passed=0 failed=0
verdict() { # WHAT EXPECTED GOT
    if [ "$2" = "$3" ]; then
        passed=$((passed + 1))
        echo "ok      $1"
    else
        failed=$((failed + 1))
        printf 'FAILED  %s: expected %s, got %s\n' "$1" "$2" "$3"
    fi
}

try() { # POOL SWITCHOVERS
    local pool=$1 made=0 name count
    pgstead cluster update app --gateway "pool=$pool" >/dev/null
    sql "set client_min_messages = warning; drop table if exists written;
        create table written (id bigserial primary key, writer text, n int, tenant text default current_setting('app.tenant_id'))"
    rm -f "$STOP_FILE"
    start_all
    while wait_for_rows && [ "$made" -lt "$2" ]; do
        pgstead cluster switchover app >switchover.out 2>&1 || { cat switchover.out && break; }
        made=$((made + 1))
    done
    verdict "pool = $pool: $2 switchovers" "$2" "$made"
    touch "$STOP_FILE"
    for name in "${writers[@]}" listener; do
        # SIGALRM ends pgbench as its own timer would.
        [[ $name != pgbench-* ]] || kill -ALRM "${pids[$name]}" 2>/dev/null || true
        if ! wait "${pids[$name]}"; then
            verdict "pool = $pool: $name" "no error" "$(tail -n 20 "$name.out")"
            continue
        fi
        count=$(sed -nE 's/^(rows|number of transactions actually processed): ([0-9]+).*/\2/p' "$name.out")
        verdict "pool = $pool: $name had no error, and each of its $count rows is there once" "$count|$count|$count" \
            "$(sql "select count(*), count(distinct n) filter (where tenant = writer), max(n) from written where writer = '$name'")"
    done
}

try session "$switchovers"
try transaction $(((switchovers + 4) / 5))

echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
