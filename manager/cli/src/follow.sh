#!/usr/bin/env bash
# Copies a pgstead cluster into a plain Postgres standby.
# Run it as the OS user of Postgres, with the programs of Postgres @MAJOR@ in PATH. That user must own this directory.
# The standby reads the certificates in this directory at every connection, so keep it in place.
set -euo pipefail
data=${1:?usage: bash follow.sh NEW_DATA_DIRECTORY}
here=$(cd "$(dirname "$0")" && pwd)

PGSSLROOTCERT="$here/ca.pem" PGSSLCERT="$here/follower.crt" PGSSLKEY="$here/follower.key" \
  pg_basebackup --pgdata "$data" --write-recovery-conf --checkpoint fast --progress --slot @SLOT@ \
  --dbname @CONNINFO@

# pgstead keeps its configuration outside the data directory, so the copy needs its own.
control=$(LC_ALL=C pg_controldata "$data")
{
  echo "timezone = 'UTC'"
  echo "include_if_exists = 'pgstead.defaults.conf'"
  cat "$here/settings.conf"
  echo "# A standby does not start with lower limits than its primary."
  echo "$control" | sed -n 's/_xact/_transaction/; s/^\([a-z_]*\) setting: */\1 = /p'
} >"$data/postgresql.conf"
printf '%s\n' "local all all peer" "host all all samehost scram-sha-256" >"$data/pg_hba.conf"

echo "Review postgresql.conf and pg_hba.conf in $data. Then run: pg_ctl start -D $data"
