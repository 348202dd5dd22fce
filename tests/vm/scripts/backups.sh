#!/bin/bash
# Inside the machine: a node with a pool of LVM and one of directories. A backup from thin volumes, with the WAL on a volume of its own, is
# restored to a directory, and a backup of that directory to thin volumes again.
set -euo pipefail
. /payload/common.sh
export PGSTEAD_PROFILE=/var/lib/pgstead/secrets/admin.json

pgstead pool create nvme --device /dev/vdc --yes >/dev/null
mkfs.ext4 -q /dev/vdd
mkdir -p /var/lib/plain
mount /dev/vdd /var/lib/plain
cat >/etc/pgstead/node.toml <<'END'
name = "db1"
host = "127.0.0.1"
data_dir = "/var/lib/pgstead"
run_as = "postgres"
[[pool]]
name = "nvme"
class = "thin"
driver = "lvm"
volume_group = "nvme"
thin_pool = "pool"
volume_size_gib = 1
[[pool]]
name = "plain"
class = "plain"
driver = "dir"
path = "/var/lib/plain/volumes"
END
pgstead init >/dev/null
mkdir -p /sys/fs/cgroup/node
bash -c "echo \$\$ >/sys/fs/cgroup/node/cgroup.procs; exec pgstead node run" >>/var/log/pgstead.log 2>&1 &
within 60 pgstead repository add near --url /var/lib/plain/backups --no-encryption
timeout 300 pgstead cluster create app --members 1 --repository near --wal-volume-size 600MB --set max_wal_size=128MB || fail "there is no cluster"
within 60 pgstead psql app -- -c "CREATE TABLE t AS SELECT generate_series(1, 1000) AS id"

# Backs $1 up, adds a row, and restores it as $2 into a pool of class $3. It must have $4 rows then.
restore() {
    timeout 120 pgstead cluster update "$1" --repository near --storage-class "$3" || fail "$1 is not changed"
    timeout 600 pgstead backup create "$1" || fail "$1 has no backup"
    pgstead psql "$1" -- -c "INSERT INTO t VALUES (0)"
    timeout 600 pgstead cluster restore "$1" "$2" || fail "$1 is not restored"
    within 60 pgstead psql "$2" -- -At -c "SELECT count(*) FROM t"
    [ "$(cat /tmp/said)" = "$4" ] || fail "$2 has $(cat /tmp/said) rows, expected $4"
    timeout 120 pgstead cluster delete "$1" --now --yes || fail "$1 is not deleted"
}
restore app on-dir plain 1001
[ -z "$(lvs --noheadings -o lv_name nvme | grep vol-)" ] || fail "the restored cluster is on LVM"
say "a backup of thin volumes is restored to a directory"
restore on-dir on-lvm thin 1002
[ -L /var/lib/pgstead/volumes/nvme/*/data/pgdata/pg_wal ] || fail "the WAL is not on a volume of its own"
say "a backup of a directory is restored to thin volumes"
kill_group /sys/fs/cgroup/node
