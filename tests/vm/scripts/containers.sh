#!/bin/bash
# Inside the machine: a cluster and its fork run in containers on thin volumes. A container must keep no volume busy: neither another
# cluster's, nor its own when that has to be mounted again.
set -euo pipefail
# shellcheck source=tests/vm/scripts/common.sh
. /payload/common.sh
export PGSTEAD_PROFILE=/var/lib/pgstead/secrets/admin.json
processes=/sys/fs/cgroup/node

start_daemon() {
    mkdir -p "$processes"
    bash -c "echo \$\$ >$processes/cgroup.procs; exec pgstead node run" >>/var/log/pgstead.log 2>&1 &
}
# The statement may run twice.
sql() { within 180 pgstead psql "$1" -- -qAt -c "$2" >&2 && cat /tmp/said; }
has_rows() { [ "$(sql "$1" "SELECT count(*) FROM t")" = "$2" ] || fail "$1 does not have its $2 rows"; }
postmaster_in() { head -n 1 "$1/postmaster.pid"; }
volumes_of() { grep -o '/dev/mapper/nvme-[^ ]*' "/proc/$1/mountinfo" | sort -u; }

pgstead pool create nvme --device /dev/vdc --yes >/dev/null
cat >/etc/pgstead/node.toml <<'END'
name = "db1"
host = "127.0.0.1"
data_dir = "/var/lib/pgstead"
run_as = "postgres"
[[pool]]
name = "nvme"
driver = "lvm"
volume_group = "nvme"
thin_pool = "pool"
volume_size_gib = 1
END
pgstead init >/dev/null
mkdir -p /etc/modprobe.d
echo 'install nft_reject_inet /bin/false' >/etc/modprobe.d/absent.conf
start_daemon
within 60 pgstead status
within 60 bash -c "timeout 20 pgstead cluster create app --members 1 --runtime container 2>&1 | grep 'nft --check'"
rm /etc/modprobe.d/absent.conf
say "a kernel that lacks a module of the filter gets no container"

within 300 pgstead cluster create app --members 1 --runtime container --wal-volume-size 600MB --set max_wal_size=128MB
sql app "CREATE TABLE IF NOT EXISTS t AS SELECT generate_series(1, 1000) AS id" >/dev/null
app=$(echo /var/lib/pgstead/volumes/nvme/*/data/pgdata)
timeout 300 pgstead cluster fork app twin >/dev/null || fail "there is no fork"
has_rows twin 1000
for data in /var/lib/pgstead/volumes/nvme/*/data/pgdata; do
    [ "$data" = "$app" ] || twin=$data
done
[ "$(stat -c %u "$app/base" "$twin/base" "$app/pg_wal/" "$twin/pg_wal/" | uniq | wc -l)" = 4 ] || fail "the fork has its source's user"
[ "$(volumes_of "$(postmaster_in "$twin")" | wc -l)" = 2 ] || fail "the fork's container holds $(volumes_of "$(postmaster_in "$twin")")"
say "a fork has its own user, and its container has only its two volumes"

timeout 120 pgstead cluster update app --volume-size 2GB >/dev/null || fail "the volume does not grow"
[ "$(df --output=size -BM "/proc/$(postmaster_in "$app")/cwd/" | tail -n 1 | tr -dc 0-9)" -ge 1800 ] || fail "the container has no more room"
say "a volume grows below a running container"

sql app "INSERT INTO t SELECT 1001 EXCEPT SELECT id FROM t" >/dev/null
device=dm-$(stat -c %Ld "$app")
before=$(postmaster_in "$app")
echo test >"/sys/fs/ext4/$device/trigger_fs_error"
! touch "$app/../written" 2>/dev/null || fail "the file system has not become read-only"
within 180 pgstead psql app --superuser -- -qc CHECKPOINT
[ "$(postmaster_in "$app")" != "$before" ] || fail "Postgres has not started again"
has_rows app 1001
say "a file system that had an error is mounted again, and has every row"

before=$(postmaster_in "$twin")
timeout 120 pgstead cluster delete app --now --yes >/dev/null || fail "the source is not deleted"
within 60 bash -c "lvs --noheadings -o lv_name nvme | grep -vE 'pool|ballast' | wc -l | grep -qx 2"
[ "$(postmaster_in "$twin")" = "$before" ] || fail "the fork was restarted"
say "the source's volumes are removed while the fork runs"

kill_group "$processes"
umount -R /var/lib/pgstead/volumes/nvme/*
vgchange -q -an nvme
nft flush ruleset
start_daemon
has_rows twin 1000
nft list ruleset | grep "skuid vmap.*$(stat -c %u "$twin/base")" >/dev/null || fail "the fork runs without its filter"
say "after a new start of the host, the fork has its rows and its filter"

timeout 120 pgstead cluster delete twin --now --yes >/dev/null || fail "the fork is not deleted"
within 60 bash -c "! lvs --noheadings -o lv_name nvme | grep -vE 'pool|ballast'"
within 60 bash -c "! nft list tables | grep pgstead"
say "nothing is left of the deleted clusters"
kill_group "$processes"
