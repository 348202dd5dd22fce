#!/usr/bin/env bash
# Makes the source of an import a standby of the imported cluster, from its next start. Nothing is copied.
# Run it as the OS user of Postgres, just before `pgstead cluster promote`. That user must own this directory; keep it in place.
set -euo pipefail
data=${1:?usage: bash rejoin.sh DATA_DIRECTORY}
here=$(cd "$(dirname "$0")" && pwd)
conninfo=@CONNINFO@
slot=@SLOT@

if [ "$(cat "$data/PG_VERSION")" != @MAJOR@ ]; then
    echo "$data is no data directory of Postgres @MAJOR@" >&2
    exit 1
fi
if [[ $here == *[^A-Za-z0-9/._-]* ]]; then
    echo "$here cannot stand in a connection string; move it to a path without spaces or special characters" >&2
    exit 1
fi
cat >>"$data/postgresql.auto.conf" <<END
primary_conninfo = '$conninfo sslrootcert=$here/ca.pem sslcert=$here/follower.crt sslkey=$here/follower.key'
primary_slot_name = '$slot'
END
touch "$data/standby.signal"
sync "$data/postgresql.auto.conf" "$data"
echo "This server now starts as a standby. If you do not promote, remove $data/standby.signal."
