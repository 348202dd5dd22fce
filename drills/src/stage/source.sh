#!/usr/bin/env bash
# Runs the source of the drill `import` as its owner would, without pgstead. The current directory has its certificate and password.
set -euo pipefail
"$BIN/initdb" --pgdata data --username postgres --pwfile password --locale C.UTF-8 --no-sync --auth reject
echo "hostssl all,replication all all scram-sha-256" >data/pg_hba.conf
mv server.crt server.key data
"$BIN/postgres" --single -D data -c exit_on_error=on postgres <setup.sql
exec "$BIN/postgres" -D data -h "$HOST" -p "$PORT" -k "" -c ssl=on
