#!/bin/bash
# Inside the machine: two nodes with thin pools upgrade a cluster with WAL volumes from 15 to 17, while a client writes. The standby must
# begin with a snapshot and receive only the delta. It then leads, and at last the upgrade is undone.
set -euo pipefail
# shellcheck source=tests/vm/scripts/common.sh
. /payload/common.sh
export PGSTEAD_PROFILE=/var/lib/pgstead-1/secrets/admin.json
disks=([1]=/dev/vdc [2]=/dev/vdd)

# The installations contain the path that they have on the host.
postgres=$(cat /payload/17.10/installed-in)/postgres
mkdir -p "$(dirname "$postgres")"
ln -s /payload "$postgres"
for n in 1 2; do
    pgstead pool create "nvme$n" --device "${disks[$n]}" --yes >/dev/null
    mkdir -p "/sys/fs/cgroup/n$n"
    cat >"/etc/pgstead/n$n.toml" <<END
name = "n$n"
host = "127.0.0.1$n"
data_dir = "/var/lib/pgstead-$n"
run_as = "postgres"
postgres_bin = ["/payload/15.18/bin", "/payload/17.10/bin"]
[timing]
heartbeat_ms = 2000
raft_heartbeat_ms = 1500
raft_election_ms_min = 8000
raft_election_ms_max = 12000
suspicion_ms = 15000
lease_ms = 60000
[[pool]]
name = "nvme"
driver = "lvm"
volume_group = "nvme$n"
thin_pool = "pool"
volume_size_gib = 1
END
done
start_node() {
    bash -c "echo \$\$ >/sys/fs/cgroup/n$1/cgroup.procs; exec pgstead node run --config /etc/pgstead/n$1.toml" >>"/var/log/pgstead-$1.log" 2>&1 &
}
pgstead init --config /etc/pgstead/n1.toml >/dev/null
start_node 1
within 120 pgstead status
pgstead token create --output json | grep -oE '"token": *"[^"]*"' | cut -d'"' -f4 >/tmp/token
within 120 bash -c "pgstead node join --config /etc/pgstead/n2.toml --token - </tmp/token"
start_node 2
within 120 bash -c 'pgstead node list | grep -c " reachable" | grep -qx 2'
timeout 600 pgstead cluster create app --members 2 --postgres 15 --memory 512MB --wal-volume-size 600MB --set max_wal_size=128MB >/dev/null ||
    fail "there is no cluster"

ask() { within 180 pgstead psql app -- -qAt -v ON_ERROR_STOP=1 "$@" >&2 && cat /tmp/said; }
# A sequence skips values in a copy, and the client's table has its own check.
contents() { ask -f /payload/contents.sql | grep -vE '^(sequence|rows of rows)' | sort; }
ask -1 -f /payload/awkward_objects.sql -c "CREATE TABLE rows (id bigserial PRIMARY KEY)" >/dev/null
contents >/tmp/before
is_intact() {
    [ "$(ask -c "SELECT current_setting('server_version_num')::int / 10000")" = "$1" ] || fail "$2: the version is not $1"
    contents | comm -3 /tmp/before - >/tmp/differing
    [ ! -s /tmp/differing ] || fail "$2: the contents differ: $(cat /tmp/differing)"
    grep -oE '^[0-9]+' "$3" | sort >/tmp/told
    ask -c "SELECT id FROM rows" | sort >/tmp/there
    [ -z "$(comm -23 /tmp/told /tmp/there)" ] || fail "$2: acknowledged rows are lost"
    say "$2: Postgres $1 has all $(wc -l </tmp/told) acknowledged rows"
}
while true; do
    yes 'INSERT INTO rows DEFAULT VALUES RETURNING id, pg_sleep(0.5);' |
        pgstead psql app -- -qAt -F ' ' -v ON_ERROR_STOP=1 -f - 2>/dev/null || sleep 2
done >/tmp/acked &
within 120 test -s /tmp/acked
cp /tmp/acked /tmp/acked-before

timeout 1200 pgstead cluster upgrade app --to 17 --max-pause 10m --yes --output json >/tmp/upgrade || fail "no upgrade: $(cat /tmp/upgrade)"
grep -qE '"from_snapshot": *true' /tmp/upgrade || fail "the standby was copied: $(cat /tmp/upgrade)"
delta=$(grep -oP '"delta_bytes": *\K[0-9]+' /tmp/upgrade) || fail "the standby took no delta: $(cat /tmp/upgrade)"
say "the standby began with a snapshot, and received $delta bytes"
is_intact 17 "after the upgrade" /tmp/acked
within 300 pgstead cluster switchover app
is_intact 17 "on the former standby" /tmp/acked
timeout 600 pgstead cluster upgrade app --undo --accept-data-loss --yes >/dev/null || fail "no undo"
is_intact 15 "after the undo" /tmp/acked-before
for n in 1 2; do kill_group "/sys/fs/cgroup/n$n"; done
